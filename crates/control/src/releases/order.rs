//! Decides whose turn it is among the jobs of a release.

use floe_model::{
    AllocClientStatus, Allocation, Job, JobId,
    data_step::DataAction,
    release::{Release, ReleaseAction, ReleaseJob, StepStatus},
    service::ingress::claimed_hostnames,
    stage::written_volumes,
};
use floe_state::{State, releases::ReleaseStep};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn is_backed_up(release: &Release) -> bool {
    release.backups.iter().all(|backup| !backup.snapshot_id.is_empty())
}

/// Stops and submits the waiting jobs whose turn has come.
pub(super) fn due_steps(state: &State, release: &Release) -> Vec<ReleaseStep> {
    if !is_backed_up(release) || !release.is_prepared() || release.jobs.iter().all(|job| job.status != StepStatus::Waiting) {
        return Vec::new();
    }
    let order = Order { state, release, needs: release.jobs.iter().map(|job| (&job.id, needs(release, job))).collect() };
    let mut steps = Vec::new();
    for job in
        release.jobs.iter().filter(|job| job.status == StepStatus::Waiting && order.is_due(job) && !order.awaits_upgraded_database(job))
    {
        let id = || job.id.clone();
        if job.action == ReleaseAction::Stop {
            steps.extend([ReleaseStep::Progress(id(), StepStatus::Complete, String::new()), ReleaseStep::Stop(id())]);
        } else if let Some(reason) = migration_obstacle(state, release, job) {
            steps.extend((job.description != reason).then(|| ReleaseStep::Progress(id(), StepStatus::Waiting, reason.to_owned())));
        } else {
            steps.push(ReleaseStep::Submit(id(), job.spec.iter().flat_map(|spec| awaited(state, release, spec)).collect()));
        }
    }
    steps
}

/// Why a migration must wait although its turn has come.
fn migration_obstacle(state: &State, release: &Release, job: &ReleaseJob) -> Option<&'static str> {
    if !job.is_migration() {
        return None;
    }
    let is_live = |status| matches!(status, AllocClientStatus::Pending | AllocClientStatus::Running);
    if state.allocs_of_job(&release.job_key(&job.id)).any(|alloc| is_live(alloc.client_status)) {
        return Some("an earlier run has not ended");
    }
    let volumes = crate::apps::migrations::volumes(state, &release.app, job.spec.as_ref()?);
    volumes.iter().any(|volume| state.operation_on(volume).is_some()).then_some("a backup, restore or move of its data has not ended")
}

/// The migrations that `spec` need not wait for.
fn awaited(state: &State, release: &Release, spec: &Job) -> BTreeSet<JobId> {
    let has_run = |id: &JobId| match (release.job(id.as_str()), state.job(&release.job_key(id))) {
        (Some(own), _) if own.is_migration() => own.status.is_done(),
        (Some(own), _) if own.action == ReleaseAction::Run => false,
        (_, Some(job)) => job.runs_once() && (release.restores != 0 || state.has_completed(job)),
        (_, None) => release.restores != 0,
    };
    spec.job_dependencies().map(|dependency| JobId::new(&dependency.job)).filter(has_run).collect()
}

/// The jobs of the release that `job` depends on, directly or not.
pub(super) fn needs<'r>(release: &'r Release, job: &'r ReleaseJob) -> BTreeSet<&'r JobId> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![job]);
    while let Some(next) = pending.pop() {
        let direct = next.spec.iter().flat_map(Job::job_dependencies).filter_map(|dependency| release.job(&dependency.job));
        pending.extend(direct.filter(|other| found.insert(&other.id)));
    }
    found
}

/// Whether the job is the database server of an upgrade. Whatever runs before it would use the old volume, which has been dumped.
pub(super) fn is_upgraded_server(release: &Release, job: &ReleaseJob) -> bool {
    let is_database = release.step(DataAction::StopWriters).is_some_and(|step| step.job_ids.contains(&job.id));
    is_database && job.spec.as_ref().is_some_and(super::data::is_server)
}

struct Order<'a> {
    state: &'a State,
    release: &'a Release,
    needs: BTreeMap<&'a JobId, BTreeSet<&'a JobId>>,
}

