//! Follows a release. The servers carry it out, so nothing here changes it.

use super::{Report, cause, hint, recovery, sites, steps};
use crate::{
    commands::{
        alloc::LiveOutput,
        monitor::{Monitor, Seen, exit_code},
        outage::patiently,
        reasons,
        volume::EXIT_INTERRUPTED,
    },
    output::{self, Progress, View},
};
use anyhow::Context;
use floe_api::{ApiClient, ApiError, releases::RepeatRequest, route::endpoint};
use floe_model::{
    EvalStatus, JobId,
    data_step::{DataAction, DataStatus, DataStep},
    release::{Release, ReleaseAction, ReleaseJob, ReleaseStatus, StepStatus},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
    time::{Duration, Instant},
};
use tokio::signal::unix::{SignalKind, signal};

/// How often the output and events of tasks are read.
const POLL_INTERVAL: &str = "500ms";
/// How long a job may stay unplaced, for example while a stopping one frees its port, before the command gives up.
const PLACEMENT_PATIENCE: Duration = Duration::from_secs(10);

/// Which events of allocations are printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::commands) enum Detail {
    /// Only failures.
    Brief,
    /// All, with full IDs.
    Verbose,
}

/// Follows a release, and the rollback that `auto_revert` may start after it. The success of the `unchanged` jobs is no news.
pub(in crate::commands) async fn follow(
    client: &ApiClient,
    release: Release,
    detail: Detail,
    unchanged: &[JobId],
    steps: Report,
) -> anyhow::Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt()).context("watch for Ctrl-C")?;
    let (status, cancel) = (hint(client, "releases status -monitor", &release), hint(client, "releases cancel", &release));
    let goes_on = format!("the servers go on with the release: follow it with `{status}`, or stop it with `{cancel}`");
    let to_the_end = async {
        let ended = Follower { unchanged, steps, ..Follower::new(client, detail) }.run(release).await?;
        if ended.is_running() {
            output::line(format!("Once there is capacity, {goes_on}"));
            View::line(format!("To undo what it has changed: {}", hint(client, "rollback", &ended))).when(ended.number > 1).print();
        } else if ended.status != ReleaseStatus::Successful {
            let latest = client.call(endpoint::Release(ended.app.clone()), &[], &()).await?.value;
            if latest.number == ended.number {
                aftermath(client, &ended).await.print();
                cause::last_words(client, &ended).await.into_iter().for_each(output::line);
                return Ok(exit_code(false));
            } else if ended.status == ReleaseStatus::Failed && latest.restores != 0 && latest.create_time == ended.end_time {
                let restored = Follower::new(client, Detail::Brief).run(latest).await?.status == ReleaseStatus::Successful;
                let result = if restored { "was rolled back. Data is not rolled back" } else { "its rollback did not succeed" };
                output::line(format!("Release {} failed, and {result}.", ended.number));
            }
        }
        if ended.status != ReleaseStatus::Superseded {
            outage(client, &ended).await.into_iter().for_each(output::line);
        }
        if ended.status == ReleaseStatus::Failed {
            cause::last_words(client, &ended).await.into_iter().for_each(output::line);
        }
        if ended.status == ReleaseStatus::Successful {
            return recovery::wait(client, &ended).await.map(exit_code);
        }
        Ok::<_, ApiError>(exit_code(ended.status == ReleaseStatus::Successful))
    };
    tokio::select! {
        code = to_the_end => match code {
            Err(error) if error.is_not_found() => {
                output::line("The release is gone: a snapshot was restored, or its namespace was removed. A migration may have run in part.");
                Ok(exit_code(false))
            }
            code => code.with_context(|| goes_on.clone()),
        },
        _ = interrupt.recv() => {
            output::note(&format!("\nInterrupted, but {goes_on}"));
            Ok(ExitCode::from(EXIT_INTERRUPTED))
        }
    }
}

/// Where a release that did not succeed leaves the app, and what to do next.
pub(super) async fn aftermath(client: &ApiClient, release: &Release) -> View {
    let waiting: Vec<_> = release.jobs.iter().filter(|job| job.status == StepStatus::Waiting).map(|job| job.id.as_str()).collect();
    let is_undone = |step: &DataStep| matches!(step.status, DataStatus::Undoing | DataStatus::Undone);
    let next = if release.steps.iter().any(is_undone) {
        "Its work on the data is undone, and the jobs that it stopped start again. Fix the cause, and repeat the command.".to_owned()
    } else if release.jobs.iter().any(|job| job.status == StepStatus::Unknown) {
        format!("Check the data. Then run the migration again with: {}", hint(client, "releases retry", release))
    } else if restarts_jobs(release) {
        "The database stays upgraded, and the jobs that failed or did not start return to their earlier version. Fix the cause, and deploy again.".to_owned()
    } else if release.jobs.iter().any(|job| job.is_migration() && !job.status.is_done()) || release.number == 1 {
        "Fix the cause, and deploy again.".to_owned()
    } else if release.restores != 0 {
        format!("Deploy a corrected version, or restore another release with: {}", hint(client, "rollback -to N", release))
    } else if may_roll_back(client, release).await {
        format!("Deploy a corrected version, or go back with: {}", hint(client, "rollback", release))
    } else {
        "Deploy a corrected version.".to_owned()
    };
    View::line(format!("Not changed: {}.", waiting.join(", ")))
        .when(!waiting.is_empty())
        .then(View::line(next))
        .then(outage(client, release).await.into_iter().map(View::line).collect())
}

