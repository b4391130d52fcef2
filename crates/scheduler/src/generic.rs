//! The scheduler for service and batch jobs: turns the results of [`reconcile`](crate::reconcile) into stops and placements.

mod overlap;

use crate::{
    Request, descriptions,
    draft::{self, Draft},
    explanation::ChangeKind,
    place::{PlacementRequest, Placer},
    reconcile::{
        self, Inputs, ReconcileResult,
        reschedule::{self, BATCH_WINDOW},
        rollout::{self, CurrentDeployment},
    },
};
use floe_model::{
    AllocClientStatus, Allocation, DeploymentId, EvalTrigger, Job, Nanos, NodeId, Packed, TaskGroup, Timestamp,
    alloc::{AllocationMetric, RescheduleTracker},
    ids::alloc_name,
};
use floe_state::{ids::IdSource, plan::Stop};
use std::{collections::BTreeMap, sync::Arc};

/// One run of the scheduler for one job.
struct GenericScheduler<'a, 'i> {
    request: &'a Request<'a>,
    job: &'a Job,
    deployment: CurrentDeployment<'a>,
    placer: Placer<'a>,
    ids: &'i mut IdSource,
    draft: Draft,
    /// Fallback versions, keyed by group index. A fallback is the earlier job version that a group keeps running while its update is held
    /// back or has failed. Each is paired with the index of that version's group in the placer.
    fallbacks: BTreeMap<usize, (usize, &'a Arc<Job>)>,
}

/// An existing allocation, to be stopped when its replacement is placed.
struct Replacement<'a> {
    alloc: &'a Allocation,
    placement: PlacementRequest,
    reason: &'static str,
    kind: ChangeKind,
    /// The metrics of the first failed placement attempt.
    failure: Option<Box<AllocationMetric>>,
}

/// Schedules a service or batch job that is not stopped.
pub(crate) fn run<'a>(request: &'a Request<'a>, job: &'a Job, placer: Placer<'a>, ids: &mut IdSource) -> Draft {
    let deployment = CurrentDeployment::of(request.view, job);
    let draft = Draft { deployment_updates: rollout::cancel_outdated(request.view, &job.key(), Some(job)), ..Draft::default() };
    let mut run = GenericScheduler { request, job, deployment, placer, ids, draft, fallbacks: BTreeMap::new() };
    let mut by_group: BTreeMap<&str, Vec<&Arc<Allocation>>> = BTreeMap::new();
    for alloc in request.view.allocs_of_job(&job.key()) {
        by_group.entry(&alloc.task_group).or_default().push(alloc);
    }
    let mut results = Vec::new();
    for (group_index, group) in job.task_groups.iter().enumerate() {
        let allocs = by_group.remove(group.name.as_str()).unwrap_or_default();
        results.push((group_index, group, run.reconcile_group(group_index, group, &allocs)));
    }
    for allocs in by_group.values() {
        run.stop_removed_group(allocs);
    }
    run.create_deployment(&results);
    for (_, group, results) in &results {
        run.finish_overlaps(group, results);
        run.stop_and_update(group, results);
    }
    for (group_index, group, results) in results {
        run.place_group(group_index, group, results);
    }
    run.finish()
}

