//! Row setters for the tables that have a derived index. Each keeps the index in sync.

use crate::{
    digest::Digest,
    encode::Executor,
    state::{ServiceKey, State},
    table::Rows,
    unpack::{BATCH_ROWS, run_serially},
};
use floe_model::{
    AllocId, Allocation, Deployment, DeploymentId, EvalId, Evaluation, Node, NodeId, ServiceRegistration, Variable, VariableKey,
};
use std::sync::Arc;

impl State {
    pub(crate) fn set_job(&mut self, job: Arc<floe_model::Job>) {
        let key = job.key();
        let old = self.jobs.insert(key, job.clone());
        self.derived.change_job(old.as_deref(), Some(&job));
    }

    /// Returns whether the job existed.
    pub(crate) fn unset_job(&mut self, key: &floe_model::JobKey) -> bool {
        let old = self.jobs.remove(key);
        self.derived.change_job(old.as_deref(), None);
        old.is_some()
    }

    pub(crate) fn set_node(&mut self, node: Arc<Node>) {
        self.derived.change_node(&node.id, Some(&node));
        self.nodes.insert(node.id.clone(), node);
    }

    /// Returns whether the node existed.
    pub(crate) fn unset_node(&mut self, id: &NodeId) -> bool {
        let existed = self.nodes.remove(id).is_some();
        if existed {
            self.derived.change_node(id, None);
        }
        existed
    }

    /// Returns the previous row.
    pub(crate) fn set_alloc(&mut self, alloc: Arc<Allocation>) -> Option<Arc<Allocation>> {
        let old = self.allocs.insert(alloc.id.clone(), alloc.clone());
        self.derived.change_alloc(old.as_deref(), Some(&alloc));
        old
    }

    /// Bulk-loads a snapshot's allocations, with their digests, into an empty table.
    pub(crate) fn set_allocs(&mut self, allocs: Vec<(Arc<Allocation>, Digest)>, executor: Executor) {
        if !allocs.is_sorted_by(|(a, _), (b, _)| a.id < b.id) {
            // Fall back to single inserts. Snapshots written by floe are sorted and have no duplicates, but other input might, and a
            // replaced row must be removed from the derived index.
            allocs.into_iter().for_each(|(alloc, _)| drop(self.set_alloc(alloc)));
            return;
        }
        let executor = if allocs.len() > BATCH_ROWS { executor } else { run_serially };
        let mut rows = Rows::default();
        let mut work = self.derived.add_allocs(&allocs);
        work.push(Box::new(|| allocs.iter().for_each(|(a, digest)| drop(rows.insert_hashed(a.id.clone(), a.clone(), *digest)))));
        executor(work);
        self.allocs = rows;
    }

    /// Returns whether the allocation existed.
    pub(crate) fn unset_alloc(&mut self, id: &AllocId) -> bool {
        let old = self.allocs.remove(id);
        self.derived.change_alloc(old.as_deref(), None);
        old.is_some()
    }

    pub(crate) fn set_eval(&mut self, eval: Arc<Evaluation>) {
        let old = self.evals.insert(eval.id.clone(), eval.clone());
        self.derived.change_eval(old.as_ref(), Some(&eval));
    }

    /// Returns whether the evaluation existed.
    pub(crate) fn unset_eval(&mut self, id: &EvalId) -> bool {
        let old = self.evals.remove(id);
        self.derived.change_eval(old.as_ref(), None);
        old.is_some()
    }

    pub(crate) fn set_deployment(&mut self, deployment: Arc<Deployment>) {
        let old = self.deployments.insert(deployment.id.clone(), deployment.clone());
        self.derived.change_deployment(old.as_deref(), Some(&deployment));
    }

    /// Returns whether the deployment existed.
    pub(crate) fn unset_deployment(&mut self, id: &DeploymentId) -> bool {
        let old = self.deployments.remove(id);
        self.derived.change_deployment(old.as_deref(), None);
        old.is_some()
    }

    pub(crate) fn set_service(&mut self, service: Arc<ServiceRegistration>) {
        let key = (service.namespace.clone(), service.service_name.clone(), service.id.clone());
        self.derived.add_service(key.clone(), &service);
        self.services.insert(key, service);
    }

    pub(crate) fn set_variable(&mut self, variable: Arc<Variable>) {
        let old = self.variables.insert(variable.key.clone(), variable.clone());
        self.derived.change_variable(old.as_deref(), Some(&variable));
    }

    /// Returns whether the variable existed.
    pub(crate) fn unset_variable(&mut self, key: &VariableKey) -> bool {
        let old = self.variables.remove(key);
        self.derived.change_variable(old.as_deref(), None);
        old.is_some()
    }

    /// Returns the removed row.
    pub(crate) fn unset_service(&mut self, key: &ServiceKey) -> Option<Arc<ServiceRegistration>> {
        let old = self.services.remove(key)?;
        self.derived.remove_service(key, &old);
        Some(old)
    }
}
