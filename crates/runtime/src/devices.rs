//! The container edits that devices require. Plain data, part of the `TaskSpec`.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::spec::ID_RANGE_SIZE;

/// Edits that let a container use its assigned devices (`exec` and `image`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeviceEdits {
    /// Device nodes. The container has only these and the standard ones.
    pub nodes: Vec<DeviceNode>,
    /// Host files and directories to mount anywhere in the container. Mount points are created even below host directories that the
    /// container sees (the host view).
    pub mounts: Vec<DeviceMount>,
    /// Host programs run as root, in order, after the container's file system is built and before the task starts.
    pub hooks: Vec<Hook>,
    /// Supplementary groups of the task, as container IDs.
    pub groups: Vec<u32>,
}

/// Type of a device node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeType {
    /// A block device.
    Block,
    /// A character device.
    Character,
}

/// A device node in the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeviceNode {
    /// Path in the container, below `/dev`.
    pub path: PathBuf,
    /// Path on the host. Supplies the type and numbers if they are unset.
    pub host_path: PathBuf,
    /// Block or character device.
    pub node_type: Option<NodeType>,
    /// Major and minor number.
    pub numbers: Option<(u32, u32)>,
    /// Permission bits. By default, everyone has the access that `read` and `write` allow.
    pub mode: Option<u32>,
    /// Owner, as a container ID. By default the owner is unmapped, so the task cannot change the permissions, and other users get the
    /// owner's permissions.
    pub uid: Option<u32>,
    /// Group, as a container ID.
    pub gid: Option<u32>,
    /// May be opened for reading.
    pub read: bool,
    /// May be opened for writing.
    pub write: bool,
}

/// A host file or directory mounted into the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeviceMount {
    /// Path on the host.
    pub source: PathBuf,
    /// Absolute path in the container.
    pub destination: PathBuf,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// Whether the mount is `noexec`.
    pub no_exec: bool,
}

/// A program that the shim runs like an OCI `createContainer` hook, with the container state as JSON on standard input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hook {
    /// Path on the host.
    pub path: PathBuf,
    /// Arguments, starting with `argv[0]`. Defaults to the path.
    pub args: Vec<String>,
    /// The complete environment, as `NAME=value`.
    pub env: Vec<String>,
    /// Timeout in seconds. Defaults to, and is capped at, the time left for all of the task's hooks.
    pub timeout_s: Option<u64>,
}

/// Devices that libcontainer creates in every `/dev`. A node at one of these paths must be the same device.
const STANDARD_DEVICES: &[&str] = &["/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty"];
/// Paths used by every container's own mounts and symlinks.
const RESERVED_PATHS: &[&str] = &[
    "/dev/pts",
    "/dev/shm",
    "/dev/mqueue",
    "/dev/console",
    "/dev/ptmx",
    "/dev/fd",
    "/dev/stdin",
    "/dev/stdout",
    "/dev/stderr",
    "/dev/core",
    "/dev/kcore",
];

impl DeviceEdits {
    /// Whether there are no edits.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Describes the first invalid edit, if any.
    pub(crate) fn problem(&self, is_normalized: fn(&Path) -> bool) -> Option<String> {
        let check_node = |node: &DeviceNode| {
            let (path, host) = (&node.path, &node.host_path);
            let below_dev = is_normalized(path) && path.starts_with("/dev") && path != Path::new("/dev");
            if !below_dev || node.is_reserved() {
                return Some(format!("node {} must be below /dev and must not conflict with a standard container path", path.display()));
            }
            // Jobs mount urandom there so that reads do not block. Since Linux 5.6 the standard node does not block after boot either.
            let is_same = path == host || (path == Path::new("/dev/random") && host == Path::new("/dev/urandom"));
            if node.is_standard() && (!is_same || node.numbers.is_some()) {
                return Some(format!("node {} is a standard container device and cannot be replaced", path.display()));
            }
            let ids = [node.uid, node.gid].into_iter().flatten();
            ids.into_iter()
                .any(|id| id >= ID_RANGE_SIZE)
                .then(|| format!("node {} has an owner outside the container's ID range", path.display()))
        };
        let check_mount = |mount: &DeviceMount| {
            let to = &mount.destination;
            let reserved = ["/proc", "/sys", "/dev"].iter().any(|prefix| to.starts_with(prefix));
            let is_valid = is_normalized(to) && to != Path::new("/") && !reserved && mount.source.is_absolute();
            (!is_valid).then(|| {
                format!(
                    "mount {} must be absolute, without '..', and not at /, /proc, /sys or /dev (from {})",
                    to.display(),
                    mount.source.display()
                )
            })
        };
        let nodes = self.nodes.iter().find_map(check_node);
        let group = || self.groups.iter().find(|g| **g >= ID_RANGE_SIZE).map(|g| format!("group {g} is outside the container's ID range"));
        let hook = |hook: &Hook| (!hook.path.is_absolute()).then(|| format!("hook {} must be absolute", hook.path.display()));
        nodes.or_else(|| self.mounts.iter().find_map(check_mount)).or_else(group).or_else(|| self.hooks.iter().find_map(hook))
    }
}

