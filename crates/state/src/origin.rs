//! The cluster version that a cluster came from. The row is part of the digest, so old logs must go on writing it.

use crate::State;
use crate::versions;
use floe_model::{DATA_SAFETY_SINCE, Job};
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
    /// Whether the purge of a periodic or parameterized job stops its runs. Earlier logs left those of a job from before [`ALARMS_SINCE`].
    pub(crate) fn purges_runs_of(&self, job: &Job) -> bool {
        let is_new = self.origin.as_ref().and_then(|origin| origin.last_old_job) < Some(job.create_index);
        self.cluster_version >= DATA_SAFETY_SINCE || (self.cluster_version >= versions::ALARMS_SINCE && is_new)
    }

    /// Records an upgrade or a restore from the version `before`, which is 0 for a new cluster.
    pub(crate) fn record_origin(&mut self, before: u32) {
        if self.cluster_version >= versions::TRAFFIC_SINCE && (1..self.cluster_version).contains(&before) {
            let mut origin = self.origin.as_deref().cloned().unwrap_or(Origin { version: before, last_old_job: None });
            if before < versions::ALARMS_SINCE && self.cluster_version >= versions::ALARMS_SINCE {
                origin.last_old_job = self.jobs().map(|job| job.create_index).max();
            }
            self.origin = Some(Arc::new(origin));
        }
    }
}
