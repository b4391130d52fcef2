//! Applies node eligibility changes and drains.

use super::writer::Writer;
use crate::versions;
use crate::{
    command::{Outcome, Refusal},
    drain::{DrainChange, DrainRefusal, ELIGIBLE_AFTER_KEY, has_migration_eval},
};
use floe_model::{
    AllocId, EvalId, EvalTrigger, Job, JobKey, Nanos, Node, NodeId, StringMap, Timestamp,
    node::{DrainMetadata, DrainStatus, DrainStrategy, SchedulingEligibility},
};
use std::{collections::BTreeMap, sync::Arc};

const SUBSYSTEM: &str = "Drain";

impl Writer<'_> {
    pub(super) fn drain(&mut self, change: &DrainChange) -> Result<Outcome, Refusal> {
        match change {
            DrainChange::SetEligible { node, eligible } => self.set_eligible(node, *eligible),
            DrainChange::Begin { node, deadline, ignore_system_jobs, meta } => self.begin_drain(node, *deadline, *ignore_system_jobs, meta),
            DrainChange::Cancel { node, eligible, meta } => self.cancel_drain(node, *eligible, meta),
            DrainChange::Move { allocs } => Ok(Outcome::Evals(self.migrate_allocs(allocs))),
            DrainChange::Complete { nodes } => {
                nodes.iter().for_each(|node| self.complete_drain(node));
                Ok(Outcome::Done)
            }
        }
    }

    fn node_copy(&self, id: &NodeId) -> Result<Node, Refusal> {
        self.state.node(id).map(|node| (**node).clone()).ok_or_else(|| Refusal::NodeNotFound(id.clone()))
    }

    fn set_eligible(&mut self, id: &NodeId, eligible: bool) -> Result<Outcome, Refusal> {
        let mut node = self.node_copy(id)?;
        if node.drain && eligible {
            return Err(DrainRefusal::Draining(id.clone()).into());
        }
        if self.state.cluster_version() >= versions::ELIGIBLE_AFTER_SINCE
            && let Some(drain) = &mut node.last_drain
            && drain.meta.remove(ELIGIBLE_AFTER_KEY).is_some()
        {
            self.put_node(node.clone());
        }
        let wanted = if eligible { SchedulingEligibility::Eligible } else { SchedulingEligibility::Ineligible };
        if node.scheduling_eligibility == wanted {
            return Ok(Outcome::Evals(Vec::new()));
        }
        node.scheduling_eligibility = wanted;
        let message = if eligible { "Node takes new work again" } else { "Node takes no new work" };
        node.push_event(self.node_event(message, "Cluster"));
        self.put_node(node);
        Ok(Outcome::Evals(if eligible { self.eval_node(id) } else { Vec::new() }))
    }

    fn begin_drain(&mut self, id: &NodeId, deadline: Nanos, ignore_system_jobs: bool, meta: &StringMap) -> Result<Outcome, Refusal> {
        let mut node = self.node_copy(id)?;
        let started_at = node.drain_strategy.as_ref().map_or(self.now, |drain| drain.started_at);
        let force_deadline = if deadline.0 == 0 { Timestamp::NEVER } else { self.now.plus(Nanos(deadline.0.max(0))) };
        node.drain = true;
        node.drain_strategy = Some(DrainStrategy { deadline, ignore_system_jobs, force_deadline, started_at });
        node.scheduling_eligibility = SchedulingEligibility::Ineligible;
        self.record_drain(&mut node, started_at, DrainStatus::Draining, Some(meta));
        node.push_event(self.node_event("Node drain began", SUBSYSTEM));
        let pinned = self.state.allocs_of_node(id).filter(|alloc| !alloc.is_terminal() && self.state.is_pinned(alloc)).count();
        if pinned > 0 {
            let message = format!("Allocations that cannot move, because their volumes are on this node: {pinned}");
            node.push_event(self.node_event(&message, SUBSYSTEM));
        }
        self.put_node(node);
        Ok(Outcome::Evals(Vec::new()))
    }

    fn cancel_drain(&mut self, id: &NodeId, eligible: bool, meta: &StringMap) -> Result<Outcome, Refusal> {
        let mut node = self.node_copy(id)?;
        if let Some(drain) = node.drain_strategy.take() {
            node.drain = false;
            self.record_drain(&mut node, drain.started_at, DrainStatus::Canceled, Some(meta));
            node.push_event(self.node_event("Node drain was cancelled", SUBSYSTEM));
            self.put_node(node);
            self.cancel_migrations(id);
        }
        if eligible { self.set_eligible(id, true) } else { Ok(Outcome::Evals(Vec::new())) }
    }

    /// Clears the migration mark of the node's allocations that are still running.
    fn cancel_migrations(&mut self, id: &NodeId) {
        let migrating = self.state.allocs_of_node(id).filter(|a| !a.is_terminal() && a.desired_transition.migrate == Some(true));
        for alloc in migrating.cloned().collect::<Vec<_>>() {
            let mut alloc = (*alloc).clone();
            alloc.desired_transition.migrate = None;
            if self.state.overlapping_replacement(&alloc).is_some() {
                self.eval_for_node(&alloc.job_key(), id, EvalTrigger::NodeDrain);
            }
            self.put_alloc(alloc);
        }
    }

    fn complete_drain(&mut self, id: &NodeId) {
        let Ok(mut node) = self.node_copy(id) else { return };
        let Some(drain) = node.drain_strategy.take() else { return };
        node.drain = false;
        self.record_drain(&mut node, drain.started_at, DrainStatus::Complete, None);
        node.push_event(self.node_event("Node drain is complete", SUBSYSTEM));
        self.put_node(node);
    }

    fn record_drain(&self, node: &mut Node, started_at: Timestamp, status: DrainStatus, meta: Option<&StringMap>) {
        let before = node.last_drain.take().unwrap_or_default();
        let meta = meta.filter(|meta| !meta.is_empty() || status == DrainStatus::Draining).cloned().unwrap_or(before.meta);
        node.last_drain = Some(DrainMetadata { started_at, updated_at: self.now, status, meta, ..before });
    }

    /// Marks allocations for migration and creates one evaluation per job. A non-terminal evaluation may have read the state before the
    /// allocation was marked, so a newly marked allocation always needs a new evaluation.
    fn migrate_allocs(&mut self, ids: &[AllocId]) -> Vec<EvalId> {
        let mut jobs: BTreeMap<JobKey, Arc<Job>> = BTreeMap::new();
        for id in ids {
            let Some(alloc) = self.state.alloc(id).filter(|a| !a.is_terminal()).cloned() else { continue };
            let is_new = alloc.desired_transition.migrate != Some(true);
            if !is_new && has_migration_eval(self.state, &alloc, self.now) {
                continue;
            }
            let key = alloc.job_key();
            if let Some(job) = self.state.job(&key).cloned().or_else(|| alloc.job.clone()) {
                jobs.insert(key, job);
            }
            if is_new {
                let mut alloc = (*alloc).clone();
                alloc.desired_transition.migrate = Some(true);
                self.put_alloc(alloc);
            }
        }
        jobs.into_values().map(|job| self.new_eval(&job, EvalTrigger::NodeDrain, |_| {})).collect()
    }
}
