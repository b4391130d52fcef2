//! Releases. `floe_control::releases` decides their steps, and apply only carries them out.

use crate::{Command, State};
use floe_model::{
    Job, JobId, Namespace,
    data_step::DataStep,
    data_volume::DataVolume,
    release::{Release, ReleaseStatus, StepStatus},
    volume_operation::VolumeRef,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Steps that are applied in one entry, each to the app's latest release.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReleaseChange {
    /// The app's namespace.
    pub namespace: Namespace,
    /// The app.
    pub app: String,
    /// The modify index of the latest release when the steps were decided; 0 if there was none.
    pub check_index: u64,
    /// The steps.
    pub steps: Vec<ReleaseStep>,
}

/// One step of a [`ReleaseChange`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ReleaseStep {
    /// Adds a release, which becomes the latest.
    Create(Box<Release>),
    /// Registers a job, with the migrations that have run for it. A migration always gets a new version. If the job is refused, it fails,
    /// and no later step of the change submits another.
    Submit(JobId, Vec<JobId>),
    /// Makes a registered migration part of the release, without running it.
    Adopt(JobId),
    /// Stops a job.
    Stop(JobId),
    /// Fails a job's active deployment, for this reason.
    FailDeployment(JobId, String),
    /// Sets a job's status and its description.
    Progress(JobId, StepStatus, String),
    /// Records the ID of a volume's backup.
    BackedUp(VolumeRef, String),
    /// Ends the release.
    End(ReleaseStatus, String),
    /// Drops the job specifications of the release with this number.
    Expire(u64),
    /// Removes the release with this number.
    Remove(u64),
    /// Writes the app's source, data and broken releases.
    Describe(Box<crate::apps::App>),
    /// Replaces the data step at this position.
    Data(usize, Box<DataStep>),
    /// Applies a command for the data step at this position. If it is refused, that step fails, or waits if its volume is busy.
    Run(usize, Box<Command>),
    /// Ends the release, and applies the command that deletes it. If that is refused, the release and its step at this position fail.
    Forget(usize, Box<Command>),
}

impl ReleaseChange {}

impl From<ReleaseChange> for Command {
    fn from(change: ReleaseChange) -> Self {
        Command::Release(Box::new(change))
    }
}

impl State {
    /// All releases, in order of namespace, app and number.
    pub fn releases(&self) -> impl Iterator<Item = &Arc<Release>> {
        self.releases.values()
    }

    /// An app's releases, newest first.
    pub fn releases_of<'a>(&'a self, namespace: &Namespace, app: &str) -> impl Iterator<Item = &'a Arc<Release>> + use<'a> {
        let key = |number| (namespace.clone(), app.to_owned(), number);
        self.releases.range(key(0)..=key(u64::MAX)).map(|(_, row)| row).rev()
    }

    /// An app's latest release.
    pub fn latest_release(&self, namespace: &Namespace, app: &str) -> Option<&Arc<Release>> {
        self.releases_of(namespace, app).next()
    }

    /// The release with this number.
    pub fn release(&self, namespace: &Namespace, app: &str, number: u64) -> Option<&Arc<Release>> {
        self.releases.get(&(namespace.clone(), app.to_owned(), number))
    }

    /// Where a running release wants a new volume of the namespace.
    pub fn planned_volume(&self, namespace: &Namespace, volume: &DataVolume) -> Option<&VolumeRef> {
        let later = self.releases.range((namespace.clone(), String::new(), 0)..).map(|(_, row)| row);
        let running = later.take_while(|release| release.namespace == *namespace).filter(|release| release.is_running());
        running.flat_map(|release| &release.new_volumes).find(|planned| planned.is_named_by(volume))
    }

    /// The releases of the apps that still have a job, or are about to get one.
    pub fn releases_in_use(&self) -> impl Iterator<Item = &Arc<Release>> {
        let with_jobs = self.jobs().filter_map(|job| Some((&job.namespace, job.app()?)));
        let starting = self.releases().filter(|release| release.is_running()).map(|release| (&release.namespace, release.app.as_str()));
        let apps: std::collections::BTreeSet<_> = with_jobs.chain(starting).collect();
        self.releases().filter(move |release| apps.contains(&(&release.namespace, release.app.as_str())))
    }

    /// Whether the job's last change failed to roll out, or was cancelled. Any new version would try that change again.
    pub fn has_abandoned_change(&self, job: &Job) -> bool {
        let versions = self.job_versions(&job.key());
        let stable = versions.iter().filter(|version| version.stable).max_by_key(|version| version.version);
        self.has_failed_deployment(job) && stable.is_some_and(|stable| floe_model::change::spec_changed(stable, job))
    }
}