/// The servers refuse a rollback that would run without the app's data.
async fn may_roll_back(client: &ApiClient, release: &Release) -> bool {
    let dry_run = RepeatRequest { dry_run: true, ..RepeatRequest::default() };
    let planned = client.call(endpoint::RollBack(release.app.clone()), &[], &dry_run).await;
    !matches!(planned, Err(ApiError::Refused { status: 400 | 422, .. }))
}

/// Whether the release is an upgrade that has ended early, and so starts the jobs that it stopped. They are down only for a moment.
fn restarts_jobs(release: &Release) -> bool {
    matches!(release.status, ReleaseStatus::Failed | ReleaseStatus::Cancelled)
        && release.step(DataAction::StopWriters).is_some_and(|stop| matches!(stop.status, DataStatus::Complete | DataStatus::Undone))
}

/// Names the jobs that the release leaves down, and the command that repairs them.
async fn outage(client: &ApiClient, release: &Release) -> Option<String> {
    if restarts_jobs(release) {
        return None;
    }
    let app = match client.call(endpoint::App(release.app.clone()), &[], &()).await {
        Ok(app) => app.value,
        Err(error) if error.is_not_found() => return None,
        Err(error) => return Some(format!("Cannot tell whether the app is up: {error}")),
    };
    // The servers may not have the checks of a job that has only just become ready.
    let is_ready = |id: &JobId| release.job(id.as_str()).is_some_and(|own| own.status == StepStatus::Complete);
    let is_successful = release.status == ReleaseStatus::Successful;
    let down: Vec<_> =
        app.jobs.iter().filter(|job| job.is_down() && !(is_successful && is_ready(&job.id))).map(|job| job.id.as_str()).collect();
    if down.is_empty() {
        return None;
    }
    let can_go_back = !is_successful && app.rollback_target != 0 && app.release == release.number && release.restores == 0;
    let repair = if can_go_back && may_roll_back(client, release).await {
        format!("Bring back release {} with: {}", app.rollback_target, hint(client, "rollback", release))
    } else {
        format!("Deploy a corrected version. For the cause, run: {}", hint(client, "app status", release))
    };
    Some(format!("Down now: {}. {repair}", down.join(", ")))
}

struct Follower<'a> {
    unchanged: &'a [JobId],
    client: &'a ApiClient,
    detail: Detail,
    progress: Progress,
    steps: Report,
    output: LiveOutput<'a>,
    events: BTreeMap<JobId, Seen>,
    /// The status and description that each job was last reported with.
    reported: BTreeMap<JobId, (StepStatus, String)>,
    backups: BTreeSet<String>,
    /// The URLs that were reported before the release ended.
    announced: BTreeSet<String>,
}

impl<'a> Follower<'a> {
    fn new(client: &'a ApiClient, detail: Detail) -> Self {
        let (events, reported, backups, announced) = Default::default();
        Self {
            unchanged: &[],
            client,
            detail,
            progress: Progress::new(),
            steps: Report::default(),
            output: LiveOutput::new(client),
            events,
            reported,
            backups,
            announced,
        }
    }

    /// Returns the release once it has ended, or lacks capacity.
    async fn run(mut self, mut release: Release) -> Result<Release, ApiError> {
        let (client, mut last_placed) = (self.client, Instant::now());
        loop {
            self.report(&release).await;
            if release.jobs.iter().all(|job| job.status != StepStatus::Unplaced) {
                last_placed = Instant::now();
            }
            if !release.is_running() || last_placed.elapsed() > PLACEMENT_PATIENCE {
                break;
            }
            let query =
                [("number", release.number.to_string()), ("index", release.modify_index.to_string()), ("wait", POLL_INTERVAL.to_owned())];
            let read = async || client.call(endpoint::Release(release.app.clone()), &query, &()).await;
            let next = patiently(read, |error| self.progress.println(&format!("  waiting for the cluster: {error}"))).await?.value;
            release = next;
        }
        steps::way_back(client, &release).await.iter().for_each(|line| self.progress.println(line));
        let (number, reason) = (release.number, &release.description);
        match release.status {
            ReleaseStatus::Running => {}
            ReleaseStatus::Successful => {
                self.progress.done(&format!("release {number} is successful"));
                release.urls.iter().for_each(|url| self.progress.println(url));
                sites::note_unreachable(client, &release).await;
            }
            ReleaseStatus::Failed => self.progress.failed(&format!("release {number} failed: {reason}")),
            ReleaseStatus::Cancelled => self.progress.failed(&format!("release {number} was cancelled")),
            ReleaseStatus::Superseded => self.progress.failed(&format!("release {number} was superseded: {reason}")),
        }
        Ok(release)
    }

