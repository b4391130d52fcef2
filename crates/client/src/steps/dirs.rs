//! Creates an allocation's directories. They stay until the allocation is garbage-collected.

use super::step::{Hook, Preparation, Step};
use crate::host::Host;
use floe_model::{AllocId, Allocation};
use floe_node::{crash, paths::NodePaths, task_names};
use floe_storage::disk;
use std::{fs, os::unix::fs::PermissionsExt, path::Path, sync::Arc};

pub(super) struct Dirs {
    pub(super) host: Arc<Host>,
}

impl Step for Dirs {
    fn prepare<'a>(&'a self, preparation: &'a mut Preparation) -> Hook<'a, Result<(), String>> {
        Box::pin(async move {
            preparation.data_source = disk::data_source(&self.host.paths, &preparation.alloc, &preparation.ancestors);
            let (host, alloc, source) = (self.host.clone(), preparation.alloc.clone(), preparation.data_source.clone());
            let created = floe_node::spawn_blocking(move || create_dirs(&host.paths, &alloc, source.as_ref())).await;
            crash::point("start: the folders are made");
            created.map_err(|e| e.to_string())?.map_err(|e| floe_errors::chain(&e))
        })
    }
}

/// Creates an allocation's directories. Existing ones keep their contents.
fn create_dirs(paths: &NodePaths, alloc: &Allocation, data_source: Option<&AllocId>) -> std::io::Result<()> {
    let create = |path: &Path, mode: u32| -> std::io::Result<()> {
        floe_os::create_private_dir(path)?;
        // Set the mode explicitly, regardless of the umask.
        fs::set_permissions(path, fs::Permissions::from_mode(mode))
    };
    let root = paths.alloc(&alloc.id).root;
    let is_new = !root.join("alloc").exists();
    create(&root, 0o700)?;
    disk::quota::assign_project(paths, alloc, data_source);
    if is_new && data_source.is_some() {
        disk::mark_data_pending(&paths.alloc(&alloc.id))?;
    }
    let shared = root.join("alloc");
    create(&shared, 0o755)?;
    create(&shared.join("data"), 0o777)?;
    create(&shared.join("tmp"), 0o777)?;
    create(&shared.join("logs"), 0o755)?;
    for task in task_names(alloc) {
        let task_dir = root.join(floe_node::paths::file_name(&task));
        create(&task_dir, 0o755)?;
        for (dir, mode) in [("local", 0o755), ("secrets", 0o700), ("private", 0o700), ("tmp", 0o755)] {
            create(&task_dir.join(dir), mode)?;
        }
    }
    // Otherwise a power cut could keep the allocation's record and lose its directories.
    floe_os::sync(root)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    #[test]
    fn alloc_dir_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, alloc) = (NodePaths::new(dir.path()), Allocation { id: "a".into(), ..Allocation::default() });
        create_dirs(&paths, &alloc, None).unwrap();
        create_dirs(&paths, &alloc, None).unwrap();
        let root = paths.alloc(&alloc.id).root;
        let mode = |p: &str| fs::metadata(root.join(p)).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(""), mode("alloc/data"), mode("alloc/logs")), (0o700, 0o777, 0o755));
    }
}
