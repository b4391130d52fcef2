//! The source of the event stream. Every server derives the same events from the entries that it applies, and keeps the recent ones.

mod derive;
mod log;

pub(crate) use log::{EventLog, Item, Reader, Selection, Start};

use super::supervisor::Supervisor;
use bytes::Bytes;
pub(crate) use derive::to_api_token;
use floe_consensus::{Consensus, EventError};
use floe_model::{Allocation, Namespace, Value};
use floe_state::Change;
use std::sync::{Arc, OnceLock};

/// An event. It is serialized only when a stream needs it, once for all streams.
pub(crate) struct Event {
    index: u64,
    subject: Subject,
    json: OnceLock<Bytes>,
}

enum Subject {
    /// The event's type, and the row. Most events are about allocations, so these copy nothing.
    Alloc(&'static str, Arc<Allocation>),
    Other(Box<Other>),
}

struct Other {
    topic: &'static str,
    kind: String,
    namespace: Namespace,
    keys: Vec<String>,
    payload: Payload,
}

type Payload = Box<dyn Fn() -> Value + Send + Sync>;

impl Event {
    pub(crate) fn topic(&self) -> &'static str {
        match &self.subject {
            Subject::Alloc(..) => "Allocation",
            Subject::Other(other) => other.topic,
        }
    }

    pub(crate) fn namespace(&self) -> &Namespace {
        match &self.subject {
            Subject::Alloc(_, alloc) => &alloc.namespace,
            Subject::Other(other) => &other.namespace,
        }
    }

    pub(crate) fn key(&self) -> &str {
        self.keys().next().unwrap_or_default()
    }

    /// The key, followed by the filter keys.
    fn keys(&self) -> impl Iterator<Item = &str> {
        let (of_alloc, others) = match &self.subject {
            Subject::Alloc(_, alloc) => (Some([alloc.id.as_str(), alloc.job_id.as_str(), alloc.deployment_id.as_str()]), [].as_slice()),
            Subject::Other(other) => (None, other.keys.as_slice()),
        };
        of_alloc.into_iter().flatten().chain(others.iter().map(String::as_str))
    }

    pub(crate) fn json(&self) -> Bytes {
        let encode = || serde_json::to_vec(&self.to_api()).expect("strings and JSON values serialize");
        self.json.get_or_init(|| encode().into_boxed_slice().into()).clone()
    }

    fn to_api(&self) -> floe_api::events::Event {
        let (kind, payload) = match &self.subject {
            Subject::Alloc(kind, row) => (*kind, serde_json::json!({"Allocation": Allocation { job: None, ..Allocation::clone(row) }})),
            Subject::Other(other) => (other.kind.as_str(), (other.payload)()),
        };
        floe_api::events::Event {
            topic: self.topic().to_owned(),
            kind: kind.to_owned(),
            key: self.key().to_owned(),
            namespace: self.namespace().clone(),
            filter_keys: self.keys().skip(1).map(str::to_owned).collect(),
            index: self.index,
            payload,
        }
    }
}

/// Starts the task that fills the log.
pub(super) fn start(consensus: Consensus, supervisor: &Supervisor) -> EventLog {
    let mut entries = consensus.events();
    let mut before = consensus.view();
    let log = EventLog::after(before.index());
    let (writer, stop) = (log.clone(), supervisor.stop.clone());
    supervisor.spawn("events", async move {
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
    });
    log
}
