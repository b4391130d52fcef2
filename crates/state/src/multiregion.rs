//! This region's part of a multiregion rollout.
//!
//! | status | becomes | when |
//! |---|---|---|
//! | pending | initializing | [`RegionStep::Start`] |
//! | initializing | running | the scheduler's plan fills in the groups |
//! | running | blocked | all groups are healthy |
//! | blocked | successful | [`RegionStep::Unblock`] |
//! | any of these | failed | a local failure, or [`RegionStep::Fail`] |

use crate::State;
use floe_model::{Deployment, Job};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A change to a multiregion deployment that follows from the other regions' progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionStep {
    /// Starts a pending deployment.
    Start,
    /// Sets the description of a pending or blocked deployment.
    Wait(String),
    /// Marks a blocked deployment as successful.
    Unblock,
    /// Fails the deployment, because it failed in the named region.
    Fail(String),
}

impl State {
    /// The multiregion deployment of this version of the job.
    pub fn multiregion_deployment(&self, job: &Job) -> Option<&Arc<Deployment>> {
        job.rollout_id()?;
        let version = (job.create_index, job.version);
        self.deployments_of_job(&job.key()).find(|d| d.is_multiregion && (d.job_create_index, d.job_version) == version)
    }

    /// Whether the region must stay on the job's earlier version, because the rollout has not reached it.
    pub fn awaits_region_turn(&self, job: &Job) -> bool {
        self.multiregion_deployment(job).is_some_and(|deployment| deployment.is_unstarted())
    }
}
