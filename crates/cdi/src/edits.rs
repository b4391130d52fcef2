//! The container edits that floe supports, in the runtime's terms. Any other edit is rejected with a reason.

use crate::{
    specification::{RawEdits, RawHook, RawMount, RawNode},
    validate::quoted,
};
use std::collections::BTreeMap;

/// The changes a container needs in order to use its devices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Edits {
    /// Environment variables.
    pub env: BTreeMap<String, String>,
    /// Device nodes.
    pub nodes: Vec<DeviceNode>,
    /// Bind mounts from the host.
    pub mounts: Vec<Mount>,
    /// Host executables to run before the container starts.
    pub hooks: Vec<Hook>,
    /// Supplementary group IDs in the container.
    pub groups: Vec<u32>,
}

/// The file type of a device node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeType {
    /// A block device.
    Block,
    /// A character device.
    Character,
}

/// A device node in the container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceNode {
    /// The path in the container.
    pub path: String,
    /// The path on the host. The host's node supplies any attribute that is unset here.
    pub host_path: String,
    /// The file type, if specified.
    pub node_type: Option<NodeType>,
    /// The major and minor numbers, if specified.
    pub numbers: Option<(u32, u32)>,
    /// The permission bits, if specified.
    pub mode: Option<u32>,
    /// The UID and GID in the container, if specified.
    pub owner: (Option<u32>, Option<u32>),
    /// Whether the container may read the device.
    pub read: bool,
    /// Whether the container may write to the device.
    pub write: bool,
}

/// A bind mount of a host file or directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The source path on the host.
    pub host_path: String,
    /// The target path in the container.
    pub container_path: String,
    /// Whether the mount is read-only.
    pub read_only: bool,
    /// Whether executing files from the mount is forbidden.
    pub no_exec: bool,
}

/// A host executable that runs after the container's file system is set up and before its process starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hook {
    /// The executable's path on the host.
    pub path: String,
    /// The arguments, starting with `argv[0]`.
    pub args: Vec<String>,
    /// The environment, as `NAME=value`.
    pub env: Vec<String>,
    /// The timeout in seconds.
    pub timeout_s: Option<u64>,
}

/// The only hook stage that floe supports.
const SUPPORTED_HOOK: &str = "createContainer";

impl Edits {
    /// Converts the edits of a specification file.
    ///
    /// # Errors
    /// If an edit is not supported.
    pub(crate) fn from_raw(raw: &RawEdits) -> Result<Edits, String> {
        let RawEdits { env, device_nodes, net_devices, mounts, hooks, additional_gids, intel_rdt } = raw;
        if intel_rdt.is_some() {
            return Err("not supported yet: intelRdt".to_owned());
        }
        if !net_devices.is_empty() {
            return Err("not supported yet: netDevices".to_owned());
        }
        Ok(Edits {
            env: env.iter().filter_map(|v| v.split_once('=')).map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
            nodes: device_nodes.iter().map(node).collect::<Result<_, _>>()?,
            mounts: mounts.iter().map(mount).collect::<Result<_, _>>()?,
            hooks: hooks.iter().map(hook).collect::<Result<_, _>>()?,
            // Skip GID 0, which is never needed: the container's root does not own any device.
            groups: additional_gids.iter().copied().filter(|g| *g != 0).collect(),
        })
    }

    /// Merges another device's edits. As in CDI's reference library, the last value for a variable or a path wins, and outer mounts come
    /// first.
    pub(crate) fn merge(&mut self, other: &Edits) {
        self.env.extend(other.env.clone());
        merge_by_key(&mut self.nodes, &other.nodes, |n| &n.path);
        merge_by_key(&mut self.mounts, &other.mounts, |m| &m.container_path);
        self.mounts.sort_by_key(|m| m.container_path.split('/').filter(|part| !part.is_empty()).count());
        self.hooks.extend(other.hooks.iter().filter(|h| !self.hooks.contains(h)).cloned().collect::<Vec<_>>());
        self.groups.extend(other.groups.iter().filter(|g| !self.groups.contains(g)).copied().collect::<Vec<_>>());
    }
}

fn merge_by_key<T: Clone>(items: &mut Vec<T>, added: &[T], key: fn(&T) -> &String) {
    for item in added {
        match items.iter_mut().find(|o| key(o) == key(item)) {
            Some(existing) => existing.clone_from(item),
            None => items.push(item.clone()),
        }
    }
}

fn node(raw: &RawNode) -> Result<DeviceNode, String> {
    let RawNode { path, host_path, kind, major, minor, file_mode, permissions, uid, gid } = raw;
    let context = |reason: &str| format!("device node {}: {reason}", quoted(path));
    let node_type = match kind.as_str() {
        "" => None,
        "b" => Some(NodeType::Block),
        "c" | "u" => Some(NodeType::Character),
        _ => return Err(context("not supported yet: pipes")),
    };
    if !path.starts_with("/dev/") {
        return Err(context("not supported yet: device nodes outside of /dev"));
    }
    let number = |n: i64| u32::try_from(n).map_err(|_| context("its numbers must not be negative"));
    let numbers = match (major, minor) {
        (None, None) => None,
        // Treat a missing number as 0, because Go's encoders omit zero values.
        (major, minor) => Some((number(major.unwrap_or(0))?, number(minor.unwrap_or(0))?)),
    };
    Ok(DeviceNode {
        path: path.clone(),
        host_path: if host_path.is_empty() { path.clone() } else { host_path.clone() },
        node_type,
        numbers,
        mode: file_mode.map(|mode| mode & 0o777),
        owner: (*uid, *gid),
        read: permissions.is_empty() || permissions.contains('r'),
        write: permissions.is_empty() || permissions.contains('w'),
    })
}

fn mount(raw: &RawMount) -> Result<Mount, String> {
    let RawMount { host_path, container_path, options, kind } = raw;
    let context = |reason: String| format!("mount {}: {reason}", quoted(container_path));
    if !matches!(kind.as_str(), "" | "bind" | "none") {
        return Err(context(format!("not supported yet: type {}", quoted(kind))));
    }
    let mut mount = Mount { host_path: host_path.clone(), container_path: container_path.clone(), read_only: false, no_exec: false };
    for option in options {
        match option.as_str() {
            "ro" => mount.read_only = true,
            "rw" => mount.read_only = false,
            "noexec" => mount.no_exec = true,
            // These options are accepted and ignored: floe's standard mount flags apply.
            "bind" | "rbind" | "nosuid" | "nodev" | "private" | "rprivate" | "slave" | "rslave" | "exec" | "relatime" => {}
            other => return Err(context(format!("not supported yet: option {}", quoted(other)))),
        }
    }
    Ok(mount)
}

fn hook(raw: &RawHook) -> Result<Hook, String> {
    let RawHook { hook_name, path, args, env, timeout } = raw;
    if hook_name != SUPPORTED_HOOK {
        return Err(format!("not supported yet: hook {hook_name} ({}); floe only runs {SUPPORTED_HOOK}", quoted(path)));
    }
    Ok(Hook { path: path.clone(), args: args.clone(), env: env.clone(), timeout_s: timeout.and_then(|t| u64::try_from(t).ok()) })
}
