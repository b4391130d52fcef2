//! A failed request, with the status and the message that its caller gets.

use super::ServerError;
use axum::{
    http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use floe_api::{INDEX_HEADER, KNOWN_LEADER_HEADER, LAST_CONTACT_HEADER, REASON_HEADER, Reason};
use floe_consensus::ProposeError;
use floe_state::{
    acl::AclRefusal, auth::AuthRefusal, command::Refusal, host_volumes::HostVolumeRefusal, keyring::KeyringRefusal,
    variables::VariableRefusal,
};

/// The index and leader information of a read, sent as headers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Meta {
    pub(crate) index: u64,
    pub(crate) known_leader: bool,
    pub(crate) last_contact_ms: u64,
}

impl Meta {
    pub(crate) fn write(&self, headers: &mut HeaderMap) {
        headers.insert(HeaderName::from_static(INDEX_HEADER), HeaderValue::from(self.index));
        let known_leader = HeaderValue::from_static(if self.known_leader { "true" } else { "false" });
        headers.insert(HeaderName::from_static(KNOWN_LEADER_HEADER), known_leader);
        headers.insert(HeaderName::from_static(LAST_CONTACT_HEADER), HeaderValue::from(self.last_contact_ms));
    }
}

/// An error response: a status code and a plain-text message.
#[derive(Debug)]
pub(crate) struct Failure {
    status: StatusCode,
    message: String,
    meta: Option<Meta>,
    reason: Option<Reason>,
}

impl Failure {
    pub(crate) fn text(status: StatusCode, message: impl Into<String>) -> Self {
        Failure { status, message: message.into(), meta: None, reason: None }
    }
    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }
    pub(crate) fn reason(&self) -> Option<Reason> {
        self.reason
    }
    pub(crate) fn into_message(self) -> String {
        self.message
    }
    /// A 400 Bad Request.
    pub(crate) fn bad(error: impl std::fmt::Display) -> Self {
        Failure::text(StatusCode::BAD_REQUEST, error.to_string())
    }
    /// A 500 Internal Server Error.
    pub(crate) fn internal(error: impl std::fmt::Display) -> Self {
        Failure::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
    }
    /// A value has no JSON form.
    pub(crate) fn unwritable(error: serde_json::Error) -> Self {
        Failure::text(StatusCode::INTERNAL_SERVER_ERROR, format!("write the response: {error}"))
    }
    /// A 404 Not Found. Clients match on the message.
    pub(crate) fn not_found(object: &str) -> Self {
        Failure::text(StatusCode::NOT_FOUND, format!("{object} not found"))
    }
    /// Adds index headers, so that a client waiting for the object to appear can block from that index.
    pub(crate) fn with_meta(mut self, meta: Meta) -> Self {
        self.meta = Some(meta);
        self
    }
    /// Adds a machine-readable reason.
    pub(crate) fn with_reason(mut self, reason: Option<Reason>) -> Self {
        self.reason = reason;
        self
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Self {
        match &error {
            ServerError::Refused(refusal) => from_refusal(refusal),
            ServerError::Propose(cause) => Failure::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).with_reason(reason(cause)),
        }
    }
}

impl From<ProposeError> for Failure {
    fn from(error: ProposeError) -> Self {
        ServerError::from(error).into()
    }
}

/// The machine-readable reason for a write that was not committed, or whose outcome is unknown.
fn reason(error: &ProposeError) -> Option<Reason> {
    match error {
        ProposeError::Timeout { .. }
        | ProposeError::OutcomeUnknown { .. }
        | ProposeError::Interrupted { .. }
        | ProposeError::Behind { .. } => Some(Reason::InDoubt),
        ProposeError::NotYetSupported { .. } => Some(Reason::AheadOfCluster),
        ProposeError::Unavailable { .. }
        | ProposeError::NotLeading { .. }
        | ProposeError::Overloaded { .. }
        | ProposeError::TooLarge { .. }
        | ProposeError::Stopped { .. }
        | ProposeError::Encode { .. } => None,
    }
}

