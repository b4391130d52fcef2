//! The scheduler for system and sysbatch jobs: one allocation of each group on every feasible node.

mod pacing;
mod rollout;

use crate::{
    Request, descriptions,
    draft::{self, Draft},
    explanation::ChangeKind,
    feasible,
    place::{PlacementRequest, Placer, Rejection},
    reconcile::{is_current, lost_reason},
};
use floe_model::{
    AllocClientStatus, AllocId, Allocation, EvalTrigger, Job, JobType, NodeId, TaskGroup, alloc::BatchOutcome, change::needs_replacement,
    ids::alloc_name,
};
use floe_state::{ids::IdSource, plan::Stop};
use rollout::{Rollout, may_be_unavailable};
use std::{collections::BTreeMap, sync::Arc};

struct SystemScheduler<'a, 'i> {
    request: &'a Request<'a>,
    job: &'a Job,
    placer: Placer<'a>,
    ids: &'i mut IdSource,
    draft: Draft,
    /// How many allocations may still be replaced by this evaluation.
    budget: usize,
    /// Whether any replacement has to wait for the next batch.
    held_back: bool,
    /// Whether the current group's `depends_on` is unmet.
    waits_for_dependency: bool,
    /// The job's deployment, if it uses one. Without a deployment, batches follow each other after `stagger`, regardless of health.
    rollout: Option<Rollout<'a>>,
}

/// The state of a group on one node.
enum NodeOutcome<'a> {
    /// The allocation is running, or has finished and must not run again.
    Keep,
    /// The allocation must be replaced for this reason. It is stopped only if its replacement fits.
    Replace(&'a Allocation, String),
    /// The allocation was stopped or has ended, so a new one can be placed.
    Vacant(AllocId),
}

/// Schedules a system or sysbatch job that is not stopped.
pub(crate) fn run<'a>(request: &'a Request<'a>, job: &'a Job, placer: Placer<'a>, ids: &mut IdSource) -> Draft {
    let budget = batch_budget(request, job);
    let mut run = SystemScheduler {
        request,
        job,
        placer,
        ids,
        draft: Draft::default(),
        budget,
        held_back: false,
        waits_for_dependency: false,
        rollout: Rollout::of(request, job),
    };
    let mut by_group: BTreeMap<&str, Vec<&Arc<Allocation>>> = BTreeMap::new();
    for alloc in request.view.allocs_of_job(&job.key()) {
        by_group.entry(&alloc.task_group).or_default().push(alloc);
    }
    for (group_index, group) in job.task_groups.iter().enumerate() {
        let allocs = by_group.remove(group.name.as_str()).unwrap_or_default();
        run.group(group_index, group, &allocs);
    }
    for alloc in by_group.into_values().flatten().filter(|a| !a.is_terminal()) {
        run.stop(alloc, descriptions::NOT_NEEDED);
    }
    run.finish()
}

/// How many allocations may be replaced now: all, or `max_parallel` of them every `stagger`.
fn batch_budget(request: &Request<'_>, job: &Job) -> usize {
    let Some((parallel, _)) = batch_settings(job) else { return usize::MAX };
    let is_waiting = |e: &&Arc<floe_model::Evaluation>| {
        e.triggered_by == EvalTrigger::RollingUpdate && !e.is_terminal() && e.id != request.eval.id && e.wait_until > request.now
    };
    if request.view.evals_of_job(&job.key()).any(|e| is_waiting(&e)) { 0 } else { parallel }
}

/// The batch size and the interval between batches, if the job is updated in batches.
fn batch_settings(job: &Job) -> Option<(usize, floe_model::Nanos)> {
    let update = job.update.as_ref().filter(|_| job.job_type == JobType::System)?;
    let parallel = usize::try_from(update.max_parallel?).ok().filter(|n| *n > 0)?;
    update.stagger.filter(|s| s.0 > 0).map(|s| (parallel, s))
}

