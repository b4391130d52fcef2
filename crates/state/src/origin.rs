//! The cluster version that a cluster came from, for defaults that apply only to new clusters.

use crate::State;
use floe_model::traffic::TRAFFIC_SINCE;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Marks a cluster that was upgraded, or restored from the snapshot of an older one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The cluster was created at this version or before.
    version: u32,
}

impl State {
    /// Whether the cluster was created before `version`, which must be 15 or later.
    pub fn predates(&self, version: u32) -> bool {
        (1..version).contains(&self.origin.as_ref().map_or(self.cluster_version, |origin| origin.version))
    }

    /// Records an upgrade or a restore from the version `before`, which is 0 for a new cluster.
    pub(crate) fn record_origin(&mut self, before: u32) {
        if self.cluster_version >= TRAFFIC_SINCE && (1..self.cluster_version).contains(&before) {
            self.origin.get_or_insert_with(|| Arc::new(Origin { version: before }));
        }
    }
}
