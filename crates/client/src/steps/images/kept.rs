//! Reports the files that tasks have in their images' own volumes, and takes them into named volumes.
//!
//! The task restarts with the named volume at that path, and its shim fills the new volume while nothing writes. The job's next version
//! then finds the volume as if the old one had always had it.

use super::{config::scratch_dir, engine_mounts::add_volume};
use floe_errors::IfExists;
use floe_model::{
    AllocId, Allocation, bind_mount::BindMount, container::is_valid_name, data_volume::DataVolume, disconnect::group_of,
    image_files::ImageFiles,
};
use floe_node::{paths::NodePaths, task_names};
use floe_runtime::TaskSpec;
use floe_storage::{disk::image_volumes::written, volumes::database_in_container};
use std::{collections::BTreeMap, fs, io, os::unix::fs::symlink};

/// The named volume at each path.
pub(super) fn recorded(paths: &NodePaths, alloc: &AllocId, task: &str) -> Result<BTreeMap<String, String>, String> {
    let directory = paths.kept_volumes(alloc, task);
    let read = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        Ok((fs::read_link(entry.path())?.display().to_string(), entry.file_name().to_string_lossy().into_owned()))
    };
    let all: io::Result<_> = fs::read_dir(&directory).if_exists().and_then(|entries| entries.into_iter().flatten().map(read).collect());
    all.map_err(|error| format!("read {}: {error}", directory.display()))
}

/// Adds the recorded volumes to a task's spec.
pub(super) fn mount(paths: &NodePaths, alloc: &Allocation, task: &str, spec: &mut TaskSpec) -> Result<(), String> {
    for (destination, source) in recorded(paths, &alloc.id, task)? {
        add_volume(spec, BindMount { source, destination, ..BindMount::default() }, &paths.named_volumes(alloc.namespace.as_str()), true)?;
    }
    Ok(())
}

/// A group without a written volume has asked for no data to be kept, as a database for tests has.
pub(super) fn has_volumes(alloc: &Allocation) -> bool {
    group_of(alloc).is_some_and(|group| !DataVolume::written(group, &alloc.name).is_empty())
}

/// The files of the allocation's tasks.
pub(crate) fn find(paths: &NodePaths, alloc: &Allocation) -> Result<Vec<ImageFiles>, String> {
    let (mut found, volumes) = (Vec::new(), paths.named_volumes(alloc.namespace.as_str()));
    for task in task_names(alloc) {
        let mut kept = recorded(paths, &alloc.id, &task)?;
        let scratch = scratch_dir(paths, &alloc.id, &task);
        if let Some(path) = database_in_container(&scratch)?.filter(|_| has_volumes(alloc)) {
            let mut files = ImageFiles::default();
            (files.alloc, files.task, files.path) = (alloc.id.clone(), task.clone(), path);
            (files.is_in_container, files.obstacle) = (true, "the task's restart would discard them".to_owned());
            found.push(files);
        }
        // The original files stay until the allocation ends.
        for (path, size) in written(&scratch)? {
            let mut files = ImageFiles::default();
            // A volume gets its name once it is complete.
            files.kept_in = kept.remove(&path).filter(|name| volumes.join(name).exists()).unwrap_or_default();
            files.obstacle = size.obstacle(paths.data_dir()).unwrap_or_default();
            (files.alloc, files.task, files.path) = (alloc.id.clone(), task.clone(), path);
            found.push(files);
        }
    }
    Ok(found)
}

/// Records that the task's next start takes the files into the volume `files.kept_in`. Returns whether that start has yet to happen.
pub(crate) fn record(paths: &NodePaths, alloc: &Allocation, files: &ImageFiles) -> Result<bool, String> {
    let ImageFiles { task, path, kept_in: name, .. } = files;
    if !is_valid_name(name) {
        return Err(format!("{name:?} is not a volume name"));
    }
    let exists = paths.named_volumes(alloc.namespace.as_str()).join(name).exists();
    match recorded(paths, &alloc.id, task)?.get(path) {
        Some(earlier) if earlier == name => return Ok(!exists),
        Some(earlier) => return Err(format!("they are being copied into volume {earlier:?}: mount that volume there")),
        None if exists => return Err(format!("the node already has a volume {name:?}: choose a name that is free")),
        None => {}
    }
    let directory = paths.kept_volumes(&alloc.id, task);
    let write = || {
        fs::create_dir_all(&directory)?;
        symlink(path, directory.join(name))?;
        // After a power loss, the task must not return to the original files.
        directory.ancestors().take(3).try_for_each(|above| fs::File::open(above)?.sync_all())
    };
    write().map(|()| true).map_err(|error: io::Error| format!("write {}: {error}", directory.display()))
}
