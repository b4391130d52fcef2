//! The join endpoint: issues a certificate to a machine that has a join token, and renews members' certificates.

use super::{Failure, RpcCtx, decode, encode, enroll::named_hash};
use crate::core::{
    ServerError,
    join::{JoinHandler, hex},
};
use axum::{
    Extension,
    body::Bytes,
    extract::State as Shared,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{Join, Joined, Renew, Renewed};
use floe_pki::{JoinToken, Role};
use floe_rpc::Caller;
use floe_state::{Command, tokens::JoinRole};

pub(super) const NO_TLS: &str = "this cluster runs without TLS: certificates are not used";

pub(super) fn handler(ctx: &RpcCtx) -> Result<&JoinHandler, Failure> {
    ctx.server.join_handler().ok_or_else(|| (StatusCode::NOT_IMPLEMENTED, NO_TLS.to_owned()))
}

/// Handles a join request. The token is consumed before the certificate is returned, so it admits only one machine.
pub(super) async fn join(Shared(ctx): Shared<RpcCtx>, body: Bytes) -> Result<Response, Failure> {
    let handler = handler(&ctx)?;
    let join: Join = decode(&body)?;
    let token: JoinToken = join.token.parse().map_err(|e: floe_pki::TokenError| (StatusCode::BAD_REQUEST, e.to_string()))?;
    let (role, as_role) = if join.server { (Role::Server, JoinRole::Server) } else { (Role::Client, JoinRole::Client) };
    let state = ctx.server.view();
    // Check the version before the token is consumed, so that the machine can retry after an upgrade.
    let (supported, cluster) = (join.version.max(1), state.cluster_version());
    if join.server && supported < cluster {
        let reason = format!(
            "a joining server must support cluster version {cluster}, but it supports versions up to {supported}: upgrade floe on it first"
        );
        return Err((StatusCode::FORBIDDEN, reason));
    }
    let (certificate, request) = handler.issue(&state, &join.request, role, ctx.server.now())?;
    let (id, hash) = (request.id(), hex(token.hash()));
    let hash = Some(named_hash(&hash, request.name().as_str())).filter(|named| state.join_token(named).is_some()).unwrap_or(hash);
    let consume = Command::UseJoinToken { hash, role: as_role, id: id.to_string() };
    ctx.server.propose(consume).await.map_err(|error| match error {
        ServerError::Refused(reason) => (StatusCode::FORBIDDEN, reason.to_string()),
        ServerError::Propose(e) => (StatusCode::SERVICE_UNAVAILABLE, e.to_string()),
    })?;
    tracing::info!(%id, role = %as_role, "a machine joined the cluster");
    let ca_key = if join.server { handler.signer(&state)?.key().to_vec() } else { Vec::new() };
    let joined =
        Joined { certificate, authorities: handler.ca_certificates(&state), authority_key: ca_key, servers: ctx.server.rpc_addresses() };
    Ok(encode(&joined)?.into_response())
}

/// Renews a member's certificate, for the same key, name and role.
pub(super) async fn renew(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let handler = handler(&ctx)?;
    let Caller::Member(peer) = caller else { return Err((StatusCode::FORBIDDEN, NO_TLS.to_owned())) };
    let (certificate, request) = handler.issue(&ctx.server.view(), &decode::<Renew>(&body)?.request, peer.role, ctx.server.now())?;
    if (request.id(), request.name()) != (peer.id, &peer.name) {
        let message = format!("{} ({}) cannot get a certificate for {} ({})", peer.id, peer.name, request.id(), request.name());
        return Err((StatusCode::FORBIDDEN, message));
    }
    Ok(encode(&Renewed { certificate })?.into_response())
}
