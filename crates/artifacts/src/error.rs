//! Fetch errors. The messages appear in task events, so they omit URL query strings and passwords.

use floe_model::artifact::SourceError;
use std::{io, time::Duration};

/// Failure to fetch an artifact.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The source is invalid.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// No trusted CA certificates could be loaded.
    #[error(transparent)]
    Trust(#[from] floe_https::TrustError),
    /// The HTTP request failed.
    #[error("{address}: {reason}")]
    Request {
        /// The requested URL, or the step that failed.
        address: String,
        /// The cause.
        reason: String,
    },
    /// The download exceeds the node's size limit.
    #[error("it has more than {0} bytes, which is the node's client.artifact.http_max_size")]
    TooLarge(u64),
    /// The checksum does not match.
    #[error("its {algorithm} is {actual} and not {expected}: the file was changed, or the checksum is for another one")]
    Checksum {
        /// The digest algorithm.
        algorithm: &'static str,
        /// The digest of the download.
        actual: String,
        /// The digest that the job specifies.
        expected: String,
    },
    /// The archive cannot be unpacked.
    #[error("unpack: {0}")]
    Archive(String),
    /// The source or its contents do not fit the job's mode and options.
    #[error("{0}")]
    Invalid(String),
    /// A git command failed.
    #[error("git {command}: {reason}")]
    Git {
        /// The git subcommand.
        command: &'static str,
        /// Git's error output.
        reason: String,
    },
    /// The fetch timed out.
    #[error("it took longer than {} s, which is the node's client.artifact.{setting}", .after.as_secs())]
    TimedOut {
        /// The timeout.
        after: Duration,
        /// The setting that raises the timeout.
        setting: &'static str,
    },
    /// A local I/O operation failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation.
        what: &'static str,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

impl FetchError {
    pub(crate) fn io(what: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what, source }
    }
}
