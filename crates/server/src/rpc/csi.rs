//! RPCs with which nodes claim, list and release CSI volumes. Any server handles them.

use super::{Failure, RpcCtx, decode, encode, nodes::authorize_node, unavailable};
use crate::core::{Server, ServerError, csi::with_secrets};
use axum::{Extension, body::Bytes, extract::State as Shared, http::StatusCode};
use floe_api::rpc::{AskCsi, ClaimRequest, CsiAnswer, CsiClaim};
use floe_model::{
    AllocId, NodeId,
    csi::{AttachmentState, CsiUse},
};
use floe_rpc::Caller;
use floe_state::{Change, State, Topic, csi::CsiAction};
use std::time::Duration;

/// How long a claim waits for the volume before the node is told the reason for the delay.
const CLAIM_WAIT: Duration = Duration::from_secs(2);

pub(super) async fn handle(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Vec<u8>, Failure> {
    let (server, AskCsi { node_id, request }) = (&ctx.server, decode(&body)?);
    authorize_node(&caller, &node_id)?;
    let state = server.consensus().linearizable().await.map_err(unavailable)?;
    let mut claims = Vec::new();
    match request {
        ClaimRequest::Claim(alloc, label) => return encode(&claim(server, &state, &node_id, alloc, label).await?),
        ClaimRequest::Release(alloc, key) => {
            if state.csi_volume(&key).is_some_and(|volume| volume.attachments.contains_key(&node_id)) {
                server.propose(CsiAction::Release { node: node_id, alloc }.into_command(key)).await.map_err(unavailable)?;
            }
        }
        ClaimRequest::List => {
            for (volume, attachment) in state.csi_volumes().filter_map(|volume| Some((volume, volume.attachments.get(&node_id)?))) {
                claims.extend(attachment.claims.keys().map(|id| CsiClaim {
                    is_of_running_operation: state.csi_operation(id).is_some(),
                    ..CsiClaim::of(volume, attachment, id)
                }));
            }
        }
    }
    encode(&CsiAnswer::Claims(claims))
}

pub(crate) async fn claim(server: &Server, state: &State, node: &NodeId, id: AllocId, label: String) -> Result<CsiAnswer, Failure> {
    let usage = state.csi_claimant(&id, &label).filter(|(own, _)| *own == node).and_then(|(_, usage)| usage);
    let (_, usage) = usage.ok_or_else(|| (StatusCode::FORBIDDEN, format!("allocation {id} does not use this volume on this node")))?;
    let mut changes = server.consensus().subscribe(vec![Topic::Row(Change::CsiVolume(usage.key.clone()))]);
    let deadline = tokio::time::Instant::now() + CLAIM_WAIT;
    loop {
        let response = match step(server, node, &usage, (&id, &label)).await {
            Ok(response) => response,
            Err(ServerError::Refused(refusal)) => CsiAnswer::Waiting(refusal.to_string()),
            Err(error) => return Err(unavailable(error)),
        };
        if matches!(response, CsiAnswer::Granted(_)) || !matches!(tokio::time::timeout_at(deadline, changes.changed()).await, Ok(Ok(_))) {
            return Ok(response);
        }
    }
}

/// Proposes the next step toward granting the claim.
async fn step(server: &Server, node: &NodeId, usage: &CsiUse, (alloc, label): (&AllocId, &str)) -> Result<CsiAnswer, ServerError> {
    let (state, waiting) = (server.view(), |reason: &str| Ok(CsiAnswer::Waiting(reason.to_owned())));
    let Some(volume) = state.csi_volume(&usage.key) else { return waiting("it is not created or registered") };
    match volume.attachments.get(node).filter(|attachment| attachment.claims.contains_key(alloc)) {
        Some(attachment) if attachment.state == AttachmentState::Attached => match with_secrets(server, &state, volume).await {
            Ok(volume) => Ok(CsiAnswer::Granted(Box::new((volume, attachment.clone())))),
            Err(error) => waiting(&error.message),
        },
        Some(attachment) if !attachment.error.is_empty() => waiting(&attachment.error),
        Some(_) => waiting("the controller is attaching it"),
        None => {
            let Some((holder, reason)) = state.csi_claim_conflict(volume, usage, node) else {
                server.propose(CsiAction::Claim { alloc: alloc.clone(), label: label.to_owned() }.into_command(volume.key())).await?;
                return waiting("the controller is attaching it");
            };
            if volume.attachments.get(holder).is_some_and(|attachment| state.can_fence(holder, attachment)) {
                server.propose(CsiAction::Revoke { node: holder.clone(), force: false }.into_command(volume.key())).await?;
            }
            waiting(&format!("it {reason}"))
        }
    }
}
