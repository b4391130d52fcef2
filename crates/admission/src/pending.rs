//! Corrects a server's warnings for objects that are submitted along with a job, and that the server does not have yet.

use crate::{connect_ports, secrets};
use floe_model::{Job, Namespace, VariableKey, service::connect::upstreams};
use std::collections::{BTreeMap, BTreeSet};

/// What an import is about to write. All jobs must be canonical.
#[derive(Debug, Default)]
pub struct Pending {
    variables: BTreeMap<VariableKey, BTreeSet<String>>,
    upstreams: BTreeSet<(Namespace, String)>,
}

impl Pending {
    /// Records a variable with the names of its items.
    pub fn add_variable(&mut self, key: VariableKey, items: BTreeSet<String>) {
        self.variables.insert(key, items);
    }

    /// Records a job's upstreams.
    pub fn add_job(&mut self, job: &Job) {
        let declared = job.task_groups.iter().flat_map(upstreams);
        self.upstreams.extend(declared.map(|upstream| (job.namespace.clone(), upstream.destination_name.clone())));
    }

    /// Removes the warnings about unused services that a pending job uses.
    pub fn revise_upstreams(&self, job: &Job, warnings: &mut Vec<String>) {
        for group in &job.task_groups {
            for service in group.services.iter().filter(|service| self.upstreams.contains(&(job.namespace.clone(), service.name.clone()))) {
                let unused = connect_ports::unused_warning(group, service);
                warnings.retain(|warning| *warning != unused);
            }
        }
    }

    /// Turns a validation's warnings about secrets into those of a registration that follows the pending variables.
    ///
    /// # Errors
    /// Why that registration would be refused.
    pub fn revise_secrets(&self, job: &Job, warnings: &mut Vec<String>) -> Result<(), String> {
        secrets::revise(job, &self.variables, warnings)
    }
}
