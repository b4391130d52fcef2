//! The files of a task's credentials: the token files that it reads, and the client's own records.

use crate::{
    files::Attributes,
    runner::{Shared, folders::Folders, launch::LaunchError, spec::Outline, templates::Turn},
    secrets::{self, CREDENTIALS},
};
use floe_model::{Allocation, StringMap};
use floe_tasks::env::Injected;
use serde::{Serialize, de::DeserializeOwned};

/// The record of what the running process was started with.
const INJECTED: &str = "injected.json";
const MAX_RECORD_BYTES: usize = 16 << 20;
/// The directory around a token file keeps other users out, and the task's user may be known only inside its image.
const TOKEN_FILE: Attributes = Attributes { mode: 0o644, uid: None, gid: None };
const RECORD_FILE: Attributes = Attributes { mode: 0o600, uid: None, gid: None };

#[derive(Clone)]
pub(super) struct Storage {
    folders: Folders,
    turn: Turn,
}

impl Storage {
    /// Mounts the task's secrets directory and the client's records. Blocks.
    pub(super) fn mount(shared: &Shared, alloc: &Allocation, outline: &Outline<'_>, turn: Turn) -> Result<Storage, String> {
        let paths = shared.paths.alloc(&alloc.id);
        let own = paths.task(&outline.task.name);
        secrets::make(&shared.paths, &own.join("secrets"), outline.task)?;
        secrets::make_credentials(&own)?;
        Ok(Storage { folders: Folders { root: paths.root, own, seen: outline.seen.clone() }, turn })
    }

    /// Does file I/O, unless a later process of the task has taken over.
    async fn io<T: Send + 'static>(&self, work: impl FnOnce(&Folders) -> Result<T, String> + Send + 'static) -> Result<T, LaunchError> {
        let Storage { folders, turn } = self.clone();
        let retryable = |words| LaunchError { words, fatal: false };
        let done = tokio::task::spawn_blocking(move || turn.take(|| work(&folders).map_err(retryable))).await;
        done.map_err(|error| retryable(format!("access the task's credentials: {error}")))?
    }

    /// A missing or unreadable record is empty, so the tokens are obtained again.
    pub(super) async fn load<T: DeserializeOwned + Default + Send + 'static>(&self, record: &'static str) -> Result<T, LaunchError> {
        self.io(move |folders| {
            let text = folders.read(&format!("{CREDENTIALS}/{record}"), MAX_RECORD_BYTES).ok().flatten();
            Ok(text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default())
        })
        .await
    }

    pub(super) async fn save(&self, record: &'static str, value: impl Serialize + Send + 'static) -> Result<(), LaunchError> {
        self.io(move |folders| {
            let json = serde_json::to_vec(&value).map_err(|error| error.to_string())?;
            folders.write(&format!("{CREDENTIALS}/{record}"), &json, RECORD_FILE).map_err(|error| error.to_string())
        })
        .await
    }

    /// Writes tokens by their paths in the task's directory.
    pub(super) async fn write_tokens(&self, files: StringMap) -> Result<(), LaunchError> {
        self.io(move |folders| {
            files.iter().try_for_each(|(path, token)| folders.write(path, token.as_bytes(), TOKEN_FILE)).map_err(|error| error.to_string())
        })
        .await
    }

    pub(super) async fn save_injected(&self, injected: Injected) -> Result<(), LaunchError> {
        self.save(INJECTED, (injected.vars, injected.secrets)).await
    }

    pub(super) async fn load_injected(&self) -> Result<Injected, LaunchError> {
        self.load(INJECTED).await.map(|(vars, secrets)| Injected { vars, secrets })
    }
}
