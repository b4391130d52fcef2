//! Launches of child jobs. The command only names the parent job, which is copied during apply, so the log entry is small whatever the
//! job's size.

use crate::{State, command::Refusal};
use floe_model::{Job, JobKey, StringMap, Timestamp, job::JobChildrenSummary};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of unfinished children per job.
pub const MAX_ACTIVE_CHILDREN: i64 = 25_000;

/// A request to launch a child of `parent`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LaunchChild {
    /// The periodic or parameterized job.
    pub parent: JobKey,
    /// The reason for the launch.
    pub cause: LaunchCause,
}

/// Why a child is launched.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum LaunchCause {
    /// A scheduled launch is due. Repeating the command changes nothing.
    Schedule {
        /// The scheduled time.
        time: Timestamp,
        /// The parent's job modify index when the time was computed.
        job_modify_index: u64,
    },
    /// A user runs a periodic job now.
    Force,
    /// A user dispatches a parameterized job.
    Dispatch(Dispatch),
}

/// The arguments of a dispatch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Dispatch {
    /// The payload in base64.
    pub payload: Option<String>,
    /// Merged into the job's metadata.
    pub meta: StringMap,
    /// Inserted into the child's ID.
    pub id_prefix: String,
    /// Overrides the parent's priority.
    pub priority: Option<i64>,
    /// If a child with this token already exists, it is returned and no new child is launched.
    pub idempotency_token: String,
}

/// A periodic job's last handled launch time. Stored separately from the child job, which may be garbage-collected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeriodicLaunch {
    /// The periodic job.
    pub job: JobKey,
    /// The scheduled time.
    pub time: Timestamp,
    /// The index of the entry that handled it.
    pub modify_index: u64,
    /// The last launch time that had been handled when the leader's clock jumped back. Kept until the clock catches up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rewound_from: Option<Timestamp>,
}

/// Why no child was launched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LaunchRefusal {
    /// The job's type or state, or the dispatch arguments, do not allow the launch.
    #[error("cannot launch job {:?}: {reason}", job.id)]
    Invalid {
        /// The parent.
        job: JobKey,
        /// The cause.
        reason: String,
    },
    /// The parent is at [`MAX_ACTIVE_CHILDREN`].
    #[error("job {:?} already has {MAX_ACTIVE_CHILDREN} unfinished children: retry when some have finished", .0.id)]
    TooManyChildren(JobKey),
}

impl State {
    /// Counts a job's stored children by status.
    pub fn children_summary(&self, parent: &JobKey) -> JobChildrenSummary {
        self.derived.children(parent).map(|children| children.counts.clone()).unwrap_or_default()
    }

    /// The child that was dispatched with this idempotency token.
    pub fn dispatched_with(&self, parent: &JobKey, token: &str) -> Option<&Arc<Job>> {
        self.job(self.derived.children(parent)?.by_token.get(token)?)
    }

    /// The last launch time that was handled for a periodic job, or the job's submit time if none has been handled for this version.
    pub fn last_launch_time(&self, job: &Job) -> Timestamp {
        let last = self.periodic_launches.get(&job.key()).filter(|last| last.modify_index > job.job_modify_index);
        last.map_or(Timestamp(job.submit_time), |last| last.time)
    }

    /// The last launch time that was handled before the clock jumped back, so that it is not launched twice. See
    /// [`PeriodicLaunch::rewound_from`].
    pub fn rewound_from(&self, job: &JobKey) -> Option<Timestamp> {
        self.periodic_launches.get(job)?.rewound_from
    }

    /// Checks a launch and returns the parent.
    ///
    /// # Errors
    /// When the parent is missing, stopped, of another kind or at its limit, or rejects the arguments.
    pub fn check_launch(&self, LaunchChild { parent: key, cause }: &LaunchChild) -> Result<&Arc<Job>, Refusal> {
        let parent = self.job(key).ok_or_else(|| Refusal::JobNotFound(key.clone()))?;
        let invalid = |reason: &str| Refusal::from(LaunchRefusal::Invalid { job: key.clone(), reason: reason.to_owned() });
        if parent.stop {
            return Err(invalid("it is stopped"));
        }
        match (cause, parent.parameterized_job.as_ref().filter(|_| !parent.dispatched)) {
            (LaunchCause::Dispatch(dispatch), Some(config)) => {
                config.check(dispatch.payload.is_some(), &dispatch.meta).map_err(|reason| invalid(&reason))?;
                if self.dispatched_with(key, &dispatch.idempotency_token).is_some() {
                    return Ok(parent);
                }
            }
            (LaunchCause::Dispatch(_), None) => return Err(invalid("it is not a parameterized job")),
            (_, Some(_)) => return Err(invalid("it is parameterized; dispatch it")),
            (_, None) if parent.periodic.is_none() => return Err(invalid("it is not a periodic job")),
            (_, None) => {}
        }
        let children = self.children_summary(key);
        if children.pending + children.running >= MAX_ACTIVE_CHILDREN {
            return Err(LaunchRefusal::TooManyChildren(key.clone()).into());
        }
        Ok(parent)
    }
}
