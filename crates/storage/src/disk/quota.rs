//! File system project quotas, where supported. A quota fails writes as soon as usage reaches the level at which the next measurement would
//! stop the allocation.
//!
//! Each allocation directory has its own project. Directories cannot be moved between projects, so an allocation that inherits a sticky
//! disk also inherits its project. A failure here never prevents an allocation from running: without a quota it is still measured like all
//! others.

use super::{has_data, has_limit, log_allowance, measure, size_bytes, watch};
use floe_model::{AllocId, Allocation};
use floe_node::{files::open_beneath, paths::NodePaths};
use floe_runtime::Project;
use nix::{fcntl::OFlag, sys::stat::Mode};
use std::{fs::File, io, ops::ControlFlow, os::unix::fs::MetadataExt, path::Path};

/// Whether allocations under this directory get quotas.
pub fn is_enforced(allocs: &Path) -> bool {
    File::open(allocs).is_ok_and(Project::is_supported_below)
}

/// Assigns a project to the allocation directory. Must be called before anything is created in it.
pub fn assign_project(paths: &NodePaths, alloc: &Allocation, source: Option<&AllocId>) {
    let root = paths.alloc(&alloc.id).root;
    if !is_enforced(paths.allocs()) || project_of(&root).is_some() {
        return;
    }
    let previous = source.map(|id| paths.alloc(id)).filter(has_data).and_then(|from| File::open(from.root).ok());
    let assigned = File::open(&root).and_then(|dir| {
        let project = match previous {
            Some(previous) => Project::of(previous).ok_or_else(|| io::Error::other("its sticky disk is older than the node's quotas"))?,
            None => Project::unused(&dir, uuid::Uuid::new_v4().as_fields().0).map_err(io::Error::other)?,
        };
        project.assign(dir).map_err(io::Error::other)
    });
    if let Err(error) = assigned {
        tracing::warn!(alloc = %alloc.id, error = %floe_errors::chain(&error), "the allocation has no quota; polling its disk usage instead");
    }
}

/// Sets the allocation's limit, or removes it if the job sets no size. Call this only after the data is inherited: until then, removing the
/// predecessor would call [`clear_limit`] on the project that both share.
pub fn set_limit(root: &Path, alloc: &Allocation) {
    set(root, has_limit(alloc).then(|| watch::hard_limit(size_bytes(alloc)).saturating_add(log_allowance(alloc))));
}

/// Removes the limit before the directory is deleted.
pub fn clear_limit(root: &Path) {
    set(root, None);
}

/// Takes a replaced allocation's remaining files out of its quota project, so that they do not count against the successor that inherited
/// the project.
pub fn release_project(root: &Path) {
    let Some((_, dir)) = project_of(root) else { return };
    let walked = measure::walk(root, |entry| {
        // Reassign only directories and files with one link. Other file types are negligible in size or unsafe to open, and a file with
        // several links may have one in the moved data.
        if (entry.metadata.is_dir() || entry.metadata.is_file() && entry.metadata.nlink() == 1)
            && let Ok(file) = open_beneath(entry.dir_fd, entry.name, OFlag::O_RDONLY | OFlag::O_NONBLOCK, Mode::empty())
        {
            // On failure, the entry keeps counting until its directory is removed.
            drop(Project::NONE.assign(file));
        }
        ControlFlow::Continue(())
    });
    if let Err(error) = Project::NONE.assign(dir).map_err(io::Error::other).and(walked) {
        tracing::warn!(path = %root.display(), error = %floe_errors::chain(&error), "an allocation's leftover files count against the next allocation's \
            quota");
    }
}

fn set(root: &Path, bytes: Option<u64>) {
    if let Some(Err(error)) = project_of(root).map(|(project, dir)| project.set_limit(dir, bytes)) {
        tracing::warn!(path = %root.display(), error = %floe_errors::chain(&error), "failed to update an allocation's quota");
    }
}

fn project_of(root: &Path) -> Option<(Project, File)> {
    let dir = File::open(root).ok()?;
    Some((Project::of(&dir)?, dir))
}
