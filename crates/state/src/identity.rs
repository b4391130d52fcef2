//! Queries for workload identity.

use crate::{
    Command, State,
    acl::AclChange,
    keyring::{Activation, KeyState, KeyringChange, WrappedKey},
};
use floe_model::{
    Allocation, Task,
    acl::{Permissions, Workload},
    data_step::{DataAction, DataStep},
    keyring::SigningAlgorithm,
};

/// Whether a command stores data that servers without workload identity support would ignore.
pub(crate) fn is_needed_by(command: &Command) -> bool {
    match command {
        Command::RegisterJob(registration) => registration.job.has_task(Task::needs_credentials),
        Command::Keyring(change) => matches!(**change, KeyringChange::AddSigningKey(_)),
        Command::Acl(change) => matches!(&**change, AclChange::PutPolicy(policy) if policy.job_acl.is_some()),
        _ => false,
    }
}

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
    use crate::command::RegisterJob;
    use floe_model::{
        acl::{JobAcl, Policy},
        keyring::{Sealed, SigningKey},
        wire,
    };
    use serde_json::json;

    fn signing_key(algorithm: SigningAlgorithm) -> SigningKey {
        SigningKey { algorithm, public: Vec::new(), private: Sealed { key: "k".into(), nonce: Vec::new(), bytes: Vec::new() } }
    }

    #[test]
    fn signing_algorithms_need_cluster_version_14() {
        let since = |change| Command::Keyring(Box::new(change)).since();
        let (es256, rs256) = (signing_key(SigningAlgorithm::Es256), signing_key(SigningAlgorithm::Rs256));
        assert!(!serde_json::to_string(&es256).unwrap().contains("algorithm"), "old rows keep their digests");
        let key = crate::keyring::NewKey { id: "k".into(), wraps: Vec::new(), after: None, activation: Activation::Now };
        assert_eq!(since(KeyringChange::PutWithSigningKey { key, signing: es256, is_chosen: true }), 14);
        assert_eq!(since(KeyringChange::AddSigningKey(rs256)), 14);
    }

    #[test]
    fn workload_identity_needs_cluster_version_13() {
        let policy = |job_acl| Command::Acl(Box::new(AclChange::PutPolicy(Policy { job_acl, ..Policy::default() })));
        assert_eq!((policy(None).since(), policy(Some(JobAcl::default())).since()), (11, 13));
        assert!(!serde_json::to_string(&Policy::default()).unwrap().contains("job_acl"), "old rows keep their digests");
        let signing = signing_key(SigningAlgorithm::Es256);
        assert_eq!(Command::Keyring(Box::new(KeyringChange::AddSigningKey(signing))).since(), 13);
        let job = |vault| {
            let job = Box::new(wire::from_value(json!({ "TaskGroups": [{ "Tasks": [{ "Vault": vault }] }] })).unwrap().value);
            Command::RegisterJob(RegisterJob { job, submission: None, enforce_index: None, eval_priority: None }).since()
        };
        assert_eq!((job(json!({ "Env": false, "DisableFile": true })), job(json!({}))), (1, 13));
    }
}
