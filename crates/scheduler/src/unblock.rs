//! Decides whether an allocation that has terminated may unblock a blocked evaluation.

use crate::{is_in_datacenter_and_pool, resources};
use floe_model::{Allocation, EvalTrigger, Evaluation};
use floe_state::State;

/// Whether `eval` may succeed now that `ended` has released its resources in `state`. Returns false only if it is certain to fail again.
pub fn may_unblock(state: &State, eval: &Evaluation, ended: &Allocation) -> bool {
    let key = eval.job_key();
    let Some(job) = state.job(&key) else { return true };
    // Always retry when the job's own allocation ends: on any node, it affects the job's constraints and deployment.
    if ended.job_key() == key || eval.triggered_by == EvalTrigger::MaxPlans || eval.failed_tg_allocs.is_empty() {
        return true;
    }
    let node = state.node(&ended.node_id).filter(|node| is_in_datacenter_and_pool(job, node));
    eval.failed_tg_allocs.iter().any(|(name, failure)| {
        let Some(group) = job.group(name).filter(|group| group.volumes.is_empty()) else { return true };
        let Some(node) = node else { return false };
        let used = state.usage_of_node(&node.id).map(|usage| usage.amounts()).unwrap_or_default();
        // Retry if the group now fits, or if a plan could free more capacity by preempting or by replacing the job's own allocations.
        (failure.nodes_exhausted > 0 && used.plus(resources::requested(group)).exceeds(node.capacity()).is_none())
            || state.scheduler_config_for(job).preemption.allows(job.job_type)
            || state.allocs_of_job(&key).any(|own| own.node_id == node.id && !own.client_status.is_terminal())
    })
}
