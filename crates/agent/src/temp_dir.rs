//! A temporary data directory, removed when the agent stops. The path is fixed per network namespace, so the next agent finds and stops the
//! tasks that a killed agent left running.

use anyhow::Context;
use floe_consensus::DataDir;
use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// The parent directory. It is on disk rather than in memory, and no other user can create the path first.
const PARENT: &str = "/var/lib";

/// A data directory that is removed when its agent stops.
#[derive(Debug)]
pub(crate) struct TempDataDir {
    path: PathBuf,
}

impl TempDataDir {
    /// Creates the directory `name`, clearing any earlier one.
    pub(crate) fn create(name: &str) -> anyhow::Result<Self> {
        let path = path(name);
        clear(&path)?;
        crate::files::create_private_dir(&path).with_context(|| format!("create data directory {}", path.display()))?;
        Ok(Self { path })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the directory. Call this only after the agent has fully stopped.
    pub(crate) fn remove(&self) {
        if let Err(error) = std::fs::remove_dir_all(&self.path) {
            tracing::warn!(%error, folder = %self.path.display(), "failed to remove the data directory");
        }
    }
}

fn path(name: &str) -> PathBuf {
    let netns = |pid: &str| std::fs::metadata(format!("/proc/{pid}/ns/net")).map(|m| m.ino());
    match (netns("self"), netns("1")) {
        (Ok(own), Ok(host)) if own != host => Path::new(PARENT).join(format!("{name}-{own}")),
        _ => Path::new(PARENT).join(name),
    }
}

/// Stops the tasks that a killed agent left behind, and removes its state.
fn clear(path: &Path) -> anyhow::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    let lock = DataDir::open(path)?;
    let stopped = floe_client::kill_leftovers(path).map_err(|e| anyhow::anyhow!("clear {}: {e}", path.display()))?;
    if stopped > 0 {
        crate::print_warning(&format!("stopped {stopped} task{} of an earlier agent that was killed", if stopped == 1 { "" } else { "s" }));
    }
    std::fs::remove_dir_all(path).with_context(|| format!("remove {}", path.display()))?;
    drop(lock);
    Ok(())
}
