//! Finds out what has become of a job that a release submitted.

use super::order::needs;
use floe_model::{
    AllocClientStatus, Allocation, Deployment, EvalStatus, Job, JobStatus, Nanos, TaskGroup, TaskState, Timestamp,
    alloc::{BatchOutcome, TaskPhase, event},
    container::compose::is_compose,
    crash_loop::{Observer, crashes, is_crash_loop},
    declared::owner_of,
    deployment::DeploymentStatus,
    phrase::Phrase,
    release::{
        Release, ReleaseJob, ReleaseStatus,
        StepStatus::{self, Complete, Failed, Running, Unknown, Unplaced},
    },
    role::MemberRole,
};
use floe_state::{State, releases::ReleaseStep};

/// How long a migration may take to start, and any job to be placed.
pub const START_DEADLINE: Nanos = Nanos::from_mins(30);
/// Quick restarts count only after this time, because a task may be waiting for another that started with it.
const CRASH_GRACE: Nanos = Nanos::from_secs(20);

type Verdict = (StepStatus, String);

/// The steps that bring the release's record of an active job up to date.
pub(super) fn observe(state: &State, release: &Release, own: &ReleaseJob, now: Timestamp) -> Vec<ReleaseStep> {
    let is_ours = |job: &&Job| job.release.as_ref().is_some_and(|mark| mark.app == release.app && mark.number == release.number);
    let stored = state.job(&release.job_key(&own.id)).map(|job| &**job).filter(is_ours);
    let mut steps = Vec::new();
    let (mut status, mut description) = match (failed_deployment(state, release, own), stored) {
        (Some(failed), _) => (Failed, failed.status_description.clone()),
        (None, None) => (Failed, "it was changed or purged outside the release".to_owned()),
        (None, Some(job)) if job.stop && own.spec.as_ref().is_some_and(|spec| !spec.stop) => (Failed, "it was stopped".to_owned()),
        (None, Some(job)) if job.stop || job.is_template() => (Complete, String::new()),
        (None, Some(job)) => {
            let submitted = Submitted { state, job, own, now, release_index: release.create_index };
            if own.is_migration() { submitted.migration(&mut steps) } else { submitted.rollout(&mut steps) }
        }
    };
    // A service that started beside a migration may have failed for lack of it, so it gets another try afterwards.
    if status == Failed && stored.is_some_and(|job| !job.stop) && started_beside_migration(state, release, own) {
        steps.clear();
        status = Running;
        if release.jobs.iter().all(|job| !job.is_migration() || job.status.is_done()) {
            steps.push(ReleaseStep::FailDeployment(own.id.clone(), "Failed beside a migration, and is started again".to_owned()));
            status = StepStatus::Waiting;
        }
    }
    if let Some(advice) = (status == Failed).then(|| super::locked_data::advice(state, release, own)).flatten() {
        description = format!("{description}; {advice}");
    }
    if (status, &description) != (own.status, &own.description) {
        steps.push(ReleaseStep::Progress(own.id.clone(), status, description));
    }
    steps
}

fn started_beside_migration(state: &State, release: &Release, own: &ReleaseJob) -> bool {
    let migrations = || release.jobs.iter().filter(|job| job.is_migration() && job.status != StepStatus::Skipped);
    let ended_later = |migration: &ReleaseJob| {
        let stored = state.job(&release.job_key(&migration.id));
        !migration.status.is_done()
            || stored.is_some_and(|job| state.current_allocs(job).any(|alloc| alloc.modify_index > own.submit_index))
    };
    let is_related = |migration: &ReleaseJob| needs(release, migration).contains(&own.id) || needs(release, own).contains(&migration.id);
    !own.is_migration() && !super::order::is_upgraded_server(release, own) && migrations().any(ended_later) && !migrations().any(is_related)
}

/// Fails a job that was stopped while it waited for its turn, which would start it again.
pub(super) fn observe_waiting(state: &State, release: &Release, own: &ReleaseJob) -> Option<ReleaseStep> {
    let would_start = own.status == StepStatus::Waiting && !own.is_migration() && own.spec.as_ref().is_some_and(|spec| !spec.stop);
    let job = state.job(&release.job_key(&own.id)).filter(|_| would_start)?;
    (job.stop && job.job_modify_index > release.create_index && !super::data::was_stopped_by(release, job))
        .then(|| ReleaseStep::Progress(own.id.clone(), Failed, "it was stopped".to_owned()))
}

/// Whether `auto_revert` has undone the release's version of the job.
pub(super) fn was_reverted(state: &State, release: &Release, own: &ReleaseJob) -> bool {
    failed_deployment(state, release, own).is_some_and(crate::declarations::has_reverted)
}

