//! Releases: the jobs of one app, which are migrated, rolled out and rolled back together.

use crate::{
    EvalId, Job, JobId, JobKey, JobType, Namespace, Nanos, Timestamp,
    change::spec_changed,
    data_step::{DataAction, DataStatus, DataStep},
    dependency::{Condition, Dependency},
    job::JobSubmission,
    service::ingress::claimed_hostnames,
    volume_operation::VolumeRef,
};

/// Maximum length of an app's name, in bytes.
pub const MAX_APP_BYTES: usize = 64;
/// The default `max_run_duration` of a new migration.
pub const MIGRATION_TIME_LIMIT: Nanos = Nanos::from_hours(1);
/// With an app's name, the path of the variable that all its jobs may read.
pub const APP_VARIABLE_PREFIX: &str = "nomad/apps/";

string_enum! {
    /// Whether a release is in progress, or how it ended.
    pub enum ReleaseStatus {
        Running = "running", Successful = "successful", Failed = "failed", Cancelled = "cancelled", Superseded = "superseded",
    }
    /// What a release does with a job. `keep` leaves it alone, and records it for a later rollback.
    pub enum ReleaseAction { Run = "run", Migrate = "migrate", Stop = "stop", Keep = "keep" }
    /// How far a release is with one job or backup. A migration is `unknown` if its node failed while it may have been running.
    pub enum StepStatus {
        Waiting = "waiting",
        Running = "running",
        Unplaced = "unplaced",
        Complete = "complete",
        Skipped = "skipped",
        Failed = "failed",
        Unknown = "unknown",
    }
}

wire! {
    /// One deploy or rollback of an app.
    pub struct Release {
        "Namespace" namespace: Namespace,
        "App" app: String,
        /// Counts from 1 in each app.
        "Number" number: u64,
        /// The release that this one rolls back to; 0 for a deploy.
        "Restores" restores: u64,
        "Commit" commit: String,
        /// Who made the release, as the caller states it.
        "Person" person: String,
        /// The name of the caller's ACL token, or its accessor ID.
        "Token" token: String,
        "Status" status: ReleaseStatus,
        "StatusDescription" description: String,
        /// Each job follows those that it depends on.
        "Jobs" jobs: Vec<ReleaseJob>,
        /// The backups that are made before anything changes.
        "Backups" backups: Vec<ReleaseBackup>,
        /// What it does to the app's data, in order.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "Steps" steps: Vec<DataStep>,
        /// The nodes that it has chosen for the app's new volumes.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        "NewVolumes" new_volumes: Vec<VolumeRef>,
        /// Where ingress serves the app.
        "URLs" urls: Vec<String>,
        /// Whether the job specifications have been dropped, so that no rollback to this release is possible.
        "Expired" is_expired: bool,
        /// Stored, but left out of responses.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Submission" submission: Option<JobSubmission>,
        "CreateTime" create_time: Timestamp,
        "EndTime" end_time: Timestamp,
        "CreateIndex" create_index: u64,
        "ModifyIndex" modify_index: u64,
    }

    /// A job of a release.
    pub struct ReleaseJob {
        "ID" id: JobId,
        "Action" action: ReleaseAction,
        "Status" status: StepStatus,
        /// Why it waits, or why it failed.
        "StatusDescription" description: String,
        /// The job's version, once it is submitted.
        "Version" version: Option<u64>,
        "EvalID" eval_id: EvalId,
        "SubmitIndex" submit_index: u64,
        "SubmitTime" submit_time: Timestamp,
        /// Stored, but left out of responses.
        #[serde(skip_serializing_if = "Option::is_none")]
        "Job" spec: Option<Job>,
    }

    /// The backup of one volume before a release.
    pub struct ReleaseBackup {
        "Volume" volume: VolumeRef,
        /// Empty until the backup is complete.
        "SnapshotID" snapshot_id: String,
    }

    /// What a job version knows of its app.
    pub struct JobRelease {
        /// Empty if the job was never part of a release.
        "App" app: String,
        /// The latest release that has this version; 0 if the version was submitted by itself.
        "Number" number: u64,
        "Migration" is_migration: bool,
        /// The migrations that have run for this version. It never waits for them again, whatever their later versions do.
        "Awaited" awaited: Vec<JobId>,
    }
}

impl StepStatus {
    /// Whether the job is submitted, and has no result yet.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Running | Self::Unplaced)
    }
    /// Whether the release can go on after it.
    pub fn is_done(self) -> bool {
        matches!(self, Self::Complete | Self::Skipped)
    }
    /// Whether it fails the release.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Unknown)
    }
}

impl ReleaseJob {
    /// Whether the job is a migration.
    pub fn is_migration(&self) -> bool {
        self.action == ReleaseAction::Migrate
    }
}

impl Release {
    /// The row's key.
    pub fn key(&self) -> (Namespace, String, u64) {
        (self.namespace.clone(), self.app.clone(), self.number)
    }

    /// The key of one of the release's jobs.
    pub fn job_key(&self, id: &JobId) -> JobKey {
        JobKey { namespace: self.namespace.clone(), id: id.clone() }
    }

    /// The job with this ID.
    pub fn job(&self, id: &str) -> Option<&ReleaseJob> {
        self.jobs.iter().find(|job| job.id == id)
    }

    /// Whether the servers are still carrying the release out.
    pub fn is_running(&self) -> bool {
        self.status == ReleaseStatus::Running
    }

    /// The specifications of the jobs that the app has after this release.
    pub fn specs(&self) -> impl Iterator<Item = &Job> {
        self.jobs.iter().filter_map(|job| job.spec.as_ref())
    }

