//! Follows the data steps of a release. The servers carry them out; only a signal during an upgrade makes this change anything.

use super::{hint, summary};
use crate::{
    commands::{outage::patiently, volume},
    output::{self, Progress},
};
use anyhow::{Context, bail};
use floe_api::{ApiClient, ApiError, route::endpoint};
use floe_model::{
    data_step::{DataAction, DataStatus, DataStep},
    release::{Release, ReleaseStatus},
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use tokio::signal::unix::{SignalKind, signal};

/// How often the progress of a step is read.
const POLL_INTERVAL: &str = "500ms";
/// How often a step that takes long is asked what it waits for.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(10);

/// What has been printed about a release.
#[derive(Default)]
pub(in crate::commands) struct Report {
    has_title: bool,
    /// The positions of the steps whose results are known.
    ended: BTreeSet<usize>,
    /// What the release was last said to wait for.
    awaited: String,
    /// The lines about running steps.
    explained: BTreeSet<String>,
}

impl Report {
    /// Prints what the running steps wait for, unless that has been said.
    async fn explain(&mut self, client: &ApiClient, progress: &mut Progress, release: &Release) {
        for step in release.steps.iter().filter(|step| step.status == DataStatus::Running) {
            let Some(operation) = operation_of(client, step).await else { continue };
            let line = format!("  waiting to {}: {}", step.purpose(), volume::awaited_by(client, &operation).await);
            if self.explained.insert(line.clone()) {
                progress.println(&line);
            }
        }
    }

    /// Prints the title once, and the result of each step that has newly ended.
    pub(super) async fn show(&mut self, client: &ApiClient, progress: &mut Progress, release: &Release) {
        if !std::mem::replace(&mut self.has_title, true) {
            progress.println(&summary::title(release));
        }
        let waiting = release.steps.iter().find(|step| step.status == DataStatus::Waiting && !step.description.is_empty());
        if let Some(step) = waiting.filter(|step| release.is_running() && step.description != self.awaited) {
            progress.println(&format!("  {}", step.description));
            self.awaited.clone_from(&step.description);
        }
        for (position, step) in release.steps.iter().enumerate().filter(|(_, step)| step.is_done()) {
            if !self.ended.insert(position) {
                continue;
            }
            let operation = operation_of(client, step).await;
            match step.status {
                DataStatus::Complete => result(step).into_iter().for_each(|line| progress.done(&line)),
                _ if release.is_running() || release.status == ReleaseStatus::Successful => {
                    let reason = operation.as_ref().map(|own| &own.error).filter(|error| !error.is_empty()).unwrap_or(&step.description);
                    output::warning(&format!("{}: {reason}", consequence(step)));
                }
                _ => {}
            }
            operation.iter().filter(|own| !own.warning.is_empty()).for_each(|own| output::warning(&own.warning));
        }
    }
}

/// The step's operation, which has what a release must not quote. A token may be unable to read it.
async fn operation_of(client: &ApiClient, step: &DataStep) -> Option<floe_api::types::VolumeOperationDetails> {
    let id = Some(step.operation_id.clone()).filter(|id| !id.is_empty())?;
    Some(client.in_namespace(step.volume.namespace.as_str()).call(endpoint::VolumeOperation(id), &[], &()).await.ok()?.value)
}

fn result(step: &DataStep) -> Option<String> {
    let (volume, backup) = (&step.volume, output::id(&step.snapshot_id, false));
    Some(match step.action {
        DataAction::StopWriters if step.group.is_empty() => "stopped the app".to_owned(),
        DataAction::StopWriters => "stopped all but the database".to_owned(),
        DataAction::Dump => format!("backup {backup} is a dump by the new image's tools"),
        DataAction::BackUp | DataAction::FirstDump => format!("backup {backup} of {volume}"),
        DataAction::Create => format!("Created the empty volume {:?} on node {}", volume.name, volume.node_name),
        DataAction::Fill if let Some(restore) = step.operation.as_ref().filter(|restore| restore.archive.is_some()) => {
            format!(
                "filled {volume} from the archive{}",
                if restore.snapshot_id.is_empty() { "" } else { " or its last dump, whichever is newer" }
            )
        }
        DataAction::Fill => format!("filled {volume} from backup {backup}"),
        DataAction::Delete => format!("deleted {volume}"),
        _ => return None,
    })
}

/// What it means that the release goes on without a step.
fn consequence(step: &DataStep) -> &'static str {
    match step.action {
        DataAction::Dump => "the old image's tools make the dump, because the new image's could not",
        DataAction::FirstDump => "the database is upgraded, but has no dump until floe volume backup or its schedule makes one",
        _ => "the old volume's backups lack its last writes",
    }
}

/// What a release does now, if that is a data step.
pub(super) fn activity(release: &Release) -> Option<String> {
    let step = release.steps.iter().rfind(|step| matches!(step.status, DataStatus::Running | DataStatus::Undoing))?;
    Some(format!("{} {}", if step.status == DataStatus::Running { "waiting to" } else { "undoing the step to" }, step.purpose()))
}

/// Reads the release until `is_over`.
async fn watch(client: &ApiClient, mut release: Release, report: &mut Report, is_over: fn(&Release) -> bool) -> Result<Release, ApiError> {
    let (mut progress, mut asked) = (Progress::new(), Instant::now());
    loop {
        report.show(client, &mut progress, &release).await;
        if is_over(&release) {
            return Ok(release);
        }
        if asked.elapsed() >= EXPLAIN_INTERVAL {
            report.explain(client, &mut progress, &release).await;
            asked = Instant::now();
        }
        progress.waiting(activity(&release).unwrap_or_else(|| "waiting for the release".to_owned()));
        let query =
            [("number", release.number.to_string()), ("index", release.modify_index.to_string()), ("wait", POLL_INTERVAL.to_owned())];
        let read = async || client.call(endpoint::Release(release.app.clone()), &query, &()).await;
        release = patiently(read, |error| progress.println(&format!("  waiting for the cluster: {error}"))).await?.value;
    }
}

