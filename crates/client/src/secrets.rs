//! Tasks' folders for secrets, which are in memory and go when their allocation is over: with the machine, too, and then they are made anew
//! with the task's next start.

use crate::paths::NodePaths;
use floe_model::{AllocId, Task};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// How much a task may keep in it where its job does not say, in mebibytes.
const DEFAULT_SECRETS_MB: u64 = 1;

/// Where the client keeps a task's tokens and leases, below the task's directory. It is in memory, and no task sees it.
pub(crate) const CREDENTIALS: &str = "private/credentials";
const CREDENTIALS_BYTES: u64 = 32 << 20;

/// Mounts [`CREDENTIALS`], unless it is mounted. [`make`] comes first.
pub(crate) fn make_credentials(task_directory: &Path) -> Result<(), String> {
    let folder = task_directory.join(CREDENTIALS);
    fs::create_dir_all(&folder).map_err(|e| format!("create {}: {e}", folder.display()))?;
    floe_runtime::mount_secrets(&folder, CREDENTIALS_BYTES).map(drop).map_err(|e| floe_errors::chain(&e))
}

/// Makes sure that a task's folder for secrets is in memory, as large as its `resources` say. Tells whether it lacks what earlier starts put there:
/// from when it is made until it is [`filled`], however many starts and agents that takes.
///
/// # Errors
/// In words, when it cannot be made.
pub(crate) fn make(paths: &NodePaths, folder: &Path, task: &Task) -> Result<bool, String> {
    let asked = task.resources.as_ref().and_then(|r| r.secrets_mb).and_then(|mb| u64::try_from(mb).ok()).filter(|mb| *mb > 0);
    let bytes = asked.unwrap_or(DEFAULT_SECRETS_MB) << 20;
    // Only now: a node that has run nothing has nothing mounted.
    let made = floe_runtime::own_mount(paths.allocs()).and_then(|()| floe_runtime::mount_secrets(folder, bytes));
    if made.map_err(|e| floe_errors::chain(&e))? {
        drop(fs::remove_file(mark(folder)));
    }
    Ok(fs::read_to_string(mark(folder)).ok() != Some(floe_runtime::boot_id().map_err(|e| floe_errors::chain(&e))?.to_string()))
}

/// Notes that artifacts and templates are in the folder, until the machine goes down. Where that fails, the next start brings them again.
pub(crate) fn filled(folder: &Path) {
    drop(floe_runtime::boot_id().map(|boot| fs::write(mark(folder), boot)));
}

fn mark(folder: &Path) -> PathBuf {
    folder.with_file_name("private").join("secrets-filled")
}

/// Forgets the secrets of all tasks of an allocation. Its folders stay.
pub(crate) fn forget(paths: &NodePaths, alloc: &AllocId) {
    let root = paths.alloc(alloc).root;
    // An allocation without folders has no secrets.
    for entry in fs::read_dir(&root).into_iter().flatten().flatten() {
        for folder in ["secrets", CREDENTIALS].map(|name| entry.path().join(name)) {
            // Tasks write to the shared directory, so a path in it may be a link to anywhere.
            if entry.file_name() != "alloc"
                && let Err(error) = floe_runtime::unmount_secrets(&folder)
            {
                tracing::warn!(path = %folder.display(), error = %floe_errors::chain(&error), "failed to remove a task's secrets");
            }
        }
    }
}

/// The same for several, beside the async workers.
pub(crate) async fn forget_all(paths: &NodePaths, allocs: Vec<AllocId>) {
    let paths = paths.clone();
    let forgotten = tokio::task::spawn_blocking(move || allocs.iter().for_each(|id| forget(&paths, id)));
    if let Err(error) = forgotten.await {
        tracing::warn!(%error, "failed to remove secrets");
    }
}

/// Forgets all secrets of a node on which nothing runs any more.
pub(crate) fn give_up(paths: &NodePaths) {
    if let Err(error) = floe_runtime::give_up_mount(paths.allocs()) {
        tracing::warn!(error = %floe_errors::chain(&error), "failed to unmount the allocations directory; it stays mounted until reboot");
    }
}