fn from_refusal(refusal: &Refusal) -> Failure {
    use floe_state::volume_operations::DataRefusal;
    match refusal {
        Refusal::JobNotFound(_) => Failure::not_found("job"),
        Refusal::Launch(floe_state::children::LaunchRefusal::TooManyChildren(_)) => {
            Failure::text(StatusCode::TOO_MANY_REQUESTS, refusal.to_string())
        }
        Refusal::Tenancy(floe_state::tenancy::TenancyRefusal::NotFound(object)) => Failure::not_found(object),
        Refusal::Upload(floe_state::uploads::UploadRefusal::NotFound(object)) => Failure::not_found(object),
        Refusal::Launch(_) | Refusal::Tenancy(_) | Refusal::Upload(_) | Refusal::Region(_) => Failure::bad(refusal),
        Refusal::VolumeData(DataRefusal::NotFound(_)) => Failure::text(StatusCode::NOT_FOUND, refusal.to_string()),
        Refusal::VolumeData(DataRefusal::Forbidden(_)) => Failure::text(StatusCode::FORBIDDEN, refusal.to_string()),
        Refusal::VolumeData(DataRefusal::Busy { .. } | DataRefusal::Stale(_)) => Failure::text(StatusCode::CONFLICT, refusal.to_string()),
        Refusal::VolumeData(DataRefusal::Ambiguous { .. } | DataRefusal::Invalid(_)) => Failure::bad(refusal),
        Refusal::ReleaseChanged(_) => Failure::text(StatusCode::CONFLICT, refusal.to_string()),
        Refusal::NodeNotFound(_) => Failure::not_found("node"),
        Refusal::AllocNotFound(_) => Failure::not_found("alloc"),
        Refusal::DeploymentNotFound(_) => Failure::not_found("deployment"),
        Refusal::Keyring(KeyringRefusal::NotFound(_)) => Failure::text(StatusCode::NOT_FOUND, refusal.to_string()),
        Refusal::Variable(VariableRefusal::Conflict { .. } | VariableRefusal::Locked | VariableRefusal::NotHeld) => {
            Failure::text(StatusCode::CONFLICT, refusal.to_string())
        }
        Refusal::Auth(AuthRefusal::NotFound(_)) => Failure::text(StatusCode::NOT_FOUND, refusal.to_string()),
        Refusal::Auth(AuthRefusal::OneTimeInvalid) => Failure::text(StatusCode::FORBIDDEN, refusal.to_string()),
        Refusal::Csi(floe_state::csi::CsiRefusal::NotFound(_)) => Failure::not_found("volume"),
        Refusal::Csi(_) => Failure::bad(refusal),
        Refusal::HostVolume(HostVolumeRefusal::NotFound(_)) => Failure::not_found("volume"),
        Refusal::HostVolume(HostVolumeRefusal::ClaimNotFound(_)) => Failure::not_found("volume claim"),
        Refusal::Acl(AclRefusal::PolicyNotFound(_) | AclRefusal::TokenNotFound) => {
            Failure::text(StatusCode::NOT_FOUND, refusal.to_string())
        }
        Refusal::Restore(_)
        | Refusal::Keyring(_)
        | Refusal::Variable(_)
        | Refusal::Drain(_)
        | Refusal::Rollout(_)
        | Refusal::HostVolume(_)
        | Refusal::Acl(_)
        | Refusal::Auth(_)
        | Refusal::Machine(_)
        | Refusal::Scaling(_) => Failure::bad(refusal),
        // Clients match on the message, and expect this status code.
        Refusal::IndexConflict { .. } => Failure::text(StatusCode::INTERNAL_SERVER_ERROR, refusal.to_string()),
        Refusal::VersionGoesBack { .. }
        | Refusal::NodeNotDown(_)
        | Refusal::TooManyJoinTokens
        | Refusal::TooManyRefusedAgents
        | Refusal::TooManyFounders(_)
        | Refusal::RotationUnderWay
        | Refusal::OtherAuthority
        | Refusal::NoSuchRotation
        | Refusal::RotationTooFar => Failure::bad(refusal),
        Refusal::AgentRefused(_) | Refusal::NotFounder(_) | Refusal::FoundingOver => {
            Failure::text(StatusCode::FORBIDDEN, refusal.to_string())
        }
        Refusal::RequestIdReused(id) => {
            let as_sent = Refusal::RequestIdReused(unscoped(id).to_owned());
            Failure::text(StatusCode::UNPROCESSABLE_ENTITY, as_sent.to_string())
        }
        Refusal::JoinTokenUnknown | Refusal::JoinTokenExpired | Refusal::JoinTokenUsed(_) | Refusal::JoinTokenRole { .. } => {
            Failure::text(StatusCode::FORBIDDEN, refusal.to_string())
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut response = (self.status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], self.message).into_response();
        if let Some(meta) = self.meta {
            meta.write(response.headers_mut());
        }
        if let Some(reason) = self.reason {
            response.headers_mut().insert(HeaderName::from_static(REASON_HEADER), HeaderValue::from_static(reason.as_str()));
        }
        response
    }
}

/// Separates the namespace from the token in a stored ID.
pub(crate) const REQUEST_ID_SEPARATOR: char = '\0';

/// Strips the namespace from a stored ID, leaving the token that the caller sent.
fn unscoped(id: &str) -> &str {
    id.split_once(REQUEST_ID_SEPARATOR).map_or(id, |(_, token)| token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_readable_reason_is_in_a_header() {
        let header = |error: ProposeError| {
            let response = Failure::from(error).into_response();
            response.headers().get(REASON_HEADER).and_then(|value| value.to_str().ok()).map(str::to_owned)
        };
        let after = std::time::Duration::from_secs(1);
        assert_eq!(header(ProposeError::Timeout { command: "x", after }).as_deref(), Some("in-doubt"));
        assert_eq!(header(ProposeError::Behind { command: "x", index: 1, after }).as_deref(), Some("in-doubt"));
        assert_eq!(header(ProposeError::OutcomeUnknown { command: "x" }).as_deref(), Some("in-doubt"));
        assert_eq!(header(ProposeError::NotYetSupported { command: "x", needed: 2, present: 1 }).as_deref(), Some("ahead-of-cluster"));
        assert_eq!(header(ProposeError::NotLeading { command: "x" }), None);
    }
}