/// Returns a deploy's release once its data is ready for the jobs. Fails if that does not happen, after the release is undone.
pub(in crate::commands) async fn await_data(client: &ApiClient, release: Release, report: &mut Report) -> anyhow::Result<Release> {
    if release.is_prepared() {
        return Ok(release);
    }
    let is_upgrade = release.step(DataAction::StopWriters).is_some();
    let outcome = |release: &Release| match release.step(DataAction::StopWriters) {
        Some(stop) if stop.start_index > 0 => "nothing was upgraded, and the jobs that the release stopped start again",
        Some(_) => "nothing was upgraded",
        None => "nothing was deployed",
    };
    let goes_on = format!("the servers go on with the release: follow it with `{}`", hint(client, "releases status -monitor", &release));
    let is_over = |release: &Release| if release.is_running() { release.is_prepared() } else { !release.is_undoing() };
    let mut signals = Signals::new().context("watch for signals")?;
    let ended = tokio::select! {
        ended = watch(client, release.clone(), report, is_over) => ended.with_context(|| goes_on.clone())?,
        cause = signals.next() => {
            let current = client.call(endpoint::Release(release.app.clone()), &[], &()).await.with_context(|| goes_on.clone())?.value;
            if !is_upgrade || current.number != release.number || !current.is_running() || current.is_prepared() {
                bail!("{cause}, but {goes_on}");
            }
            client.call(endpoint::CancelRelease(release.app), &[], &()).await.with_context(|| format!("{cause}, but {goes_on}"))?;
            bail!("{}: {cause}", outcome(&current));
        }
    };
    signals.exit_on_termination();
    if !ended.is_running() && !ended.is_prepared() && ended.jobs.iter().all(|job| job.submit_index == 0) {
        return Err(failure(client, &ended).await.context(outcome(&ended)));
    }
    Ok(ended)
}

/// Waits until a release has deleted its app, and so itself.
pub(in crate::commands) async fn await_deletion(client: &ApiClient, release: Release) -> anyhow::Result<()> {
    let mut report = Report { has_title: true, ..Report::default() };
    match watch(client, release.clone(), &mut report, |release| !release.is_running()).await {
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error).context("the servers go on with the removal"),
        // The app was deployed again since.
        Ok(other) if other.create_index != release.create_index && release.create_index > 0 => Ok(()),
        Ok(ended) => Err(failure(client, &ended).await.context("the removal is incomplete; repeating the command finishes it")),
    }
}

/// Why a release ended in its data steps. It prints what a scratch task wrote, and what an undo has left.
async fn failure(client: &ApiClient, release: &Release) -> anyhow::Error {
    let mut details = None;
    for step in release.steps.iter().filter(|step| !step.is_done() && !step.description.is_empty()) {
        let operation = operation_of(client, step).await.filter(|operation| !operation.error.is_empty());
        if let Some(operation) = operation.filter(|_| details.is_none()) {
            volume::show_scratch_output(client, &operation).await;
            details = Some(format!("failed to {}: {}", step.purpose(), operation.error));
        } else if step.status == DataStatus::Failed && !release.description.ends_with(&step.description) {
            output::warning(&format!("the step to {}: {}", step.purpose(), step.description));
        }
    }
    let ending = if release.description.is_empty() {
        format!("release {} was {}", release.number, release.status)
    } else {
        release.description.clone()
    };
    anyhow::anyhow!(details.unwrap_or(ending))
}

/// How to return to the old volume, if the release is an upgrade that has not been undone.
pub(in crate::commands) async fn way_back(client: &ApiClient, release: &Release) -> Option<String> {
    release.step(DataAction::StopWriters)?;
    let fill = release.steps.iter().rfind(|step| step.action == DataAction::Fill).filter(|fill| fill.status == DataStatus::Complete)?;
    let app = client.call(endpoint::App(release.app.clone()), &[], &()).await;
    // Without a number, a rollback goes to the last good release, which is the same one for now.
    let to = app
        .ok()
        .map(|app| app.value.rollback_target)
        .filter(|number| *number > 0)
        .map(|number| format!("-to {number} "))
        .unwrap_or_default();
    let back = hint(client, &format!("rollback {to}-leave {}", output::quote(&fill.volume.name)), release);
    let old = fill.source.as_ref().map_or("", |source| &source.name);
    Some(format!("The volume {old:?} stays. To go back to it, without the later writes: {back}"))
}

/// The signals with which a person or a terminal ends a command.
struct Signals([tokio::signal::unix::Signal; 3]);

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?]))
    }

    async fn next(&mut self) -> &'static str {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => "interrupted",
            _ = terminate.recv() => "terminated",
            _ = hangup.recv() => "the terminal was closed",
        }
    }

    /// A signal's default action does not return once it has had a handler. These are the statuses that shells report for it.
    fn exit_on_termination(self) {
        let [_, mut terminate, mut hangup] = self.0;
        tokio::spawn(async move {
            std::process::exit(tokio::select! {
                Some(()) = terminate.recv() => 143,
                Some(()) = hangup.recv() => 129,
            })
        });
    }
}