fn failed_deployment<'s>(state: &'s State, release: &Release, own: &ReleaseJob) -> Option<&'s Deployment> {
    let (key, version) = (release.job_key(&own.id), own.version?);
    let created = state.job(&key)?.create_index;
    let is_failure = |d: &Deployment| d.status == DeploymentStatus::Failed && d.job_create_index == created && d.job_version >= version;
    let id = state.deployments_of_job(&key).find(|d| is_failure(d))?.id.clone();
    state.deployment(&id).map(|found| &**found)
}

struct Submitted<'a> {
    state: &'a State,
    job: &'a Job,
    own: &'a ReleaseJob,
    now: Timestamp,
    release_index: u64,
}

impl Submitted<'_> {
    fn allocs(&self) -> impl Iterator<Item = &Allocation> {
        self.state.current_allocs(self.job)
    }

    fn unreplaced(&self) -> impl Iterator<Item = &Allocation> {
        self.allocs().filter(|alloc| alloc.next_allocation.is_empty())
    }

    fn is_overdue(&self, status: StepStatus) -> bool {
        // The hosts of a new cluster may be deployed in any order, and nothing would submit a declared job again.
        if status == Unplaced && owner_of(&self.job.meta).is_some() {
            return false;
        }
        let since = self.allocs().filter_map(Allocation::pulls_until).fold(self.own.submit_time, Timestamp::max);
        self.now.since(since) >= START_DEADLINE
    }

    fn migration(&self, steps: &mut Vec<ReleaseStep>) -> Verdict {
        if self.state.has_completed(self.job) {
            return (Complete, String::new());
        }
        if let Some(lost) = self.unreplaced().find(|alloc| has_unknown_result(alloc)) {
            return (Unknown, format!("its result is unknown, because node {} failed or was cut off", lost.node_name));
        }
        if self.job.status == JobStatus::Dead {
            return (Failed, self.unreplaced().find_map(failure).unwrap_or_else(|| "it did not run".to_owned()));
        }
        let (status, reason) = self.obstacle().unwrap_or((Running, String::new()));
        if self.is_overdue(status) && !self.allocs().any(has_started) {
            steps.push(ReleaseStep::Stop(self.own.id.clone()));
            return (Failed, format!("it did not start within {START_DEADLINE}; {reason}").trim_end_matches("; ").to_owned());
        }
        (status, reason)
    }

    fn rollout(&self, steps: &mut Vec<ReleaseStep>) -> Verdict {
        let (key, version) = (self.job.key(), (self.job.create_index, self.job.version));
        let deployment = self.state.latest_deployment(&key).filter(|d| (d.job_create_index, d.job_version) == version);
        let active = deployment.filter(|deployment| deployment.is_active());
        let two_writers = || {
            let refusal = floe_scheduler::volumes::late_refusal(self.state, self.job, self.release_index)?;
            Some(format!("{refusal}. Both have run, so a new database may be damaged: check it, or start it on an empty volume"))
        };
        // Its checks pass, and its empty volume is backed up. A repeated deploy of the same file must fail too.
        let mut current = self.allocs().filter(|alloc| !alloc.is_terminal() && alloc.job_version() == self.job.version);
        let misplaced = current.find_map(|alloc| floe_model::image_files::reported(alloc, Phrase::DatabaseInContainer));
        if let Some(reason) = misplaced.clone().filter(|_| active.is_none()) {
            return (Failed, reason);
        }
        if let Some(reason) = active.and_then(|_| two_writers().or(misplaced).or_else(|| self.crash_loop())) {
            // A job's first deployment goes on trying: there is no earlier version to protect, and the cause may pass.
            if self.state.job_versions(&key).iter().any(|version| version.stable) {
                steps.push(ReleaseStep::FailDeployment(self.own.id.clone(), format!("Failed because {reason}")));
            }
            return (Failed, reason);
        }
        if active.is_none() && self.is_working_database() {
            return (Complete, self.missing_members());
        }
        if active.is_none() && self.is_failing_over() {
            let reason = "its database has no working primary; see floe failover status";
            return if self.is_overdue(Running) { (Failed, reason.to_owned()) } else { (Running, format!("it waits, because {reason}")) };
        }
        let has_succeeded = deployment.is_some_and(|d| d.status == DeploymentStatus::Successful && d.modify_index > self.own.submit_index);
        // An unchanged batch job does not run again, so its earlier failure is not this release's.
        let should_run = |alloc: &Allocation| !alloc.is_server_terminal() && !self.job.job_type.is_batch();
        let mut wanted = self.unreplaced().filter(|alloc| should_run(alloc) || alloc.create_index > self.own.submit_index);
        if let Some(reason) = wanted.find_map(failure).filter(|_| active.is_none() && !has_succeeded) {
            return (Failed, reason);
        }
        match self.obstacle() {
            Some((Unplaced, reason)) if self.is_overdue(Unplaced) => return (Failed, reason),
            Some((status, reason)) if status == Unplaced || !has_succeeded => return (status, reason),
            _ => {}
        }
        let is_scheduling = self.state.open_evals_of_job(&key).any(|eval| eval.status == EvalStatus::Pending && eval.wait_until.is_never());
        let is_starting = self.allocs().any(|alloc| !alloc.is_terminal() && alloc.client_status == AllocClientStatus::Pending);
        if let Some(eval) = self.state.eval(&self.own.eval_id).filter(|eval| eval.status == EvalStatus::Failed) {
            return (Failed, format!("its evaluation failed: {}", eval.status_description));
        }
        if active.is_some() || is_scheduling || is_starting {
            let is_watched = active.is_some_and(|deployment| deployment.status_description == floe_model::deployment::AWAITS_REQUESTS);
            return (Running, if is_watched { "watching its requests" } else { "" }.to_owned());
        }
        let verdict = deployment.filter(|_| has_succeeded).and_then(|deployment| Phrase::Remark.split(&deployment.status_description));
        (Complete, verdict.unwrap_or_default().1.to_owned())
    }

    /// Whether the job consists of replicated databases that take writes, although a member may have lost its node.
    fn is_working_database(&self) -> bool {
        self.job.task_groups.iter().all(|group| self.state.has_working_majority(self.job, group))
    }

    /// Whether the job consists of replicated databases that have lost a member's node, and keep enough members to elect a primary. A deploy
    /// just after the loss of the primary's node lacks no capacity: it only has to wait.
    fn is_failing_over(&self) -> bool {
        let can_elect = |group: &TaskGroup| {
            let is_left =
                |alloc: &&Allocation| alloc.task_group == group.name && !alloc.is_terminal() && !self.state.is_unreachable(&alloc.node_id);
            let (left, wanted) = (self.allocs().filter(is_left).count(), group.count() as usize);
            group.is_replicated_database() && left > wanted / 2 && left < wanted
        };
        self.job.stable && self.job.task_groups.iter().all(can_elect)
    }

    fn missing_members(&self) -> String {
        let wanted: u32 = self.job.task_groups.iter().map(TaskGroup::count).sum();
        let works = |alloc: &&Allocation| !alloc.is_terminal() && self.state.role_of(alloc).is_some_and(|role| role != MemberRole::Behind);
        match self.allocs().filter(works).count() {
            working if working < wanted as usize => format!("only {working} of its {wanted} members work; see floe failover status"),
            _ => self.pending_settings(),
        }
    }

    /// A standby cannot start with less than the primary has, so a rolling update leaves a lowered limit as it was.
    fn pending_settings(&self) -> String {
        let names = Vec::from_iter(crate::databases::pending_settings(self.state, &self.job.key()));
        if names.is_empty() { String::new() } else { format!("these settings wait for a restart of the primary: {}", names.join(", ")) }
    }

    /// What keeps the job from starting.
    fn obstacle(&self) -> Option<Verdict> {
        let key = self.job.key();
        let blocked = self.state.open_evals_of_job(&key).find(|eval| eval.status == EvalStatus::Blocked);
        if let Some(group) = blocked.and_then(|eval| eval.failed_tg_allocs.keys().next()) {
            // A later step of a rollout has the deployment's own deadline.
            let is_first_step = self.state.eval(&self.own.eval_id).is_some_and(|eval| !eval.failed_tg_allocs.is_empty());
            let status = if is_first_step || self.allocs().next().is_none() { Unplaced } else { Running };
            return Some((status, format!("group {group:?} cannot be placed")));
        }
        if let Some(dependency) = self.job.task_groups.iter().find_map(|group| self.state.blocking_dependency(self.job, group)) {
            // The later steps of a batch pipeline may take hours to get their turn.
            let is_later_step = self.allocs().next().is_some() || self.state.migrations_of(self.job).any(|other| !other.is_migration());
            let is_awaited = !self.job.job_type.is_batch() || self.own.is_migration() || !is_later_step;
            return is_awaited.then(|| (Running, format!("it waits for {dependency}")));
        }
        let missing =
            |task: &TaskState| task.events.last().map(|e| e.display_message.clone()).filter(|text| Phrase::MissingInput.is_in(text));
        let mut pending = self.allocs().filter(|alloc| !alloc.is_terminal() && alloc.client_status == AllocClientStatus::Pending);
        let reason = pending.find_map(|alloc| alloc.task_states.unpack().values().find_map(missing));
        reason.or_else(|| blocked.map(|_| String::new())).map(|reason| (Running, reason))
    }

    /// Describes a new instance that keeps crashing.
    fn crash_loop(&self) -> Option<String> {
        let new = || self.allocs().filter(|alloc| alloc.create_index > self.own.submit_index);
        new().filter(|alloc| alloc.next_allocation.is_empty() && !alloc.is_healthy()).find_map(|alloc| {
            let is_old = self.now.since(Timestamp(alloc.create_time)) >= CRASH_GRACE;
            let (tasks, states) = (&self.job.group(&alloc.task_group)?.tasks, alloc.task_states.unpack());
            // A Compose service has one node, and its predecessor has stopped, so there is nothing to wait for.
            if is_compose(self.job.group(&alloc.task_group)?) {
                let unhealthy = states.values().flat_map(|task| &task.events).rfind(|e| e.event_type == event::ALLOC_UNHEALTHY);
                let failed = failure(alloc).filter(|_| alloc.client_status == AllocClientStatus::Failed);
                if let Some(reason) = failed.or_else(|| unhealthy.map(|e| e.display_message.clone())) {
                    return Some(reason);
                }
            }
            tasks.iter().find_map(|task| {
                // A lifecycle task may poll by exiting.
                let is_restarting =
                    |own: &TaskState| is_old && task.lifecycle.is_none() && own.state == TaskPhase::Pending && own.restarts > 0;
                let own = states.get(&task.name).filter(|own| own.failed || is_restarting(own))?;
                let count = |run: &Allocation| run.task_states.unpack().get(&task.name).map_or(0, crashes);
                let is_same =
                    |run: &&Allocation| run.name == alloc.name && (!self.job.job_type.is_system() || run.node_id == alloc.node_id);
                let crashes: u64 = new().filter(is_same).map(count).sum();
                let group = self.job.group(&alloc.task_group)?;
                is_crash_loop(Observer::Release(self.job, group, task), crashes)
                    .then(|| format!("task {:?} failed {crashes} times: {}", task.name, cause(own)))
            })
        })
    }
}

