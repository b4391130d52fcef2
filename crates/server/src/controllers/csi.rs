//! On the leader, calls CSI controllers to attach and detach volumes according to the state. A new leader resumes from the state alone.

use super::{Controller, HOUR, Next, Pass, Term, idle_unless};
use crate::core::{Environment, Server, csi};
use floe_api::rpc::CsiOperation;
use floe_consensus::fault_injection::{self, Bug};
use floe_errors::Backoff;
use floe_model::{
    NodeId,
    csi::{AttachmentState, CsiAttachment, CsiKey, CsiVolume},
};
use floe_state::{State, Table, csi::CsiAction};
use std::time::Duration;

/// Reconciles one volume, one call at a time.
pub(crate) struct Attacher(pub(crate) CsiKey);

impl Attacher {
    pub(crate) fn volumes(term: &Term) -> Vec<CsiKey> {
        let view = term.server.view();
        view.csi_volumes().filter(|volume| pending(&view, volume).next().is_some()).map(|volume| volume.key()).collect()
    }
}

impl Controller for Attacher {
    type Context = Term;
    const NAME: &str = "csi";
    const PERIOD: Duration = Duration::from_secs(2);
    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
    const TOPICS: &[Table] = &[Table::CsiVolumes];
    const DEADLINE: Duration = HOUR;
    const HAS_OWN_PROBLEM: bool = true;

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        let (key, view) = (&self.0, server.view());
        let nodes: Vec<NodeId> =
            view.csi_volume(key).into_iter().flat_map(|volume| pending(&view, volume)).map(|(node, _)| node.clone()).collect();
        let (next, mut errors) = (if nodes.is_empty() { Next::Done } else { Next::Now }, Vec::new());
        for node in nodes {
            errors.extend(advance(server, &**env, key, node).await.err());
        }
        idle_unless(&errors).map(|_| next).map_err(|error| format!("failed to attach or detach CSI volume {}: {error}", key.1))
    }
}

/// The attachments that the leader must act on. A lost allocation without a replacement keeps its volume, because it resumes if its node
/// returns.
fn pending<'a>(state: &'a State, volume: &'a CsiVolume) -> impl Iterator<Item = (&'a NodeId, &'a CsiAttachment)> {
    volume
        .attachments
        .iter()
        .filter(|(node, attachment)| attachment.state != AttachmentState::Attached || is_abandoned(state, node, attachment))
}

fn is_abandoned(state: &State, node: &NodeId, attachment: &CsiAttachment) -> bool {
    state.can_fence(node, attachment) && !attachment.claims.keys().filter_map(|id| state.alloc(id)).any(|alloc| alloc.is_adoptable())
}

async fn advance(server: &Server, env: &dyn Environment, key: &CsiKey, node: NodeId) -> Result<(), String> {
    // Use a linearizable read, so that a deposed leader cannot attach a volume that its successor has detached.
    let state = server.consensus().linearizable().await.map_err(|error| error.to_string())?;
    let found = state.csi_volume(key).and_then(|volume| Some((volume, pending(&state, volume).find(|(id, _)| **id == node)?.1)));
    let Some((volume, attachment)) = found else { return Ok(()) };
    let propose =
        async |action: CsiAction| server.propose(action.into_command(key.clone())).await.map(drop).map_err(|error| error.to_string());
    if is_abandoned(&state, &node, attachment) {
        tracing::warn!(volume = key.1, %node, "detaching a CSI volume from an unreachable node");
        return propose(CsiAction::Revoke { node, force: false }).await;
    }
    let operation = if attachment.state == AttachmentState::Detaching { CsiOperation::Detach } else { CsiOperation::Attach };
    let result =
        async { csi::call(env, &state, &csi::with_secrets(server, &state, volume).await?, operation(attachment.clone())).await }.await;
    let is_ignored = fault_injection::is_on(Bug::FailedDetachIgnored) && attachment.state == AttachmentState::Detaching;
    let error = result.as_ref().err().filter(|_| !is_ignored).map(ToString::to_string).unwrap_or_default();
    if error.is_empty() || error != attachment.error {
        let (create_index, context) = (attachment.create_index, result.unwrap_or_default().context);
        propose(CsiAction::Report { node, create_index, state: attachment.state, context, error: error.clone() }).await?;
    }
    if error.is_empty() { Ok(()) } else { Err(error) }
}
