//! The files of a task's credentials: the token files that it reads, and the client's own records.

use crate::{
    fingerprint::IMAGE_DRIVERS,
    host::Host,
    redactor::INJECTED_FILE,
    secrets::{self, CREDENTIALS_DIR},
    task::{dirs::Dirs, error::LaunchError, permit::WritePermit, spec::ResolvedTask},
};
use floe_model::{Allocation, StringMap, Task};
use floe_node::files::Attributes;
use floe_tasks::env::Injected;
use serde::{Serialize, de::DeserializeOwned};

const MAX_RECORD_BYTES: usize = 16 << 20;
pub(super) const VAULT_TOKEN_FILE: &str = "secrets/vault_token";
/// The attributes of a token file when the user that reads it is unknown. It is world-readable, but its directory keeps other users out.
const TOKEN_ATTRIBUTES: Attributes = Attributes { mode: 0o644, uid: None, gid: None };
const RECORD_ATTRIBUTES: Attributes = Attributes { mode: 0o600, uid: None, gid: None };

#[derive(Clone)]
pub(super) struct Storage {
    dirs: Dirs,
    permit: WritePermit,
    identity_attributes: Attributes,
}

/// The ID of the task's `user`, unless it has none or only its image or driver can resolve it. Blocks on the user database.
fn user_id(host: &Host, task: &Task) -> Option<u32> {
    if task.user.is_empty() || host.config.external_drivers.iter().any(|driver| driver.name == task.driver) {
        return None;
    }
    if IMAGE_DRIVERS.contains(&task.driver.as_str()) {
        return task.user.split(':').next()?.parse().ok();
    }
    // Ignore an unknown user here: the task's start fails later and reports the reason.
    floe_runtime::resolve_ids(Some(&task.user)).ok().map(|(uid, _)| uid)
}

impl Storage {
    /// Mounts the task's secrets directory and the client's records. Blocks.
    pub(super) fn mount(host: &Host, alloc: &Allocation, resolved: &ResolvedTask<'_>, permit: WritePermit) -> Result<Storage, String> {
        let paths = host.paths.alloc(&alloc.id);
        let task_dir = paths.task(&resolved.task.name);
        secrets::mount(&host.paths, &task_dir.join("secrets"), resolved.task)?;
        secrets::mount_credentials(&task_dir)?;
        let identity_attributes =
            user_id(host, resolved.task).map_or(TOKEN_ATTRIBUTES, |uid| Attributes { mode: 0o600, uid: Some(uid), gid: None });
        Ok(Storage { dirs: Dirs { root: paths.root, task_dir, task_view: resolved.task_view.clone() }, permit, identity_attributes })
    }

    /// Runs file I/O on a blocking thread. Fails if the write permit was revoked, for example because the task has been started again.
    async fn io<T: Send + 'static>(&self, work: impl FnOnce(&Dirs) -> Result<T, String> + Send + 'static) -> Result<T, LaunchError> {
        let Storage { dirs, permit, .. } = self.clone();
        let retryable = |message| LaunchError { message, fatal: false };
        let done = floe_node::spawn_blocking(move || permit.run(|| work(&dirs).map_err(retryable))).await;
        done.map_err(|error| retryable(format!("access the task's credentials: {error}")))?
    }

    /// Loads a record. A missing or unreadable record yields the default value, so the tokens are obtained again.
    pub(super) async fn load<T: DeserializeOwned + Default + Send + 'static>(&self, record: &'static str) -> Result<T, LaunchError> {
        self.io(move |dirs| {
            let text = dirs.read(&format!("{CREDENTIALS_DIR}/{record}"), MAX_RECORD_BYTES).ok().flatten();
            Ok(text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
        })
        .await
    }

    pub(super) async fn save(&self, record: &'static str, value: impl Serialize + Send + 'static) -> Result<(), LaunchError> {
        self.io(move |dirs| {
            let json = serde_json::to_vec(&value).map_err(|error| error.to_string())?;
            dirs.write(&format!("{CREDENTIALS_DIR}/{record}"), &json, RECORD_ATTRIBUTES).map_err(|error| error.to_string())
        })
        .await
    }

    /// Writes token files. `files` maps paths in the task's directory to tokens.
    pub(super) async fn write_tokens(&self, files: StringMap) -> Result<(), LaunchError> {
        let identity_attributes = self.identity_attributes;
        let attributes = move |path: &str| if path == VAULT_TOKEN_FILE { TOKEN_ATTRIBUTES } else { identity_attributes };
        self.io(move |dirs| {
            files
                .iter()
                .try_for_each(|(path, token)| dirs.write(path, token.as_bytes(), attributes(path)))
                .map_err(|error| error.to_string())
        })
        .await
    }

    pub(super) async fn save_injected(&self, injected: Injected) -> Result<(), LaunchError> {
        self.save(INJECTED_FILE, (injected.vars, injected.secrets)).await
    }

    pub(super) async fn load_injected(&self) -> Result<Injected, LaunchError> {
        self.load(INJECTED_FILE).await.map(|(vars, secrets)| Injected { vars, secrets })
    }
}