impl DeviceNode {
    /// Whether libcontainer creates this node in every container.
    pub(crate) fn is_standard(&self) -> bool {
        STANDARD_DEVICES.iter().any(|p| self.path == Path::new(p))
    }

    /// Whether every container uses this path for something else.
    pub(crate) fn is_reserved(&self) -> bool {
        RESERVED_PATHS.iter().any(|reserved| self.path.starts_with(reserved))
    }

    /// The node's permission bits in the container.
    pub(crate) fn permissions(&self) -> u32 {
        let allowed = if self.read { 0o444 } else { 0 } | if self.write { 0o222 } else { 0 };
        let mode = self.mode.unwrap_or(0o666);
        let all = if self.uid.is_none() { mode | (mode >> 6 & 0o7) } else { mode };
        all & allowed
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn node(path: &str) -> DeviceNode {
        let (node_type, numbers, mode, uid, gid) = (None, None, None, None, None);
        DeviceNode { path: path.into(), host_path: path.into(), node_type, numbers, mode, uid, gid, read: true, write: true }
    }

    #[test]
    fn permissions_combine_mode_and_allowed_access() {
        let permissions = |mode, uid, read, write| DeviceNode { mode, uid, read, write, ..node("/dev/x") }.permissions();
        assert_eq!(permissions(None, None, true, true), 0o666);
        assert_eq!(permissions(None, None, true, false), 0o444);
        assert_eq!(permissions(Some(0o660), None, true, true), 0o666, "the task has access under any user");
        assert_eq!(permissions(Some(0o660), Some(0), true, true), 0o660);
        assert_eq!(permissions(Some(0o660), Some(0), false, true), 0o220);
    }

    #[test]
    fn reserved_paths_are_rejected() {
        let problem = |edits: DeviceEdits| edits.problem(|path| path.is_absolute());
        let check_node = |n: DeviceNode| problem(DeviceEdits { nodes: vec![n], ..DeviceEdits::default() });
        for good in ["/dev/nvidia0", "/dev/dri/card0", "/dev/urandom"] {
            assert_eq!(check_node(node(good)), None, "{good}");
        }
        for bad in ["/dev", "/dev/shm/x", "/dev/console", "/srv/x", "dev/x"] {
            assert!(check_node(node(bad)).is_some(), "{bad}");
        }
        assert!(check_node(DeviceNode { host_path: "/dev/zero".into(), ..node("/dev/null") }).is_some());
        assert_eq!(check_node(DeviceNode { host_path: "/dev/urandom".into(), ..node("/dev/random") }), None);
        assert!(check_node(DeviceNode { uid: Some(ID_RANGE_SIZE), ..node("/dev/x") }).is_some());
        let mount = |to: &str| DeviceMount { source: "/a".into(), destination: to.into(), read_only: true, no_exec: false };
        for (to, good) in [("/usr/bin/x", true), ("/", false), ("/proc/driver", false), ("/dev/x", false)] {
            assert_eq!(problem(DeviceEdits { mounts: vec![mount(to)], ..DeviceEdits::default() }).is_none(), good, "{to}");
        }
        assert!(problem(DeviceEdits { groups: vec![ID_RANGE_SIZE], ..DeviceEdits::default() }).is_some());
    }
}
