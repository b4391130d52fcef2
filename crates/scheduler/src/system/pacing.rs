//! Limits on a system job's next batch besides `max_parallel`: canaries and `stagger`.

use super::{SystemScheduler, rollout::counts_for_deployment};
use crate::{descriptions, draft};
use floe_model::{Allocation, Deployment, EvalTrigger, Evaluation, Nanos, TaskGroup, Timestamp, canonical::default_update};
use std::sync::Arc;

impl SystemScheduler<'_, '_> {
    /// Lowers the replacement budget to respect canaries and `stagger`. `outdated` allocations await replacement, and `started` allocations
    /// already got the new version in this evaluation.
    pub(super) fn limit_batch(&mut self, group: &TaskGroup, allocs: &[&Arc<Allocation>], outdated: usize, started: usize) {
        let Some(rollout) = &mut self.rollout else { return };
        let deployment = rollout.active();
        let is_member = |a: &&Allocation| deployment.is_some_and(|d| d.id == a.deployment_id) && !self.placer.proposed.is_stopped(&a.id);
        let members: Vec<&Allocation> =
            allocs.iter().map(|alloc| &***alloc).filter(is_member).filter(|alloc| counts_for_deployment(alloc)).collect();
        let canary_count = members.iter().filter(|alloc| alloc.is_canary()).count() + started;
        if let Some(desired) = desired_canaries(deployment, group, outdated) {
            // Cap the canary count, because nodes may have left since the deployment began.
            let desired = desired.min(canary_count + outdated);
            rollout.canaries.insert(group.name.clone(), desired);
            self.budget = self.budget.min(desired.saturating_sub(canary_count));
        }
        let created = members.iter().map(|alloc| Timestamp(alloc.create_time));
        let last_batch = created.filter(|time| !floe_state::clock::is_future(*time, self.request.now)).max();
        let next_batch = last_batch.zip(stagger(group)).map(|(last, stagger)| last.plus(stagger));
        if let Some(at) = next_batch.filter(|at| *at > self.request.now && outdated > 0 && self.budget > 0) {
            self.budget = 0;
            self.schedule_next_batch(at);
        }
    }

    fn schedule_next_batch(&mut self, at: Timestamp) {
        let eval = self.request.eval;
        let is_due = |other: &Arc<Evaluation>| other.id != eval.id && !other.is_terminal() && other.wait_until == at;
        if !self.request.view.evals_of_job(&self.job.key()).any(is_due) {
            self.draft.follow_ups.push(draft::delayed(
                eval,
                self.ids.next_uuid().into(),
                EvalTrigger::RollingUpdate,
                descriptions::NEXT_BATCH,
                at,
            ));
        }
    }
}

/// `canary` percent of the outdated allocations, rounded up, and at most `max_parallel`. `None` if no promotion is needed.
fn desired_canaries(deployment: Option<&Deployment>, group: &TaskGroup, outdated: usize) -> Option<usize> {
    match deployment.and_then(|d| d.task_groups.get(&group.name)) {
        Some(state) if state.needs_promotion() => usize::try_from(state.desired_canaries).ok(),
        Some(state) if state.placed_allocs > 0 => None,
        _ => Some((group.canaries() * outdated).div_ceil(100).min(super::rollout::max_parallel(group)?)).filter(|desired| *desired > 0),
    }
}

/// The group's `stagger`, if set explicitly. Every API client fills in the default, so only a different value counts. Capped at half the
/// progress deadline, so that the wait does not exhaust it.
fn stagger(group: &TaskGroup) -> Option<Nanos> {
    let update = group.update.as_ref().filter(|update| update.stagger != default_update().stagger)?;
    let longest = update.progress_deadline.filter(|deadline| deadline.0 > 0).map_or(Nanos::MAX, |deadline| Nanos(deadline.0 / 2));
    Some(update.stagger?.min(longest))
}
