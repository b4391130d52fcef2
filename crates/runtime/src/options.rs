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
    /// No system call filter.
    pub no_seccomp: bool,
    /// No masked or read-only paths in `/proc` and `/sys`.
    pub unmasked: bool,
    /// The node's cgroup namespace, with a read-only view of all cgroups.
    pub host_cgroups: bool,
    /// A privileged task sees the node's own `/dev`, and so devices that are attached later.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub host_dev: bool,
    /// Destinations of binds and volumes below which the task's mounts propagate to the host.
    pub shared_mounts: Vec<PathBuf>,
    /// Sources of binds that are created if they are missing, each with the image directory that fills it.
    pub named_volumes: BTreeMap<PathBuf, Option<PathBuf>>,
    /// Where a copy of the output goes.
    pub journal: Option<JournalSpec>,
}

/// A journald destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalSpec {
    /// The socket of the native protocol.
    pub socket: PathBuf,
    /// Fields of every entry.
    pub fields: BTreeMap<String, String>,
}

impl ContainerOptions {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
