//! Makes mounts private where propagation would weaken isolation and the task does not depend on it. The stored job is changed, so that
//! clients of every version mount the same way.

use crate::request::MAX_WARNINGS;
use floe_model::{Job, Value, bind_mount::BindMount, container::image_setting, volume::HOST_TO_TASK};

/// Makes shared bind mounts of a task's own directories private. Returns a warning for each.
///
/// No other task sees these directories, so sharing would only let the task leave mounts on the node. A shared mount of `alloc/` stays
/// refused, because another task may be waiting for what is mounted there.
pub(crate) fn keep_task_directories_private(job: &mut Job) -> Vec<String> {
    let mut warnings = Vec::new();
    for group in &mut job.task_groups {
        for task in group.tasks.iter_mut().filter(|task| image_setting(task, "image").is_some()) {
            for (key, value) in &mut task.config {
                let unshare = match key.as_str() {
                    "volumes" => unshare_volume,
                    "mount" | "mounts" => unshare_mount,
                    _ => continue,
                };
                warnings.extend(blocks_mut(value).iter_mut().filter_map(unshare).map(|source| {
                    format!(
                        "group {:?} -> task {:?} -> config -> {key}: shared propagation has no effect on {source:?}, which is in the \
                         task's own directory; remove it",
                        group.name, task.name
                    )
                }));
            }
        }
    }
    warnings.truncate(MAX_WARNINGS);
    warnings
}

fn blocks_mut(value: &mut Value) -> &mut [Value] {
    match value {
        Value::Array(items) => items,
        single => std::slice::from_mut(single),
    }
}

fn is_in_task_directory(source: &str) -> bool {
    matches!(source.trim_start_matches("./").split('/').next(), Some("local" | "secrets" | "tmp"))
}

/// Returns the source of an entry of `volumes`, if it changes the entry.
fn unshare_volume(entry: &mut Value) -> Option<String> {
    let text = entry.as_str().filter(|text| BindMount::is_shared(text))?;
    let (source, rest) = text.split_once(':').filter(|(source, _)| is_in_task_directory(source))?;
    let (source, (destination, options)) = (source.to_owned(), rest.split_once(':')?);
    let options: Vec<&str> = options.split([',', ':']).map(|o| if matches!(o, "shared" | "rshared") { "rprivate" } else { o }).collect();
    *entry = format!("{source}:{destination}:{}", options.join(",")).into();
    Some(source)
}

/// Returns the source of a `mount` block, if it changes the block.
fn unshare_mount(mount: &mut Value) -> Option<String> {
    let source = mount.get("source")?.as_str().filter(|source| is_in_task_directory(source))?.to_owned();
    let mode = blocks_mut(mount.get_mut("bind_options")?).iter_mut().find_map(|options| options.get_mut("propagation"))?;
    matches!(mode.as_str(), Some("shared" | "rshared")).then(|| {
        *mode = "rprivate".into();
        source
    })
}

/// Makes read-only mounts with `host-to-task` propagation private. Returns a warning for each.
///
/// A mount that propagates from the node keeps the node's flags, so it would be writable below a read-only volume.
pub(crate) fn keep_read_only(job: &mut Job) -> Vec<String> {
    let mut warnings = Vec::new();
    for group in &mut job.task_groups {
        for task in &mut group.tasks {
            for mount in task.volume_mounts.iter_mut().filter(|mount| mount.propagation_mode == HOST_TO_TASK) {
                let volume = group.volumes.get(&mount.volume);
                if mount.read_only != Some(true) && !volume.is_some_and(|v| v.read_only || v.access_mode.ends_with("reader-only")) {
                    continue;
                }
                "private".clone_into(&mut mount.propagation_mode);
                if warnings.len() < MAX_WARNINGS {
                    warnings.push(format!(
                        "group {:?} -> task {:?} -> volume_mount {:?}: propagation_mode {HOST_TO_TASK:?} has no effect on a read-only \
                         mount, because later submounts would be writable; restart the task to see them, or remove read_only",
                        group.name, task.name, mount.volume
                    ));
                }
            }
        }
    }
    warnings
}
