//! Signs workload identities for the node that runs the task. Any server signs, and nothing is stored.

use super::{Failure, REMOVED, RpcCtx, decode, encode, nodes::authorize_node, unavailable};
use crate::core::Server;
use axum::{Extension, body::Bytes, extract::State as Shared, http::StatusCode};
use floe_api::rpc::{SignIdentity, SignedIdentity};
use floe_model::identity::{Claims, Subject};
use floe_rpc::Caller;
use floe_state::State;

pub(super) async fn sign(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Vec<u8>, Failure> {
    let (server, request): (_, SignIdentity) = (&ctx.server, decode(&body)?);
    authorize_node(&caller, &request.node_id)?;
    if server.consensus().status().is_removed {
        return Err(unavailable(REMOVED));
    }
    // Use a linearizable read, because a stale follower could sign for a terminal allocation, or with a retired key.
    let state = server.consensus().linearizable().await.map_err(unavailable)?;
    let claims = claims(server, &state, &request).map_err(|message| (StatusCode::FORBIDDEN, message))?;
    let not_yet = || (StatusCode::CONFLICT, "there is no signing key yet; see floe operator root keyring list".to_owned());
    let active = state.active_root_key().ok_or_else(not_yet)?;
    let signing = active.signing.as_ref().ok_or_else(not_yet)?;
    let root = server.root_keys().get(&active.id);
    let root = root.ok_or_else(|| unavailable(format!("this server has not decrypted root key {}", active.id)))?;
    encode(&SignedIdentity { token: root.sign_jwt(signing, &claims).map_err(unavailable)? })
}

fn claims(server: &Server, state: &State, request: &SignIdentity) -> Result<Claims, String> {
    let not_here = || format!("allocation {:?} does not run on this node", request.alloc.as_str());
    let alloc =
        state.alloc(&request.alloc).filter(|a| a.node_id == request.node_id && !a.client_status.is_terminal()).ok_or_else(not_here)?;
    let (job, node) = alloc.job.as_deref().zip(state.node(&alloc.node_id)).ok_or_else(not_here)?;
    let unknown = || format!("task {:?} has no identity {:?}", request.task, request.name);
    let task = job.group(&alloc.task_group).and_then(|group| group.task(&request.task)).ok_or_else(unknown)?;
    let identity = task.identity_named(&request.name).ok_or_else(unknown)?;
    Ok(server.config().issuer.claims(Subject { node, alloc, job, task }, &identity, server.now(), uuid::Uuid::new_v4().to_string()))
}
