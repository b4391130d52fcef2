//! The files that a task has written into a `VOLUME` of its image, at which its job mounts nothing. They end with the allocation.

use crate::{
    AllocId, Allocation, Task,
    bind_mount::BindMount,
    container::{blocks, config_strings, image_setting, is_valid_name},
    phrase::Phrase,
};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The attribute of nodes that report such files, and can copy them into a named volume.
pub const IMAGE_FILES_ATTRIBUTE: &str = "volumes.image_files";

/// One `VOLUME` of one task that has such files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ImageFiles {
    /// The allocation.
    pub alloc: AllocId,
    /// The task.
    pub task: String,
    /// The `VOLUME`, without a trailing slash.
    pub path: String,
    /// The named volume that the files were copied into, and that the task writes since; empty if there is none.
    pub kept_in: String,
    /// Why the node cannot copy them; empty if it can.
    pub obstacle: String,
    /// Whether `path` is no `VOLUME`, but a database server's directory among the container's own files. Even a restart discards those.
    pub is_in_container: bool,
}

/// The task event in which the node has reported such files with `phrase`.
pub fn reported(alloc: &Allocation, phrase: Phrase) -> Option<String> {
    let tasks = alloc.task_states.unpack();
    tasks.values().flat_map(|task| &task.events).map(|event| &event.display_message).find(|message| phrase.is_in(message)).cloned()
}

/// Whether the task declares that what it writes at `path` may be lost: by a tmpfs, an anonymous volume, or a directory of its allocation.
pub fn is_disposable(task: &Task, path: &str) -> bool {
    let is_own_directory = |source: &str| !source.starts_with(['/', '$']) || source.starts_with("${NOMAD_");
    let is_volume_name = |source: &str| image_setting(task, "volume_driver").is_some() && is_valid_name(source);
    let binds = config_strings(task, "volumes").into_iter().filter_map(|text| BindMount::parse(text).ok());
    let binds = binds.filter(|bind| is_own_directory(&bind.source) && !is_volume_name(&bind.source)).map(|bind| bind.destination);
    let tmpfs = config_strings(task, "tmpfs").into_iter().map(|text| text.split_once(':').map_or(text, |(at, _)| at).to_owned());
    let mounts = ["mount", "mounts"].into_iter().filter_map(|key| task.config.get(key)).flat_map(blocks).filter_map(|mount| {
        let text = |key: &str| mount.get(key).and_then(|value| value.as_str()).unwrap_or_default();
        let is_temporary = match text("type") {
            "tmpfs" => true,
            "bind" => is_own_directory(text("source")),
            _ => text("source").is_empty(),
        };
        is_temporary.then(|| text("target").to_owned())
    });
    binds.chain(tmpfs).chain(mounts).any(|target| !target.is_empty() && Path::new(path).starts_with(target))
}
