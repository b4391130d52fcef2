//! Idempotency tokens: a write that is repeated with the same token is applied once. Each namespace has its own tokens.

use super::{Ctx, reply::Failure};
use crate::core::failure::REQUEST_ID_SEPARATOR;
use axum::extract::Request;
use floe_api::{Query, Route};
use floe_state::{
    Command, Digest, State,
    requests::{MAX_REQUEST_ID_BYTES, RequestId},
};

/// Reads the token from the query, or from the `Idempotency-Key` header, whose RFC draft puts it in quotes.
pub(super) fn token(query: &Query, request: &Request) -> Option<String> {
    let in_header = || {
        let text = request.headers().get("idempotency-key")?.to_str().ok()?.trim();
        Some(text.strip_prefix('"').and_then(|t| t.strip_suffix('"')).unwrap_or(text))
    };
    query.get("idempotency_token").filter(|token| !token.is_empty()).or_else(in_header).map(str::to_owned)
}

/// Identifies a write by its token and its content.
pub(super) fn build(id: String, route: &Route, request_line: &str, body: &[u8]) -> Result<RequestId, Failure> {
    if !route.takes_request_id() {
        return Err(Failure::bad("not supported yet: an idempotency token for this request"));
    }
    if id.is_empty() || id.len() > MAX_REQUEST_ID_BYTES {
        return Err(Failure::bad(format!("the idempotency token has {} bytes, and 1 to {MAX_REQUEST_ID_BYTES} are allowed", id.len())));
    }
    Ok(RequestId { id, digest: Digest::of_bytes(&[request_line.as_bytes(), body].concat()) })
}

/// The ID under which a write is stored. `namespace` is empty for objects outside namespaces.
fn scoped(request: &RequestId, namespace: &str, state: &State) -> RequestId {
    // Keep an ID that is already stored without a namespace: the first attempt may predate the cluster's upgrade.
    let is_stored_unscoped = state.request(&request.id).is_some_and(|known| known.request == *request);
    if is_stored_unscoped {
        return request.clone();
    }
    RequestId { id: format!("{namespace}{REQUEST_ID_SEPARATOR}{}", request.id), digest: request.digest }
}

impl Ctx {
    fn stored_request_id(&self, state: &State) -> Option<RequestId> {
        self.request_id.as_ref().map(|request| scoped(request, self.namespace.get(), state))
    }

    /// Whether `state` has the outcome of an earlier request with this token.
    pub(super) fn is_retry(&self, state: &State) -> bool {
        self.stored_request_id(state).is_some_and(|request| state.request(&request.id).is_some())
    }

    /// Wraps a command so that it is applied once, if the caller sent a token.
    pub(super) fn deduplicate(&self, command: Command) -> Command {
        match self.agent.server.as_ref().and_then(|server| self.stored_request_id(&server.view())) {
            Some(request) => Command::Once { request, command: Box::new(command) },
            None => command,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_state::{Entry, Stamp};

    #[test]
    fn a_token_is_scoped_unless_it_is_stored_without_a_namespace() {
        let mut state = State::default();
        let apply = |state: &mut State, command| state.apply(state.index() + 1, &Entry { stamp: Stamp::default(), command });
        let request = |content: &str| RequestId { id: "deploy-42".to_owned(), digest: Digest::of_bytes(content.as_bytes()) };
        apply(&mut state, Command::Once { request: request("a"), command: Box::new(Command::UpdateEvals { evals: Vec::new() }) });
        assert_eq!(scoped(&request("a"), "alpha", &state), request("a"));
        assert_eq!(scoped(&request("b"), "beta", &state).id, "beta\0deploy-42");
    }
}
