//! Applies the rules of [`crate::disconnect`]. A node's reconnection and the resulting allocation changes are applied in one log entry, so
//! clients never see only part of them.

use super::writer::Writer;
use crate::versions;
use crate::{
    command::{NodeStatusUpdate, Outcome, Refusal},
    disconnect::downtime,
    plan::Plan,
};
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, Allocation, EvalId, EvalTrigger, JobKey, Nanos, Node, NodeId, NodeStatus,
    disconnect::{Policy, group_of, keeps_original},
};
use std::{collections::BTreeSet, sync::Arc};

impl Writer<'_> {
    /// Records that a node's agent stopped and left its tasks running. The next registration clears the flag.
    pub(super) fn mark_restarting(&mut self, id: &NodeId) -> Result<Outcome, Refusal> {
        let node = self.state.node(id).ok_or_else(|| Refusal::NodeNotFound(id.clone()))?;
        if node.status == NodeStatus::Ready && !node.restarting {
            let mut node = Node { restarting: true, ..(**node).clone() };
            node.push_event(self.node_event("Agent stopped; its tasks keep running", "Cluster"));
            self.put_node(node);
        }
        Ok(Outcome::Done)
    }

    /// Updates the allocations of an unreachable node. Allocations whose `disconnect` policy keeps them become `mark_unknown`, and
    /// `mark_unknown` allocations that it no longer keeps become lost. Returns the evaluations for the lost ones. The scheduler handles all
    /// other allocations.
    pub(super) fn disconnect_allocs(&mut self, id: &NodeId, status: NodeStatus) -> Vec<EvalId> {
        if self.state.cluster_version() < versions::DISCONNECTS {
            return Vec::new();
        }
        let downtime = if status == NodeStatus::Disconnected { Nanos::ZERO } else { Nanos::MAX };
        let can_return = !self.state.is_agent_revoked(id.as_str());
        let live: Vec<Arc<Allocation>> = self.state.allocs_of_node(id).filter(|a| !a.is_terminal()).cloned().collect();
        let mut lost = Vec::new();
        for alloc in live {
            match (can_return && Policy::of(&alloc).stays_unknown(downtime), alloc.client_status == AllocClientStatus::Unknown) {
                (true, false) => self.put_alloc(mark_unknown((*alloc).clone(), "its node is unreachable")),
                (false, true) => lost.push(alloc),
                _ => {}
            }
        }
        self.mark_lost(id, &lost, EvalTrigger::NodeUpdate)
    }

    /// Marks a disconnected node's allocations as lost once their `lost_after` has passed. When the longest `lost_after` has passed, the
    /// node is marked down.
    pub(super) fn expire_disconnected(&mut self, id: &NodeId) -> Result<Outcome, Refusal> {
        let Some(node) = self.state.node(id).filter(|n| n.status == NodeStatus::Disconnected) else { return Ok(Outcome::Done) };
        let downtime = downtime(node, self.now);
        let expired = self.state.expired_allocs(id, downtime);
        self.mark_lost(id, &expired, EvalTrigger::MaxDisconnectTimeout);
        let status = self.state.status_after_downtime(id, downtime);
        self.update_node_status(&[NodeStatusUpdate { id: id.clone(), status, message: "Node did not reconnect".to_owned() }])
    }

    fn mark_lost(&mut self, node: &NodeId, allocs: &[Arc<Allocation>], trigger: EvalTrigger) -> Vec<EvalId> {
        for alloc in allocs {
            let mut lost = self.mark_stopped((**alloc).clone(), "lost since its node did not reconnect");
            lost.desired_transition.adopt = self.is_adoption_candidate(alloc);
            self.put_alloc(lost);
        }
        let jobs: BTreeSet<JobKey> = allocs.iter().map(|a| a.job_key()).collect();
        jobs.iter().filter_map(|key| self.eval_for_node(key, node, trigger)).collect()
    }

    /// Whether an allocation that is about to be marked lost may be adopted (keep running) if its node reconnects. This requires that the
    /// unreachable node is the only reason to stop it.
    pub(super) fn is_adoption_candidate(&self, alloc: &Allocation) -> bool {
        self.state.cluster_version() >= versions::DISCONNECTS
            && !alloc.is_terminal()
            && self.state.is_unreachable(&alloc.node_id)
            && self.state.job(&alloc.job_key()).is_some_and(|job| !job.stop)
            && alloc.desired_transition.migrate != Some(true)
            && group_of(alloc).is_some_and(|group| group.stop_on_client_after().is_none())
    }

    /// Handles a node's reconnection: adoptable lost allocations go back to `mark_unknown` and keep running, and the client is prompted to
    /// report every `mark_unknown` allocation.
    pub(super) fn reconnect_allocs(&mut self, id: &NodeId) {
        let needs_reconcile = |a: &&Arc<Allocation>| a.desired_transition.adopt || a.client_status == AllocClientStatus::Unknown;
        let allocs: Vec<Arc<Allocation>> = self.state.allocs_of_node(id).filter(needs_reconcile).cloned().collect();
        for old in allocs {
            // Raise `alloc_modify_index`, which makes the client report the allocation.
            let mut alloc = Allocation { alloc_modify_index: self.index, ..(*old).clone() };
            alloc.desired_transition.adopt = false;
            if old.desired_transition.migrate != Some(true) && self.state.would_adopt(&old) {
                alloc = mark_unknown(alloc, "waiting for its node's report");
                alloc.desired_status = AllocDesiredStatus::Run;
                "adopted after its node reconnected".clone_into(&mut alloc.desired_description);
            }
            self.put_alloc(alloc);
            self.refresh_job_status(&old.job_key());
        }
    }

    /// Reconciles an `mark_unknown` allocation when its client first reports it again. If it has a replacement, one of the two is stopped,
    /// with the other as its `next_allocation`. Returns the reported allocation, for the caller to write.
    pub(super) fn reconcile_reported(&mut self, mut alloc: Allocation) -> Allocation {
        if alloc.is_terminal() || alloc.next_allocation.is_empty() {
            return alloc;
        }
        let other = self.state.replacement_of(&alloc);
        if let Some(other) = other.as_ref().filter(|other| !self.keeps_reported(&alloc, other)) {
            alloc.next_allocation = other.id.clone();
            return self.mark_stopped(alloc, "its replacement was kept when its node reconnected");
        }
        alloc.next_allocation = floe_model::AllocId::default();
        if let Some(other) = other {
            let other = Allocation { next_allocation: alloc.id.clone(), ..(*other).clone() };
            let other =
                if other.is_server_terminal() { other } else { self.mark_stopped(other, "the allocation that it replaced reconnected") };
            self.put_alloc(other);
        }
        alloc
    }

    fn keeps_reported(&self, reported: &Allocation, other: &Allocation) -> bool {
        let is_batch = other.job.as_ref().is_some_and(|job| job.job_type.is_batch());
        if is_batch && other.ran_successfully() && !other.is_server_terminal() {
            return false;
        }
        if other.is_terminal() || other.is_unhealthy() || self.state.is_unreachable(&other.node_id) {
            return true;
        }
        if reported.create_index < other.create_index { keeps_original(reported, other) } else { !keeps_original(other, reported) }
    }

    fn mark_stopped(&self, mut alloc: Allocation, reason: &str) -> Allocation {
        alloc.desired_status = AllocDesiredStatus::Stop;
        reason.clone_into(&mut alloc.desired_description);
        alloc.alloc_modify_index = self.index;
        if !alloc.client_status.is_terminal() && self.state.is_unreachable(&alloc.node_id) {
            alloc.client_status = AllocClientStatus::Lost;
        }
        alloc
    }

    /// Creates an evaluation for a node change, if the job still exists.
    pub(super) fn eval_for_node(&mut self, key: &JobKey, node: &NodeId, trigger: EvalTrigger) -> Option<EvalId> {
        let job = self.state.job(key)?.clone();
        let id = self.new_eval(&job, trigger, |e| e.node_id = node.clone());
        self.refresh_job_status(key);
        Some(id)
    }

    /// Finds a node that runs allocations of the plan's job and reconnected after the plan was made. Such a plan is stale: it may stop or
    /// replace those allocations.
    pub(super) fn reconnected_since(&self, plan: &Plan) -> Option<NodeId> {
        let key = self.state.eval(&plan.eval_id)?.job_key();
        if plan.is_empty() || !self.state.open_evals_of_job(&key).any(|e| e.create_index > plan.based_on) {
            return None;
        }
        let mut newer = self.state.evals_of_job(&key).filter(|e| e.create_index > plan.based_on);
        newer.find(|e| e.triggered_by == EvalTrigger::Reconnect).map(|e| e.node_id.clone())
    }
}

fn mark_unknown(alloc: Allocation, reason: &str) -> Allocation {
    Allocation { client_status: AllocClientStatus::Unknown, client_description: reason.to_owned(), ..alloc }
}
