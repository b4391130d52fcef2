//! The tasks' in-memory secrets directories. They are removed when the allocation finishes. After a reboot, the task's next start recreates
//! them.

use floe_model::{AllocId, Task};
use floe_node::paths::NodePaths;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// The default size of a secrets directory, in MiB.
const DEFAULT_SECRETS_MB: u64 = 1;

/// The directory for a task's tokens and leases, relative to the task's directory. It is in memory, and not visible to any task.
pub(crate) const CREDENTIALS_DIR: &str = "private/credentials";
const CREDENTIALS_BYTES: u64 = 32 << 20;

/// Mounts [`CREDENTIALS_DIR`], unless it is mounted. Call [`mount`] first.
pub(crate) fn mount_credentials(task_dir: &Path) -> Result<(), String> {
    let dir = task_dir.join(CREDENTIALS_DIR);
    fs::create_dir_all(&dir).map_err(|e| format!("create {}: {e}", dir.display()))?;
    floe_runtime::mount_secrets(&dir, CREDENTIALS_BYTES).map(drop).map_err(|e| floe_errors::chain(&e))
}

/// Mounts a task's in-memory secrets directory if necessary, sized by its `resources`. Returns true if the directory needs to be populated.
/// That holds from mounting until [`mark_populated`], across task starts and agent restarts.
///
/// # Errors
/// If it cannot be mounted.
pub(crate) fn mount(paths: &NodePaths, dir: &Path, task: &Task) -> Result<bool, String> {
    let requested = task.resources.as_ref().and_then(|r| r.secrets_mb).and_then(|mb| u64::try_from(mb).ok()).filter(|mb| *mb > 0);
    let bytes = requested.unwrap_or(DEFAULT_SECRETS_MB) << 20;
    // Mounted lazily, so that a node that has run nothing has no mounts.
    let mounted = floe_runtime::make_private_mount(paths.allocs()).and_then(|()| floe_runtime::mount_secrets(dir, bytes));
    if mounted.map_err(|e| floe_errors::chain(&e))? {
        drop(fs::remove_file(marker_path(dir)));
    }
    Ok(fs::read_to_string(marker_path(dir)).ok() != Some(floe_runtime::boot_id().map_err(|e| floe_errors::chain(&e))?.to_string()))
}

/// Records, until the next reboot, that the directory holds its artifacts and templates. If that fails, the next start writes them again.
pub(crate) fn mark_populated(dir: &Path) {
    drop(floe_runtime::boot_id().map(|boot| fs::write(marker_path(dir), boot)));
}

fn marker_path(dir: &Path) -> PathBuf {
    dir.with_file_name("private").join("secrets-filled")
}

/// Unmounts the secrets of all tasks of an allocation. Its directories stay.
pub(crate) fn unmount(paths: &NodePaths, alloc: &AllocId) {
    let root = paths.alloc(alloc).root;
    // An allocation without directories has no secrets.
    for entry in fs::read_dir(&root).into_iter().flatten().flatten().filter(|entry| !entry.path().is_file()) {
        for dir in ["secrets", CREDENTIALS_DIR].map(|name| entry.path().join(name)) {
            // Skip the shared `alloc` directory: tasks can write to it, so a path in it may be a symlink to anywhere.
            if entry.file_name() != "alloc"
                && let Err(error) = floe_runtime::unmount_secrets(&dir)
            {
                tracing::warn!(path = %dir.display(), error = %floe_errors::chain(&error), "failed to remove a task's secrets");
            }
        }
    }
}

/// Runs [`unmount`] for several allocations on a blocking thread.
pub(crate) async fn unmount_many(paths: &NodePaths, allocs: Vec<AllocId>) {
    let paths = paths.clone();
    let unmounted = floe_node::spawn_blocking(move || allocs.iter().for_each(|id| unmount(&paths, id)));
    if let Err(error) = unmounted.await {
        tracing::warn!(%error, "failed to remove secrets");
    }
}

/// Unmounts all secrets of a node that no longer runs any task.
pub(crate) fn unmount_all(paths: &NodePaths) {
    if let Err(error) = floe_runtime::remove_private_mount(paths.allocs()) {
        tracing::warn!(error = %floe_errors::chain(&error), "failed to unmount the allocations directory; it stays mounted until reboot");
    }
}
