//! Hand-written histories with the kinds of violation that a broken cluster produces.

use floe_history::{DEFAULT_STEPS, History, Register, RegisterInput, RegisterOutput, Verdict, check, check_each};

type RegisterHistory = History<RegisterInput<u32>, RegisterOutput<u32>>;

fn verdict(history: &RegisterHistory) -> Verdict {
    check(&Register::default(), &history.operations(), DEFAULT_STEPS)
}

fn is_linearizable(history: &RegisterHistory) -> bool {
    match verdict(history) {
        Verdict::Linearizable(_) => true,
        Verdict::Violation(_) => false,
        Verdict::GaveUp => panic!("the search reached its step limit"),
    }
}

fn write(h: &mut RegisterHistory, value: u32) {
    let call = h.call(0, RegisterInput::Write(Some(value)));
    h.complete(call, RegisterOutput::Written);
}

fn read(h: &mut RegisterHistory, value: Option<u32>) {
    let call = h.call(1, RegisterInput::Read);
    h.complete(call, RegisterOutput::Read(value));
}

fn swap(h: &mut RegisterHistory, expected: Option<u32>, new: u32, swapped: bool) {
    let call = h.call(2, RegisterInput::Swap { expected, new: Some(new) });
    h.complete(call, RegisterOutput::Swapped(swapped));
}

#[test]
fn empty_and_sequential_histories_are_linearizable() {
    let mut h = RegisterHistory::new();
    assert_eq!(verdict(&h), Verdict::Linearizable(vec![]));
    read(&mut h, None);
    write(&mut h, 1);
    read(&mut h, Some(1));
    swap(&mut h, Some(1), 2, true);
    swap(&mut h, Some(1), 3, false);
    read(&mut h, Some(2));
    assert_eq!(verdict(&h), Verdict::Linearizable(vec![0, 1, 2, 3, 4, 5]));
}

#[test]
fn a_lost_write_is_found() {
    let mut h = RegisterHistory::new();
    write(&mut h, 1);
    write(&mut h, 2);
    read(&mut h, Some(1));
    let Verdict::Violation(violation) = verdict(&h) else { panic!("expected a violation") };
    assert_eq!((violation.order.as_slice(), violation.stuck), ([0, 1].as_slice(), 2));
    let message = violation.describe(&h.operations());
    assert!(message.ends_with("nothing explains\n  client 1 [5..6]: Read -> Read(Some(1))"), "{message}");
}

#[test]
fn a_stale_read_is_found_and_a_concurrent_one_is_not() {
    let mut h = RegisterHistory::new();
    write(&mut h, 1);
    let slow = h.call(3, RegisterInput::Write(Some(2)));
    read(&mut h, Some(1));
    read(&mut h, Some(2));
    h.complete(slow, RegisterOutput::Written);
    assert!(is_linearizable(&h), "both values are valid during the write");
    read(&mut h, Some(1));
    assert!(!is_linearizable(&h), "the old value is stale after the write");
}

#[test]
fn non_monotonic_reads_during_a_write_are_found() {
    let mut h = RegisterHistory::new();
    write(&mut h, 1);
    let slow = h.call(3, RegisterInput::Write(Some(2)));
    read(&mut h, Some(2));
    read(&mut h, Some(1));
    h.complete(slow, RegisterOutput::Written);
    assert!(!is_linearizable(&h));
}

#[test]
fn a_command_applied_twice_is_found() {
    let mut h = RegisterHistory::new();
    write(&mut h, 1);
    write(&mut h, 2);
    read(&mut h, Some(2));
    read(&mut h, Some(1));
    assert!(!is_linearizable(&h), "the first write was applied twice");
    let mut h = RegisterHistory::new();
    swap(&mut h, None, 1, true);
    swap(&mut h, None, 2, true);
    assert!(!is_linearizable(&h), "two swaps from the same value");
}

#[test]
fn two_leaders_at_once_are_found() {
    let mut h = RegisterHistory::new();
    let a = h.call(0, RegisterInput::Swap { expected: None, new: Some(1) });
    let b = h.call(1, RegisterInput::Swap { expected: None, new: Some(2) });
    h.complete(a, RegisterOutput::Swapped(true));
    h.complete(b, RegisterOutput::Swapped(true));
    assert!(!is_linearizable(&h));
}

#[test]
fn unknown_write_may_be_visible_but_discarded_write_may_not() {
    let mut h = RegisterHistory::new();
    write(&mut h, 1);
    let call = h.call(0, RegisterInput::Write(Some(2)));
    let mut refused = h.clone();
    refused.discard(call);
    read(&mut refused, Some(2));
    assert!(!is_linearizable(&refused));
    read(&mut h, Some(1));
    read(&mut h, Some(2));
    assert!(is_linearizable(&h), "it may have happened late");
    read(&mut h, Some(1));
    assert!(!is_linearizable(&h), "it cannot have been undone");
}

#[test]
fn unknown_operation_takes_effect_at_most_once() {
    let mut h = RegisterHistory::new();
    let _lost = h.call(0, RegisterInput::Write(Some(1)));
    read(&mut h, None);
    assert!(is_linearizable(&h));
    write(&mut h, 2);
    read(&mut h, Some(1));
    write(&mut h, 3);
    assert!(is_linearizable(&h));
    read(&mut h, Some(1));
    assert!(!is_linearizable(&h), "it already took effect between writes 2 and 3");
}

#[test]
fn a_read_of_an_unwritten_value_is_found() {
    let mut h = RegisterHistory::new();
    write(&mut h, 1);
    read(&mut h, Some(7));
    assert!(!is_linearizable(&h));
}

#[test]
fn keys_are_checked_separately() {
    let mut h: History<(&str, RegisterInput<u32>), RegisterOutput<u32>> = History::new();
    for key in ["a", "b"] {
        let call = h.call(0, (key, RegisterInput::Write(Some(1))));
        h.complete(call, RegisterOutput::Written);
    }
    assert_eq!(check_each(&Register::default(), &h, DEFAULT_STEPS), Ok(()));
    let call = h.call(0, ("b", RegisterInput::Read));
    h.complete(call, RegisterOutput::Read(None));
    let message = check_each(&Register::default(), &h, DEFAULT_STEPS).unwrap_err();
    assert!(message.starts_with("\"b\" is not linearizable: after 0 operations"), "{message}");
    assert_eq!(h.completed(), 3);
}

#[test]
fn step_limit_gives_up_without_a_violation() {
    let mut h = RegisterHistory::new();
    for n in 0..64 {
        let _lost = h.call(n, RegisterInput::Write(Some(1000)));
    }
    read(&mut h, Some(7));
    assert_eq!(check(&Register::default(), &h.operations(), 1000), Verdict::GaveUp);
}
