//! The frames of the event stream.

use floe_model::{Namespace, Value, wire};

wire! {
    /// One line of the stream: the events of one Raft entry, a range of missed events, or a heartbeat (an empty frame).
    pub struct EventFrame {
        "Index" index: u64,
        "Events" events: Vec<Event>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "Missed" missed: Option<MissedEvents>,
    }

    /// A change to one object.
    pub struct Event {
        "Topic" topic: String,
        "Type" kind: String,
        "Key" key: String,
        "Namespace" namespace: Namespace,
        "FilterKeys" filter_keys: Vec<String>,
        "Index" index: u64,
        "Payload" payload: Value,
    }

    /// An inclusive range of indexes whose events the server does not have.
    pub struct MissedEvents {
        "From" from: u64,
        "To" to: u64,
    }
}
