//! What of a container is not its own but the node's.

use serde::{Deserialize, Serialize};

/// Namespaces of the node that a container is in, where it has its own otherwise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HostNamespaces {
    /// Its user ids are the node's: root inside is the node's root, with the capabilities of the task.
    pub user: bool,
    /// It sees the node's processes.
    pub pid: bool,
    /// It shares memory, semaphores and queues with the node's processes.
    pub ipc: bool,
    /// It has the node's name.
    pub uts: bool,
}

impl HostNamespaces {
    /// Whether everything is the container's own.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

impl crate::TaskSpec {
    /// The host name of the task's container.
    pub fn seen_hostname(&self) -> String {
        if self.host_namespaces.uts {
            return nix::unistd::gethostname().map_or_else(|_| "localhost".to_owned(), |name| name.to_string_lossy().into_owned());
        }
        let name = self.hostname.as_deref().unwrap_or(&self.id);
        name.get(..crate::MAX_HOSTNAME_BYTES).unwrap_or(name).to_owned()
    }
}
