//! Validates a task's volume mounts.

use crate::{
    Task, TaskGroup,
    report::{Report, labelled, quoted},
    volume::VolumeMount,
};
use std::path::{Component, Path, PathBuf};

/// Directories that every task already has.
const TAKEN: &[&str] = &["/", "/alloc", "/local", "/secrets"];
/// Kernel file systems.
const KERNEL: &[&str] = &["/dev", "/proc", "/sys"];

pub(super) fn mounts(report: &mut Report, group: &TaskGroup, task: &Task) {
    if !report.list("volume mounts", task.volume_mounts.len()) {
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
        r.say(format_args!("the group has no volume {}; add a volume block with this label", quoted(volume)));
    }
    r.word("propagation_mode", propagation_mode, &["private", "host-to-task", "bidirectional"]);
    r.required("destination", destination, "set the mount path inside the task");
    // A destination with variables is validated when the task starts, after interpolation.
    if destination.is_empty() || destination.contains("${") {
        return;
    }
    if group.volumes.get(volume).is_some_and(|request| request.volume_type == crate::csi::CSI && request.is_block_device()) {
        if !destination.starts_with("/dev/") || destination.contains("..") {
            r.say(format_args!("destination {} of a block device must be below /dev, such as /dev/data", quoted(destination)));
        }
        return;
    }
    match place(destination) {
        Err(why) => r.say(format_args!("destination {} {why}", quoted(destination))),
        Ok(place) if seen.contains(&place) => {
            r.say(format_args!("destination {} has a volume already; choose another", quoted(destination)));
        }
        Ok(place) => seen.push(place),
    }
}

/// Resolves a mount destination to an absolute path inside the task. A relative destination starts at the task's root.
///
/// # Errors
/// The problem and its fix, worded to follow the destination in a sentence.
pub fn place(destination: &str) -> Result<PathBuf, &'static str> {
    let mut place = PathBuf::from("/");
    for part in Path::new(destination).components() {
        match part {
            Component::Normal(name) => place.push(name),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir | Component::Prefix(_) => return Err("must not contain \"..\"; use the resolved path"),
        }
    }
    let shown = || place.as_path();
    if destination.contains('\0') {
        Err("must not contain NUL; remove it")
    } else if TAKEN.iter().any(|taken| shown() == Path::new(taken)) {
        Err("is a directory that every task has; choose another, or one below it")
    } else if KERNEL.iter().any(|kernel| shown().starts_with(kernel)) {
        Err("is a kernel file system; choose another")
    } else {
        Ok(place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_below_the_tasks_root_and_hide_nothing_of_its_own() {
        for (destination, want) in [("/data", "/data"), ("data", "/data"), ("./local/x", "/local/x"), ("/tmp", "/tmp"), ("//a//b/", "/a/b")]
        {
            assert_eq!(place(destination), Ok(PathBuf::from(want)), "{destination}");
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
            assert!(place(destination).is_err_and(|why| why.contains(want)), "{destination}");
        }
    }
}
