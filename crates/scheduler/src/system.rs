//! The scheduler for system and sysbatch jobs: one allocation of each group on every feasible node.

mod pace;
mod rollout;

use crate::{
    Request,
    draft::{self, Draft},
    explanation::Step,
    feasible,
    place::{Placer, Rejection, Want},
    reconcile::{is_current, lost},
    words,
};
use floe_model::{
    AllocClientStatus, AllocId, Allocation, EvalTrigger, Job, JobType, NodeId, TaskGroup, alloc::BatchOutcome, change::needs_replacement,
    ids::alloc_name,
};
use floe_state::{ids::IdSource, plan::Stop};
use rollout::{Rollout, is_suspect};
use std::{collections::BTreeMap, sync::Arc};

struct Run<'a, 'i> {
    request: &'a Request<'a>,
    job: &'a Job,
    placer: Placer<'a>,
    ids: &'i mut IdSource,
    draft: Draft,
    /// How many allocations may still be replaced by this evaluation.
    room: usize,
    /// Whether any replacement has to wait for the next batch.
    held_back: bool,
    /// Whether the current group's `depends_on` is unmet.
    waits_for_dependency: bool,
    /// Without a rollout, batches follow each other after `stagger`, regardless of health.
    rollout: Option<Rollout<'a>>,
}

/// The state of a group on one node.
enum Present<'a> {
    /// The allocation is running, or has finished and must not run again.
    Stays,
    /// The allocation must be replaced for this reason. It is stopped only if its replacement fits.
    Replace(&'a Allocation, String),
    /// The allocation was stopped or has ended, so a new one can be placed.
    Gone(AllocId),
}

/// Schedules a system or sysbatch job that is not stopped.
pub(crate) fn run<'a>(request: &'a Request<'a>, job: &'a Job, placer: Placer<'a>, ids: &mut IdSource) -> Draft {
    let room = batch_room(request, job);
    let mut run = Run {
        request,
        job,
        placer,
        ids,
        draft: Draft::default(),
        room,
        held_back: false,
        waits_for_dependency: false,
        rollout: Rollout::of(request, job),
    };
    let mut by_group: BTreeMap<&str, Vec<&Arc<Allocation>>> = BTreeMap::new();
    for alloc in request.view.allocs_of_job(&job.key()) {
        by_group.entry(&alloc.task_group).or_default().push(alloc);
    }
    for (position, group) in job.task_groups.iter().enumerate() {
        let allocs = by_group.remove(group.name.as_str()).unwrap_or_default();
        run.group(position, group, &allocs);
    }
    for alloc in by_group.into_values().flatten().filter(|a| !a.is_terminal()) {
        run.stop(alloc, words::NOT_NEEDED);
    }
    run.finish()
}

/// How many allocations may be replaced now: all, or `max_parallel` of them every `stagger`.
fn batch_room(request: &Request<'_>, job: &Job) -> usize {
    let Some((parallel, _)) = batches(job) else { return usize::MAX };
    let waits = |e: &&Arc<floe_model::Evaluation>| {
        e.triggered_by == EvalTrigger::RollingUpdate && !e.is_terminal() && e.id != request.eval.id && e.wait_until > request.now
    };
    if request.view.evals_of_job(&job.key()).any(|e| waits(&e)) { 0 } else { parallel }
}

/// The batch size and the interval between batches, if the job is updated in batches.
fn batches(job: &Job) -> Option<(usize, floe_model::Nanos)> {
    let update = job.update.as_ref().filter(|_| job.job_type == JobType::System)?;
    let parallel = usize::try_from(update.max_parallel?).ok().filter(|n| *n > 0)?;
    update.stagger.filter(|s| s.0 > 0).map(|s| (parallel, s))
}