fn has_started(alloc: &Allocation) -> bool {
    alloc.task_states.unpack().values().any(|task| !task.started_at.is_never())
}

/// Whether the app's latest release failed only because nodes could not start its migrations, and its jobs are untouched since. Repeating it
/// then runs nothing twice, and undoes nothing.
pub fn failed_before_migrating(state: &State, release: &Release) -> bool {
    let stored = |own: &ReleaseJob| state.job(&release.job_key(&own.id));
    let never_started = |own: &ReleaseJob| {
        let allocs: Vec<_> = stored(own).into_iter().flat_map(|job| state.current_allocs(job)).collect();
        !allocs.is_empty() && allocs.into_iter().all(|alloc| alloc.client_status == AllocClientStatus::Failed && !has_started(alloc))
    };
    let failed: Vec<_> = release.jobs.iter().filter(|own| own.status.is_failure()).collect();
    release.status == ReleaseStatus::Failed
        && state.latest_release(&release.namespace, &release.app).is_some_and(|latest| latest.number == release.number)
        && release.jobs.iter().filter_map(stored).all(|job| job.job_modify_index <= release.modify_index)
        && !failed.is_empty()
        && failed.into_iter().all(|own| own.is_migration() && own.status == Failed && never_started(own))
}

/// Whether the allocation's node was lost or rebooted before it reported an exit.
pub(super) fn has_unknown_result(alloc: &Allocation) -> bool {
    let lost_a_task = || alloc.task_states.unpack().values().flat_map(|task| &task.events).any(|e| e.event_type == event::RESTORE_FAILED);
    matches!(alloc.client_status, AllocClientStatus::Lost | AllocClientStatus::Unknown)
        || (alloc.client_status == AllocClientStatus::Failed && lost_a_task())
}

/// Why a task ended, without what its restart policy made of that.
fn cause(task: &TaskState) -> String {
    let mut task = task.clone();
    task.events.retain(|e| e.event_type != event::NOT_RESTARTING);
    task.reason().unwrap_or_else(|| "no reason was reported".to_owned())
}

/// Why the allocation has failed, or cannot start.
fn failure(alloc: &Allocation) -> Option<String> {
    let tasks = alloc.task_states.unpack();
    match alloc.batch_outcome() {
        Some(BatchOutcome::Succeeded) => None,
        Some(BatchOutcome::TimedOut) => Some("it exceeded its max_run_duration".to_owned()),
        Some(BatchOutcome::Interrupted) => Some(format!("it was interrupted on node {}", alloc.node_name)),
        None if alloc.client_status == AllocClientStatus::Failed => {
            let failed = tasks.iter().find(|(_, task)| task.failed);
            Some(failed.map_or_else(|| alloc.client_description.clone(), |(name, task)| format!("task {name:?} failed: {}", cause(task))))
        }
        None => tasks.values().find_map(TaskState::secret_error).map(str::to_owned),
    }
}
