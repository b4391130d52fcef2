//! Requests and responses for child jobs and the scheduler's settings.

use floe_model::{EvalId, JobId, StringMap, scheduler_config::SchedulerConfig, wire};

wire! {
    /// Dispatches a parameterized job.
    pub struct JobDispatchRequest {
        "JobID" job_id: JobId,
        /// Base64.
        "Payload" payload: Option<String>,
        "Meta" meta: StringMap,
        "IdPrefixTemplate" id_prefix_template: String,
        /// 0 keeps the job's priority.
        "Priority" priority: i64,
    }

    /// The child job that a dispatch or a forced periodic launch created.
    pub struct JobDispatchResponse {
        "DispatchedJobID" dispatched_job_id: JobId,
        /// Empty if the child is periodic, or existed already.
        "EvalID" eval_id: EvalId,
        "EvalCreateIndex" eval_create_index: u64,
        "JobCreateIndex" job_create_index: u64,
        "Index" index: u64,
    }

    /// The schedule of a periodic job.
    pub struct PeriodicStatus {
        /// The next launch time according to the server's clock; null if no launch is scheduled.
        "NextLaunch" next_launch: Option<floe_model::Timestamp>,
    }

    /// The scheduler's settings.
    pub struct SchedulerConfigResponse {
        "SchedulerConfig" config: SchedulerConfig,
    }

    /// The result of changing the scheduler's settings.
    pub struct SchedulerUpdateResponse {
        /// False if the check-and-set index did not match.
        "Updated" updated: bool,
        "Index" index: u64,
    }
}

impl JobDispatchRequest {
    /// Creates a request with the given payload.
    pub fn with_payload(payload: &[u8]) -> Self {
        use base64::Engine;
        Self { payload: Some(base64::engine::general_purpose::STANDARD.encode(payload)), ..Self::default() }
    }
}
