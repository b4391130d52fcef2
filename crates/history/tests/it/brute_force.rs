//! The search agrees with brute force, and never reports a violation for a linearizable register.

use floe_history::{Completion, DEFAULT_STEPS, Model, Operation, Register, RegisterInput, RegisterOutput, Verdict, check};
use proptest::{prelude::*, test_runner::RngSeed};

type Op = Operation<RegisterInput<u8>, RegisterOutput<u8>>;
const REGISTER: fn() -> Register<u8> = Register::default;

fn input() -> impl Strategy<Value = RegisterInput<u8>> {
    let value = || prop::option::of(0..3_u8);
    prop_oneof![
        Just(RegisterInput::Read),
        value().prop_map(RegisterInput::Write),
        (value(), value()).prop_map(|(expected, new)| RegisterInput::Swap { expected, new }),
    ]
}

fn output_for(input: &RegisterInput<u8>, value: Option<u8>, swapped: bool) -> RegisterOutput<u8> {
    match input {
        RegisterInput::Read => RegisterOutput::Read(value),
        RegisterInput::Write(_) => RegisterOutput::Written,
        RegisterInput::Swap { .. } => RegisterOutput::Swapped(swapped),
    }
}

/// An arbitrary operation, which need not fit any linearization.
fn any_operation() -> impl Strategy<Value = Op> {
    (input(), 0..12_u64, 0..6_u64, prop::option::of(0..3_u8), any::<bool>(), 0..4_u8).prop_map(
        |(input, called, duration, value, swapped, roll)| {
            let output = output_for(&input, value, swapped);
            let completion = if roll == 0 { Completion::Unknown } else { Completion::Returned { at: called + duration, output } };
            Operation { client: 0, input, called, completion }
        },
    )
}

/// Tries every order, with every subset of the operations that may not have taken effect.
fn has_linearization(operations: &[&Op], state: Option<u8>, remaining: &[usize]) -> bool {
    let is_completed = |n: &usize| operations[*n].output().is_some();
    if !remaining.iter().any(is_completed) {
        return true;
    }
    remaining.iter().any(|n| {
        let precedes =
            |other: &usize| matches!(operations[*other].completion, Completion::Returned { at, .. } if at < operations[*n].called);
        let operation = operations[*n];
        let rest: Vec<usize> = remaining.iter().copied().filter(|other| other != n).collect();
        !rest.iter().any(precedes)
            && REGISTER()
                .step(&state, &operation.input, operation.output())
                .is_some_and(|after| has_linearization(operations, after, &rest))
    })
}

/// Verifies a linearization: it has each completed operation once, respects real-time order, and produces every output.
fn is_linearization(order: &[usize], operations: &[&Op]) -> bool {
    let mut state = None;
    for (position, n) in order.iter().enumerate() {
        let operation = operations[*n];
        let precedes = |other: &usize| matches!(operations[*other].completion, Completion::Returned { at, .. } if at < operation.called);
        if order[position + 1..].iter().any(precedes) || order[..position].contains(n) {
            return false;
        }
        match REGISTER().step(&state, &operation.input, operation.output()) {
            Some(after) => state = after,
            None => return false,
        }
    }
    (0..operations.len()).all(|n| operations[n].output().is_none() || order.contains(&n))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3000, rng_seed: RngSeed::Fixed(3), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn search_agrees_with_brute_force(operations in prop::collection::vec(any_operation(), 0..7)) {
        let operations: Vec<&Op> = operations.iter().collect();
        let all: Vec<usize> = (0..operations.len()).collect();
        match check(&REGISTER(), &operations, DEFAULT_STEPS) {
            Verdict::Linearizable(order) => prop_assert!(is_linearization(&order, &operations)),
            Verdict::Violation(_) => prop_assert!(!has_linearization(&operations, None, &all)),
            Verdict::GaveUp => prop_assert!(false, "so few operations must not reach the step limit"),
        }
    }

    /// Each operation takes effect at a distinct time between its call and its response, so a linearization exists.
    #[test]
    fn sequential_register_is_linearizable(plan in prop::collection::vec((input(), 1..60_u64, 0..60_u64, 0..5_u8), 0..60)) {
        let mut plan: Vec<_> = plan.into_iter().enumerate().map(|(n, (input, before, after, roll))| (1000 + 20 * n as u64, input, before, after, roll)).collect();
        let mut operations: Vec<Op> = Vec::new();
        let mut state = None;
        plan.sort_by_key(|(time, ..)| *time);
        for (time, input, before, after, roll) in plan {
            let output = [output_for(&input, state, true), output_for(&input, state, false)].into_iter().find(|o| REGISTER().step(&state, &input, Some(o)).is_some()).unwrap();
            state = REGISTER().step(&state, &input, Some(&output)).unwrap();
            let completion = if roll == 0 { Completion::Unknown } else { Completion::Returned { at: time + after, output } };
            operations.push(Operation { client: 0, input, called: time - before, completion });
        }
        let operations: Vec<&Op> = operations.iter().collect();
        let verdict = check(&REGISTER(), &operations, DEFAULT_STEPS);
        prop_assert!(matches!(verdict, Verdict::Linearizable(_)), "{verdict:?}");
    }
}
