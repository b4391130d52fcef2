//! A task's cgroup in the v2 hierarchy, by which the packet filter recognizes its sockets.
//!
//! On a hybrid host, a task is there only if the agent has asked for its ID, because each move takes milliseconds.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use super::{Cgroup, Layout, collect_processes, write_procs};
use crate::error::{Context, SystemError};

impl Cgroup {
    /// Creates the cgroup in the v2 hierarchy, and returns its ID; `None` if the host has no such hierarchy. A task that starts later
    /// joins it, and one that runs is moved there.
    ///
    /// # Errors
    /// If it cannot be created, or a process cannot be moved.
    pub fn unified_id(&self) -> Result<Option<u64>, SystemError> {
        let dir = match (self.layout, self.hybrid_dir()) {
            (Layout::V2 { root }, _) => self.create().map(|()| root.join(&self.path))?,
            (Layout::V1 { .. }, None) => return Ok(None),
            (Layout::V1 { .. }, Some(dir)) => {
                fs::create_dir_all(&dir).context(|| format!("create cgroup {}", dir.display()))?;
                self.move_into_unified().map(|()| dir)?
            }
        };
        Ok(Some(fs::metadata(&dir).context(|| format!("read {}", dir.display()))?.ino()))
    }

    /// On a hybrid host, moves the cgroup's processes into its v2 directory, if that exists.
    pub(crate) fn move_into_unified(&self) -> Result<(), SystemError> {
        let Some(dir) = self.hybrid_dir().filter(|dir| dir.is_dir()) else { return Ok(()) };
        let mut present = Vec::new();
        collect_processes(&dir, &mut present);
        for pid in self.processes().into_iter().filter(|pid| !present.contains(pid)) {
            let moved = write_procs(&dir, pid.unsigned_abs());
            if moved.is_err() && self.processes().contains(&pid) {
                return moved;
            }
        }
        Ok(())
    }

    pub(super) fn hybrid_dir(&self) -> Option<PathBuf> {
        let Layout::V1 { hierarchies } = self.layout else { return None };
        let mut roots = hierarchies.iter().filter(|hierarchy| hierarchy.controllers.is_empty()).map(|hierarchy| &hierarchy.root);
        roots.find(|root| root.join("cgroup.controllers").exists()).map(|root| root.join(&self.path))
    }
}
