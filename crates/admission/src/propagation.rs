//! Keeps read-only volume mounts read-only.
//!
//! A mount that propagates from the node keeps the node's flags, so it would be writable below a read-only volume.

use crate::request::MAX_WARNINGS;
use floe_model::{Job, volume::HOST_TO_TASK};

/// Makes read-only mounts with `host-to-task` propagation private. Returns a warning for each.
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
