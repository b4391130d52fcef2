//! Server-to-server RPCs: Raft calls and address announcements.

use super::{Failure, Members, decode, encode, is_refused_now, unavailable};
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
    pipes::{Verdict, answer_calls},
};

/// Handles a single Raft RPC.
pub(super) async fn call(
    Shared(members): Shared<Members>,
    Path(kind): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let (verdict, answer) = handle(members.server.consensus(), &target(&headers)?, kind.as_bytes(), &body).await;
    let status = match verdict {
        Verdict::Done => StatusCode::OK,
        Verdict::Refused => StatusCode::MISDIRECTED_REQUEST,
        Verdict::Failed => StatusCode::NOT_FOUND,
    };
    Ok((status, answer).into_response())
}

/// Handles a stream of Raft RPCs on one pipe.
pub(super) async fn calls(
    Shared(members): Shared<Members>,
    Extension(Stopping(stop)): Extension<Stopping>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Failure> {
    let target = target(&headers)?;
    let answers = answer_calls(body, stop.cancelled_owned(), move |kind, body| {
        let (consensus, target) = (members.server.consensus().clone(), target.clone());
        async move { handle(&consensus, &target, &kind, &body).await }
    });
    Ok(Body::new(answers).into_response())
}

/// Returns the ID of the server that a call is addressed to.
fn target(headers: &HeaderMap) -> Result<ServerId, Failure> {
    let target = headers.get(rpc::TARGET_HEADER).and_then(|v| v.to_str().ok());
    let missing = || (StatusCode::BAD_REQUEST, format!("{} is missing", rpc::TARGET_HEADER));
    target.map(|target| ServerId::from(target.to_owned())).ok_or_else(missing)
}

async fn handle(consensus: &Consensus, target: &ServerId, kind: &[u8], body: &[u8]) -> (Verdict, Vec<u8>) {
    let Some(rpc) = Rpc::ALL.into_iter().find(|rpc| rpc.name().as_bytes() == kind) else {
        let kind = String::from_utf8_lossy(kind);
        return (Verdict::Failed, format!("unknown RPC: {kind}; the caller runs a newer version").into_bytes());
    };
    match consensus.handle(target, rpc, body).await {
        Ok(answer) => (Verdict::Done, answer),
        // Whatever the error, nothing was applied, and the caller relies on that.
        Err(error) => (Verdict::Refused, error.to_string().into_bytes()),
    }
}

/// Handles a server's address announcement. A non-member is added as a learner; autopilot promotes it once it has caught up.
pub(super) async fn here_is_server(
    Shared(members): Shared<Members>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Result<Response, Failure> {
    let Caller::Member(peer) = caller else {
        return Err((StatusCode::FORBIDDEN, "servers authenticate with certificates, but this port runs without TLS".to_owned()));
    };
    let here: HereIsServer = decode(&body)?;
    let id = ServerId::from(peer.id.to_string());
    of_one_agreement(&members, &id, &here).await?;
    let address = ServerAddress { name: here.name, rpc: here.rpc, version: here.version };
    let consensus = members.server.consensus();
    consensus.learn_address(id.clone(), address.clone());
    let known = consensus.members();
    let is_member = known.iter().any(|m| m.id == id && m.address == address);
    if !is_member && !known.is_empty() {
        consensus.add_learner(id, address).await.map_err(unavailable)?;
    }
    let own = peers::here(consensus, &members.peers, &members.server.config().name);
    Ok(encode(&Servers { id: consensus.id().to_string(), own, is_member })?.into_response())
}

/// Refuses a server whose log belongs to another Raft cluster. One cluster was recovered from the other's backup or remains and shares its
/// CA, so certificates cannot tell them apart.
async fn of_one_agreement(members: &Members, id: &ServerId, here: &HereIsServer) -> Result<(), Failure> {
    let consensus = members.server.consensus();
    let Some(own) = consensus.cluster().filter(|own| !here.cluster.is_empty() && own.as_str() != here.cluster) else { return Ok(()) };
    let who = format!("server {id} ({} at {}) is a member of cluster {}", here.name, here.rpc, here.cluster);
    let (status, why) = if members.server.view().is_agent_refused(&here.cluster) && is_refused_now(members, &here.cluster).await? {
        (
            StatusCode::GONE,
            format!(
                "{who}, which was replaced by cluster {own}, recovered from its backup: it cannot join with its old state; stop it and run \
                 `floe operator reset -data-dir DIR` there"
            ),
        )
    } else {
        (
            StatusCode::CONFLICT,
            format!(
                "{who}, and {} of cluster {own}, under the same CA: one of the two was recovered from the other, or from a backup of it; stop the \
                 servers of the obsolete one, run `floe operator reset -data-dir DIR` on each, and let them join the other with tokens (floe server token -server)",
                members.server.config().name
            ),
        )
    };
    if members.foreigners.is_new(id.as_str()) {
        tracing::warn!("{why}");
    }
    Err((status, why))
}
