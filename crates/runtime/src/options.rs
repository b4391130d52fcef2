//! Less common settings of a container.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Settings that are all off by default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerOptions {
    /// Whether a named volume is filled from the image whenever it is empty, and not only when it is created.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fills_empty_volumes: bool,
    /// The standard streams are a terminal, whose output goes to the stdout log.
    pub terminal: bool,
    /// Reading the standard input blocks instead of returning end of file.
    pub open_stdin: bool,
    /// Disables the seccomp filter.
    pub no_seccomp: bool,
    /// Disables the masking and write protection of paths in `/proc` and `/sys`.
    pub unmasked: bool,
    /// Uses the node's cgroup namespace, with a read-only view of all cgroups.
    pub host_cgroups: bool,
    /// Gives a privileged task the node's own `/dev`, so that it also sees devices attached later.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub host_dev: bool,
    /// Destinations of binds and volumes below which the task's mounts propagate to the host.
    pub shared_mounts: Vec<PathBuf>,
    /// Host paths of named volumes, which are created if missing. Each maps to the image directory that provides its initial content, if
    /// any.
    pub named_volumes: BTreeMap<PathBuf, Option<PathBuf>>,
    /// The named volumes that belong to the task's user if they are created.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub owned_volumes: BTreeSet<PathBuf>,
    /// Journal that receives a copy of the task's output.
    pub journal: Option<JournalSpec>,
    /// Lets 32-bit x86 programs run under the seccomp filter.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_32_bit: bool,
    /// Watches the `bind` calls of a task in the node's network, so that its exit status can name a port that it was denied.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reports_denied_ports: bool,
    /// Ports that the task asks for, each with the port that is bound instead.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub moved_ports: BTreeMap<u16, u16>,
    /// Makes the root directory of an `exec` task writable. Its files are kept in this host directory, also across restarts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writable_root: Option<PathBuf>,
    /// Gives exec sessions the privileges that the task started with, even if its program is PID 1 and has dropped them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub exec_as_started: bool,
    /// The task's process waits for a signal instead of executing the program. The container is then only there for exec sessions.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub idle: bool,
    /// `exec`, `uid=N` and `gid=N` of each tmpfs. They are here because earlier releases reject unknown fields in the mount itself.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<PathBuf, Vec<String>>,
}

/// A journald destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalSpec {
    /// Path of journald's native protocol socket.
    pub socket: PathBuf,
    /// Fields added to every entry.
    pub fields: BTreeMap<String, String>,
}

impl ContainerOptions {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn options_of_older_shims_round_trip() {
        let old = r#"{"terminal":true,"open_stdin":false,"no_seccomp":false,"unmasked":false,"host_cgroups":false,"shared_mounts":[],"named_volumes":{},"journal":null}"#;
        let options: ContainerOptions = serde_json::from_str(old).unwrap();
        assert_eq!(options, ContainerOptions { terminal: true, ..ContainerOptions::default() });
        assert_eq!(serde_json::to_string(&options).unwrap(), old);
    }
}
