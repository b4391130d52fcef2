//! Collects the scheduler's decisions and turns them into a plan.

use crate::{Decision, Request, descriptions, explanation::Explanation};
use floe_model::{
    Deployment, DeploymentId, EvalId, EvalStatus, EvalTrigger, Evaluation, Job, Timestamp,
    alloc::{Allocation, AllocationMetric},
};
use floe_state::{
    Plan,
    ids::IdSource,
    plan::{DeploymentUpdate, Stop},
};
use std::collections::{BTreeMap, BTreeSet};

/// The most placements and in-place updates in one plan, so that it fits into a Raft entry. Another evaluation continues with the rest.
pub const MAX_PLAN_PLACEMENTS: usize = 2_000;
/// The most stops in one plan.
pub const MAX_PLAN_STOPS: usize = 20_000;

/// The decisions of one scheduling run so far.
#[derive(Default)]
pub(crate) struct Draft {
    pub(crate) stops: Vec<Stop>,
    pub(crate) placements: Vec<Allocation>,
    pub(crate) deployment: Option<Deployment>,
    pub(crate) deployment_updates: Vec<DeploymentUpdate>,
    /// The deployment that this evaluation belongs to.
    pub(crate) deployment_id: DeploymentId,
    /// Follow-up evaluations.
    pub(crate) follow_ups: Vec<Evaluation>,
    /// Placement failure metrics by group.
    pub(crate) failed: BTreeMap<String, AllocationMetric>,
    /// Number of unplaced allocations by group.
    pub(crate) queued: BTreeMap<String, u64>,
    /// Whether any queued allocation waits for `depends_on`.
    pub(crate) waits_for_dependencies: bool,
    pub(crate) explanation: Explanation,
}

impl Draft {
    /// Leaves what exceeds the limits of a plan to a follow-up evaluation. An allocation whose replacement is deferred keeps running.
    pub(crate) fn defer_excess(&mut self, eval: &Evaluation, ids: &mut IdSource) {
        let kept = if self.stops.len() > MAX_PLAN_STOPS { 0 } else { self.placements.len().min(MAX_PLAN_PLACEMENTS) };
        let deferred = self.placements.split_off(kept);
        let replaced: BTreeSet<_> =
            deferred.iter().filter(|alloc| alloc.create_index == 0).map(|alloc| &alloc.previous_allocation).collect();
        self.stops.retain(|stop| !replaced.contains(&stop.id));
        for alloc in deferred.iter().filter(|alloc| alloc.create_index == 0) {
            *self.queued.entry(alloc.task_group.clone()).or_default() += 1;
        }
        if !deferred.is_empty() || self.stops.len() > MAX_PLAN_STOPS {
            self.stops.truncate(MAX_PLAN_STOPS);
            self.follow_ups.insert(0, follow_up(eval, ids.next_uuid().into(), eval.triggered_by, descriptions::CONTINUED));
        }
    }

    /// Records a failed placement of `group`. Only the first failure's metrics are kept; later ones are counted.
    pub(crate) fn record_failure(&mut self, group: &str, metric: AllocationMetric) {
        *self.queued.entry(group.to_owned()).or_default() += 1;
        match self.failed.get_mut(group) {
            Some(first) => first.coalesced_failures += 1,
            None => _ = self.failed.insert(group.to_owned(), metric),
        }
    }

    /// Records that a feasible node lacks capacity for `group`. The exhaustion metrics are summed over all such nodes.
    pub(crate) fn record_exhausted_node(&mut self, group: &str, metric: AllocationMetric) {
        *self.queued.entry(group.to_owned()).or_default() += 1;
        let Some(sum) = self.failed.get_mut(group) else {
            self.failed.insert(group.to_owned(), metric);
            return;
        };
        sum.nodes_evaluated += metric.nodes_evaluated;
        sum.nodes_exhausted += metric.nodes_exhausted;
        sum.coalesced_failures += 1;
        sum.nodes_filtered += metric.nodes_filtered;
        for (into, from) in [
            (&mut sum.dimension_exhausted, metric.dimension_exhausted),
            (&mut sum.class_exhausted, metric.class_exhausted),
            (&mut sum.constraint_filtered, metric.constraint_filtered),
        ] {
            for (key, n) in from {
                *into.entry(key).or_default() += n;
            }
        }
    }
}

/// A new evaluation that follows `eval`.
pub(crate) fn follow_up(eval: &Evaluation, id: EvalId, trigger: EvalTrigger, description: &str) -> Evaluation {
    Evaluation {
        id,
        namespace: eval.namespace.clone(),
        job_id: eval.job_id.clone(),
        job_type: eval.job_type,
        priority: eval.priority,
        job_modify_index: eval.job_modify_index,
        triggered_by: trigger,
        status: EvalStatus::Pending,
        status_description: description.to_owned(),
        previous_eval: eval.id.clone(),
        ..Evaluation::default()
    }
}

