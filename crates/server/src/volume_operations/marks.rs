//! Takes the orders for marks to their nodes. An order ends when its node reports it.

use super::steps;
use crate::{Server, http::Agent};
use floe_api::rpc::VolumeStep;
use floe_model::volume_mark::{MarkAction, VolumeMark};
use floe_state::{State, Table, Topic};
use futures::{StreamExt, stream::FuturesUnordered};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// The pause before an order is repeated.
const PAUSE: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns when the server stops.
pub(super) async fn run(server: &Server, agent: &Agent) {
    let mut changes = server.consensus().subscribe(vec![Topic::Table(Table::VolumeMarks)]);
    let (mut running, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        for row in server.view().volume_marks() {
            if let Some(order) = row.order.as_ref().filter(|order| busy.insert(order.id.clone())) {
                running.push(deliver(server, agent, row.clone(), order.id.clone()));
            }
        }
        tokio::select! {
            Some(id) = running.next() => {
                busy.remove(&id);
            }
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

async fn deliver(server: &Server, agent: &Agent, row: Arc<VolumeMark>, id: String) -> String {
    let (volume, key) = (&row.record.volume, row.record.volume.key());
    let pending = |state: &State| state.volume_mark(&key)?.order.clone().filter(|order| order.id == id);
    while pending(&server.view()).is_some() {
        let is_reachable = steps::capable_node(&server.view(), volume, false).is_ok();
        // A deposed leader must not repeat an order that its successor has replaced.
        if is_reachable
            && let Ok(state) = server.consensus().linearizable().await
            && let Some(order) = pending(&state).filter(|order| order.action != MarkAction::Retire || state.is_superseded(&key))
            && let Some(node) = state.node(&volume.node_id)
            && let Err(error) = steps::run_once(agent, node, volume, VolumeStep::Mark(Box::new(order)), TIMEOUT).await
        {
            tracing::warn!(%volume, error, "failed to mark a volume; retrying");
            tokio::time::sleep(PAUSE * 4).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
    id
}
