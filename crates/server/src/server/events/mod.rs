//! The source of the event stream. Every server derives the same events from the entries that it applies, and keeps the recent ones.

mod derive;
mod log;

pub(crate) use log::{EventLog, Item, Reader, Selection, Start};

use bytes::Bytes;
use floe_consensus::{Consensus, EventError, executor};
use floe_model::Value;
use floe_state::Change;
use std::sync::OnceLock;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// An event. It is serialized only when a stream needs it, once for all streams.
pub(crate) struct Event {
    /// Everything but the payload.
    pub(crate) header: floe_api::events::Event,
    payload: Box<dyn Fn() -> Value + Send + Sync>,
    json: OnceLock<Bytes>,
}

impl Event {
    pub(crate) fn json(&self) -> Bytes {
        let encode = || serde_json::to_vec(&floe_api::events::Event { payload: (self.payload)(), ..self.header.clone() });
        self.json.get_or_init(|| encode().expect("strings and JSON values serialize").into_boxed_slice().into()).clone()
    }
}

/// Starts the task that fills the log.
pub(super) fn start(consensus: Consensus, stop: CancellationToken, tasks: &TaskTracker) -> EventLog {
    let mut entries = consensus.events();
    let mut before = consensus.view();
    let log = EventLog::after(before.index());
    let writer = log.clone();
    drop(executor::spawn(tasks.track_future(async move {
        while let Some(entry) = stop.run_until_cancelled(entries.next()).await {
            match entry {
                Ok(entry) if entry.index <= before.log_index() => {}
                Ok(entry) => {
                    if entry.effects.changes.contains(&Change::Everything) {
                        writer.skip_to(entry.state.index());
                    } else {
                        writer.append(entry.state.index(), derive::events(&entry.effects.changes, &before, &entry.state));
                    }
                    before = entry.state.clone();
                }
                Err(EventError::Lagged { .. }) => {
                    before = consensus.view();
                    writer.skip_to(before.index());
                }
                Err(EventError::Closed) => return,
            }
        }
    })));
    log
}
