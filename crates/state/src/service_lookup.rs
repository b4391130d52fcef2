//! Service lookup by name, with a fallback between the two default names of an unnamed group service.

use crate::State;
use floe_model::{Namespace, service::ServiceRegistration, service_name};
use std::sync::Arc;

impl State {
    /// The instances of a service. An unnamed group service is called `JOB-GROUP`, or `JOB-GROUP-group` in older cluster versions. If
    /// `name` is one of these and has no instances, returns the instances registered under the other.
    pub fn resolve_service(&self, namespace: &Namespace, name: &str) -> Vec<Arc<ServiceRegistration>> {
        let mut found: Vec<_> = self.service(namespace, name).cloned().collect();
        if found.is_empty() {
            for alias in service_name::aliases(name) {
                found.extend(self.service(namespace, &alias).filter(|instance| self.is_alias_of(instance, name)).cloned());
            }
        }
        found
    }

    fn is_alias_of(&self, instance: &ServiceRegistration, name: &str) -> bool {
        let owner = self.alloc(&instance.alloc_id).and_then(|alloc| Some((self.job(&alloc.job_key())?, &alloc.task_group)));
        owner.is_some_and(|(job, group)| [name, &instance.service_name].iter().all(|name| service_name::is_default(name, &job.name, group)))
    }
}