    /// Whether the release removes its app.
    pub fn is_removal(&self) -> bool {
        self.jobs.iter().all(|job| job.action == ReleaseAction::Stop)
    }

    /// The host names of the URLs.
    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        self.urls.iter().filter_map(|url| url.split('/').nth(2))
    }

    /// Whether both releases leave the app with the same jobs.
    pub fn has_same_jobs(&self, other: &Self) -> bool {
        let is_in_other = |own: &Job| other.specs().any(|job| job.id == own.id && !spec_changed(own, job));
        self.specs().count() == other.specs().count() && self.specs().all(is_in_other)
    }

    /// Drops the job specifications and their source.
    pub fn drop_specs(&mut self) {
        self.submission = None;
        self.jobs.iter_mut().for_each(|job| job.spec = None);
        self.steps.iter_mut().for_each(|step| (step.operation, step.jobs) = (None, Vec::new()));
    }

    /// The first step with this action.
    pub fn step(&self, action: DataAction) -> Option<&DataStep> {
        self.steps.iter().find(|step| step.action == action)
    }

    /// Whether the data is ready for the jobs.
    pub fn is_prepared(&self) -> bool {
        self.steps.iter().filter(|step| step.is_preparation()).all(DataStep::is_done)
    }

    /// Whether it has ended, and a volume that it made is still being deleted.
    pub fn is_undoing(&self) -> bool {
        self.steps.iter().any(|step| step.status == DataStatus::Undoing)
    }
}

impl Job {
    /// The app that the job belongs to.
    pub fn app(&self) -> Option<&str> {
        self.release.as_ref().map(|release| release.app.as_str()).filter(|app| !app.is_empty())
    }

    /// The apps whose variables the job's `secret` blocks and templates name.
    pub fn named_apps(&self) -> impl Iterator<Item = &str> {
        let tasks = self.task_groups.iter().flat_map(|group| &group.tasks);
        let texts = tasks.flat_map(|task| task.secrets.iter().map(|s| &s.path).chain(task.templates.iter().map(|t| &t.embedded_tmpl)));
        let paths = texts.flat_map(|text| text.split(APP_VARIABLE_PREFIX).skip(1));
        paths.filter_map(|rest| rest.split(|c| !is_app_character(c)).next()).filter(|name| !name.is_empty())
    }

    /// Whether a release has made the job a migration.
    pub fn is_migration(&self) -> bool {
        self.release.as_ref().is_some_and(|release| release.is_migration)
    }

    /// Whether each version of the job runs once, as soon as it is registered.
    pub fn runs_once(&self) -> bool {
        self.job_type.is_batch() && !self.is_template()
    }

    /// The `depends_on` blocks that name another job.
    pub fn job_dependencies(&self) -> impl Iterator<Item = &Dependency> {
        let all = self.task_groups.iter().flat_map(|group| &group.depends_on);
        all.filter(|dependency| !dependency.job.is_empty() && self.id != *dependency.job)
    }

    /// Whether `other` is a batch job that must complete before this job starts.
    pub fn awaits_completion_of(&self, other: &Job) -> bool {
        let is_awaited = |dependency: &Dependency| other.id == *dependency.job && dependency.condition_for(other) == Condition::Complete;
        other.job_type == JobType::Batch && other.runs_once() && !other.stop && self.job_dependencies().any(is_awaited)
    }
}

fn is_app_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_".contains(c)
}

/// Validates an app's name, which is also part of a variable's path.
///
/// # Errors
/// If it is empty, too long, or has other characters than letters, digits, `-` and `_`.
pub fn check_app(name: &str) -> Result<(), String> {
    let is_valid = (1..=MAX_APP_BYTES).contains(&name.len()) && name.chars().all(is_app_character);
    is_valid.then_some(()).ok_or_else(|| format!("an app's name has 1 to {MAX_APP_BYTES} letters, digits, '-' or '_'"))
}

/// The job that stands for an app: preferably a service with a host name, on which no other job depends.
pub fn main_job(jobs: &[Job]) -> Option<&Job> {
    let is_needed = |job: &Job| jobs.iter().flat_map(Job::job_dependencies).any(|dependency| job.id == *dependency.job);
    jobs.iter().min_by_key(|job| (claimed_hostnames(job).next().is_none(), job.job_type.is_batch(), is_needed(job), &job.id))
}

/// The name of a new app whose main job has this ID.
pub fn app_name(job: &JobId) -> String {
    job.as_str().chars().map(|c| if is_app_character(c) { c } else { '-' }).take(MAX_APP_BYTES).collect()
}

/// Puts each job after those that it depends on. Submitted earlier, it would see their old versions as healthy and not wait.
pub fn dependencies_first(mut jobs: Vec<Job>) -> Vec<Job> {
    let mut ordered = Vec::with_capacity(jobs.len());
    while !jobs.is_empty() {
        // In a cycle no job is ready. The scheduler decides whether its groups can start.
        let ready = jobs.iter().position(|job| !jobs.iter().any(|other| depends_on(job, other)));
        ordered.push(jobs.remove(ready.unwrap_or(0)));
    }
    ordered
}

/// Whether a group of `job` waits for `other`. Either may still lack its namespace.
pub fn depends_on(job: &Job, other: &Job) -> bool {
    let may_share_namespace = job.namespace == other.namespace || job.namespace.is_empty() || other.namespace.is_empty();
    may_share_namespace && job.job_dependencies().any(|dependency| other.id == *dependency.job)
}
