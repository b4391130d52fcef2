//! Errors for calls that got no response.

use std::{io, time::Duration};

/// A call that got no response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Connecting failed.
    #[error("connect to {address}: {source}")]
    Connect {
        /// The target address.
        address: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The connection broke. The call may have been executed.
    #[error("call {address}: the connection broke: {reason}")]
    Broken {
        /// The target address.
        address: String,
        /// The cause.
        reason: String,
        /// The request did not leave this machine.
        unsent: bool,
    },
    /// The call timed out. It may have been executed.
    #[error("call {address}: no response in {after:?}")]
    Timeout {
        /// The target address.
        address: String,
        /// How long the call waited before it timed out.
        after: Duration,
        /// The request did not leave this machine.
        unsent: bool,
    },
}

impl CallError {
    /// Whether the connection was refused, which means that no process is serving the address.
    pub fn is_connection_refused(&self) -> bool {
        matches!(self, CallError::Connect { source, .. } if source.kind() == std::io::ErrorKind::ConnectionRefused)
    }

    /// Whether a peer responded, but this side rejected its certificate.
    pub fn is_untrusted_peer(&self) -> bool {
        matches!(self, CallError::Connect { source, .. } if source.kind() == std::io::ErrorKind::InvalidData)
    }

    /// Whether the peer cannot have seen the request.
    pub fn is_certainly_unsent(&self) -> bool {
        match self {
            CallError::Connect { .. } => true,
            CallError::Broken { unsent, .. } | CallError::Timeout { unsent, .. } => *unsent,
        }
    }
}
