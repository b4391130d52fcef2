//! The cluster version that a cluster came from, and the old behaviours that it and its jobs keep because of that.

use crate::State;
use floe_model::{
    Job,
    behaviour::{Behaviour, Scope},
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
    /// Whether the cluster as a whole has the old behaviour. It has none that belongs to a job or a script.
    pub fn keeps_old(&self, behaviour: Behaviour) -> bool {
        match behaviour.scope() {
            Scope::Format => behaviour.is_old_at(self.cluster_version),
            Scope::Cluster => behaviour.is_old_at(self.origin.as_ref().map_or(self.cluster_version, |origin| origin.version)),
            _ => false,
        }
    }

    /// Whether the job has an old behaviour of [`Scope::Job`].
    pub fn job_keeps_old(&self, job: &Job, behaviour: Behaviour) -> bool {
        match behaviour {
            // Clients need this one, and have no state, so admission writes it into each group.
            Behaviour::TaskDefaults => job.task_groups.iter().any(|group| !group.nomad_defaults),
            _ => behaviour.scope() == Scope::Job && !self.is_new_job(job),
        }
    }

    /// Whether the job was created at [`ALARMS_SINCE`] or later, and so has that version's defaults.
    fn is_new_job(&self, job: &Job) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A row outside these bounds needs more in [`Origin`] first.
    #[test]
    fn the_origin_can_decide_every_row() {
        for &row in Behaviour::ALL {
            match row.scope() {
                Scope::Cluster => assert!(row.since() >= TRAFFIC_SINCE, "{row:?}"),
                Scope::Job if row != Behaviour::TaskDefaults => assert_eq!(row.since(), ALARMS_SINCE, "{row:?}"),
                _ => {}
            }
        }
    }
}