impl<'a> Run<'a, '_> {
    fn group(&mut self, position: usize, group: &'a TaskGroup, allocs: &[&'a Arc<Allocation>]) {
        self.draft.queued.entry(group.name.clone()).or_default();
        if let Some(rollout) = &self.rollout {
            // An allocation that this evaluation stops will never report its health.
            let stays = |alloc: &&Allocation| lost(self.request.view, alloc).is_none() && alloc.desired_transition.migrate != Some(true);
            self.room = rollout.batch_size(group, allocs.iter().map(|alloc| &***alloc).filter(stays));
        }
        self.waits_for_dependency = self.request.view.blocking_dependency(self.job, group).is_some();
        let batch_size = self.room;
        let mut by_node: BTreeMap<&NodeId, Vec<&Allocation>> = BTreeMap::new();
        for alloc in allocs {
            by_node.entry(&alloc.node_id).or_default().push(alloc);
        }
        let mut present: BTreeMap<&NodeId, Present<'a>> = BTreeMap::new();
        for (node, allocs) in by_node {
            if let Some(found) = self.on_node(position, group, &allocs) {
                present.insert(node, found);
            }
        }
        if group.count() == 0 {
            return;
        }
        if self.waits_for_dependency {
            // Keeps the deployment open.
            self.rollout.iter_mut().for_each(|rollout| rollout.defer(group));
            return;
        }
        let mut outdated = Vec::new();
        for i in 0..self.placer.candidates().len {
            let Some(node) = self.placer.candidates().get(i) else { break };
            match present.remove(&node.id) {
                Some(Present::Stays) => {}
                Some(Present::Replace(alloc, why)) => outdated.push((i, alloc, why)),
                Some(Present::Gone(previous)) => self.fill(i, position, group, previous),
                None => self.fill(i, position, group, AllocId::default()),
            }
        }
        self.pace(group, allocs, outdated.len(), batch_size - self.room);
        // Broken allocations go first, so that a second bad version takes down no further node.
        outdated.sort_by_key(|(_, alloc, _)| !is_suspect(alloc));
        for (i, alloc, why) in outdated {
            if !self.replace(i, position, group, alloc, &why)
                && let Some(rollout) = &mut self.rollout
            {
                rollout.defer(group);
            }
        }
        // Outdated allocations on unschedulable nodes are left alone.
        let left = present.values().filter(|p| matches!(p, Present::Replace(..))).count();
        self.draft.explanation.count(&group.name, Step::Ignore, left as u64);
    }

    /// Reconciles the group's allocations on one node, and stops those that must stop immediately.
    fn on_node(&mut self, position: usize, group: &TaskGroup, allocs: &[&'a Allocation]) -> Option<Present<'a>> {
        let mut live: Vec<&Allocation> = allocs.iter().filter(|a| !a.is_terminal()).copied().collect();
        live.sort_by_key(|a| (is_current(a, self.job), a.create_index, a.id.clone()));
        let newest = live.pop();
        for extra in live {
            self.stop(extra, words::NOT_NEEDED);
        }
        let Some(alloc) = newest else { return self.ended(group, allocs) };
        if let Some(why) = lost(self.request.view, alloc) {
            self.stop_lost(alloc, why);
            return None;
        }
        if group.count() == 0 {
            self.stop(alloc, words::NOT_NEEDED);
            return None;
        }
        if alloc.desired_transition.migrate == Some(true) {
            self.stop(alloc, words::MOVED);
            return Some(Present::Gone(alloc.id.clone()));
        }
        self.running(position, group, alloc)
    }

    /// Reconciles a node on which all of the group's allocations are terminal.
    fn ended(&mut self, group: &TaskGroup, allocs: &[&'a Allocation]) -> Option<Present<'a>> {
        let newest = allocs.iter().filter(|a| a.next_allocation.is_empty()).max_by_key(|a| (a.create_index, a.id.clone()))?;
        let current = is_current(newest, self.job);
        // A sysbatch job runs once per node and version. A failed system allocation is retried by the next unrelated evaluation, not
        // immediately, because its restart policy has just given up.
        let rests = match self.job.job_type {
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
        if current && rests {
            self.draft.explanation.count(&group.name, Step::Ignore, 1);
            Some(Present::Stays)
        } else {
            Some(Present::Gone(newest.id.clone()))
        }
    }

    fn running(&mut self, position: usize, group: &TaskGroup, alloc: &'a Allocation) -> Option<Present<'a>> {
        let node = self.request.view.node(&alloc.node_id)?;
        if self.waits_for_dependency || (is_current(alloc, self.job) && !self.rollout.as_ref().is_some_and(|rollout| rollout.is_retry)) {
            self.draft.explanation.count(&group.name, Step::Ignore, 1);
            return Some(Present::Stays);
        }
        let outside = !feasible::covers_datacenter(self.job, &node.datacenter) || !feasible::covers_pool(self.job, feasible::pool_of(node));
        if outside || self.placer.is_left_out(position, node) {
            self.stop(alloc, words::NODE_LEFT_OUT);
            return None;
        }
        let same_job = alloc.job.as_deref().filter(|old| old.create_index == self.job.create_index);
        let change = match same_job {
            None => Some("it is of an earlier job with the same id".to_owned()),
            Some(old) => needs_replacement(old, self.job, &group.name),
        };
        match change.or_else(|| self.placer.obstacle_to_stay(position, alloc, node)) {
            Some(why) => Some(Present::Replace(alloc, why)),
            None => {
                self.update_in_place(group, alloc);
                Some(Present::Stays)
            }
        }
    }

    fn update_in_place(&mut self, group: &TaskGroup, alloc: &Allocation) {
        let updated = Allocation {
            job: None,
            eval_id: self.request.eval.id.clone(),
            desired_description: words::UPDATED.to_owned(),
            task_states: BTreeMap::new(),
            network_status: None,
            ..alloc.clone()
        };
        self.placer.board.update(updated);
        self.draft.explanation.count(&group.name, Step::InPlace, 1);
        if is_suspect(alloc) {
            self.count_in_batch();
        }
    }

    /// Places an allocation on a node that has none.
    fn fill(&mut self, candidate: usize, position: usize, group: &TaskGroup, previous: AllocId) {
        if self.place(candidate, position, group, previous, Step::Place) {
            self.count_in_batch();
        }
    }

    /// An allocation that has yet to prove healthy counts against `max_parallel`, though it replaces nothing.
    fn count_in_batch(&mut self) {
        if self.rollout.is_some() {
            self.room = self.room.saturating_sub(1);
        }
    }

    fn stop(&mut self, alloc: &Allocation, why: &str) {
        self.placer.stop(alloc, Stop { id: alloc.id.clone(), description: why.to_owned(), ..Stop::default() });
        self.draft.explanation.count(&alloc.task_group, Step::Stop, 1);
        self.draft.explanation.because(&alloc.task_group, why, 1);
    }

    fn stop_lost(&mut self, alloc: &Allocation, why: &str) {
        let client_status = Some(AllocClientStatus::Lost);
        self.placer.stop(alloc, Stop { id: alloc.id.clone(), description: why.to_owned(), client_status, ..Stop::default() });
        self.draft.explanation.count(&alloc.task_group, Step::Stop, 1);
        self.draft.explanation.because(&alloc.task_group, why, 1);
    }

    /// Returns whether the allocation was replaced.
    fn replace(&mut self, candidate: usize, position: usize, group: &TaskGroup, alloc: &Allocation, why: &str) -> bool {
        if self.room == 0 {
            self.held_back = true;
            self.draft.explanation.count(&group.name, Step::Ignore, 1);
            self.draft.explanation.because(&group.name, "wait for the next batch", 1);
            return false;
        }
        self.placer.stop(alloc, Stop { id: alloc.id.clone(), description: words::REPLACED.to_owned(), ..Stop::default() });
        if self.place(candidate, position, group, alloc.id.clone(), Step::Destructive) {
            self.room = self.room.saturating_sub(1);
            self.draft.explanation.because(&group.name, why, 1);
            true
        } else {
            self.placer.undo_stop(alloc);
            false
        }
    }

    /// Places one allocation on one node. Returns whether it succeeded.
    fn place(&mut self, candidate: usize, position: usize, group: &TaskGroup, previous: AllocId, step: Step) -> bool {
        let name = alloc_name(&self.job.id, &group.name, 0);
        let want = Want { group: position, id: self.ids.next_uuid().into(), name, previous, ..Want::default() };
        match self.placer.place_on(candidate, &want) {
            Ok(()) => {
                self.draft.explanation.count(&group.name, step, 1);
                true
            }
            Err(Rejection::NotMeant(reason)) => {
                self.draft.explanation.because(&group.name, &format!("nodes left out by {reason}"), 1);
                false
            }
            Err(Rejection::NoRoom(metric)) => {
                self.draft.fail_on_node(&group.name, *metric);
                self.draft.explanation.count_unplaced(&group.name, step);
                false
            }
        }
    }

    fn finish(mut self) -> Draft {
        let more = self.rollout.is_none() && self.held_back && self.room == 0;
        let waiting = batch_room(self.request, self.job) == 0;
        if let Some((_, stagger)) = batches(self.job).filter(|_| more && !waiting) {
            let at = self.request.now.plus(stagger);
            let id = self.ids.next_uuid().into();
            self.draft.follow_ups.push(draft::delayed(self.request.eval, id, EvalTrigger::RollingUpdate, words::NEXT_BATCH, at));
        }
        let mut draft = self.draft;
        (draft.stops, draft.placements) = self.placer.board.finish();
        if let Some(rollout) = self.rollout {
            rollout.finish(&mut draft, self.request.eval.priority, self.ids);
        }
        draft
    }
}
