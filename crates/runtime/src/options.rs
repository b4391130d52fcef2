//! Less common settings of a container.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Settings that are all off by default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerOptions {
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
    /// Journal that receives a copy of the task's output.
    pub journal: Option<JournalSpec>,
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
