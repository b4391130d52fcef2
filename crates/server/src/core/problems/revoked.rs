//! The revoked nodes that still call this server. A refused node tries each server in turn, so the leader hears from it too.

use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// How long a call counts. A refused node calls about once a second.
const MEMORY: Duration = Duration::from_secs(30);

/// The name and last call of each caller, by ID.
#[derive(Default)]
pub(crate) struct RevokedCallers(Mutex<BTreeMap<String, (String, Instant)>>);

impl RevokedCallers {
    pub(crate) fn record(&self, id: String, name: String) {
        let mut all = self.0.lock();
        if all.insert(id, (name, Instant::now())).is_none() {
            all.retain(|_, (_, at)| at.elapsed() < MEMORY);
        }
    }

    /// The names of the recent callers, by ID.
    pub(crate) fn recent(&self) -> BTreeMap<String, String> {
        let all = self.0.lock();
        all.iter().filter(|(_, (_, at))| at.elapsed() < MEMORY).map(|(id, (name, _))| (id.clone(), name.clone())).collect()
    }
}
