//! Apps whose latest release has failed, or does not end.

use crate::{Finding, Kind, finding::Object, text::job_command};
use floe_control::releases::data;
use floe_model::{
    AllocClientStatus, Job, Nanos, Timestamp,
    data_step::{DataAction, DataStep},
    declared::owner_of,
    deployment::DeploymentStatus,
    problem::Severity,
    release::{Release, ReleaseJob, ReleaseStatus, StepStatus},
    service::ingress::claimed_hostnames,
};
use floe_state::State;

/// How long a release may run without a step.
const STALL_TIME: Nanos = Nanos::from_mins(15);

pub(super) fn check(state: &State, now: Timestamp) -> Vec<Finding> {
    let open = state.releases().filter(|release| matches!(release.status, ReleaseStatus::Running | ReleaseStatus::Failed));
    let latest = open.filter(|release| state.latest_release(&release.namespace, &release.app).is_some_and(|r| r.number == release.number));
    latest.filter_map(|release| check_latest(state, release, now)).chain(stopped_sites(state)).collect()
}

/// The sites that a release has stopped for an upgrade, and that nothing is going to start again.
fn stopped_sites(state: &State) -> Vec<Finding> {
    let upgrades = state.releases().filter(|release| !release.is_running() && release.step(DataAction::StopWriters).is_some());
    let is_wanted = |release: &Release| {
        state.latest_release(&release.namespace, &release.app).is_some_and(|last| !last.is_running() && !last.is_removal())
    };
    let mut found = Vec::new();
    for release in upgrades.filter(|release| is_wanted(release)) {
        let stopped = state.jobs_of_app(&release.namespace, &release.app).filter(|job| claimed_hostnames(job).next().is_some());
        for job in stopped.filter(|job| data::stopped_by(state, job).is_some_and(|by| by.number == release.number)) {
            let summary =
                format!("Release {} of app {:?} stopped the site {:?}, and did not start it again", release.number, release.app, job.id);
            let refusal = release.step(DataAction::StopWriters).map(|step| &step.description);
            let finding =
                Finding::new(Object::job(job), Kind::SiteStopped, Severity::Critical, &summary).cause(&release.description).causes(refusal);
            found.push(
                finding.next("Check which volume has the newest data, and deploy the file that names it.", job_command("job status", job)),
            );
        }
    }
    found
}

fn check_latest(state: &State, release: &Release, now: Timestamp) -> Option<Finding> {
    // The problem belongs to a job, so that it can be silenced, and ends when the app is stopped.
    let live = release.jobs.iter().filter_map(|job| state.job(&release.job_key(&job.id))).filter(|job| !job.stop);
    let job = live.filter(|job| job.app().is_none_or(|app| app == release.app)).min_by_key(|job| job.id != *release.app);
    let app = Job { namespace: release.namespace.clone(), id: release.app.as_str().into(), ..Job::default() };
    // A deletion has purged its jobs, and a new stage has none yet. The command that started them may be long gone.
    let job = job.map(|job| &**job).or((!release.steps.iter().all(DataStep::is_done)).then_some(&app))?;
    let command = job_command("releases status", &app);
    let finding = |kind, symptom: &str| {
        Finding::new(Object::job(job), kind, Severity::Warning, &format!("Release {} of app {:?} {symptom}", release.number, release.app))
    };
    if !release.is_running() {
        let failed = finding(Kind::ReleaseFailed, "failed").cause(&release.description);
        if owner_of(&job.meta).is_none() {
            return (!is_repaired(state, release))
                .then(|| failed.next(if release.is_removal() { "Repeat the removal." } else { "Deploy again, or roll back." }, command));
        }
        let waiting = release.jobs.iter().filter(|job| job.status == StepStatus::Waiting);
        let failed = failed.causes(waiting.map(|job| format!("Job {:?} was not updated to its declaration.", job.id)));
        return Some(
            failed.next("Deploy a corrected declaration, or fix the cause and repeat the release.", job_command("releases retry", &app)),
        );
    }
    // A deployment reports its own delays.
    let is_rolling = release.jobs.iter().any(|job| state.latest_deployment(&release.job_key(&job.id)).is_some_and(|d| d.is_active()));
    // So does a volume operation.
    let is_copying =
        release.steps.iter().any(|step| state.data_operation(&step.operation_id).is_some_and(|operation| operation.is_running()));
    let times = release.jobs.iter().map(|job| job.submit_time).chain(release.steps.iter().map(|step| step.modify_time));
    let last_step = times.fold(release.create_time, Timestamp::max);
    (!is_rolling && !is_copying && now.since(last_step) > STALL_TIME).then(|| {
        let unfinished = release.jobs.iter().filter(|job| !job.status.is_done());
        let causes = unfinished.map(|job| format!("Job {:?} is {}. {}", job.id, job.status, job.description));
        let step = release.steps.iter().find(|step| !step.is_done()).map(|step| match step.description.as_str() {
            "" => format!("It has yet to {}.", step.purpose()),
            detail => format!("It has yet to {}: {detail}.", step.purpose()),
        });
        finding(Kind::ReleaseStuck, "makes no progress").causes(step).causes(causes).next("See what it waits for, or cancel it.", command)
    })
}

/// Whether each job that failed the release has been rolled out since, for example by `job revert`.
fn is_repaired(state: &State, release: &Release) -> bool {
    let is_healthy = |own: &ReleaseJob| {
        let Some(job) = state.job(&release.job_key(&own.id)).filter(|job| !job.stop) else { return false };
        let is_later = job.job_modify_index > release.modify_index;
        // A job that recovers by itself does not deploy those that waited for it.
        if !is_later && release.jobs.iter().any(|other| other.status == StepStatus::Waiting) {
            return false;
        }
        if let Some(deployment) = state.latest_deployment(&job.key()).filter(|deployment| deployment.job_version == job.version) {
            return deployment.status == DeploymentStatus::Successful && deployment.modify_index > release.modify_index;
        }
        // The deployment may have been garbage-collected.
        if job.stable && job.modify_index > release.modify_index {
            return true;
        }
        let is_running = || state.current_allocs(job).any(|alloc| alloc.client_status == AllocClientStatus::Running);
        is_later && if job.runs_once() { state.has_completed(job) } else { is_running() }
    };
    let mut failed = release.jobs.iter().filter(|job| job.status.is_failure()).peekable();
    failed.peek().is_some() && failed.all(is_healthy)
}
