//! Checks, before volume operations stop allocations, that the scheduler would replace them.

use crate::{Request, explain, schedule};
use floe_model::{Allocation, EvalTrigger, Evaluation, Timestamp, volume_operation::DataOperation};
use floe_state::{Command, Entry, Stamp, State};
use std::collections::BTreeMap;

/// Schedules the jobs of the allocations that `operations` displace, in the state that they and the other moves between the same nodes would
/// leave. The data of an unreachable node may go where its job cannot run yet, because it is needed there first.
///
/// # Errors
/// Names the first allocation that would stay down, and why.
pub fn check_restart(view: &State, operations: &[DataOperation], now: Timestamp) -> Result<(), String> {
    let is_reachable = |op: &&DataOperation| view.node(&op.volume.node_id).is_some_and(|node| !node.status.is_unreachable());
    let mut jobs = BTreeMap::<_, Vec<_>>::new();
    for op in operations.iter().filter(is_reachable) {
        view.displaced_by(op).into_iter().for_each(|alloc| jobs.entry(alloc.job_key()).or_default().push((op, alloc)));
    }
    if jobs.is_empty() {
        return Ok(());
    }
    let mut after = view.after_operations(&with_concurrent(view, operations), now).map_err(|refusal| refusal.to_string())?;
    for (seed, (key, displaced)) in (1..).zip(jobs) {
        let Some(job) = view.job(&key).filter(|job| !job.stop) else { continue };
        let eval = Evaluation {
            namespace: key.namespace,
            job_id: key.id,
            job_type: job.job_type,
            priority: job.priority(),
            triggered_by: EvalTrigger::AllocStop,
            ..Evaluation::default()
        };
        let plan = schedule(Request { view: &after, eval: &eval, now, seed: (seed, 1) }).plan;
        for (op, alloc) in displaced {
            let Some(node) = view.node(&op.target.as_ref().unwrap_or(&op.volume).node_id) else { continue };
            let replaces = |new: &Allocation| new.name == alloc.name && (!job.job_type.is_system() || new.node_id == node.id);
            let failure = plan.on_commit.iter().find_map(|eval| eval.failed_tg_allocs.get(&alloc.task_group));
            let reason = match failure {
                _ if plan.placements.iter().any(replaces) => continue,
                _ if !node.is_schedulable() => "it takes no new allocations; make it eligible".to_owned(),
                Some(metric) => explain(metric, &alloc.task_group).join("; ").replace("* ", ""),
                None => continue,
            };
            // Another namespace's jobs are not the caller's to see.
            return Err(match job.namespace == op.volume.namespace {
                true => format!("{} could not run on node {} after the {}: {reason}", alloc.name, node.name, op.kind),
                false => format!("a job of another namespace uses {}, and could not run on node {}", op.volume, node.name),
            });
        }
        // The next job gets the capacity that is left.
        let entry = Entry { stamp: Stamp { now, seed: (seed, 2) }, command: Command::Plan(Box::new(plan)) };
        after.apply(after.log_index().saturating_add(1), &entry);
    }
    Ok(())
}

/// Those of `operations` that stop tasks, and the running ones that do so between the same nodes.
fn with_concurrent(view: &State, operations: &[DataOperation]) -> Vec<DataOperation> {
    let route = |op: &DataOperation| (op.volume.node_id.clone(), op.target.as_ref().unwrap_or(&op.volume).node_id.clone());
    let is_concurrent = |other: &&DataOperation| {
        let is_pending = !other.is_committed && !other.is_cancel_requested && other.error.is_empty();
        is_pending && operations.iter().any(|op| route(op) == route(other)) && !operations.iter().any(|op| op.involves(&other.volume.key()))
    };
    let concurrent = view.running_data_operations().map(|other| &**other).filter(is_concurrent);
    operations.iter().chain(concurrent).filter(|op| op.stops_users()).cloned().collect()
}
