//! Queries for workload identity.

use crate::{
    State,
    keyring::{Activation, KeyState, WrappedKey},
};
use floe_model::{
    Allocation,
    acl::{Permissions, Workload},
    data_step::{DataAction, DataStep},
    keyring::SigningAlgorithm,
};

impl State {
    /// The permissions of a task.
    pub fn workload_permissions(&self, workload: &Workload) -> Permissions {
        let job = self.job(&floe_model::JobKey { namespace: workload.namespace.clone(), id: workload.job.clone() });
        // A new stage loads its dump before the job is registered.
        let job = job.map(|job| &**job).or_else(|| {
            let mut scratch = self.running_data_operations().filter_map(|operation| Some(&operation.scratch.as_ref()?.job));
            scratch.find(|job| job.namespace == workload.namespace && job.id == workload.job)
        });
        let app = job.and_then(|job| job.app()).or_else(|| self.app_that_fetches_for(workload));
        workload.permissions_in_app(app, self.policies().map(|policy| &**policy))
    }

    /// An upgrade pulls the images of all its jobs first, with their secrets, and so also of a job that it has yet to register.
    fn app_that_fetches_for(&self, workload: &Workload) -> Option<&str> {
        let mut running = self.releases().filter(|release| release.is_running() && release.namespace == workload.namespace);
        let fetches = |step: &DataStep| step.jobs.iter().any(|job| job.parent_id == workload.job.as_str());
        running.find(|release| release.step(DataAction::Fetch).is_some_and(fetches)).map(|release| release.app.as_str())
    }

    /// The signing algorithm that a new root key inherits: that of the key which is active just before it.
    pub fn inherited_signing_algorithm(&self, activation: Activation) -> SigningAlgorithm {
        let earlier = self.root_keys().filter_map(|key| match (key.state, activation) {
            (KeyState::Prepublished { publish }, Activation::At(at)) if publish <= at => Some((publish, key.signing_algorithm())),
            _ => None,
        });
        let active = || self.active_root_key().map(|key| key.signing_algorithm());
        earlier.max().map(|(_, algorithm)| algorithm).or_else(active).unwrap_or_default()
    }

    /// Finds an allocation that may hold a workload identity token signed by this retired key. Issued tokens are not recorded, so any
    /// allocation that ran while the key could sign counts.
    pub fn token_holder(&self, key: &WrappedKey) -> Option<&Allocation> {
        if key.signing.is_none() || matches!(key.state, KeyState::Prepublished { .. }) {
            return None;
        }
        let has_tokens = |alloc: &Allocation| {
            let group = alloc.job.as_deref().and_then(|job| job.group(&alloc.task_group));
            group.is_some_and(|group| group.tasks.iter().any(|task| task.exposed_identities().next().is_some()))
        };
        let mut live = self.allocs().map(|alloc| &**alloc).filter(|alloc| !alloc.client_status.is_terminal());
        // `modify_index` is no earlier than the key's retirement: afterwards, the key changes only when it is rewrapped.
        live.find(|alloc| alloc.create_index <= key.modify_index && has_tokens(alloc))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    use floe_model::{
        acl::Policy,
        keyring::{Sealed, SigningKey},
    };

    fn signing_key(algorithm: SigningAlgorithm) -> SigningKey {
        SigningKey { algorithm, public: Vec::new(), private: Sealed { key: "k".into(), nonce: Vec::new(), bytes: Vec::new() } }
    }

    #[test]
    fn old_rows_keep_their_digests() {
        assert!(!serde_json::to_string(&signing_key(SigningAlgorithm::Es256)).unwrap().contains("algorithm"));
        assert!(!serde_json::to_string(&Policy::default()).unwrap().contains("job_acl"));
    }
}
