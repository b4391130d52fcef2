//! Network errors, one enum per operation.
//!
//! Messages name the operation and its object; the kernel's error is the source.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::attachment::{Protocol, RequestError};
use crate::config::{ConfigError, Subnet};

/// A failed kernel operation.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// The kernel returned an error.
    #[error("cannot {operation}")]
    Refused {
        /// The operation and its object.
        operation: String,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
    /// A kernel feature is not built in, or its module is not loaded.
    #[error("cannot {operation}: the kernel lacks {feature}; load the module or use a kernel that has it")]
    MissingFeature {
        /// The operation and its object.
        operation: String,
        /// The configuration symbol and the module's name.
        feature: &'static str,
        /// The kernel's error.
        #[source]
        source: io::Error,
    },
    /// The kernel did not respond in time.
    #[error("cannot {operation}: no response from the kernel within {timeout:?}")]
    Timeout {
        /// The operation and its object.
        operation: String,
        /// The timeout.
        timeout: Duration,
    },
    /// The kernel's response could not be parsed.
    #[error("cannot {operation}: the kernel's response is malformed")]
    Malformed {
        /// The operation and its object.
        operation: String,
    },
    /// The transaction exceeds the size limit.
    #[error("cannot {operation}: the transaction has {bytes} bytes, at most {limit} are allowed")]
    TooLarge {
        /// The operation and its object.
        operation: String,
        /// Size of the transaction.
        bytes: usize,
        /// The size limit.
        limit: usize,
    },
}

impl KernelError {
    pub(crate) fn refused(operation: impl Into<String>, source: impl Into<io::Error>) -> Self {
        Self::Refused { operation: operation.into(), source: source.into() }
    }

    /// The kernel's errno, if it returned one.
    #[must_use]
    pub fn errno(&self) -> Option<i32> {
        match self {
            Self::Refused { source, .. } | Self::MissingFeature { source, .. } => source.raw_os_error(),
            _ => None,
        }
    }

    pub(crate) fn is(&self, errno: nix::errno::Errno) -> bool {
        self.errno() == Some(errno as i32)
    }
}

/// The thread behind a [`Network`](crate::Network) handle is not responding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// The network was closed, or its thread exited.
    #[error("the network is closed")]
    Closed,
    /// The request timed out. An attach that still completes later is rolled back.
    #[error("the network did not respond within {0:?}")]
    Timeout(Duration),
}

/// Failure to open the network.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The process lacks the required capabilities.
    #[error("allocation networks need root ({missing}): run the agent as root, or leave the bridge network mode out")]
    Permission {
        /// The missing capabilities.
        missing: String,
    },
    /// The subnet overlaps with another network on the host.
    #[error("subnet {subnet} overlaps with {other}: choose another subnet for the allocations")]
    Overlap {
        /// The configured subnet.
        subnet: Subnet<IpAddr>,
        /// The conflicting route or address, and its interface.
        other: String,
    },
    /// Another kind of interface has the bridge's name.
    #[error("interface {name} exists and is not a bridge but {kind}: rename it or choose another bridge name")]
    NotABridge {
        /// The name.
        name: String,
        /// The kind of interface.
        kind: String,
    },
    /// The configured host namespace cannot be entered.
    #[error("cannot enter the network namespace {}", path.display())]
    HostNamespace {
        /// The configured namespace path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A kernel operation failed.
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// The network thread exited.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// The holder of a host port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PortHolder {
    /// Another attachment, or the same one twice.
    #[error("allocation {0}")]
    Allocation(String),
    /// An identified process.
    #[error("the process {name} (pid {pid}) of this host")]
    Process {
        /// The process ID.
        pid: u32,
        /// The process name.
        name: String,
    },
    /// A process that could not be identified, for example because it is in another PID namespace.
    #[error("a process of this host")]
    UnknownProcess,
}

/// Maximum number of ports on a Linux bridge (`BR_MAX_PORTS` minus the reserved port 0). It limits the bridged allocations on a node,
/// however large the subnet.
pub const MAX_BRIDGE_PORTS: usize = 1_023;

/// Failure to attach an allocation. The attachment is fully rolled back.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    /// The request is invalid.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The ID is already attached.
    #[error("allocation {0} is attached already: detach it first")]
    AlreadyAttached(String),
    /// The host port is already in use.
    #[error("port {port}/{protocol}{on} is already in use by {holder}", on = address_suffix(*host_ip))]
    PortInUse {
        /// Port on the host.
        port: u16,
        /// Protocol of the port.
        protocol: Protocol,
        /// The host address; `None` for all.
        host_ip: Option<IpAddr>,
        /// The current holder.
        holder: PortHolder,
    },
    /// The subnet has no free address.
    #[error("no address is left in subnet {subnet}: all {capacity} are taken; stop allocations or configure a larger subnet")]
    Exhausted {
        /// The subnet.
        subnet: Subnet,
        /// The number of addresses available to allocations.
        capacity: usize,
    },
    /// The bridge has reached [`MAX_BRIDGE_PORTS`].
    #[error("bridge {bridge} is full: the kernel allows {MAX_BRIDGE_PORTS} ports; place the allocation on another node")]
    BridgeFull {
        /// The bridge.
        bridge: String,
    },
    /// A kernel operation failed.
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// The network thread is not responding.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

fn address_suffix(host_ip: Option<IpAddr>) -> String {
    host_ip.map(|ip| format!(" on {ip}")).unwrap_or_default()
}

/// Failure of any other operation. All of them are safe to retry.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The ID is not a valid attachment ID.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// A kernel operation failed.
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// The network thread is not responding.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}
