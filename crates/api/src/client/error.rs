//! API client errors.

use crate::reason::Reason;
use floe_model::phrase::Phrase;

/// A failed API request.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The agent cannot be reached.
    #[error("cannot reach the agent at {address}: {}", describe(address, cause))]
    Unreachable {
        /// The agent's address.
        address: String,
        /// The root cause, in one line.
        cause: String,
        /// The underlying error.
        #[source]
        source: reqwest::Error,
    },
    /// The agent returned an error status.
    #[error("{message}")]
    Refused {
        /// The status code.
        status: u16,
        /// The machine-readable reason, if any.
        reason: Option<Reason>,
        /// The agent's error message.
        message: String,
    },
    /// The response is invalid.
    #[error("read the response of {path}: {cause}")]
    BadAnswer {
        /// The request path.
        path: String,
        /// Why the response is invalid.
        cause: String,
    },
}

/// The end of the message. Over SSH and with several addresses, the connector's `cause` already has the next step.
fn describe(address: &str, cause: &str) -> String {
    if address.starts_with("ssh://") || address.contains(", ") { cause.to_owned() } else { with_advice(cause) }
}

/// Appends the next step to the cause of an [`ApiError::Unreachable`].
pub fn with_advice(cause: &str) -> String {
    format!("{cause}; {}", connection_advice(cause))
}

/// The next step for a connection that failed with `cause`. TLS errors are matched by text, because the HTTP client erases their type.
fn connection_advice(cause: &str) -> &'static str {
    match cause.strip_prefix("invalid peer certificate: ") {
        // The signature is bad if the CA file belongs to another cluster, whose CA has the same name.
        Some("UnknownIssuer" | "BadSignature") => {
            "its CA is not trusted: run `floe operator ca cert > cluster.pem` on a server, copy the file here, and set \
             FLOE_CACERT=cluster.pem or -ca-cert (if the agent has tls.cert_file, use the CA of that certificate)"
        }
        Some(_) => "check that the agent's certificate covers this address, that FLOE_CACERT has its CA, and that both clocks are right",
        None if cause.contains("InvalidContentType") => "it does not use TLS at this address: write http:// in place of https://",
        None => "is it running? (set the address with -address or FLOE_ADDR)",
    }
}

impl ApiError {
    /// Whether the write may have been applied, or may still be.
    pub(super) fn is_in_doubt(&self) -> bool {
        match self {
            ApiError::Unreachable { source, .. } => !source.is_connect(),
            ApiError::Refused { reason, .. } => *reason == Some(Reason::InDoubt),
            ApiError::BadAnswer { .. } => false,
        }
    }

    /// Whether this is a transport or server error, which does not show whether the request itself is valid.
    pub(super) fn is_inconclusive(&self) -> bool {
        matches!(self, ApiError::Unreachable { .. } | ApiError::Refused { status: 500.., .. })
    }

    /// Whether the connection failed, so the request was never sent.
    pub fn is_nobody_there(&self) -> bool {
        matches!(self, ApiError::Unreachable { source, .. } if source.is_connect())
    }

    /// Whether the agent is too old to have the route.
    pub fn is_unknown_route(&self) -> bool {
        match self {
            ApiError::Refused { status: 404, message, .. } => Phrase::NoSuchRoute.is_in(message),
            // The response below a prefix that Nomad has, such as `/v1/volumes`.
            ApiError::Refused { status: 501, .. } => true,
            _ => false,
        }
    }

    /// Whether the requested object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, ApiError::Refused { status: 404, .. })
    }
}
