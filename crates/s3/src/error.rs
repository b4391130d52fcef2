//! Error types. Messages name the bucket, the endpoint and the cause, and never contain credentials.

use std::{io, path::PathBuf, time::Duration};

/// A failed S3 operation.
#[derive(Debug, thiserror::Error)]
pub enum S3Error {
    /// A file could not be read.
    #[error("read {what} {}", .path.display())]
    File {
        /// The kind of file.
        what: &'static str,
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A credentials or key file is invalid or has insecure permissions.
    #[error("read keys {}: {reason}", .path.display())]
    KeyFile {
        /// The file's path.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The CA certificates could not be loaded.
    #[error("trust the store's certificate: {0}")]
    Trust(#[from] floe_https::TrustError),
    /// A call to the store failed.
    #[error("{action} {location}: {reason}")]
    Call {
        /// The operation.
        action: &'static str,
        /// The object, bucket and endpoint.
        location: String,
        /// The cause.
        reason: Reason,
    },
}

impl S3Error {
    /// Whether the store returned 404.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, S3Error::Call { reason: Reason::Rejected { status: 404, .. }, .. })
    }
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// The store returned an error response.
    #[error("the store returned {status} {code}{}{hint}", if message.is_empty() { String::new() } else { format!(": {message}") })]
    Rejected {
        /// The HTTP status code.
        status: u16,
        /// The S3 error code.
        code: String,
        /// The store's message, truncated.
        message: String,
        /// A suggested remedy, starting with a separator.
        hint: String,
    },
    /// The response was missing or incomplete.
    #[error("no complete response: {0}")]
    Connection(String),
    /// The call timed out.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The response is too large or malformed.
    #[error("the store's response cannot be read: {0}")]
    InvalidResponse(String),
    /// The stored object differs from the upload.
    #[error("the stored object differs from the upload: {0}")]
    Mismatch(String),
    /// The request cannot be built or signed.
    #[error("the request cannot be made: {0}")]
    Request(String),
    /// The listing exceeds the key limit.
    #[error("more than {0} keys have this prefix: use a dedicated bucket or s3_key_prefix for snapshots")]
    TooManyKeys(usize),
}

/// S3 error codes for transient failures.
const TRANSIENT_CODES: &[&str] =
    &["InternalError", "OperationAborted", "RequestTimeout", "ServiceUnavailable", "SlowDown", "Throttling", "ThrottlingException"];

impl Reason {
    /// Whether a retry may succeed. Every call that this crate makes is safe to repeat.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Reason::Rejected { status, code, .. } => {
                matches!(status, 408 | 429 | 500 | 502 | 503 | 504) || TRANSIENT_CODES.contains(&code.as_str())
            }
            Reason::Connection(_) | Reason::Timeout(_) => true,
            Reason::InvalidResponse(_) | Reason::Mismatch(_) | Reason::Request(_) | Reason::TooManyKeys(_) => false,
        }
    }
}
