//! Takes the orders for marks to their nodes. An order ends when its node reports it.

use super::{Controller, NEVER, Next, Pass, Term};
use crate::core::volume_operations::steps;
use floe_api::rpc::VolumeStep;
use floe_errors::Backoff;
use floe_model::{volume_mark::MarkAction, volume_operation::VolumeKey};
use floe_state::{State, Table};
use std::time::Duration;

/// The pause before an order is repeated.
const PAUSE: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, PartialEq)]
pub(crate) struct Order {
    id: String,
    volume: VolumeKey,
}

impl Order {
    pub(crate) fn all(term: &Term) -> Vec<Self> {
        let view = term.server.view();
        view.volume_marks().filter_map(|row| Some(Self { id: row.order.as_ref()?.id.clone(), volume: row.record.volume.key() })).collect()
    }
}

impl Controller for Order {
    type Context = Term;
    const NAME: &str = "volume-marks";
    const PERIOD: Duration = NEVER;
    const BACKOFF: Backoff = Backoff::new(PAUSE.saturating_mul(5), PAUSE.saturating_mul(5));
    const TOPICS: &[Table] = &[Table::VolumeMarks];

    async fn pass(&mut self, Term { server, env }: &Term) -> Pass {
        let (key, view) = (&self.volume, server.view());
        let pending = |state: &State| state.volume_mark(key)?.order.clone().filter(|order| order.id == self.id);
        let Some(volume) = pending(&view).and(view.volume_mark(key)).map(|row| &row.record.volume) else { return Ok(Next::Done) };
        // A deposed leader must not repeat an order that its successor has replaced.
        if steps::capable_node(&view, volume, false).is_ok()
            && let Ok(state) = server.consensus().linearizable().await
            && let Some(order) = pending(&state).filter(|order| order.action != MarkAction::Retire || state.is_superseded(key))
            && let Some(node) = state.node(&volume.node_id)
        {
            let marked = steps::run_once(&**env, node, volume, VolumeStep::Mark(Box::new(order)), TIMEOUT).await;
            marked.map_err(|error| format!("failed to mark {volume}: {error}"))?;
        }
        Ok(Next::After(PAUSE))
    }
}
