//! Applies plans. Each affected node is rechecked against the current state, and only the placements that still fit are committed.

use super::writer::Writer;
use crate::versions;
use crate::{
    command::{Outcome, Refusal},
    fit::has_assigned_devices,
    host_volumes::PendingAlloc,
    plan::{Plan, Stop},
    volume_claims::DataLocation,
};
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, AllocId, Allocation, Job, JobKey, Node, NodeId,
    csi::CsiUse,
    data_volume::{DataVolume, shared_volumes},
    deployment::DeploymentStatus,
    host_volume::used_by,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The part of a plan that affects one node.
#[derive(Default)]
struct NodePlan<'a> {
    /// New allocations and in-place updates.
    placements: Vec<&'a Allocation>,
    /// Allocations that are stopped, preempted or replaced by an in-place update.
    removed: BTreeSet<&'a AllocId>,
}

impl Writer<'_> {
    pub(super) fn apply_plan(&mut self, plan: &Plan) -> Result<Outcome, Refusal> {
        if plan.based_on < self.state.restored().index {
            // The plan is based on state from before the last restore.
            return Ok(Outcome::Plan { rejected: plan.placements.iter().map(|p| p.node_id.clone()).collect() });
        }
        if self.state.cluster_version() >= versions::STALE_PLAN_REJECTION
            && self.state.eval(&plan.eval_id).is_some_and(|eval| eval.is_terminal())
        {
            return Ok(Outcome::Plan { rejected: plan.placements.iter().map(|p| p.node_id.clone()).collect() });
        }
        if let Some(node) = self.reconnected_since(plan) {
            return Ok(Outcome::Plan { rejected: vec![node] });
        }
        let rejected = self.rejected_nodes(plan);
        if plan.all_at_once && !rejected.is_empty() {
            return Ok(Outcome::Plan { rejected });
        }
        let job = plan.job.as_deref().map(|j| self.shared_job(j));
        let mut touched = BTreeSet::new();
        self.update_evals(&plan.evals)?;
        for stop in &plan.stops {
            touched.extend(self.apply_stop(stop));
        }
        if let Some(deployment) = &plan.deployment {
            self.put_planned_deployment(deployment);
        }
        for update in &plan.deployment_updates {
            self.end_deployment(update.id.as_str(), update.status, &update.description);
        }
        for placement in plan.placements.iter().filter(|p| !rejected.contains(&p.node_id)) {
            touched.insert(self.apply_placement(placement, job.as_ref()));
        }
        if rejected.is_empty() {
            self.update_evals(&plan.on_commit)?;
            plan.on_commit.iter().for_each(|eval| self.start_unplaced_deadlines(eval));
        }
        for key in &touched {
            self.refresh_job_status(key);
        }
        Ok(Outcome::Plan { rejected })
    }

    /// The nodes on which the plan's placements do not fit alongside the current allocations.
    fn rejected_nodes(&self, plan: &Plan) -> Vec<NodeId> {
        let mut by_node: BTreeMap<&NodeId, NodePlan<'_>> = BTreeMap::new();
        for placement in &plan.placements {
            let node_plan = by_node.entry(&placement.node_id).or_default();
            node_plan.placements.push(placement);
            node_plan.removed.insert(&placement.id);
            node_plan.removed.extend(&placement.preempted_allocations);
        }
        for stop in &plan.stops {
            if let Some(node_plan) = self.state.alloc(&stop.id).and_then(|a| by_node.get_mut(&a.node_id)) {
                node_plan.removed.insert(&stop.id);
            }
        }
        by_node.into_iter().filter(|(id, node_plan)| !self.fits(id, node_plan, plan.job.as_deref())).map(|(id, _)| id.clone()).collect()
    }

    fn fits(&self, id: &NodeId, node_plan: &NodePlan<'_>, job: Option<&Job>) -> bool {
        let Some(node) = self.state.node(id) else { return false };
        let only_updates = node_plan.placements.iter().all(|p| self.state.alloc(&p.id).is_some());
        let is_scratch = job.is_some_and(|job| job.scratch_operation().is_some());
        if !(node.is_open() || only_updates || (is_scratch && node.takes_scratch_tasks())) {
            return false;
        }
        let is_new = |p: &&&Allocation| self.state.alloc(&p.id).is_none();
        if self.state.cluster_version() >= versions::EXCLUSIVE_DEVICES
            && !node_plan.placements.iter().filter(is_new).all(|p| has_assigned_devices(p, node))
        {
            return false;
        }
        if !job.is_none_or(|job| self.has_volumes(node, node_plan, job) && self.is_within_csi_limits(node, node_plan, job)) {
            return false;
        }
        if node_plan.placements.iter().any(|placement| self.is_overtaken_by_hold(placement, job) || self.splits_volume(placement, job)) {
            return false;
        }
        let mut usage = self.state.usage_of_node(id).cloned().unwrap_or_default();
        let existing = node_plan.removed.iter().filter_map(|a| self.state.alloc(a));
        existing.filter(|a| a.node_id == *id && !a.is_terminal()).for_each(|a| usage.remove(a));
        node_plan.placements.iter().for_each(|p| usage.add(p));
        usage.check(node).is_ok()
    }

    /// Whether a placement mounts a held volume, misses data that was moved, or would undo the stop that a hold caused.
    fn is_overtaken_by_hold(&self, placement: &Allocation, job: Option<&Job>) -> bool {
        let job = self.pinned_version(placement).or(job);
        let pending = job.and_then(|job| Some(PendingAlloc { job, group: job.group(&placement.task_group)?, name: &placement.name }));
        let Some(pending) = pending else { return false };
        let has_moved_away = |data: &DataLocation<'_>| {
            data.is_required
                && *data.node != placement.node_id
                && self.state.volume_status(&self.state.claimed_volume(data.claim).key()).is_some_and(|status| status.took_over)
        };
        self.state.blocking_hold(pending, &placement.node_id).is_some()
            || match self.state.alloc(&placement.id) {
                Some(stored) => stored.is_stopped_by_hold(),
                None => self.state.volume_statuses().next().is_some() && self.state.data_locations(pending).iter().any(has_moved_away),
            }
    }

    /// Whether a new allocation would make a second copy of a shared named volume. Two jobs that are scheduled at once do not see each
    /// other's claim. The scheduler then tries again, and finds it.
    fn splits_volume(&self, placement: &Allocation, job: Option<&Job>) -> bool {
        let job = self.pinned_version(placement).or(job).filter(|_| self.state.cluster_version() >= versions::DATA_STEPS_SINCE);
        let Some((job, group)) = job.and_then(|job| Some((job, job.group(&placement.task_group)?))) else { return false };
        let shared = shared_volumes(group);
        if shared.is_empty() || self.state.alloc(&placement.id).is_some() {
            return false;
        }
        let known = self.state.data_locations(PendingAlloc { job, group, name: &placement.name });
        let is_elsewhere = |volume: &DataVolume| {
            let claims =
                || self.state.volume_claims().filter(|claim| claim.namespace == job.namespace && volume.matches(claim) && !claim.released);
            claims().next().is_some() && claims().all(|claim| claim.node_id != placement.node_id)
        };
        let mut volumes =
            DataVolume::all(job, group, &placement.name).into_iter().filter(|own| own.is_named && shared.contains(own.name.as_str()));
        volumes.any(|volume| !known.iter().any(|data| data.volume == volume && !data.claim.released) && is_elsewhere(&volume))
    }

    /// Whether the host volumes of new allocations exist and can be shared with the allocations that stay on the node. Only dynamic host
    /// volumes are tracked in this detail.
    fn has_volumes(&self, node: &Node, node_plan: &NodePlan<'_>, job: &Job) -> bool {
        if job.task_groups.iter().all(|group| group.volumes.is_empty()) && node_plan.placements.iter().all(|p| p.job.is_none()) {
            return true;
        }
        let is_new = |p: &&&Allocation| self.state.alloc(&p.id).is_none();
        node_plan.placements.iter().filter(is_new).all(|new| {
            let Some(group) = self.pinned_version(new).unwrap_or(job).group(&new.task_group) else { return true };
            let others = || {
                let stays = |a: &&Arc<Allocation>| !a.is_terminal() && !node_plan.removed.contains(&a.id);
                let existing = self.state.allocs_of_node(&node.id).filter(stays).filter_map(|a| Some(used_by(a.job.as_deref()?, a)));
                let planned =
                    node_plan.placements.iter().filter(|p| p.id != new.id).map(|p| used_by(self.pinned_version(p).unwrap_or(job), p));
                existing.chain(planned).flatten().collect()
            };
            self.state.host_volume_filter_reason(PendingAlloc { job, group, name: &new.name }, node, others).is_none()
        })
    }

    /// Whether the node can attach the CSI volumes of new allocations. Another plan may have taken its last slot.
    fn is_within_csi_limits(&self, node: &Node, node_plan: &NodePlan<'_>, job: &Job) -> bool {
        let new = node_plan.placements.iter().filter(|p| self.state.alloc(&p.id).is_none());
        let wanted: Vec<CsiUse> = new.flat_map(|p| CsiUse::all(self.pinned_version(p).unwrap_or(job), p)).collect();
        if wanted.is_empty() {
            return true;
        }
        let is_updated = |id: &AllocId| node_plan.placements.iter().any(|p| p.id == *id);
        let staying =
            self.state.allocs_of_node(&node.id).filter(|a| !a.is_terminal() && (!node_plan.removed.contains(&a.id) || is_updated(&a.id)));
        let existing: Vec<CsiUse> = staying.flat_map(|alloc| crate::csi::uses(alloc)).collect();
        let node_volumes = existing.iter().chain(&wanted).map(|used| &used.key).collect();
        !wanted.iter().any(|used| self.state.exceeds_csi_limit(node, &used.key, &node_volumes))
    }

    /// The job version that a new allocation runs, if it is an earlier one than the plan's.
    fn pinned_version<'p>(&self, placement: &'p Allocation) -> Option<&'p Job> {
        placement.job.as_deref().filter(|_| self.supports_rollouts() && self.state.alloc(&placement.id).is_none())
    }

    /// The stored version of the job if it matches, so that allocations share one copy; otherwise a new copy.
    fn shared_job(&self, job: &Job) -> Arc<Job> {
        match self.state.job_version(&job.key(), job.version) {
            Some(row) if row.job_modify_index == job.job_modify_index => row.clone(),
            _ => Arc::new(job.clone()),
        }
    }

    fn apply_stop(&mut self, stop: &Stop) -> Option<JobKey> {
        let mut alloc = (**self.state.alloc(&stop.id)?).clone();
        alloc.desired_transition.adopt |= stop.client_status == Some(AllocClientStatus::Lost) && self.is_adoption_candidate(&alloc);
        alloc.desired_status = AllocDesiredStatus::Stop;
        alloc.desired_description.clone_from(&stop.description);
        alloc.alloc_modify_index = self.index;
        if let Some(status) = stop.client_status {
            alloc.client_status = status;
        } else if !alloc.client_status.is_terminal() && self.state.is_unreachable(&alloc.node_id) {
            // The plan was made before the node became unreachable.
            alloc.client_status = AllocClientStatus::Lost;
        }
        if !stop.successor.is_empty() {
            alloc.next_allocation = stop.successor.clone();
        }
        if !stop.followup_eval_id.is_empty() {
            alloc.followup_eval_id = stop.followup_eval_id.clone();
        }
        let key = alloc.job_key();
        self.put_alloc(alloc);
        Some(key)
    }

    /// Writes a new allocation or an in-place update. Client-reported fields are preserved.
    fn apply_placement(&mut self, placement: &Allocation, job: Option<&Arc<Job>>) -> JobKey {
        let mut alloc = self.with_current_addresses(placement);
        alloc.job = self.pinned_version(placement).map(|pinned| self.shared_job(pinned)).or_else(|| job.cloned());
        alloc.alloc_modify_index = self.index;
        let mut joins_deployment = true;
        if let Some(old) = self.state.alloc(&alloc.id) {
            joins_deployment = old.deployment_id != alloc.deployment_id;
            alloc.create_index = old.create_index;
            alloc.create_time = old.create_time;
            alloc.desired_transition.pause.clone_from(&old.desired_transition.pause);
            alloc.client_status = old.client_status;
            alloc.client_description.clone_from(&old.client_description);
            alloc.task_states.clone_from(&old.task_states);
            alloc.network_status.clone_from(&old.network_status);
            alloc.service_values.clone_from(&old.service_values);
            alloc.checks.clone_from(&old.checks);
            if alloc.job.is_none() {
                alloc.job.clone_from(&old.job);
            }
            // Keep the stored health, because the plan may predate the latest health report.
            if !joins_deployment {
                alloc.deployment_status.clone_from(&old.deployment_status);
            }
        } else {
            alloc.create_index = self.index;
            alloc.create_time = self.now.0;
            self.link_previous(&alloc);
            self.evict_for(&alloc);
            self.claim_volumes(&alloc);
        }
        if joins_deployment {
            self.count_placed(&mut alloc);
        }
        let key = alloc.job_key();
        self.put_alloc(alloc);
        key
    }

    /// Sets `next_allocation` on the allocation that this one replaces.
    fn link_previous(&mut self, alloc: &Allocation) {
        if alloc.previous_allocation.is_empty() {
            return;
        }
        if let Some(previous) = self.state.alloc(&alloc.previous_allocation) {
            let mut previous = (**previous).clone();
            previous.next_allocation = alloc.id.clone();
            self.put_alloc(previous);
        }
    }

    fn count_placed(&mut self, alloc: &mut Allocation) {
        if alloc.deployment_id.is_empty() {
            return;
        }
        let Some(deployment) = self.state.deployment(&alloc.deployment_id) else { return };
        let mut deployment = (**deployment).clone();
        let now = self.now;
        if let Some(group) = deployment.task_groups.get_mut(&alloc.task_group) {
            group.placed_allocs += 1;
            let is_canary = alloc.is_canary() && self.supports_rollouts();
            // Clear the canary status if the group is already promoted: a system job's plan may predate the promotion.
            if is_canary && group.promoted && alloc.job.as_ref().is_some_and(|job| job.job_type.is_system()) {
                alloc.deployment_status = None;
            }
            group.placed_canaries.extend(is_canary.then(|| alloc.id.clone()));
            // A new canary restarts the progress deadline, which may have passed while an earlier canary, now drained or lost, waited for
            // promotion.
            let restarts_deadline = is_canary && alloc.reschedule_tracker.is_none();
            // The first placement also restarts the deadline: time spent waiting for capacity must not shorten its time to become healthy.
            let restarts_deadline =
                restarts_deadline || (group.placed_allocs == 1 && self.state.cluster_version() >= versions::DEPLOYMENT_RETRIES);
            if (restarts_deadline || group.require_progress_by.is_never()) && group.progress_deadline.0 > 0 {
                group.require_progress_by = now.plus(group.progress_deadline);
            }
            self.put_deployment(deployment);
        }
    }

    fn end_deployment(&mut self, id: &str, status: DeploymentStatus, description: &str) {
        let Some(deployment) = self.state.deployment(&id.into()).filter(|d| d.is_active()) else { return };
        let deployment = (**deployment).clone();
        self.set_deployment_status(deployment, status, description);
    }
}
