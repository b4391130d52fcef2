//! Idempotent writes. A write that is retried with the same ID is not applied again, and returns the original outcome.
//!
//! Only writes with an ID are recorded: the newest [`MAX_REQUESTS`] within [`REQUEST_TTL`]. Time comes from the leader's timestamp in each
//! log entry, so every server keeps the same set.

use crate::{command::Outcome, digest::Digest, state::State};
use floe_model::{Nanos, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of recorded writes.
pub const MAX_REQUESTS: usize = 10_000;
/// How long a write stays recorded.
pub const REQUEST_TTL: Nanos = Nanos::from_mins(60);
/// The maximum size of a request ID.
pub const MAX_REQUEST_ID_BYTES: usize = 128;

/// The idempotency key of a write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestId {
    /// The caller-supplied ID, at most [`MAX_REQUEST_ID_BYTES`].
    pub id: String,
    /// The digest of the request, so that a different write with the same ID is refused.
    pub digest: Digest,
}

/// A recorded write, applied or refused.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// The idempotency key.
    pub request: RequestId,
    /// The index of its entry.
    pub index: u64,
    /// The time of its entry.
    pub at: Timestamp,
    /// The outcome.
    pub outcome: Outcome,
}

impl State {
    /// The recorded write with this ID.
    pub fn request(&self, id: &str) -> Option<&Arc<Request>> {
        self.requests.get(id)
    }

    pub(crate) fn set_request(&mut self, request: Request) {
        let id = request.request.id.clone();
        self.request_order.insert(request.index, id.clone());
        if let Some(old) = self.requests.insert(id, Arc::new(request)) {
            self.request_order.remove(&old.index);
        }
    }

    /// Removes expired requests, then the oldest ones until there is capacity for one more.
    pub(crate) fn prune_requests(&mut self, now: Timestamp) {
        while let Some((index, id)) = self.request_order.get_min().cloned() {
            let is_expired = self.requests.get(&id).is_none_or(|r| r.at.plus(REQUEST_TTL) <= now);
            if !is_expired && self.requests.len() < MAX_REQUESTS {
                return;
            }
            self.request_order.remove(&index);
            self.requests.remove(&id);
        }
    }
}
