//! Sticky disks: an allocation inherits the data of the terminated allocation that it replaces on the same node.
//!
//! Directories are renamed, not copied. That takes no time or space, and a crash leaves each directory in exactly one place. A repeated
//! preparation of the allocation finds the directories that were already moved.

use floe_model::{AllocId, Allocation, TaskGroup};
use floe_node::paths::{AllocPaths, NodePaths, file_name};
use nix::{
    errno::Errno,
    fcntl::{OFlag, open},
    sys::stat::Mode,
};
use std::path::{Path, PathBuf};

/// Marker file that stays in an allocation directory until the data has been inherited.
const PENDING_MARKER: &str = ".awaits-data";

/// The outcome of inheriting the data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inherited {
    /// The moved directories, relative to the allocation directory.
    pub moved: Vec<String>,
    /// The directories that could not be moved, each with the reason.
    pub failed: Vec<String>,
}

/// The allocation to inherit data from, if the disk is sticky: the newest ancestor with data on this node, or else the oldest known
/// ancestor. Ancestors in between were replaced before they inherited anything, for example because of a mistyped image.
pub fn data_source(paths: &NodePaths, alloc: &Allocation, ancestors: &[AllocId]) -> Option<AllocId> {
    wants_data(alloc).then(|| ancestors.iter().find(|id| has_data(&paths.alloc(id))).or(ancestors.last()).cloned()).flatten()
}

/// Whether the allocation directory holds data for a successor to inherit.
pub fn has_data(paths: &AllocPaths) -> bool {
    let data = paths.shared().join("data");
    // Non-empty data counts despite the pending marker: the agent may have crashed between moving the data and removing the marker.
    paths.shared().exists() && (!paths.root.join(PENDING_MARKER).exists() || data.exists() && !is_empty(&data))
}

/// Marks the allocation directory as empty only because its data has not been inherited yet.
pub fn mark_data_pending(paths: &AllocPaths) -> std::io::Result<()> {
    std::fs::write(paths.root.join(PENDING_MARKER), "")
}

/// Removes the marker that [`mark_data_pending`] wrote.
pub fn clear_data_pending(paths: &AllocPaths) {
    drop(std::fs::remove_file(paths.root.join(PENDING_MARKER)));
}

/// Whether the allocation should inherit its predecessor's data.
fn wants_data(alloc: &Allocation) -> bool {
    !alloc.previous_allocation.is_empty() && is_sticky(alloc)
}

/// Whether the group's ephemeral disk is sticky.
pub fn is_sticky(alloc: &Allocation) -> bool {
    group(alloc).and_then(|g| g.ephemeral_disk.as_ref()).is_some_and(|d| d.sticky == Some(true))
}

/// Whether the allocation should inherit its predecessor's data even from another node.
pub fn should_migrate(alloc: &Allocation) -> bool {
    wants_data(alloc) && group(alloc).and_then(|g| g.ephemeral_disk.as_ref()).is_some_and(|d| d.migrate == Some(true))
}

fn group(alloc: &Allocation) -> Option<&TaskGroup> {
    alloc.job.as_deref()?.group(&alloc.task_group)
}

/// The directories that a sticky disk preserves: `alloc/data` and each task's `local`.
pub(super) fn sticky_dirs(alloc: &Allocation) -> Vec<PathBuf> {
    let task_dirs = floe_node::task_names(alloc).into_iter().map(|task| Path::new(&file_name(&task)).join("local"));
    std::iter::once(PathBuf::from("alloc/data")).chain(task_dirs).collect()
}

/// Moves the sticky directories. Those in `to` exist already, and are empty unless an earlier attempt moved them.
pub fn inherit_data(from: &AllocPaths, to: &AllocPaths, alloc: &Allocation) -> Inherited {
    let mut inherited = Inherited::default();
    for dir in sticky_dirs(alloc) {
        let name = dir.display().to_string();
        match move_dir(&from.root.join(&dir), &to.root.join(&dir)) {
            Ok(true) => inherited.moved.push(name),
            Ok(false) => {}
            Err(reason) => inherited.failed.push(format!("{name}: {reason}")),
        }
    }
    inherited
}