impl Order<'_> {
    fn needs(&self, job: &ReleaseJob, other: &ReleaseJob) -> bool {
        self.needs.get(&job.id).is_some_and(|needed| needed.contains(&other.id))
    }

    fn is_due(&self, job: &ReleaseJob) -> bool {
        let unfinished = || self.release.jobs.iter().filter(|other| other.id != job.id && !other.status.is_done());
        if is_upgraded_server(self.release, job) && !unfinished().any(|other| self.needs(job, other) && other.is_migration()) {
            return true;
        }
        if job.is_migration() {
            return !unfinished().any(|other| self.needs(job, other) && !self.needs(other, job));
        }
        if job.action == ReleaseAction::Stop && self.release.jobs.iter().any(|new| self.takes_over_data(new, job) && self.is_due(new)) {
            return true;
        }
        let migrations = || unfinished().filter(|other| other.is_migration());
        if self.starts_new_services_early()
            && self.is_new_service(job)
            && !unfinished().any(|other| self.needs(job, other) && !self.is_new_service(other))
        {
            return true;
        }
        let is_prerequisite = migrations().any(|migration| self.needs(migration, job));
        migrations().all(|migration| match (self.needs(migration, job), self.needs(job, migration)) {
            // One group of the job is the database, and another is the app. The job waits if its registered version can serve the migration.
            (true, true) => !self.can_run_on_registered_jobs(migration),
            (_, waits) => is_prerequisite && !waits,
        })
    }

    /// Whether the job waits for an upgrade's database, although it states no dependency. Its writes to the old server would be lost, and
    /// once it may have written to the new one, a server that turns out unhealthy cannot return to the old volume.
    fn awaits_upgraded_database(&self, job: &ReleaseJob) -> bool {
        let Some(step) = self.release.step(DataAction::StopWriters) else { return false };
        let Some(database) = self.release.jobs.iter().find(|own| is_upgraded_server(self.release, own)) else { return false };
        let is_leaving = database.submit_index > 0 || self.is_due(database);
        let is_running = self.state.running_users(&step.volume.key()).any(|alloc| alloc.job_id == database.id);
        database.id != job.id && !self.needs(database, job) && is_leaving && (is_running || !database.status.is_done())
    }

    /// A first release may have a migration that waits for its database without `depends_on`. Once the app has worked, the database runs,
    /// and a new service would see the old schema.
    fn starts_new_services_early(&self) -> bool {
        !crate::apps::has_worked(self.state, &self.release.namespace, &self.release.app)
    }

    /// Whether the job is a service that can start without changing anything that works. A migration may be waiting for it in a loop of
    /// its own.
    fn is_new_service(&self, job: &ReleaseJob) -> bool {
        let Some(spec) = job.spec.as_ref().filter(|spec| !spec.job_type.is_batch()) else { return false };
        let has_hostnames = claimed_hostnames(spec).next().is_some();
        let may_replace = |other: &ReleaseJob| other.action == ReleaseAction::Stop || (has_hostnames && self.has_worked(other));
        !self.has_worked(job) && !self.release.jobs.iter().any(may_replace)
    }

    fn has_worked(&self, job: &ReleaseJob) -> bool {
        let key = self.release.job_key(&job.id);
        let is_up = |alloc: &Allocation| {
            alloc.client_status == AllocClientStatus::Running && (alloc.deployment_id.is_empty() || alloc.is_healthy())
        };
        // A stopped service counts, because it may have been stopped to keep it away from the migration.
        self.state.job_versions(&key).iter().any(|version| version.stable) || self.state.allocs_of_job(&key).any(|alloc| is_up(alloc))
    }

    /// Whether `new` is `old` under another name. It inherits the volumes only if `old` is stopped first.
    fn takes_over_data(&self, new: &ReleaseJob, old: &ReleaseJob) -> bool {
        let live = |job: &ReleaseJob| self.state.job(&self.release.job_key(&job.id)).map(|job| &**job).filter(|job| !job.stop);
        let is_shared = |volume| written_volumes(live(old)).contains(&volume);
        new.action == ReleaseAction::Run && live(new).is_none() && written_volumes(&new.spec).into_iter().any(is_shared)
    }

    fn can_run_on_registered_jobs(&self, migration: &ReleaseJob) -> bool {
        let Some(spec) = &migration.spec else { return false };
        spec.job_dependencies().all(|dependency| {
            self.state.dependency_target(spec, dependency).is_some_and(|job| !job.stop && dependency.unsatisfiable_reason(job).is_none())
        })
    }
}
