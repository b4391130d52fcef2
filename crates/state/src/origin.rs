//! The cluster version that a cluster came from, for defaults that apply only to new clusters.

use crate::State;
use floe_model::{
    Job,
    traffic::{ALARMS_SINCE, TRAFFIC_SINCE},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Marks a cluster that was upgraded, or restored from the snapshot of an older one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The cluster was created at this version or before.
    version: u32,
    /// The create index of the newest job from before [`ALARMS_SINCE`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_old_job: Option<u64>,
}

impl State {
    /// Whether the cluster was created before `version`, which must be 15 or later.
    pub fn predates(&self, version: u32) -> bool {
        (1..version).contains(&self.origin.as_ref().map_or(self.cluster_version, |origin| origin.version))
    }

    /// Whether the job was created at [`ALARMS_SINCE`] or later, and so has that version's defaults.
    pub fn is_new_job(&self, job: &Job) -> bool {
        self.cluster_version >= ALARMS_SINCE && self.origin.as_ref().and_then(|origin| origin.last_old_job) < Some(job.create_index)
    }

    /// Records an upgrade or a restore from the version `before`, which is 0 for a new cluster.
    pub(crate) fn record_origin(&mut self, before: u32) {
        if self.cluster_version >= TRAFFIC_SINCE && (1..self.cluster_version).contains(&before) {
            let mut origin = self.origin.as_deref().cloned().unwrap_or(Origin { version: before, last_old_job: None });
            if before < ALARMS_SINCE && self.cluster_version >= ALARMS_SINCE {
                origin.last_old_job = self.jobs().map(|job| job.create_index).max();
            }
            self.origin = Some(Arc::new(origin));
        }
    }
}