/// Returns whether the directory was moved.
fn move_dir(from: &Path, to: &Path) -> Result<bool, String> {
    // Check that the source is still a real directory. A task may have replaced it with anything, and a symlink would redirect later
    // writes.
    match open(from, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty()) {
        Ok(_) => {}
        Err(Errno::ENOENT) => return Ok(false),
        Err(Errno::ENOTDIR | Errno::ELOOP) => return Err("its tasks replaced the directory with another file type".to_owned()),
        Err(errno) => return Err(errno.to_string()),
    }
    match std::fs::rename(from, to) {
        Ok(()) => Ok(true),
        // Already moved before the agent was killed. The source was recreated since, and is empty.
        Err(error) if error.raw_os_error() == Some(Errno::ENOTEMPTY as i32) && is_empty(from) => Ok(false),
        Err(error) => Err(error.to_string()),
    }
}

fn is_empty(dir: &Path) -> bool {
    std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none())
}

impl Inherited {
    /// The task event message, or `None` if there is nothing to report.
    pub fn message(&self, previous: &str) -> Option<String> {
        let moved = (!self.moved.is_empty()).then(|| format!("Inherited {} of allocation {previous}", self.moved.join(", ")));
        let failed = (!self.failed.is_empty())
            .then(|| format!("Failed to inherit the data of allocation {previous}; starting without it: {}", self.failed.join("; ")));
        let parts: Vec<String> = moved.into_iter().chain(failed).collect();
        (!parts.is_empty()).then(|| parts.join(". "))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{Job, Task, group::EphemeralDisk};
    use std::{fs, os::unix::fs::symlink, sync::Arc};

    fn alloc() -> Allocation {
        let task = |name: &str| Task { name: name.to_owned(), ..Task::default() };
        let disk = EphemeralDisk { sticky: Some(true), ..EphemeralDisk::default() };
        let group =
            TaskGroup { name: "g".to_owned(), tasks: vec![task("web"), task("a b")], ephemeral_disk: Some(disk), ..TaskGroup::default() };
        let job = Job { task_groups: vec![group], ..Job::default() };
        Allocation { job: Some(Arc::new(job)), task_group: "g".to_owned(), previous_allocation: "old".into(), ..Allocation::default() }
    }

    fn create_dirs(root: &Path) -> AllocPaths {
        let paths = AllocPaths { root: root.to_owned() };
        sticky_dirs(&alloc()).iter().for_each(|dir| fs::create_dir_all(root.join(dir)).unwrap());
        paths
    }

    #[test]
    fn data_is_moved_once_and_survives_a_retry() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (create_dirs(&dir.path().join("old")), create_dirs(&dir.path().join("new")));
        fs::write(old.root.join("alloc/data/db"), "rows").unwrap();
        fs::write(old.root.join("web/local/cache"), "warm").unwrap();
        let first = inherit_data(&old, &new, &alloc());
        assert_eq!((first.moved.len(), first.failed.len()), (3, 0), "{first:?}");
        assert!(first.message("old").unwrap().starts_with("Inherited alloc/data, web/local, t."));
        let read = |name: &str| fs::read_to_string(new.root.join(name)).unwrap();
        assert_eq!((read("alloc/data/db"), read("web/local/cache")), ("rows".to_owned(), "warm".to_owned()));
        assert_eq!(inherit_data(&old, &new, &alloc()), Inherited::default());
        // Recreating the old directories does no harm either.
        create_dirs(&old.root);
        let again = inherit_data(&old, &new, &alloc());
        assert!(again.failed.is_empty() && read("alloc/data/db") == "rows", "{again:?}");
    }

    #[test]
    fn non_directories_are_skipped_and_existing_data_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (create_dirs(&dir.path().join("old")), create_dirs(&dir.path().join("new")));
        fs::remove_dir(old.root.join("alloc/data")).unwrap();
        symlink("/etc", old.root.join("alloc/data")).unwrap();
        fs::write(old.root.join("web/local/cache"), "theirs").unwrap();
        fs::write(new.root.join("web/local/cache"), "mine").unwrap();
        let outcome = inherit_data(&old, &new, &alloc());
        assert_eq!(outcome.failed.len(), 2, "{outcome:?}");
        assert!(outcome.failed.iter().any(|l| l == "alloc/data: its tasks replaced the directory with another file type"), "{outcome:?}");
        assert!(fs::symlink_metadata(new.root.join("alloc/data")).unwrap().is_dir());
        assert_eq!(fs::read_to_string(new.root.join("web/local/cache")).unwrap(), "mine");
        assert!(outcome.message("old").unwrap().contains("Failed to inherit the data of allocation old"));
    }

    #[test]
    fn only_sticky_disks_are_inherited() {
        let mut alloc = alloc();
        assert!(wants_data(&alloc));
        alloc.previous_allocation = "".into();
        assert!(!wants_data(&alloc));
        assert!(!wants_data(&Allocation { previous_allocation: "old".into(), ..Allocation::default() }));
    }
}
