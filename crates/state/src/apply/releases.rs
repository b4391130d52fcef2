//! Applies the steps of releases.

use super::writer::Writer;
use crate::{
    command::{Command, Outcome, Refusal, RegisterJob},
    releases::{ReleaseChange, ReleaseStep},
    volume_operations::DataRefusal,
};
use floe_model::{
    Job, JobId, JobStatus,
    change::spec_changed,
    data_step::{DataStatus, DataStep},
    deployment::DeploymentStatus,
    release::{JobRelease, Release, ReleaseJob, ReleaseStatus, StepStatus},
};

impl Writer<'_> {
    pub(super) fn change_release(&mut self, change: &ReleaseChange) -> Result<Outcome, Refusal> {
        let ReleaseChange { namespace, app, check_index, steps } = change;
        self.state.require_namespace(namespace)?;
        let mut latest = self.state.latest_release(namespace, app).map(|row| (**row).clone());
        if latest.as_ref().map_or(0, |release| release.modify_index) != *check_index {
            return Err(Refusal::ReleaseChanged(app.clone()));
        }
        for step in steps {
            if let ReleaseStep::Create(new) = step {
                let previous = latest.replace(Release { create_time: self.now, ..(**new).clone() });
                previous.into_iter().for_each(|previous| self.put(previous));
            } else if let ReleaseStep::Forget(position, command) = step {
                latest = latest.and_then(|release| self.forget(release, *position, command));
            } else if let Some(release) = &mut latest {
                self.release_step(release, step);
            }
        }
        latest.into_iter().for_each(|release| self.put(release));
        Ok(Outcome::Done)
    }

    fn release_step(&mut self, release: &mut Release, step: &ReleaseStep) {
        match step {
            ReleaseStep::Submit(id, awaited) if !release.jobs.iter().any(|job| job.status.is_failure()) => {
                let submitted = self.submit_for_release(release, id, awaited);
                fail_if_refused(release, id, submitted);
            }
            ReleaseStep::Create(_) | ReleaseStep::Submit(..) | ReleaseStep::Forget(..) => {}
            ReleaseStep::Data(position, new) => {
                let Some(old) = release.steps.get_mut(*position) else { return };
                let start_index =
                    if old.status == DataStatus::Waiting && new.status == DataStatus::Running { self.index } else { old.start_index };
                *old = DataStep::clone(new);
                (old.start_index, old.modify_time) = (start_index, self.now);
            }
            ReleaseStep::Run(position, command) => {
                if let Some(step) = release.steps.get_mut(*position) {
                    self.run_for_step(step, command);
                }
            }
            ReleaseStep::Describe(app) => self.describe_app(app),
            ReleaseStep::Adopt(id) => self.join_release(release, id, &[]),
            ReleaseStep::Stop(id) => {
                if self.state.job(&release.job_key(id)).is_some_and(|job| !job.stop) {
                    let stopped = self.deregister_job(&release.job_key(id), false, false);
                    fail_if_refused(release, id, stopped);
                }
            }
            ReleaseStep::FailDeployment(id, reason) => {
                if let Some(active) = self.state.latest_deployment(&release.job_key(id)).filter(|d| d.is_active()).cloned() {
                    let failed = self.update_deployment(&active.id, DeploymentStatus::Failed, reason);
                    fail_if_refused(release, id, failed);
                }
            }
            ReleaseStep::Progress(id, status, text) => edit(release, id, |job| (job.status, job.description) = (*status, text.clone())),
            ReleaseStep::BackedUp(volume, snapshot) => {
                let backups = release.backups.iter_mut().filter(|backup| backup.volume == *volume);
                backups.for_each(|backup| backup.snapshot_id.clone_from(snapshot));
            }
            ReleaseStep::End(status, text) => (release.status, release.description, release.end_time) = (*status, text.clone(), self.now),
            ReleaseStep::Expire(number) => {
                if let Some(old) = self.state.release(&release.namespace, &release.app, *number) {
                    let mut expired = Release { is_expired: true, ..(**old).clone() };
                    expired.drop_specs();
                    self.put(expired);
                }
            }
            ReleaseStep::Remove(number) => drop(self.remove::<Release>(&(release.namespace.clone(), release.app.clone(), *number))),
        }
    }

    fn run_for_step(&mut self, step: &mut DataStep, command: &Command) {
        match self.run(command) {
            Ok(Outcome::Id(id)) if matches!(command, Command::VolumeData(_)) => step.operation_id = id,
            Ok(_) => {}
            // A scheduled backup has started since the leader looked.
            Err(Refusal::VolumeData(DataRefusal::Busy { .. })) if step.status == DataStatus::Running => step.status = DataStatus::Waiting,
            // The operation has taken effect since then, so its undo deletes the volume.
            Err(Refusal::VolumeData(DataRefusal::Stale(_))) if !step.operation_id.is_empty() => {}
            Err(refusal) => *step = step.with_status(DataStatus::Failed, refusal.to_string()),
        }
    }

    /// Returns the release if it stays. An app with a running release cannot be deleted.
    fn forget(&mut self, mut release: Release, position: usize, command: &Command) -> Option<Release> {
        let step = release.steps.get_mut(position);
        if step.as_ref().is_none_or(|step| step.status == DataStatus::Failed) {
            return Some(release);
        }
        (release.status, release.end_time) = (ReleaseStatus::Failed, self.now);
        self.put(release.clone());
        let refusal = self.run(command).err()?;
        let step = release.steps.get_mut(position)?;
        *step = step.with_status(DataStatus::Failed, refusal.to_string());
        release.description = format!("failed to {}: {refusal}", step.purpose());
        Some(release)
    }

    fn submit_for_release(&mut self, release: &mut Release, id: &JobId, awaited: &[JobId]) -> Result<(), Refusal> {
        let found = release.job(id.as_str()).and_then(|job| Some((job.spec.clone()?, job.is_migration())));
        let (spec, is_migration) = found.ok_or_else(|| Refusal::JobNotFound(release.job_key(id)))?;
        let request = RegisterJob { job: Box::new(spec), submission: release.submission.clone(), enforce_index: None, eval_priority: None };
        let is_retry = self.state.job(&release.job_key(id)).is_some_and(|old| self.state.has_failed_deployment(old));
        if let Outcome::Job { eval_id, .. } = self.register_version(&request, is_migration || is_retry)? {
            edit(release, id, |job| {
                (job.status, job.description) = (StepStatus::Running, String::new());
                (job.eval_id, job.submit_index, job.submit_time) = (eval_id, self.index, self.now);
            });
        }
        self.join_release(release, id, awaited);
        Ok(())
    }

    /// Marks the job's current version as that of the release. This restarts nothing.
    fn join_release(&mut self, release: &mut Release, id: &JobId, awaited: &[JobId]) {
        let Some(stored) = self.state.job(&release.job_key(id)) else { return };
        let is_migration = release.job(id.as_str()).is_some_and(ReleaseJob::is_migration);
        let mark = JobRelease { app: release.app.clone(), number: release.number, is_migration, awaited: awaited.to_vec() };
        let joined = self.put_job(Job { release: Some(mark), ..(**stored).clone() });
        self.record_app_data(release, &joined);
        edit(release, id, |job| job.version = Some(joined.version));
    }

    /// Keeps a job in its app when a version is registered outside a release.
    pub(super) fn stay_in_app(&self, job: &mut Job, old: &Job) {
        let Some(mark) = &old.release else { return };
        let awaited = match job.release.take() {
            Some(reverted) => reverted.awaited,
            // A stopped version that is started again has had its migrations, unless they are about to run again too.
            None if old.stop && !spec_changed(&Job { stop: false, ..old.clone() }, job) => {
                let is_idle = |id: &&JobId| self.state.sibling_job(old, id.as_str()).is_none_or(|other| other.status == JobStatus::Dead);
                mark.awaited.iter().filter(is_idle).cloned().collect()
            }
            None => Vec::new(),
        };
        job.release = Some(JobRelease { app: mark.app.clone(), number: 0, is_migration: mark.is_migration && job.runs_once(), awaited });
    }
}

fn edit(release: &mut Release, id: &JobId, change: impl FnOnce(&mut ReleaseJob)) {
    if let Some(job) = release.jobs.iter_mut().find(|job| job.id == *id) {
        change(job);
    }
}

fn fail_if_refused<T>(release: &mut Release, id: &JobId, result: Result<T, Refusal>) {
    if let Err(refusal) = result {
        edit(release, id, |job| (job.status, job.description) = (StepStatus::Failed, refusal.to_string()));
    }
}
