//! Task group scaling: count changes without resubmitting the job, and the resulting scaling events.
//!
//! A scaled count is owned by the caller that scales it. Scaling therefore creates no new job version, and a resubmitted job keeps the
//! scaled count unless it was stopped.

use crate::State;
use floe_model::{JobKey, Timestamp, Value, scaling::JobScalingEvents};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// See [`crate::Command::ScaleJob`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScaleJob {
    /// The job.
    pub key: JobKey,
    /// The task group.
    pub group: String,
    /// The new count; `None` only records an event.
    pub count: Option<i64>,
    /// The event's message.
    pub message: String,
    /// Whether the message describes an error.
    pub error: bool,
    /// Arbitrary metadata for the event.
    pub meta: BTreeMap<String, Value>,
    /// Refuse unless the job has this modify index.
    pub enforce_index: Option<u64>,
}

/// Why a scaling request was refused.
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
    /// The job is stopped.
    #[error("job {0:?} is stopped: run it first")]
    Stopped(String),
    /// A system job runs at most once per node.
    #[error("jobs of type \"system\" can only be scaled between 0 and 1 (from cluster version 14): job {0:?} runs once on each node")]
    System(String),
    /// The count is below the scaling policy's minimum.
    #[error("group count was less than scaling policy minimum: {count} < {min}")]
    BelowMinimum {
        /// The requested count.
        count: i64,
        /// The minimum.
        min: i64,
    },
    /// The count is above the scaling policy's maximum.
    #[error("group count was greater than scaling policy maximum: {count} > {max}")]
    AboveMaximum {
        /// The requested count.
        count: i64,
        /// The maximum.
        max: i64,
    },
    /// The job has an active deployment, which is based on the current count.
    #[error("job scaling blocked due to active deployment: wait until it finishes (floe job status {0})")]
    Deployment(String),
}

impl State {
    /// A job's scaling events, if it has any.
    pub fn scaling_events(&self, key: &JobKey) -> Option<&Arc<JobScalingEvents>> {
        self.scaling_events.get(key)
    }

    /// When this group's count was last changed by a scaling request.
    pub fn last_scaled(&self, key: &JobKey, group: &str) -> Option<Timestamp> {
        self.scaling_events(key)?.last_scaled.get(group).copied()
    }
}
