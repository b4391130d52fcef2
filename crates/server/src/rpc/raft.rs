//! Server-to-server RPCs: Raft calls and address announcements.

use super::{Failure, RpcCtx, confirm_revoked, decode, encode, unavailable};
use crate::{peers, serve::Stopping};
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::{Path, State as Shared},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use floe_api::rpc::{self, HereIsServer, Servers};
use floe_consensus::{Consensus, Rpc, ServerAddress, ServerId};
use floe_rpc::{
    Caller,
    pipes::{Outcome, serve_pipe},
};

/// Handles a single Raft RPC.
pub(super) async fn call(
    Shared(ctx): Shared<RpcCtx>,
    Path(kind): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let (outcome, response) = handle(ctx.server.consensus(), &target(&headers)?, kind.as_bytes(), &body).await;
    let status = match outcome {
        Outcome::Done => StatusCode::OK,
        Outcome::Refused => StatusCode::MISDIRECTED_REQUEST,
        Outcome::Failed => StatusCode::NOT_FOUND,
    };
    Ok((status, response).into_response())
}

/// Handles a pipe: one long-lived request that carries a stream of Raft RPCs.
pub(super) async fn calls(
    Shared(ctx): Shared<RpcCtx>,
    Extension(Stopping(stop)): Extension<Stopping>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Failure> {
    let target = target(&headers)?;
    let responses = serve_pipe(body, stop.cancelled_owned(), move |kind, body| {
        let (consensus, target) = (ctx.server.consensus().clone(), target.clone());
        async move { handle(&consensus, &target, &kind, &body).await }
    });
    Ok(Body::new(responses).into_response())
}

/// Returns the ID of the server that a call is addressed to.
fn target(headers: &HeaderMap) -> Result<ServerId, Failure> {
    let target = headers.get(rpc::TARGET_HEADER).and_then(|v| v.to_str().ok());
    let missing = || (StatusCode::BAD_REQUEST, format!("{} is missing", rpc::TARGET_HEADER));
    target.map(|target| ServerId::from(target.to_owned())).ok_or_else(missing)
}

async fn handle(consensus: &Consensus, target: &ServerId, kind: &[u8], body: &[u8]) -> (Outcome, Vec<u8>) {
    let Some(rpc) = Rpc::ALL.into_iter().find(|rpc| rpc.name().as_bytes() == kind) else {
        let kind = String::from_utf8_lossy(kind);
        return (Outcome::Failed, format!("unknown RPC: {kind}; the caller runs a newer version").into_bytes());
    };
    match consensus.handle(target, rpc, body).await {
        Ok(response) => (Outcome::Done, response),
        // Report every error as a refusal, which tells the caller that nothing was applied.
        Err(error) => (Outcome::Refused, error.to_string().into_bytes()),
    }
}

/// Handles a server's address announcement. A non-member is added as a learner; autopilot promotes it once it has caught up.
pub(super) async fn announce(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let Caller::Member(peer) = caller else {
        return Err((StatusCode::FORBIDDEN, "servers authenticate with certificates, but this port runs without TLS".to_owned()));
    };
    let announcement: HereIsServer = decode(&body)?;
    let id = ServerId::from(peer.id.to_string());
    check_same_cluster(&ctx, &id, &announcement).await?;
    let address = ServerAddress { name: announcement.name, rpc: announcement.rpc, version: announcement.version };
    let consensus = ctx.server.consensus();
    consensus.learn_address(id.clone(), address.clone());
    let members = consensus.members();
    let is_member = members.iter().any(|m| m.id == id && m.address == address);
    if !is_member && !members.is_empty() {
        consensus.add_learner(id, address).await.map_err(unavailable)?;
    }
    let own = peers::announcement(consensus, &ctx.peers, &ctx.server.config().name);
    Ok(encode(&Servers { id: consensus.id().to_string(), own, is_member })?.into_response())
}

/// Refuses a server whose log belongs to another Raft cluster. Certificates cannot detect this: a cluster that was recovered from another's
/// backup or data shares its CA.
async fn check_same_cluster(ctx: &RpcCtx, id: &ServerId, announcement: &HereIsServer) -> Result<(), Failure> {
    let consensus = ctx.server.consensus();
    let Some(own) = consensus.cluster().filter(|own| !announcement.cluster.is_empty() && own.as_str() != announcement.cluster) else {
        return Ok(());
    };
    let subject = format!("server {id} ({} at {}) is a member of cluster {}", announcement.name, announcement.rpc, announcement.cluster);
    let (status, message) = if ctx.server.view().is_agent_revoked(&announcement.cluster)
        && confirm_revoked(ctx, &announcement.cluster).await?
    {
        (
            StatusCode::GONE,
            format!(
                "{subject}, which was replaced by cluster {own}, recovered from its backup: it cannot join with its old state; stop it and run \
                 `floe operator reset -data-dir DIR` there"
            ),
        )
    } else {
        (
            StatusCode::CONFLICT,
            format!(
                "{subject}, and {} of cluster {own}, under the same CA: one of the two was recovered from the other, or from a backup of it; stop the \
                 servers of the obsolete one, run `floe operator reset -data-dir DIR` on each, and let them join the other with tokens (floe server token -server)",
                ctx.server.config().name
            ),
        )
    };
    if ctx.foreign_servers.is_new(id.as_str()) {
        tracing::warn!("{message}");
    }
    Err((status, message))
}
