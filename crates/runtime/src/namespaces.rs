//! The namespaces that a container shares with the host.

use serde::{Deserialize, Serialize};

/// Host namespaces that a container joins instead of getting its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HostNamespaces {
    /// Uses the host's user IDs: root in the container is host root, limited to the task's capabilities.
    pub user: bool,
    /// Sees the host's processes.
    pub pid: bool,
    /// Shares memory, semaphores and message queues with host processes.
    pub ipc: bool,
    /// Uses the host's host name.
    pub uts: bool,
}

impl HostNamespaces {
    /// Whether no namespace is shared.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

impl crate::TaskSpec {
    /// The host name of the task's container.
    pub fn container_hostname(&self) -> String {
        if self.host_namespaces.uts {
            return nix::unistd::gethostname().map_or_else(|_| "localhost".to_owned(), |name| name.to_string_lossy().into_owned());
        }
        let name = self.hostname.as_deref().unwrap_or(&self.id);
        name.get(..crate::MAX_HOSTNAME_BYTES).unwrap_or(name).to_owned()
    }
}