/// A follow-up that waits until `at`.
pub(crate) fn delayed(eval: &Evaluation, id: EvalId, trigger: EvalTrigger, description: &str, at: Timestamp) -> Evaluation {
    Evaluation { wait_until: at, ..follow_up(eval, id, trigger, description) }
}

/// Builds the plan, including the evaluation's outcome.
pub(crate) fn finish(request: &Request<'_>, job: Option<&Job>, draft: Draft, ids: &mut IdSource) -> Decision {
    let on_commit = eval_updates(request, &draft, ids);
    let plan = Plan {
        eval_id: request.eval.id.clone(),
        based_on: request.view.index(),
        all_at_once: job.is_some_and(|j| j.all_at_once),
        job: job.filter(|_| !draft.placements.is_empty()).map(|j| Box::new(j.clone())),
        stops: draft.stops,
        placements: draft.placements,
        deployment: draft.deployment,
        deployment_updates: draft.deployment_updates,
        evals: draft.follow_ups,
        on_commit,
    };
    Decision { plan, explanation: draft.explanation }
}

/// The evaluation marked complete, plus a new blocked evaluation if any allocation is unplaced. If the evaluation was itself blocked
/// before, it is blocked again instead.
fn eval_updates(request: &Request<'_>, draft: &Draft, ids: &mut IdSource) -> Vec<Evaluation> {
    let eval = request.eval;
    let mut processed = Evaluation {
        status: EvalStatus::Complete,
        status_description: String::new(),
        failed_tg_allocs: draft.failed.clone(),
        queued_allocations: draft.queued.clone(),
        next_eval: draft.follow_ups.first().map(|e| e.id.clone()).unwrap_or_default(),
        blocked_eval: EvalId::default(),
        ..eval.clone()
    };
    if !draft.deployment_id.is_empty() {
        processed.deployment_id = draft.deployment_id.clone();
    }
    if draft.failed.is_empty() && !draft.waits_for_dependencies {
        return vec![processed];
    }
    if was_blocked(eval) {
        block(&mut processed, draft, request.view.index());
        return vec![processed];
    }
    let mut blocked = follow_up(eval, ids.next_uuid().into(), EvalTrigger::QueuedAllocs, descriptions::BLOCKED);
    block(&mut blocked, draft, request.view.index());
    processed.blocked_eval = blocked.id.clone();
    vec![processed, blocked]
}

/// Whether the evaluation was blocked, even if it was marked pending when it was unblocked.
fn was_blocked(eval: &Evaluation) -> bool {
    eval.status == EvalStatus::Blocked || eval.triggered_by == EvalTrigger::QueuedAllocs
}

/// Marks the evaluation as blocked. Node classes are not tracked, so any cluster change after `snapshot_index` unblocks it.
fn block(eval: &mut Evaluation, draft: &Draft, snapshot_index: u64) {
    eval.status = EvalStatus::Blocked;
    eval.snapshot_index = snapshot_index;
    let description = if draft.failed.is_empty() { descriptions::BLOCKED_BY_DEPENDENCIES } else { descriptions::BLOCKED };
    description.clone_into(&mut eval.status_description);
    eval.escaped_computed_class = true;
    eval.failed_tg_allocs.clone_from(&draft.failed);
    eval.queued_allocations.clone_from(&draft.queued);
}

/// See [`crate::give_up`].
pub(crate) fn give_up(eval: &Evaluation, pending: &Plan, seed: (u64, u64), attempts: u32) -> Vec<Evaluation> {
    let id: EvalId = IdSource::new(seed).next_uuid().into();
    let processed = pending.on_commit.iter().find(|e| e.id == eval.id);
    let mut queued = processed.map(|e| e.queued_allocations.clone()).unwrap_or_default();
    // Count only new allocations as queued; a placement with a create index is an in-place update.
    for placement in pending.placements.iter().filter(|p| p.create_index == 0) {
        *queued.entry(placement.task_group.clone()).or_default() += 1;
    }
    let mut blocked = follow_up(eval, id, EvalTrigger::MaxPlans, descriptions::BLOCKED_BY_CONFLICTS);
    blocked.status = EvalStatus::Blocked;
    blocked.escaped_computed_class = true;
    blocked.snapshot_index = pending.based_on;
    blocked.failed_tg_allocs = processed.map(|e| e.failed_tg_allocs.clone()).unwrap_or_default();
    blocked.queued_allocations.clone_from(&queued);
    let failed = Evaluation {
        status: EvalStatus::Failed,
        status_description: format!("gave up after {attempts} plan conflicts"),
        blocked_eval: blocked.id.clone(),
        queued_allocations: queued,
        ..eval.clone()
    };
    vec![failed, blocked]
}
