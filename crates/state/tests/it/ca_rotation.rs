//! CA rotation in the replicated state.

use crate::support::StateMachine;
use floe_state::{Command, Outcome, State, ca::RotationStep, command::Refusal};

const OLD: &[u8] = b"old";
const NEW: &[u8] = b"new";

fn begin(m: &mut StateMachine, current: &[u8], next: &[u8]) -> Outcome {
    m.run(Command::BeginRotation { present: current.to_vec(), next: next.to_vec() }).outcome
}

fn round(m: &StateMachine) -> u64 {
    m.state.ca_state().unwrap().round
}

fn advance(m: &mut StateMachine) -> Outcome {
    let round = round(m);
    m.run(Command::AdvanceRotation { round }).outcome
}

fn trusted(m: &StateMachine) -> Vec<&[u8]> {
    m.state.ca_state().unwrap().trusted()
}

#[test]
fn rotation_has_two_steps() {
    let mut m = StateMachine::default();
    assert_eq!(begin(&mut m, OLD, NEW), Outcome::Done);
    assert_eq!(trusted(&m), [OLD, NEW]);
    assert_eq!(begin(&mut m, OLD, b"third"), Outcome::Refused(Refusal::RotationUnderWay));
    let first = round(&m);
    assert_eq!(m.run(Command::NoteRotation { round: first, id: "a".to_owned() }).outcome, Outcome::Done);
    assert_eq!(advance(&mut m), Outcome::Done);
    let rotation = m.state.ca_state().unwrap().rotation.clone().unwrap();
    assert_eq!((rotation.step, rotation.done.len()), (RotationStep::Renew, 0), "each step resets the acknowledgements");
    assert_eq!(trusted(&m), [NEW, OLD]);
    for late in [Command::NoteRotation { round: first, id: "b".to_owned() }, Command::AdvanceRotation { round: first }] {
        assert_eq!(m.run(late).outcome, Outcome::Refused(Refusal::NoSuchRotation), "commands for an earlier step are refused");
    }
    let mut decoded = State::decode(&m.state.encode()).unwrap();
    assert_eq!(decoded.ca_state(), m.state.ca_state());
    decoded.skip(m.state.index());
    assert_eq!(decoded.encode(), m.state.encode());
    assert_eq!(advance(&mut m), Outcome::Done);
    assert_eq!(trusted(&m), [NEW]);
    assert_eq!(advance(&mut m), Outcome::Refused(Refusal::NoSuchRotation));
    assert_eq!(begin(&mut m, OLD, b"third"), Outcome::Refused(Refusal::OtherAuthority), "a server that missed the first rotation");
    assert_eq!(begin(&mut m, NEW, b"third"), Outcome::Done);
}

#[test]
fn a_rotation_is_cancelled_in_its_first_step_only() {
    let mut m = StateMachine::default();
    begin(&mut m, OLD, NEW);
    let first = round(&m);
    assert_eq!(m.run(Command::CancelRotation { round: first }).outcome, Outcome::Done);
    assert_eq!(trusted(&m), [OLD]);
    assert!(round(&m) > first, "agents that trust both CAs must see a new round");
    begin(&mut m, OLD, NEW);
    advance(&mut m);
    let second = round(&m);
    assert_eq!(m.run(Command::CancelRotation { round: second }).outcome, Outcome::Refused(Refusal::RotationTooFar));
}
