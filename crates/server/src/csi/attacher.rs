//! On the leader, calls CSI controllers to attach and detach volumes according to the state. A new leader resumes from the state alone.

use crate::{Server, http::Agent};
use floe_api::rpc::CsiOperation;
use floe_model::{
    NodeId,
    csi::{AttachmentState, CsiAttachment, CsiKey, CsiVolume},
};
use floe_state::{State, Table, Topic, csi::CsiAction};
use futures::{StreamExt, stream::FuturesUnordered};
use std::{collections::BTreeSet, time::Duration};

/// How often the leader looks for volumes of lost allocations.
const TICK: Duration = Duration::from_secs(2);
/// The maximum backoff after a failed call.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

pub(crate) async fn run(server: Server, agent: Agent) {
    let work = async {
        let mut leadership = server.consensus().leadership();
        while leadership.wait_for(|now| now.is_leader).await.is_ok() && run_as_leader(&server, &agent).await {}
    };
    server.stopping().run_until_cancelled(work).await;
}

/// Reconciles each volume that needs it, one call at a time per volume. Returns false when the server stops.
async fn run_as_leader(server: &Server, agent: &Agent) -> bool {
    let mut changes = server.consensus().subscribe(vec![Topic::Table(Table::CsiVolumes)]);
    let (mut running, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    while server.is_leader() {
        let view = server.view();
        for key in view.csi_volumes().filter(|volume| pending(&view, volume).next().is_some()).map(|volume| volume.key()) {
            if busy.insert(key.clone()) {
                running.push(reconcile(server, agent, key));
            }
        }
        drop(view);
        tokio::select! {
            Some(key) = running.next() => {
                busy.remove(&key);
            }
            changed = changes.changed() => if changed.is_err() { return false },
            () = tokio::time::sleep(TICK) => {}
        }
    }
    true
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

/// Retries until the volume has no pending attachments.
async fn reconcile(server: &Server, agent: &Agent, key: CsiKey) -> CsiKey {
    let mut backoff = Duration::from_millis(250);
    loop {
        let nodes: Vec<NodeId> = {
            let view = server.view();
            view.csi_volume(&key).into_iter().flat_map(|volume| pending(&view, volume)).map(|(node, _)| node.clone()).collect()
        };
        if nodes.is_empty() {
            return key;
        }
        let mut failed = false;
        for node in nodes {
            if let Err(error) = advance(server, agent, &key, node).await {
                tracing::warn!(volume = key.1, %error, "failed to attach or detach a CSI volume; retrying");
                failed = true;
            }
        }
        if failed {
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }
}

async fn advance(server: &Server, agent: &Agent, key: &CsiKey, node: NodeId) -> Result<(), String> {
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
        async { super::call(agent, &state, &super::with_secrets(server, &state, volume).await?, operation(attachment.clone())).await }
            .await;
    let error = result.as_ref().err().map(ToString::to_string).unwrap_or_default();
    if error.is_empty() || error != attachment.error {
        let (create_index, context) = (attachment.create_index, result.unwrap_or_default().context);
        propose(CsiAction::Report { node, create_index, state: attachment.state, context, error: error.clone() }).await?;
    }
    if error.is_empty() { Ok(()) } else { Err(error) }
}
