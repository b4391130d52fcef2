//! Refuses the mounts in a container's `config` that the runtime's `TaskSpec::validate` would refuse on every node.

use crate::mentions;
use floe_model::{
    Job, Task, Value,
    container::{blocks, config_strings, image_setting},
};
use std::path::Path;

const SHM_DIR: &str = "/dev/shm";
/// The names in `/dev` of the devices that every container has.
const STANDARD_DEVICES: &[&str] = &["null", "zero", "full", "random", "urandom", "tty"];
/// The names in `/dev` of every container's own mounts and symlinks.
const RESERVED_NAMES: &[&str] = &["pts", "mqueue", "console", "ptmx", "fd", "stdin", "stdout", "stderr", "core", "kcore"];

/// The problems of a canonical job. A group without instances starts nothing, so it has none.
pub(crate) fn problems(job: &Job) -> Vec<String> {
    mentions::per_task(job, |group, task| {
        if group.count() == 0 || image_setting(task, "image").is_none() {
            return None;
        }
        let (_, target) = mounts(task).into_iter().find(|(source, target)| is_refused(task, source, target))?;
        Some(format!(
            "it cannot start with a mount at {target:?}; choose a path other than / and outside /proc, /sys and /dev (/dev/shm itself, \
             the node's devices if they replace none of the container's own, and the node's /sys at the same path are allowed)"
        ))
    })
}

/// The source and target of each mount. A tmpfs has an empty source.
fn mounts(task: &Task) -> Vec<(&str, &str)> {
    let volumes = config_strings(task, "volumes").into_iter().filter_map(|text| text.split_once(':'));
    let tmpfs = config_strings(task, "tmpfs").into_iter().map(|text| ("", text));
    let short = volumes.chain(tmpfs).filter_map(|(source, rest)| Some((source, rest.split(':').next()?)));
    let long = ["mount", "mounts"].into_iter().filter_map(|key| task.config.get(key)).flat_map(blocks);
    let long =
        long.filter_map(|block| Some((block.get("source").and_then(Value::as_str).unwrap_or_default(), block.get("target")?.as_str()?)));
    short.chain(long).collect()
}

/// Only the node can judge interpolated paths and its own devices.
fn is_refused(task: &Task, source: &str, target: &str) -> bool {
    let (from, to, is_source_known) = (Path::new(source), Path::new(target), !source.contains("${"));
    let is_among = |names: &[&str]| names.iter().any(|name| to.starts_with(Path::new("/dev").join(name)));
    if target.contains("${") {
        false
    } else if to.starts_with(SHM_DIR) {
        to != Path::new(SHM_DIR)
    } else if is_among(RESERVED_NAMES) || (to == Path::new("/dev") && !task.is_privileged()) {
        true
    } else if is_among(STANDARD_DEVICES) {
        is_source_known && from != to && (from, to) != (Path::new("/dev/urandom"), Path::new("/dev/random"))
    } else if to.starts_with("/dev") {
        is_source_known && (!from.starts_with("/dev") || from.starts_with(SHM_DIR))
    } else if to.starts_with("/sys") {
        is_source_known && from != to
    } else {
        to.starts_with("/proc") || to == Path::new("/")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    fn is_rejected(key: &str, mount: Value) -> bool {
        let task = json!({"Name": "t", "Driver": "docker", "Config": {"image": "busybox", (key): [mount]}});
        let mut job: Job = floe_model::wire::from_value(json!({"ID": "j", "TaskGroups": [{"Name": "g", "Tasks": [task]}]})).unwrap().value;
        crate::validate(&mut job, &[]).is_err_and(|error| error.to_string().contains("cannot start with a mount"))
    }

    #[test]
    fn only_mounts_that_cannot_start_are_refused() {
        for target in ["/dev/shm/x", "/dev/mqueue", "/dev/pts", "/dev", "/proc", "/sys/fs", "/"] {
            assert!(is_rejected("volumes", json!(format!("local:{target}:ro"))), "{target}");
            assert!(is_rejected("mount", json!({"type": "tmpfs", "target": target})), "{target}");
        }
        for text in ["/dev:/dev", "/dev/pts:/dev/pts", "/dev/zero:/dev/null", "/dev/console:/dev/console"] {
            assert!(is_rejected("volumes", json!(text)), "{text}");
        }
        for text in [
            "local:/dev/shm/",
            "/dev/zero:/dev/other",
            "/sys:/sys:ro",
            "/proc:/host/proc",
            "local:/devel",
            "${meta.a}:/dev/a",
            "/dev/urandom:/dev/random",
            "/dev/null:/dev/null",
            "/dev/ttyUSB0:/dev/tty1",
        ] {
            assert!(!is_rejected("volumes", json!(text)), "{text}");
        }
    }
}
