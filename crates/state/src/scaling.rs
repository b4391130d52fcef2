//! The counts of groups: how they are changed without registering their job anew, and what became of them.
//!
//! A count that is scaled belongs to whoever scales it. So it makes no new version of the job, and a job that is registered again keeps it,
//! until it was stopped.

use crate::State;
use floe_model::{JobKey, Timestamp, Value, scaling::JobScalingEvents};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// From this version of commands on, counts are scaled.
pub const SCALING: u32 = 11;

/// See [`crate::Command::ScaleJob`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScaleJob {
    /// The job.
    pub key: JobKey,
    /// Its group.
    pub group: String,
    /// How many there are to be; nothing notes only what is said.
    pub count: Option<i64>,
    /// Why.
    pub message: String,
    /// What is said is what went wrong.
    pub error: bool,
    /// Whatever else is to be remembered.
    pub meta: BTreeMap<String, Value>,
    /// Refuse unless the job's modify index is this.
    pub enforce_index: Option<u64>,
}

/// Why a count stays.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ScalingRefusal {
    /// No such group.
    #[error("task group {group:?} does not exist in job {job:?}")]
    NoGroup {
        /// The job.
        job: String,
        /// The group.
        group: String,
    },
    /// Nothing of it runs.
    #[error("job {0:?} is stopped: run it first")]
    Stopped(String),
    /// Each node runs one.
    #[error("job {0:?} runs once on each node: it has no count")]
    System(String),
    /// Less than the group's policy allows.
    #[error("group count was less than scaling policy minimum: {count} < {min}")]
    BelowMinimum {
        /// What was wanted.
        count: i64,
        /// The least.
        min: i64,
    },
    /// More than the group's policy allows.
    #[error("group count was greater than scaling policy maximum: {count} > {max}")]
    AboveMaximum {
        /// What was wanted.
        count: i64,
        /// The most.
        max: i64,
    },
    /// The deployment counts what it has to bring.
    #[error("job scaling blocked due to active deployment: wait until it finishes (floe job status {0})")]
    Deployment(String),
}

impl State {
    /// What became of the counts of a job's groups, if anybody scaled one.
    pub fn scaling_events(&self, key: &JobKey) -> Option<&Arc<JobScalingEvents>> {
        self.scaling_events.get(key)
    }

    /// When the count of this group was last changed by somebody who scaled it.
    pub fn last_scaled(&self, key: &JobKey, group: &str) -> Option<Timestamp> {
        self.scaling_events(key)?.last_scaled.get(group).copied()
    }
}