impl<'a> GenericScheduler<'a, '_> {
    fn reconcile_group(&mut self, group_index: usize, group: &'a TaskGroup, allocs: &[&'a Arc<Allocation>]) -> ReconcileResult<'a> {
        let Request { view, eval, now, .. } = *self.request;
        let is_blocked = view.blocking_dependency(self.job, group).is_some() || view.awaits_region_turn(self.job);
        let inputs = Inputs {
            view,
            job: self.job,
            group,
            eval,
            now,
            deployment: self.deployment,
            waits_for_dependency: is_blocked,
            is_update_held: is_blocked,
        };
        let placer = &mut self.placer;
        let result = reconcile::reconcile(&inputs, allocs, &mut |alloc| match view.node(&alloc.node_id) {
            Some(node) => placer.in_place_blocker(group_index, alloc, node),
            None => Some(descriptions::NODE_GONE.to_owned()),
        });
        self.fallbacks.extend(result.fallback.and_then(|job| Some((group_index, (placer.add_group(job, &group.name)?, job)))));
        result
    }

    /// Stops the allocations of a group that was removed from the job.
    fn stop_removed_group(&mut self, allocs: &[&Arc<Allocation>]) {
        // Until a multiregion rollout reaches this region, the earlier version still needs the group.
        let view = self.request.view;
        let is_held = view.awaits_region_turn(self.job);
        let stays = |a: &Allocation| is_held && a.desired_transition.migrate != Some(true) && reconcile::lost_reason(view, a).is_none();
        for alloc in allocs.iter().filter(|a| !a.is_terminal() && !stays(a)) {
            self.stop(alloc, descriptions::NOT_NEEDED);
            self.draft.explanation.count(&alloc.task_group, ChangeKind::Stop, 1);
        }
    }

    fn stop(&mut self, alloc: &Allocation, reason: &str) {
        self.placer.stop(alloc, Stop { id: alloc.id.clone(), description: reason.to_owned(), ..Stop::default() });
    }

    /// Creates a deployment when a job version is first placed, or when an update has no deployment in progress.
    fn create_deployment(&mut self, results: &[(usize, &'a TaskGroup, ReconcileResult<'a>)]) {
        self.draft.deployment_id = self.deployment.active().map(|d| d.id.clone()).unwrap_or_default();
        // A multiregion deployment is created with its job version, and gets its groups here when its turn comes.
        let multiregion = self.request.view.multiregion_deployment(self.job).filter(|d| d.is_active());
        if !matches!(self.deployment, CurrentDeployment::None) || multiregion.is_some_and(|d| d.awaits_regions()) {
            return;
        }
        let needs_deployment = |group: &TaskGroup, results: &ReconcileResult<'_>| {
            let has_updates = !results.destructive.is_empty() || !results.in_place.is_empty() || results.desired_canaries > 0;
            rollout::max_parallel(self.job, group).is_some() && group.count() > 0 && (!results.has_current_version || has_updates)
        };
        let groups: BTreeMap<_, _> = results
            .iter()
            .filter(|(_, g, n)| needs_deployment(g, n))
            .map(|(_, g, n)| (g.name.clone(), rollout::initial_group_state(g, n.desired_canaries)))
            .collect();
        let mut deployment = match multiregion {
            Some(deployment) => (**deployment).clone(),
            None if groups.is_empty() => return,
            None => rollout::new_deployment(self.ids.next_uuid().into(), self.job, self.request.eval.priority),
        };
        deployment.task_groups = groups;
        deployment.running_description().clone_into(&mut deployment.status_description);
        self.draft.deployment_id = deployment.id.clone();
        self.draft.deployment = Some(deployment);
    }

    /// The deployment that new allocations of `group` belong to.
    fn deployment_of(&self, group: &TaskGroup) -> DeploymentId {
        let deployment = self.draft.deployment.as_ref().or(self.deployment.active());
        deployment.filter(|d| d.task_groups.contains_key(&group.name)).map(|d| d.id.clone()).unwrap_or_default()
    }

    fn stop_and_update(&mut self, group: &TaskGroup, result: &ReconcileResult<'a>) {
        let name = group.name.as_str();
        for alloc in &result.surplus {
            self.stop(alloc, descriptions::NOT_NEEDED);
        }
        for (alloc, reason) in &result.lost {
            let client_status = Some(AllocClientStatus::Lost);
            let stop = Stop { id: alloc.id.clone(), description: (*reason).to_owned(), client_status, ..Stop::default() };
            self.placer.stop(alloc, stop);
            self.draft.explanation.add_reason(name, reason, 1);
        }
        for alloc in &result.migrating {
            if !self.may_keep_running(alloc) {
                self.stop(alloc, descriptions::MIGRATED);
            }
        }
        for alloc in &result.in_place {
            self.update_in_place(group, alloc);
        }
        let unreplaced_lost =
            result.lost.len().saturating_sub(result.place.iter().filter(|(_, p)| p.is_some_and(|p| !p.is_terminal())).count());
        let explanation = &mut self.draft.explanation;
        explanation.count(name, ChangeKind::Stop, (result.surplus.len() + unreplaced_lost) as u64);
        explanation.count(name, ChangeKind::InPlace, result.in_place.len() as u64);
        explanation.count(name, ChangeKind::Ignore, result.ignored + result.held_back);
        explanation.count_deferred(name, result.deferred_destructive);
        explanation.add_reason(name, descriptions::NOT_NEEDED, result.surplus.len() as u64);
        explanation.add_reason(name, "wait for the deployment", result.held_back);
        self.schedule_reschedules(&result.reschedule_later);
        self.schedule_lost_followup(&result.lost_later);
    }

    /// Creates an evaluation for the time when down nodes will have stopped these allocations, unless one is already due then.
    fn schedule_lost_followup(&mut self, waiting: &[(&Allocation, Timestamp)]) {
        for (alloc, _) in waiting {
            self.draft.explanation.add_reason(&alloc.task_group, descriptions::AWAITS_CLIENT_STOP, 1);
        }
        let Some(at) = waiting.iter().map(|(_, at)| *at).min() else { return };
        let window = at..=at.plus(BATCH_WINDOW);
        let is_due = |e: &floe_model::Evaluation| !e.is_terminal() && window.contains(&e.wait_until);
        let (view, eval) = (self.request.view, self.request.eval);
        let is_scheduled =
            view.evals_of_job(&self.job.key()).any(|e| e.id != eval.id && is_due(e)) || self.draft.follow_ups.iter().any(is_due);
        if !is_scheduled {
            let id = self.ids.next_uuid().into();
            self.draft.follow_ups.push(draft::delayed(eval, id, EvalTrigger::NodeUpdate, descriptions::AFTER_CLIENT_STOP, at));
        }
    }

    fn update_in_place(&mut self, group: &TaskGroup, alloc: &Allocation) {
        let deployment_id = self.deployment_of(group);
        let is_same_deployment = deployment_id == alloc.deployment_id && !deployment_id.is_empty();
        let updated = Allocation {
            job: None,
            eval_id: self.request.eval.id.clone(),
            desired_description: descriptions::UPDATED.to_owned(),
            deployment_status: alloc.deployment_status.clone().filter(|_| is_same_deployment),
            deployment_id,
            // Omit the client-reported fields from the plan; the state machine keeps their stored values.
            task_states: Packed::default(),
            network_status: None,
            ..alloc.clone()
        };
        self.placer.proposed.update(updated);
    }

    /// Creates delayed evaluations that reschedule failed allocations. Allocations due at nearly the same time share one.
    fn schedule_reschedules(&mut self, failed: &[(&Allocation, Timestamp)]) {
        let mut failed: Vec<_> = failed.iter().collect();
        failed.sort_by_key(|(a, at)| (*at, a.id.clone()));
        let mut window: Option<(Timestamp, floe_model::EvalId)> = None;
        for (alloc, at) in failed {
            let id = match &window {
                Some((first, id)) if *at <= first.plus(BATCH_WINDOW) => id.clone(),
                _ => {
                    let id: floe_model::EvalId = self.ids.next_uuid().into();
                    let eval =
                        draft::delayed(self.request.eval, id.clone(), EvalTrigger::RetryFailedAlloc, descriptions::DELAYED_RESCHEDULE, *at);
                    self.draft.follow_ups.push(eval);
                    window = Some((*at, id.clone()));
                    id
                }
            };
            let stop = Stop {
                id: alloc.id.clone(),
                description: descriptions::RESCHEDULE_PENDING.to_owned(),
                followup_eval_id: id,
                ..Stop::default()
            };
            self.placer.stop(alloc, stop);
            self.draft.explanation.add_reason(&alloc.task_group, descriptions::RESCHEDULE_PENDING, 1);
        }
    }

    /// Makes the group's placements. Replacements go first, because each frees its predecessor's resources.
    fn place_group(&mut self, group_index: usize, group: &'a TaskGroup, result: ReconcileResult<'a>) {
        self.draft.queued.entry(group.name.clone()).or_default();
        let mut replacements = Vec::new();
        for (alloc, reason) in result.destructive {
            self.draft.explanation.add_reason(&group.name, &reason, 1);
            let placement = self.replacement_request(group_index, group, alloc, None);
            replacements.push(Replacement {
                alloc,
                placement,
                reason: descriptions::REPLACED,
                kind: ChangeKind::Destructive,
                failure: None,
            });
        }
        for (alloc, delay) in result.reschedule_now {
            let placement = self.reschedule_request(group_index, group, alloc, delay);
            replacements.push(Replacement {
                alloc,
                placement,
                reason: descriptions::RESCHEDULED,
                kind: ChangeKind::Reschedule,
                failure: None,
            });
        }
        let (waiting, migrating): (Vec<_>, Vec<_>) = result.migrating.into_iter().partition(|a| self.may_keep_running(a));
        for alloc in waiting {
            let placement = self.replacement_request(group_index, group, alloc, alloc.reschedule_tracker.clone());
            replacements.push(Replacement { alloc, placement, reason: descriptions::MIGRATED, kind: ChangeKind::Migrate, failure: None });
        }
        replacements.retain_mut(|replacement| {
            result.outgoing.contains_key(replacement.alloc.name.as_str()) || !self.try_start_first(group, replacement)
        });
        self.replace(group, replacements);
        for alloc in migrating {
            let placement = self.replacement_request(group_index, group, alloc, alloc.reschedule_tracker.clone());
            self.try_place(group, &placement, ChangeKind::Migrate);
        }
        for (index, previous) in result.place {
            let mut placement = match previous {
                Some(lost) => self.replacement_request(group_index, group, lost, lost.reschedule_tracker.clone()),
                None => self.request_with_fallback(group_index, group, None),
            };
            placement.name = alloc_name(&self.job.id, &group.name, index);
            // Do not prefer the predecessor's node: the node is unreachable, and so is its data.
            placement.prefer = None;
            let kind = if previous.is_some() { ChangeKind::Migrate } else { ChangeKind::Place };
            self.try_place(group, &placement, kind);
        }
        self.place_canaries(group_index, group, result.canaries);
    }

    /// Whether a migrating allocation keeps running until its replacement can be placed. False if an operator stopped it.
    fn may_keep_running(&self, alloc: &Allocation) -> bool {
        let Request { view, eval, now, .. } = *self.request;
        eval.triggered_by != EvalTrigger::AllocStop && floe_state::drain::may_await_replacement(view, alloc, now)
    }

    fn new_request(&mut self, group_index: usize, group: &TaskGroup) -> PlacementRequest {
        PlacementRequest {
            group: group_index,
            id: self.ids.next_uuid().into(),
            deployment: self.deployment_of(group),
            ..PlacementRequest::default()
        }
    }

    /// A placement request that replaces `previous` and inherits its name.
    fn replacement_request(
        &mut self,
        group_index: usize,
        group: &TaskGroup,
        previous: &Allocation,
        tracker: Option<RescheduleTracker>,
    ) -> PlacementRequest {
        let sticky = group.ephemeral_disk.as_ref().and_then(|d| d.sticky) == Some(true);
        PlacementRequest {
            name: previous.name.clone(),
            previous: previous.id.clone(),
            tracker,
            prefer: sticky.then(|| previous.node_id.clone()),
            ..self.request_with_fallback(group_index, group, Some(previous))
        }
    }

    /// A placement request that reschedules a failed allocation. It carries the reschedule history and avoids nodes where predecessors
    /// failed.
    fn reschedule_request(&mut self, group_index: usize, group: &TaskGroup, failed: &Allocation, delay: Nanos) -> PlacementRequest {
        let tracker = reschedule::history(failed, group.reschedule_policy.as_ref(), delay, self.request.now);
        let avoid: Vec<NodeId> = tracker.events.iter().map(|e| e.prev_node_id.clone()).collect();
        PlacementRequest { avoid, ..self.replacement_request(group_index, group, failed, Some(tracker)) }
    }

    /// Stops each allocation whose replacement can be placed, and leaves the others running. Each stop frees capacity, so failed placements
    /// are retried as long as any succeeds.
    fn replace(&mut self, group: &TaskGroup, mut waiting: Vec<Replacement<'_>>) {
        let mut previous_len = usize::MAX;
        while waiting.len() < previous_len && !waiting.is_empty() {
            previous_len = waiting.len();
            waiting.retain_mut(|replacement| !self.try_replace(group, replacement));
        }
        for (failure, kind) in waiting.into_iter().filter_map(|s| Some((s.failure?, s.kind))) {
            self.record_failure(group, *failure, kind);
        }
    }

    fn try_replace(&mut self, group: &TaskGroup, replacement: &mut Replacement<'_>) -> bool {
        self.stop(replacement.alloc, replacement.reason);
        match self.placer.place(&replacement.placement) {
            Ok(()) => self.draft.explanation.count(&group.name, replacement.kind, 1),
            Err(metric) => {
                self.placer.undo_stop(replacement.alloc);
                replacement.failure.get_or_insert(metric);
                return false;
            }
        }
        true
    }

    fn try_place(&mut self, group: &TaskGroup, placement: &PlacementRequest, kind: ChangeKind) {
        match self.placer.place(placement) {
            Ok(()) => self.draft.explanation.count(&group.name, kind, 1),
            Err(metric) => self.record_failure(group, *metric, kind),
        }
    }

    fn record_failure(&mut self, group: &TaskGroup, metric: AllocationMetric, kind: ChangeKind) {
        self.draft.record_failure(&group.name, metric);
        self.draft.explanation.count_unplaced(&group.name, kind);
    }

    fn finish(self) -> Draft {
        let mut draft = self.draft;
        (draft.stops, draft.placements) = self.placer.proposed.finish();
        draft
    }
}
