//! Runs a command and the real scheduler on a copy of the state.

use floe_model::{EvalStatus, Timestamp};
use floe_scheduler::{Request, schedule};
use floe_state::{Command, Entry, Stamp, State};
use std::cmp::Reverse;

fn apply(state: &mut State, command: Command, now: Timestamp) {
    let index = state.log_index().saturating_add(1);
    state.apply(index, &Entry { stamp: Stamp { now, seed: (index, 1) }, command });
}

/// The state after `command`, and after the evaluations that it creates, in the order of their priority. A refused command changes nothing.
pub(crate) fn after(state: &State, command: Command, now: Timestamp) -> State {
    let mut copy = state.clone();
    apply(&mut copy, command, now);
    let is_due = |eval: &&std::sync::Arc<floe_model::Evaluation>| eval.create_index > state.index() && eval.status == EvalStatus::Pending;
    let mut evals: Vec<_> = copy.evals().filter(is_due).cloned().collect();
    evals.sort_by_key(|eval| Reverse(eval.priority));
    for eval in evals {
        let plan = schedule(Request { view: &copy, eval: &eval, now, seed: (copy.log_index(), 2) }).plan;
        apply(&mut copy, Command::Plan(Box::new(plan)), now);
    }
    copy
}
