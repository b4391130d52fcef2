//! Applies node registrations and status changes, and creates the resulting evaluations.

use super::writer::Writer;
use crate::command::{NodeStatusUpdate, Outcome, Refusal};
use crate::versions;
use floe_model::{AllocClientStatus, Allocation, EvalId, EvalTrigger, Job, JobKey, Node, NodeId, NodeStatus, node::NodeEvent};
use std::{collections::BTreeMap, sync::Arc};

/// For `status_updated_at`, which is in seconds.
const NANOS_PER_SEC: i64 = 1_000_000_000;

impl Writer<'_> {
    /// Registers a node. Server-managed fields (eligibility, drain, events) are preserved.
    pub(super) fn register_node(&mut self, node: &Node) -> Result<Outcome, Refusal> {
        if self.state.is_agent_revoked(node.id.as_str()) {
            // The request passed through a server that had not applied the revocation yet.
            return Err(Refusal::AgentRefused(node.id.to_string()));
        }
        let mut node = node.clone();
        let report = self.take_report(&mut node);
        let old = self.state.node(&node.id).cloned();
        let was_not_ready = old.as_ref().is_none_or(|o| o.status != NodeStatus::Ready);
        // Detect the changes that need new evaluations. The rest of the fingerprint is taken at agent startup, and does not change while
        // the agent runs.
        let devices_changed = self.state.cluster_version() >= versions::EXCLUSIVE_DEVICES
            && old.as_ref().is_some_and(|o| o.node_resources.devices != node.node_resources.devices);
        let networks_changed = self.state.cluster_version() >= versions::DYNAMIC_SERVICES
            && old.as_ref().is_some_and(|o| floe_model::host_network::changed(o, &node));
        // A newly healthy CSI plugin also needs evaluations, because system jobs have no blocked evaluation that it would unblock.
        let has_new_plugin =
            node.csi_node_plugins.iter().any(|(id, info)| info.healthy && old.as_ref().is_some_and(|o| o.healthy_csi_plugin(id).is_none()));
        match &old {
            None => {
                node.create_index = self.index;
                node.events = vec![self.node_event("Node registered", "Cluster")];
            }
            Some(old) => {
                node.create_index = old.create_index;
                node.events.clone_from(&old.events);
                node.scheduling_eligibility = old.scheduling_eligibility;
                node.drain = old.drain;
                node.drain_strategy.clone_from(&old.drain_strategy);
                node.last_drain.clone_from(&old.last_drain);
                if was_not_ready {
                    let event = self.node_event("Node re-registered", "Cluster");
                    node.push_event(event);
                }
            }
        }
        node.status = NodeStatus::Ready;
        node.restarting = false;
        let recovers = self.record_problem(&mut node, old.as_deref());
        node.status_updated_at = self.now.0 / NANOS_PER_SEC;
        let id = node.id.clone();
        self.put_node(node);
        let reconnects = was_not_ready && self.state.cluster_version() >= versions::DISCONNECTS;
        if reconnects {
            self.reconnect_allocs(&id);
        }
        self.update_alloc_addresses(&id);
        report.into_iter().for_each(|report| self.store_report(&id, report));
        self.adopt_volumes(&id);
        if reconnects {
            return Ok(Outcome::Evals(self.eval_node_as(&id, EvalTrigger::Reconnect)));
        }
        let needs_evals = was_not_ready || recovers || devices_changed || networks_changed || has_new_plugin;
        Ok(Outcome::Evals(if needs_evals { self.eval_node(&id) } else { Vec::new() }))
    }

    pub(super) fn update_node_status(&mut self, updates: &[NodeStatusUpdate]) -> Result<Outcome, Refusal> {
        let mut evals = Vec::new();
        for update in updates {
            let Some(node) = self.state.node(&update.id) else { continue };
            if node.status == update.status {
                // A revoked node can never reconnect, so its `unknown` allocations are now lost.
                if update.status == NodeStatus::Down && self.state.is_agent_revoked(update.id.as_str()) {
                    evals.extend(self.disconnect_allocs(&update.id, update.status));
                }
                continue;
            }
            let mut node = (**node).clone();
            node.status = update.status;
            node.restarting = false;
            node.status_updated_at = self.now.0 / NANOS_PER_SEC;
            let event = self.node_event(&update.message, "Heartbeat");
            node.push_event(event);
            let id = node.id.clone();
            self.put_node(node);
            if update.status.is_unreachable() {
                self.remove_services_of_node(&id);
                self.mark_stopping_lost(&id);
                evals.extend(self.disconnect_allocs(&id, update.status));
            }
            evals.extend(self.eval_node(&id));
        }
        Ok(Outcome::Evals(evals))
    }

    pub(super) fn delete_nodes(&mut self, ids: &[NodeId]) -> Result<Outcome, Refusal> {
        for id in ids {
            let node = self.state.node(id).ok_or_else(|| Refusal::NodeNotFound(id.clone()))?;
            if !node.status.is_unreachable() {
                return Err(Refusal::NodeNotDown(id.clone()));
            }
        }
        let mut evals = Vec::new();
        for id in ids {
            evals.extend(self.eval_node(id));
            self.remove_node(id);
        }
        self.drop_unused_marks();
        Ok(Outcome::Evals(evals))
    }

    /// Marks allocations that the node was told to stop as lost. The client will not report their final status, and no evaluation revisits
    /// them.
    fn mark_stopping_lost(&mut self, id: &NodeId) {
        let is_stopping = |a: &&Arc<Allocation>| a.is_server_terminal() && !a.client_status.is_terminal();
        let stopped: Vec<Arc<Allocation>> = self.state.allocs_of_node(id).filter(is_stopping).cloned().collect();
        for alloc in stopped {
            self.put_alloc(Allocation { client_status: AllocClientStatus::Lost, ..(*alloc).clone() });
            self.refresh_job_status(&alloc.job_key());
        }
    }

    /// Creates an evaluation for each job with allocations on the node, and for each system job, which may need to place one there.
    pub(super) fn eval_node(&mut self, id: &NodeId) -> Vec<EvalId> {
        self.eval_node_as(id, EvalTrigger::NodeUpdate)
    }

    /// Like `eval_node`, with `trigger` for the jobs that have allocations on the node.
    fn eval_node_as(&mut self, id: &NodeId, trigger: EvalTrigger) -> Vec<EvalId> {
        let mut jobs: BTreeMap<JobKey, (Arc<Job>, EvalTrigger)> = BTreeMap::new();
        for alloc in self.state.allocs_of_node(id).filter(|a| !a.is_terminal()) {
            let key = alloc.job_key();
            // A purged job has no row, but its allocation still holds a copy.
            if let Some(job) = self.state.job(&key).cloned().or_else(|| alloc.job.clone()) {
                jobs.insert(key, (job, trigger));
            }
        }
        // A sysbatch job that is stored only for its retained allocations must not run again.
        let is_finished = |job: &Job| {
            job.status == floe_model::JobStatus::Dead && (!job.parent_id.is_empty() || self.state.has_only_retained_allocs(&job.key()))
        };
        let system_jobs = self.state.derived.subsets.system_jobs.iter().filter_map(|key| self.state.job(key));
        for job in system_jobs.filter(|j| !j.is_template() && !is_finished(j)) {
            jobs.entry(job.key()).or_insert_with(|| (job.clone(), EvalTrigger::NodeUpdate));
        }
        // Only the evaluations of system jobs and of reconnects depend on their node.
        jobs.retain(|key, (job, trigger)| {
            job.job_type.is_system() || *trigger != EvalTrigger::NodeUpdate || self.is_first_eval(key.clone(), *trigger)
        });
        let index = self.index;
        jobs.into_values()
            .map(|(job, trigger)| {
                self.new_eval(&job, trigger, |e| {
                    e.node_id = id.clone();
                    e.node_modify_index = index;
                })
            })
            .collect()
    }

    pub(super) fn node_event(&self, message: &str, subsystem: &str) -> NodeEvent {
        NodeEvent {
            message: message.to_owned(),
            subsystem: subsystem.to_owned(),
            timestamp: self.now,
            create_index: self.index,
            ..NodeEvent::default()
        }
    }
}