impl<'a> SystemScheduler<'a, '_> {
    fn group(&mut self, group_index: usize, group: &'a TaskGroup, allocs: &[&'a Arc<Allocation>]) {
        self.draft.queued.entry(group.name.clone()).or_default();
        if let Some(rollout) = &self.rollout {
            // Do not wait for allocations that this evaluation stops: they will never report their health.
            let stays =
                |alloc: &&Allocation| lost_reason(self.request.view, alloc).is_none() && alloc.desired_transition.migrate != Some(true);
            self.budget = rollout.batch_size(group, allocs.iter().map(|alloc| &***alloc).filter(stays));
        }
        self.waits_for_dependency = self.request.view.blocking_dependency(self.job, group).is_some();
        let batch_size = self.budget;
        let mut by_node: BTreeMap<&NodeId, Vec<&Allocation>> = BTreeMap::new();
        for alloc in allocs {
            by_node.entry(&alloc.node_id).or_default().push(alloc);
        }
        let mut outcomes: BTreeMap<&NodeId, NodeOutcome<'a>> = BTreeMap::new();
        for (node, allocs) in by_node {
            if let Some(outcome) = self.reconcile_node(group_index, group, &allocs) {
                outcomes.insert(node, outcome);
            }
        }
        if group.count() == 0 {
            return;
        }
        if self.waits_for_dependency {
            // Record pending work, so that the deployment stays open.
            self.rollout.iter_mut().for_each(|rollout| rollout.defer(group));
            return;
        }
        let mut outdated = Vec::new();
        for i in 0..self.placer.candidates().len {
            let Some(node) = self.placer.candidates().get(i) else { break };
            match outcomes.remove(&node.id) {
                Some(NodeOutcome::Keep) => {}
                Some(NodeOutcome::Replace(alloc, reason)) => outdated.push((i, alloc, reason)),
                Some(NodeOutcome::Vacant(previous)) => self.place_missing(i, group_index, group, previous),
                None => self.place_missing(i, group_index, group, AllocId::default()),
            }
        }
        self.limit_batch(group, allocs, outdated.len(), batch_size - self.budget);
        // Replace possibly unavailable allocations first, so that a second bad version takes down no healthy instance.
        outdated.sort_by_key(|(_, alloc, _)| !may_be_unavailable(alloc));
        for (i, alloc, reason) in outdated {
            if !self.replace(i, group_index, group, alloc, &reason)
                && let Some(rollout) = &mut self.rollout
            {
                rollout.defer(group);
            }
        }
        // Outdated allocations on unschedulable nodes are left alone.
        let skipped = outcomes.values().filter(|p| matches!(p, NodeOutcome::Replace(..))).count();
        self.draft.explanation.count(&group.name, ChangeKind::Ignore, skipped as u64);
    }

    /// Reconciles the group's allocations on one node, and stops those that must stop immediately.
    fn reconcile_node(&mut self, group_index: usize, group: &TaskGroup, allocs: &[&'a Allocation]) -> Option<NodeOutcome<'a>> {
        let mut live: Vec<&Allocation> = allocs.iter().filter(|a| !a.is_terminal()).copied().collect();
        live.sort_by_key(|a| (is_current(a, self.job), a.create_index, a.id.clone()));
        let newest = live.pop();
        for extra in live {
            self.stop(extra, descriptions::NOT_NEEDED);
        }
        let Some(alloc) = newest else { return self.reconcile_terminal(group, allocs) };
        if let Some(reason) = lost_reason(self.request.view, alloc) {
            self.stop_lost(alloc, reason);
            return None;
        }
        if group.count() == 0 {
            self.stop(alloc, descriptions::NOT_NEEDED);
            return None;
        }
        if alloc.desired_transition.migrate == Some(true) {
            self.stop(alloc, descriptions::MIGRATED);
            return Some(NodeOutcome::Vacant(alloc.id.clone()));
        }
        self.reconcile_running(group_index, group, alloc)
    }

    /// Reconciles a node on which all of the group's allocations are terminal.
    fn reconcile_terminal(&mut self, group: &TaskGroup, allocs: &[&'a Allocation]) -> Option<NodeOutcome<'a>> {
        let newest = allocs.iter().filter(|a| a.next_allocation.is_empty()).max_by_key(|a| (a.create_index, a.id.clone()))?;
        let current = is_current(newest, self.job);
        // A sysbatch job runs once per node and version. A failed system allocation is retried by the next unrelated evaluation, not
        // immediately, because it has just exhausted its restart policy.
        let must_not_rerun = match self.job.job_type {
            JobType::Sysbatch => match newest.batch_outcome() {
                Some(outcome) => outcome != BatchOutcome::Interrupted,
                None => newest.client_status == AllocClientStatus::Failed && !newest.is_server_terminal(),
            },
            _ => {
                let follows_failure =
                    matches!(self.request.eval.triggered_by, EvalTrigger::RetryFailedAlloc | EvalTrigger::DeploymentWatcher);
                newest.client_status == AllocClientStatus::Failed && follows_failure
            }
        };
        if current && must_not_rerun {
            self.draft.explanation.count(&group.name, ChangeKind::Ignore, 1);
            Some(NodeOutcome::Keep)
        } else {
            Some(NodeOutcome::Vacant(newest.id.clone()))
        }
    }

    fn reconcile_running(&mut self, group_index: usize, group: &TaskGroup, alloc: &'a Allocation) -> Option<NodeOutcome<'a>> {
        let node = self.request.view.node(&alloc.node_id)?;
        if self.waits_for_dependency || (is_current(alloc, self.job) && !self.rollout.as_ref().is_some_and(|rollout| rollout.is_retry)) {
            self.draft.explanation.count(&group.name, ChangeKind::Ignore, 1);
            return Some(NodeOutcome::Keep);
        }
        let outside = !feasible::covers_datacenter(self.job, &node.datacenter) || !feasible::covers_pool(self.job, feasible::pool_of(node));
        if outside || self.placer.is_infeasible(group_index, node) {
            self.stop(alloc, descriptions::NODE_INFEASIBLE);
            return None;
        }
        let same_job = alloc.job.as_deref().filter(|old| old.create_index == self.job.create_index);
        let change = match same_job {
            None => Some("it is of an earlier job with the same id".to_owned()),
            Some(old) => needs_replacement(old, self.job, &group.name),
        };
        match change.or_else(|| self.placer.in_place_blocker(group_index, alloc, node)) {
            Some(reason) => Some(NodeOutcome::Replace(alloc, reason)),
            None => {
                self.update_in_place(group, alloc);
                Some(NodeOutcome::Keep)
            }
        }
    }

    fn update_in_place(&mut self, group: &TaskGroup, alloc: &Allocation) {
        let updated = Allocation {
            job: None,
            eval_id: self.request.eval.id.clone(),
            desired_description: descriptions::UPDATED.to_owned(),
            task_states: floe_model::Packed::default(),
            network_status: None,
            ..alloc.clone()
        };
        self.placer.proposed.update(updated);
        self.draft.explanation.count(&group.name, ChangeKind::InPlace, 1);
        if may_be_unavailable(alloc) {
            self.count_in_batch();
        }
    }

    /// Places an allocation on a node that has none.
    fn place_missing(&mut self, candidate: usize, group_index: usize, group: &TaskGroup, previous: AllocId) {
        if self.place(candidate, group_index, group, previous, ChangeKind::Place) {
            self.count_in_batch();
        }
    }

    /// Counts an allocation that is not yet healthy against `max_parallel`, even though it replaces nothing.
    fn count_in_batch(&mut self) {
        if self.rollout.is_some() {
            self.budget = self.budget.saturating_sub(1);
        }
    }

    fn stop(&mut self, alloc: &Allocation, reason: &str) {
        self.placer.stop(alloc, Stop { id: alloc.id.clone(), description: reason.to_owned(), ..Stop::default() });
        self.draft.explanation.count(&alloc.task_group, ChangeKind::Stop, 1);
        self.draft.explanation.add_reason(&alloc.task_group, reason, 1);
    }

    fn stop_lost(&mut self, alloc: &Allocation, reason: &str) {
        let client_status = Some(AllocClientStatus::Lost);
        self.placer.stop(alloc, Stop { id: alloc.id.clone(), description: reason.to_owned(), client_status, ..Stop::default() });
        self.draft.explanation.count(&alloc.task_group, ChangeKind::Stop, 1);
        self.draft.explanation.add_reason(&alloc.task_group, reason, 1);
    }

    /// Replaces an outdated allocation if the batch budget allows it and the replacement fits. Returns whether it was replaced.
    fn replace(&mut self, candidate: usize, group_index: usize, group: &TaskGroup, alloc: &Allocation, reason: &str) -> bool {
        if self.budget == 0 {
            self.held_back = true;
            self.draft.explanation.count(&group.name, ChangeKind::Ignore, 1);
            self.draft.explanation.count_deferred(&group.name, 1);
            self.draft.explanation.add_reason(&group.name, "wait for the next batch", 1);
            return false;
        }
        self.placer.stop(alloc, Stop { id: alloc.id.clone(), description: descriptions::REPLACED.to_owned(), ..Stop::default() });
        if self.place(candidate, group_index, group, alloc.id.clone(), ChangeKind::Destructive) {
            self.budget = self.budget.saturating_sub(1);
            self.draft.explanation.add_reason(&group.name, reason, 1);
            true
        } else {
            self.placer.undo_stop(alloc);
            false
        }
    }

    /// Places one allocation on one node. Returns whether it succeeded.
    fn place(&mut self, candidate: usize, group_index: usize, group: &TaskGroup, previous: AllocId, kind: ChangeKind) -> bool {
        let name = alloc_name(&self.job.id, &group.name, 0);
        let request =
            PlacementRequest { group: group_index, id: self.ids.next_uuid().into(), name, previous, ..PlacementRequest::default() };
        match self.placer.place_on(candidate, &request) {
            Ok(()) => {
                self.draft.explanation.count(&group.name, kind, 1);
                true
            }
            Err(Rejection::Infeasible(reason)) => {
                self.draft.explanation.add_reason(&group.name, &format!("nodes left out by {reason}"), 1);
                false
            }
            Err(Rejection::Exhausted(metric)) => {
                self.draft.record_exhausted_node(&group.name, *metric);
                self.draft.explanation.count_unplaced(&group.name, kind);
                false
            }
        }
    }

    fn finish(mut self) -> Draft {
        let has_more = self.rollout.is_none() && self.held_back && self.budget == 0;
        let waiting = batch_budget(self.request, self.job) == 0;
        if let Some((_, stagger)) = batch_settings(self.job).filter(|_| has_more && !waiting) {
            let at = self.request.now.plus(stagger);
            let id = self.ids.next_uuid().into();
            self.draft.follow_ups.push(draft::delayed(self.request.eval, id, EvalTrigger::RollingUpdate, descriptions::NEXT_BATCH, at));
        }
        let mut draft = self.draft;
        (draft.stops, draft.placements) = self.placer.proposed.finish();
        if let Some(rollout) = self.rollout {
            rollout.finish(&mut draft, self.request.eval.priority, self.ids);
        }
        draft
    }
}
