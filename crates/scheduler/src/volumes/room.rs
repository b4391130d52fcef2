//! Tries whether groups fit on a node, before their volumes are put there.

use crate::{Request, schedule};
use floe_model::{Allocation, Job, Node, NodeId, Timestamp, console::equals};
use floe_state::{Command, Entry, Outcome, Stamp, State, command::RegisterJob};

/// Schedules all instances of a canonical job at once, on `node` or wherever the scheduler likes. Returns the state after that, and the
/// first instance's node; `None` if an instance finds no room, or would evict another.
pub fn try_to_place(view: &State, job: &Job, node: Option<&Node>, now: Timestamp) -> Option<(State, Option<NodeId>)> {
    let mut job = Job { update: None, periodic: None, parameterized_job: None, ..job.clone() };
    job.constraints.extend(node.map(|node| equals("${node.unique.id}", node.id.as_str())));
    for group in &mut job.task_groups {
        // The jobs that it waits for do not run yet, and one that it replaces may still have its host names.
        (group.update, group.depends_on, group.services) = Default::default();
        group.tasks.iter_mut().for_each(|task| task.services.clear());
    }
    let mut after = view.clone();
    let register = RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None };
    let Outcome::Job { eval_id, .. } = apply(&mut after, Command::RegisterJob(register), now) else { return None };
    let plan = schedule(Request { view: &after, eval: after.eval(&eval_id)?, now, seed: (after.log_index(), 2) }).plan;
    if plan.on_commit.iter().any(|eval| !eval.failed_tg_allocs.is_empty())
        || plan.placements.iter().any(|new| !new.preempted_allocations.is_empty())
    {
        return None;
    }
    let first = plan.placements.first().map(|alloc| alloc.node_id.clone());
    apply(&mut after, Command::Plan(Box::new(plan)), now);
    Some((after, first))
}

/// Whether the scheduler would replace the allocation on another node, without evicting any.
pub(super) fn can_move(view: &State, alloc: &Allocation, now: Timestamp) -> bool {
    let mut after = view.clone();
    let stop = Command::StopAlloc { id: alloc.id.clone(), no_shutdown_delay: false };
    let Outcome::Job { eval_id, .. } = apply(&mut after, stop, now) else { return false };
    let Some(eval) = after.eval(&eval_id) else { return false };
    let plan = schedule(Request { view: &after, eval, now, seed: (after.log_index(), 2) }).plan;
    plan.placements.iter().any(|new| new.name == alloc.name && new.node_id != alloc.node_id && new.preempted_allocations.is_empty())
}

fn apply(state: &mut State, command: Command, now: Timestamp) -> Outcome {
    let index = state.log_index().saturating_add(1);
    state.apply(index, &Entry { stamp: Stamp { now, seed: (index, 1) }, command }).outcome
}
