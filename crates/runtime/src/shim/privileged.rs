//! Gives a privileged task all of the agent's capabilities and all host devices. Also expands device directories into their nodes.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use crate::devices::DeviceNode;
use crate::error::{Context, SystemError};

/// Capability names, indexed by kernel number.
const CAPABILITIES: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];
/// Maximum search depth below `/dev`, enough for `/dev/bus/usb/001/002`.
const MAX_DEPTH: u32 = 4;

/// All capabilities that this process has, which is the most it can grant.
pub(super) fn capabilities() -> Result<Vec<String>, SystemError> {
    let operation = || "read which capabilities the shim has";
    let status = fs::read_to_string("/proc/self/status").context(operation)?;
    let set = status.lines().find_map(|line| line.strip_prefix("CapPrm:")).unwrap_or_default();
    let set = u64::from_str_radix(set.trim(), 16).map_err(std::io::Error::other).context(operation)?;
    Ok(CAPABILITIES.iter().enumerate().filter(|(bit, _)| set & (1 << bit) != 0).map(|(_, name)| (*name).to_owned()).collect())
}

/// Adds all host devices to the task's own, at their host paths.
pub(super) fn add_devices(nodes: &mut Vec<DeviceNode>) -> Result<(), SystemError> {
    let mut found = Vec::new();
    scan(Path::new("/dev"), 1, &mut found)?;
    found.retain(|node| !node.is_reserved() && nodes.iter().all(|existing| existing.path != node.path));
    nodes.extend(found);
    Ok(())
}

/// Replaces each directory, such as `/dev/dri`, with the devices in it.
pub(super) fn expand_dirs(nodes: &mut Vec<DeviceNode>) -> Result<(), SystemError> {
    for dir in nodes.extract_if(.., |node| node.host_path.is_dir()).collect::<Vec<_>>() {
        let mut found = Vec::new();
        scan(&dir.host_path, 1, &mut found)?;
        nodes.extend(found.into_iter().map(|node| DeviceNode {
            path: dir.path.join(node.path.strip_prefix(&dir.host_path).unwrap_or(&node.path)),
            read: dir.read,
            write: dir.write,
            ..node
        }));
    }
    Ok(())
}

fn scan(dir: &Path, depth: u32, found: &mut Vec<DeviceNode>) -> Result<(), SystemError> {
    let operation = || format!("look for devices in {}", dir.display());
    for entry in fs::read_dir(dir).context(operation)? {
        let path = entry.context(operation)?.path();
        // Skip a device that was just unplugged.
        let Ok(metadata) = path.symlink_metadata() else { continue };
        let kind = metadata.file_type();
        if kind.is_dir() && depth < MAX_DEPTH {
            scan(&path, depth + 1, found)?;
        } else if kind.is_block_device() || kind.is_char_device() {
            found.push(DeviceNode {
                host_path: path.clone(),
                path,
                node_type: None,
                numbers: None,
                mode: Some(metadata.mode() & 0o777),
                uid: Some(metadata.uid()),
                gid: Some(metadata.gid()),
                read: true,
                write: true,
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_match_kernel_numbers() {
        for (number, name) in [(0, "CHOWN"), (12, "NET_ADMIN"), (21, "SYS_ADMIN"), (31, "SETFCAP"), (39, "BPF")] {
            assert_eq!(CAPABILITIES.get(number), Some(&name));
        }
    }
}
