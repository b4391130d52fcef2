//! Host enrollment: exchanges the secret of a host that `server.hosts` declares for a join token that only that machine can use.
//!
//! The token is stored without an expiry, together with the agent ID that used it. That makes a host secret valid for only one machine: a
//! revoked host cannot come back under a new ID, even on a server whose configuration still declares it.

use super::{
    Failure, RpcCtx,
    bootstrap::{reply, verify_request},
    decode, join,
};
use crate::core::{
    Server, ServerError,
    join::{JoinHandler, hex},
};
use axum::{body::Bytes, extract::State as Shared, http::StatusCode, response::Response};
use floe_api::rpc::{Enroll, Standing};
use floe_model::Timestamp;
use floe_pki::{AgentId, HostSecret, Role, TokenHash};
use floe_state::{Command, State, command::Refusal, digest::Digest, requests::RequestId, tokens::JoinRole};
use sha2::{Digest as _, Sha256};

/// The storage hash of a token that is bound to a host name.
pub(super) fn named_hash(hash: &str, name: &str) -> String {
    hex(TokenHash(Sha256::digest(format!("{hash}/{name}")).into()))
}

/// The hash under which a host's token is stored. A token from before cluster version 14 keeps its hash, and stays bound to the machine that
/// used it.
fn stored_hash(state: &State, hash: String, name: &str) -> String {
    if state.join_token(&hash).is_some() { hash } else { named_hash(&hash, name) }
}

pub(super) async fn enroll(Shared(ctx): Shared<RpcCtx>, body: Bytes) -> Result<Response, Failure> {
    let handler = join::handler(&ctx)?;
    let no_secret = "this server has no bootstrap secret, so it cannot check host secrets: set server.bootstrap_secret_file on it";
    let cluster = handler.secret.as_ref().ok_or_else(|| (StatusCode::NOT_FOUND, no_secret.to_owned()))?;
    let Enroll { name, server, serial, question: request } = decode(&body)?;
    let serial = serial.try_into().map_err(|_| (StatusCode::BAD_REQUEST, "the host secret's serial number is malformed".to_owned()))?;
    let role = if server { Role::Server } else { Role::Client };
    let secret = HostSecret::derive(cluster, &name, role, serial);
    let request = verify_request(secret.key(), &request).map_err(|_| {
        let reason = "the host secret was issued for another cluster, host name or role: create a new one (floe cluster secrets), install it \
            and restart the agent";
        (StatusCode::FORBIDDEN, reason.to_owned())
    })?;
    let status = match handler.declares(&name, role) {
        true => admit(&ctx.server, handler, &secret, (&name, role), request.from).await,
        false => Standing::NotNow {
            why: format!("its server.hosts does not declare {name} as a {role}: add the host to the inventory, and switch the servers"),
        },
    };
    reply(secret.key(), handler.credentials.me().id, &request, &status)
}

async fn admit(server: &Server, handler: &JoinHandler, secret: &HostSecret, (name, role): (&str, Role), id: AgentId) -> Standing {
    let state = match server.consensus().linearizable().await {
        Ok(state) => state,
        Err(error) => return Standing::NotNow { why: error.to_string() },
    };
    let token = match handler.signer(&state) {
        Ok(signer) => secret.join_token(signer.fingerprint()),
        Err((_, reason)) => return Standing::NotNow { why: reason },
    };
    let hash = stored_hash(&state, hex(token.hash()), name);
    let is_stored = state.join_token(&hash).is_some();
    match claim(server, hash, is_stored, if role == Role::Server { JoinRole::Server } else { JoinRole::Client }, id).await {
        Ok(()) => Standing::Member { token: token.text().to_string() },
        Err(ServerError::Refused(Refusal::JoinTokenUsed(other))) => Standing::Refused {
            why: format!(
                "this host secret was already used by {other}: create a new one (floe cluster secrets -renew {name}) and install it"
            ),
        },
        Err(ServerError::Refused(reason)) => Standing::Refused { why: reason.to_string() },
        Err(ServerError::Propose(error)) => Standing::NotNow { why: error.to_string() },
    }
}

/// Binds the token to `id`, unless another machine has used it.
async fn claim(server: &Server, hash: String, is_stored: bool, role: JoinRole, id: AgentId) -> Result<(), ServerError> {
    if !is_stored {
        // Use a request ID, so that two racing machines share one write. Storing the token twice would clear the record of the machine that
        // used it.
        let request = RequestId { id: format!("enroll-{hash}"), digest: Digest::of_bytes(hash.as_bytes()) };
        let create = Command::CreateJoinToken { hash: hash.clone(), role, expires: Timestamp(i64::MAX) };
        server.propose(Command::Once { request, command: Box::new(create) }).await?;
    }
    server.propose(Command::UseJoinToken { hash, role, id: id.to_string() }).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_state::{Entry, Stamp};

    #[test]
    fn a_token_is_bound_to_its_name_unless_it_is_already_stored() {
        let mut state = State::default();
        let apply = |state: &mut State, command| state.apply(state.index() + 1, &Entry { stamp: Stamp::default(), command });
        apply(&mut state, Command::CreateJoinToken { hash: "old".to_owned(), role: JoinRole::Client, expires: Timestamp(i64::MAX) });
        assert_eq!(stored_hash(&state, "old".to_owned(), "web"), "old");
        assert_eq!(stored_hash(&state, "new".to_owned(), "web"), named_hash("new", "web"));
        assert_ne!(named_hash("new", "web"), named_hash("new", "edge"));
    }
}
