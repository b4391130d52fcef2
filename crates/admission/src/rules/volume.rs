//! Validates a task's volume mounts.

use floe_model::validate::mount_path;
use floe_model::{
    Task, TaskGroup,
    report::{Report, labelled, quoted},
    volume::VolumeMount,
};
use std::path::PathBuf;

pub(super) fn mounts(report: &mut Report, group: &TaskGroup, task: &Task) {
    if !report.check_len("volume mounts", task.volume_mounts.len()) {
        return;
    }
    let mut seen: Vec<PathBuf> = Vec::new();
    for (i, m) in task.volume_mounts.iter().enumerate() {
        report.within(labelled("volume_mount", &m.volume, i), |r| mount(r, group, m, &mut seen));
    }
}

fn mount(r: &mut Report, group: &TaskGroup, m: &VolumeMount, seen: &mut Vec<PathBuf>) {
    let VolumeMount { volume, destination, read_only: _, propagation_mode, selinux_label: _ } = m;
    if !group.volumes.contains_key(volume) {
        r.error(format_args!("the group has no volume {}; add a volume block with this label", quoted(volume)));
    }
    r.one_of("propagation_mode", propagation_mode, &["private", "host-to-task", "bidirectional"]);
    r.required("destination", destination, "set the mount path inside the task");
    // A destination with variables is validated when the task starts, after interpolation.
    if destination.is_empty() || destination.contains("${") {
        return;
    }
    if group.volumes.get(volume).is_some_and(|request| request.volume_type == floe_model::csi::CSI && request.is_block_device()) {
        if !destination.starts_with("/dev/") || destination.contains("..") {
            r.error(format_args!("destination {} of a block device must be below /dev, such as /dev/data", quoted(destination)));
        }
        return;
    }
    match mount_path(destination) {
        Err(reason) => r.error(format_args!("destination {} {reason}", quoted(destination))),
        Ok(mount_path) if seen.contains(&mount_path) => {
            r.error(format_args!("destination {} has a volume already; choose another", quoted(destination)));
        }
        Ok(mount_path) => seen.push(mount_path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_stay_under_task_root_and_avoid_reserved_dirs() {
        for (destination, want) in [("/data", "/data"), ("data", "/data"), ("./local/x", "/local/x"), ("/tmp", "/tmp"), ("//a//b/", "/a/b")]
        {
            assert_eq!(mount_path(destination), Ok(PathBuf::from(want)), "{destination}");
        }
        for (destination, want) in [
            ("/", "every task has"),
            (".", "every task has"),
            ("/alloc/", "every task has"),
            ("secrets", "every task has"),
            ("/proc", "a kernel file system"),
            ("dev/shm", "a kernel file system"),
            ("/sys/fs/cgroup", "a kernel file system"),
            ("/data/../etc", "\"..\""),
            ("../etc", "\"..\""),
            ("/a\0b", "NUL"),
        ] {
            assert!(mount_path(destination).is_err_and(|reason| reason.contains(want)), "{destination}");
        }
    }
}
