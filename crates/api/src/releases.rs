//! The requests and responses of the routes for releases.

use crate::types::JobPlanResponse;
use floe_model::{Job, JobId, job::JobSubmission, release::Release, wire};

/// Maximum number of jobs in a release.
pub const MAX_RELEASE_JOBS: usize = 200;

wire! {
    /// The jobs to release, in the request's namespace.
    pub struct ReleaseRequest {
        /// The default is the app that the jobs belong to, or else the ID of the main job.
        "App" app: String,
        "Jobs" jobs: Vec<Job>,
        "Submission" submission: Option<JobSubmission>,
        "Commit" commit: String,
        "Person" person: String,
        "PreserveCounts" preserve_counts: bool,
        /// Stops the app's jobs that are in neither `Jobs` nor `Keep`.
        "Prune" prune: bool,
        /// Jobs that are left out on purpose.
        "Keep" keep: Vec<JobId>,
        /// Backs up the app's volumes first.
        "Backup" backup: bool,
        /// Runs the migrations even if they are unchanged, or their last result is unknown.
        "Migrate" migrate: bool,
        /// If the app's last deploy had the same jobs and did not succeed, returns that release instead of trying again. A migration
        /// that never started is tried again.
        "NoRetry" no_retry: bool,
    }

    /// Rolls an app back, or repeats its last deploy.
    pub struct RepeatRequest {
        /// The release to restore or repeat. The default is the last good release, or the last deploy.
        "Number" number: u64,
        "Person" person: String,
        /// Returns the new release instead of starting it.
        "DryRun" dry_run: bool,
    }

    /// A release that was started or planned.
    pub struct ReleaseResponse {
        "Release" release: Release,
        /// Whether this is an earlier release with the same jobs, and no new one was made.
        "Existing" is_existing: bool,
        "Warnings" warnings: Vec<String>,
        /// In a plan or a dry run, what each submitted job would change once its turn has come.
        "Plans" plans: std::collections::BTreeMap<String, JobPlanResponse>,
        /// In a plan, whether the servers would carry out what `upgrade`, `from` and `create_volumes` ask for. Earlier ones ignore those.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        "RunsSteps" runs_steps: bool,
        /// In a review, the variables that the jobs' `secret` blocks name and that do not exist, with the keys that they use.
        #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
        "MissingVariables" missing_variables: std::collections::BTreeMap<String, Vec<String>>,
        /// In a plan, the existing volumes that the jobs write. The release lists the new ones.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Volumes" volumes: Vec<floe_model::volume_operation::VolumeRef>,
    }
}