    async fn report(&mut self, release: &Release) {
        self.steps.show(self.client, &mut self.progress, release).await;
        for backup in release.backups.iter().filter(|backup| !backup.snapshot_id.is_empty()) {
            if self.backups.insert(backup.snapshot_id.clone()) {
                self.progress.done(&format!("backup {} of {}", output::id(&backup.snapshot_id, false), backup.volume));
            }
        }
        for job in &release.jobs {
            let current = (job.status, job.description.clone());
            let is_new = self.reported.insert(job.id.clone(), current.clone()) != Some(current);
            let details =
                if job.submit_index > 0 && (is_new || job.status.is_active()) { self.details(release, job, is_new).await } else { Ok(()) };
            // While the job is active, the next round reads them again.
            if let Some(error) = details.err().filter(|_| is_new) {
                self.progress.println(&format!("  cannot read the events of job {:?}: {error}", job.id));
            }
            match (job.status, job.action) {
                _ if !is_new => {}
                (StepStatus::Complete, ReleaseAction::Migrate) => self.progress.done(&format!("{}: migrated", job.id)),
                (StepStatus::Complete, ReleaseAction::Stop) => self.progress.done(&format!("{}: stopped", job.id)),
                (StepStatus::Complete, _) if self.unchanged.contains(&job.id) => {}
                (StepStatus::Complete, _) => {
                    let remark = if job.description.is_empty() { String::new() } else { format!(" ({})", job.description) };
                    self.progress.done(&format!("{}: version {} is ready{remark}", job.id, job.version.unwrap_or(0)));
                }
                (StepStatus::Waiting | StepStatus::Running | StepStatus::Skipped, _) if !job.description.is_empty() => {
                    self.progress.println(&format!("  {}: {}", job.id, job.description));
                }
                _ => {}
            }
        }
        let active = release.jobs.iter().filter(|job| job.status.is_active()).map(|job| job.id.as_str());
        let backup = release.backups.iter().any(|backup| backup.snapshot_id.is_empty()).then_some("the backup");
        let awaited = active.chain(backup).collect::<Vec<_>>().join(", ");
        let jobs = format!("waiting for {}", if awaited.is_empty() { "the release" } else { &awaited });
        self.progress.waiting(steps::activity(release).unwrap_or(jobs));
    }

    /// Prints why a job is unplaced, a migration's output, and another job's events.
    async fn details(&mut self, release: &Release, job: &ReleaseJob, is_new: bool) -> Result<(), ApiError> {
        let (id, version) = (job.id.as_str(), job.version.unwrap_or(0));
        if is_new && job.status == StepStatus::Unplaced {
            let evals = self.client.job_evaluations(id).await?;
            for (group, metric) in evals.iter().filter(|eval| eval.status == EvalStatus::Blocked).flat_map(|eval| &eval.failed_tg_allocs) {
                self.progress.failed(&format!("{id}: group {group:?} could not be placed:"));
                self.progress.show(reasons::unplaced(metric, group, "    "));
            }
        }
        if job.is_migration() {
            return self
                .output
                .show(&mut self.progress, id, |alloc| alloc.job_version == version && alloc.create_index > job.submit_index)
                .await;
        }
        let mut monitor = Monitor::new(self.client, id, self.detail == Detail::Verbose, &mut self.progress).with_prefix(format!("{id}: "));
        monitor.is_brief = self.detail == Detail::Brief;
        monitor.seen = self.events.remove(&job.id).unwrap_or_default();
        let printed = monitor.print_version_updates(version, job.submit_index).await;
        self.events.insert(job.id.clone(), monitor.seen);
        printed?;
        if job.status.is_active() && self.announced.len() < release.urls.len() { self.announce(release, job).await } else { Ok(()) }
    }

    /// Prints the URLs that a new instance serves while the release still watches it.
    async fn announce(&mut self, release: &Release, job: &ReleaseJob) -> Result<(), ApiError> {
        for url in sites::newly_served(self.client, release, job).await? {
            if !self.announced.insert(url.clone()) {
                continue;
            }
            let text = format!("{}: a new instance serves {url}", job.id);
            // Scripts read the URLs from standard output.
            if output::is_terminal() { self.progress.println(&format!("  {text}")) } else { output::note(&text) }
        }
        Ok(())
    }
}
