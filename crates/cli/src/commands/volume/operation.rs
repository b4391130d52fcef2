//! Following a backup, restore or move to its end, and `floe volume operation`.
//!
//! The leader runs operations. Leaving a command, or losing the connection, does not affect them.

use super::text::{ago, describe, namespace_flag, node_name, selection, time_and_age};
use crate::{
    args::{VolumeOperationCommand, VolumeWaitArgs},
    commands::{
        alloc::{CrashOutput, Run},
        connect::namespace_column,
        outage::patiently,
        resolve,
    },
    output::{self, Progress, REGION, View, pairs, row, table},
};
use anyhow::Context;
use floe_api::{
    ApiClient, ApiError, Reason, Rows,
    route::endpoint,
    types::{AllocationListStub, VolumeLocation, VolumeOperationDetails as Operation, VolumeOverview, VolumeProgress, VolumeSetMember},
};
use floe_model::Timestamp;
use floe_model::{
    Nanos,
    ids::short,
    scratch::SCRATCH_INFIX,
    volume_operation::{OperationKind, OperationStatus},
};
use std::{
    process::ExitCode,
    time::{Duration, Instant},
};
use tokio::signal::unix::{SignalKind, signal};

/// The status that shells report after SIGINT.
pub(in crate::commands) const EXIT_INTERRUPTED: u8 = 130;
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Interval between progress lines without a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

fn has_status(operation: &Operation, status: OperationStatus) -> bool {
    operation.status == status.as_str()
}

fn is_kind(operation: &Operation, kind: OperationKind) -> bool {
    operation.operation_type == kind.as_str()
}

fn label(operation: &Operation) -> String {
    format!("{} {}", operation.operation_type, output::id(&operation.id, false))
}

fn in_namespace(operation: &Operation) -> [(&'static str, String); 1] {
    [("namespace", operation.namespace.to_string())]
}

/// Explains the failure of a request that starts an operation. The client has already retried it as far as that is safe.
pub(super) fn start_error(error: ApiError) -> anyhow::Error {
    let is_in_doubt = match &error {
        ApiError::Unreachable { .. } => !error.is_nobody_there(),
        ApiError::Refused { reason, .. } => *reason == Some(Reason::InDoubt),
        ApiError::BadAnswer { .. } => true,
    };
    let error = anyhow::Error::from(error);
    if is_in_doubt { error.context(format!("the operation may have started; see floe volume operation list{REGION}")) } else { error }
}

/// The query of a restore with or without `-ignore-errors`.
pub(in crate::commands) fn load_query(ignores_errors: bool) -> Vec<(&'static str, String)> {
    Vec::from_iter(ignores_errors.then(|| ("ignore_errors", true.to_string())))
}

/// New operations, followed by the rest of their sets.
pub(super) fn with_sets(operations: &[Operation]) -> Vec<Operation> {
    let mut all = operations.to_vec();
    for first in operations {
        for VolumeSetMember { operation_id: id, source, target, snapshot_id, snapshot_time, is_from_archive, takes_over } in
            first.together.clone()
        {
            if id.is_empty() || all.iter().all(|known| known.id != id) {
                all.push(Operation {
                    id,
                    source,
                    target,
                    snapshot_id,
                    snapshot_time,
                    is_from_archive,
                    takes_over,
                    backup_time: None,
                    reaches: None,
                    together: Vec::new(),
                    ..first.clone()
                });
            }
        }
    }
    all
}

/// Reports new operations, and follows them and their sets unless `wait.detach` is set. JSON is printed only for `operations`.
pub(in crate::commands) async fn started(client: &ApiClient, operations: &[Operation], wait: VolumeWaitArgs) -> anyhow::Result<ExitCode> {
    let announce = |operation: &Operation| output::line(format!("Started {}: {}", label(operation), subject(operation)));
    match (wait.json, wait.detach) {
        (true, true) => operations.iter().try_for_each(output::json)?,
        (true, false) => {}
        (false, _) => with_sets(operations).iter().for_each(announce),
    }
    if !wait.detach {
        return monitor(client, operations, wait.json).await;
    }
    operations.iter().for_each(|operation| output::note(&next_steps(client, operation)));
    Ok(ExitCode::SUCCESS)
}

/// Follows restores and their sets to their end, with a line for each and no advice. Returns whether all are complete.
pub(in crate::commands) async fn await_restores(client: &ApiClient, operations: &[Operation]) -> anyhow::Result<bool> {
    let (mut warnings, mut is_complete) = (std::collections::BTreeSet::new(), true);
    for operation in with_sets(operations) {
        let ended = follow(client, &operation, !output::is_terminal()).await?;
        if has_status(&ended, OperationStatus::Complete) {
            output::line(format!("Restored {} of namespace {}.", subject(&ended), ended.namespace));
        } else {
            show_scratch_output(client, &ended).await;
            output::error(&anyhow::anyhow!(failure(&ended)));
            is_complete = false;
        }
        warnings.extend(Some(ended.warning).filter(|warning| !warning.is_empty()));
    }
    warnings.iter().for_each(|warning| output::warning(warning));
    Ok(is_complete)
}

fn next_steps(client: &ApiClient, operation: &Operation) -> String {
    let id = namespace_flag(client, &operation.namespace) + &output::id(&operation.id, false);
    format!(
        "Follow it with `floe volume operation status{REGION} -monitor {id}`, or stop it with `floe volume operation cancel{REGION} {id}`"
    )
}

/// Follows operations to their end, and reports each. Succeeds if all are complete.
async fn monitor(client: &ApiClient, operations: &[Operation], json: bool) -> anyhow::Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt()).context("watch for Ctrl-C")?;
    let mut code = ExitCode::SUCCESS;
    let (named, operations) = (operations.len(), with_sets(operations));
    for (done, operation) in operations.iter().enumerate() {
        let ended = tokio::select! {
            ended = follow(client, operation, json) => ended?,
            _ = interrupt.recv() => {
                for left in operations.iter().skip(done) {
                    output::note(&format!("The {} continues. {}", label(left), next_steps(client, left)));
                }
                return Ok(ExitCode::from(EXIT_INTERRUPTED));
            }
        };
        if json && done < named {
            output::json(&ended)?;
        }
        if !ended.warning.is_empty() {
            output::warning(&ended.warning);
        }
        if has_status(&ended, OperationStatus::Failed) && !json {
            show_scratch_output(client, &ended).await;
        }
        if !has_status(&ended, OperationStatus::Complete) {
            output::error(&anyhow::anyhow!(failure(&ended)));
            code = ExitCode::FAILURE;
        } else if !json {
            output::line(result(client, &ended).await);
        }
    }
    Ok(code)
}

/// Prints what the tasks of a failed operation's scratch job wrote, such as an image's reason not to start. The operation's error
/// cannot have that, because more tokens may read it than may read logs.
pub(in crate::commands) async fn show_scratch_output(client: &ApiClient, operation: &Operation) {
    if is_kind(operation, OperationKind::Backup) || is_kind(operation, OperationKind::Move) {
        return;
    }
    let client = client.in_namespace(operation.namespace.as_str());
    let allocs = scratch_allocs(&client, &operation.id).await.unwrap_or_else(|error| {
        output::note(&format!("The output of a scratch task is not shown: {error}"));
        Vec::new()
    });
    let (mut crashes, mut progress) = (CrashOutput::default(), Progress::new());
    for alloc in &allocs {
        for (task, state) in &alloc.task_states {
            match state.events.iter().rfind(|own| own.fails_task).filter(|_| state.started_at.is_never()) {
                Some(failure) => {
                    progress.println(&format!("  task {task:?} did not start: {}", output::one_line(&failure.display_message)))
                }
                None => crashes.show(&client, &mut progress, alloc, task, Run::of(&[], 0)).await,
            }
        }
    }
}

async fn scratch_allocs(client: &ApiClient, operation: &str) -> Result<Vec<AllocationListStub>, ApiError> {
    let suffix = format!("{SCRATCH_INFIX}{}", short(operation));
    let Some(job) = client.jobs(Rows::default()).await?.into_iter().find(|job| job.id.as_str().ends_with(&suffix)) else {
        return Ok(Vec::new());
    };
    client.job_allocations(job.id.as_str(), 0, Nanos::ZERO).await.map(|allocs| allocs.value)
}

/// What an operation waits for: the latest event of a scratch task that has not started, or else its own description.
pub(in crate::commands) async fn awaited_by(client: &ApiClient, operation: &Operation) -> String {
    // A token may be unable to read the tasks.
    let allocs = scratch_allocs(&client.in_namespace(operation.namespace.as_str()), &operation.id).await.unwrap_or_default();
    let mut waiting = allocs.iter().flat_map(|alloc| &alloc.task_states).filter(|(_, state)| state.started_at.is_never());
    let event = waiting.find_map(|(task, state)| Some(format!("task {task:?} has not started: {}", state.events.last()?.display_message)));
    output::one_line(&event.unwrap_or_else(|| operation.description.clone()))
}

/// Polls an operation until it has ended, and shows its progress unless `is_quiet`.
pub(in crate::commands) async fn follow(client: &ApiClient, operation: &Operation, is_quiet: bool) -> anyhow::Result<Operation> {
    let (mut progress, mut shown, mut shown_at) = (Progress::new(), String::new(), Instant::now());
    let query = in_namespace(operation);
    loop {
        let read = async || client.call(endpoint::VolumeOperation(operation.id.clone()), &query, &()).await;
        let on_outage =
            |error: &ApiError| output::note(&format!("Waiting for the cluster, which resumes the {}: {error}", label(operation)));
        let lost = || format!("the {} may still be running. {}", label(operation), next_steps(client, operation));
        let current = patiently(read, on_outage).await.with_context(lost)?.value;
        if !has_status(&current, OperationStatus::Running) {
            return Ok(current);
        }
        if !is_quiet {
            let is_due = !output::is_terminal() && current.progress.is_some() && shown_at.elapsed() >= LOG_INTERVAL;
            if current.description != shown || is_due {
                progress.println(&format!("  {}", output::one_line(&activity(&current))));
                (shown, shown_at) = (current.description.clone(), Instant::now());
            }
            progress.waiting(activity(&current));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// What a running operation does, with its progress.
fn activity(operation: &Operation) -> String {
    match operation.progress.as_ref().filter(|progress| progress.bytes > 0 || progress.total_bytes > 0) {
        Some(progress) => format!("{}: {}", operation.description, amount(progress)),
        None => operation.description.clone(),
    }
}

fn amount(progress: &VolumeProgress) -> String {
    let done = output::bytes(progress.bytes);
    match progress.bytes.saturating_mul(100).checked_div(progress.total_bytes) {
        Some(percent) => format!("{done} of {} ({}%)", output::bytes(progress.total_bytes), percent.min(100)),
        None => done,
    }
}

fn place(volume: Option<&VolumeLocation>) -> String {
    volume.map_or_else(|| "-".to_owned(), describe)
}

/// Whether a planned restore takes any volume of its set from an archive.
pub(in crate::commands) fn reads_archive(planned: &Operation) -> bool {
    planned.is_from_archive || planned.together.iter().any(|other| other.is_from_archive)
}

/// What a restore of the newest data will read. `reaches` is the last time that the archive is known to have.
pub(in crate::commands) fn archives_end(reaches: Option<Timestamp>, backup: Option<Timestamp>) -> String {
    let known = reaches.map(|time| format!(" ({} or later)", output::timestamp(time.0)));
    let rival = backup
        .filter(|time| Some(*time) >= reaches)
        .map(|time| format!(", or the backup of {} if that is newer", output::timestamp(time.0)));
    format!("the archive's end{}{}", known.unwrap_or_default(), rival.unwrap_or_default())
}

/// What a restore reads, or has read.
pub(in crate::commands) fn restored(operation: &Operation) -> String {
    match operation.snapshot_id.as_str() {
        _ if operation.is_from_archive && operation.snapshot_time.is_never() => match operation.reaches {
            Some(time) if operation.status == OperationStatus::Complete.as_str() => {
                format!("the archive up to {}", output::timestamp(time.0))
            }
            reaches => archives_end(reaches, operation.backup_time),
        },
        _ if operation.is_from_archive => format!("the archive at {}", output::timestamp(operation.snapshot_time.0)),
        "" => "the state before the last restore".to_owned(),
        id if operation.snapshot_time.is_never() => format!("backup {}", output::id(id, false)),
        id => format!("backup {} of {}", output::id(id, false), output::timestamp(operation.snapshot_time.0)),
    }
}

fn subject(operation: &Operation) -> String {
    let (source, target) = (operation.source.as_ref(), operation.target.as_ref());
    if is_kind(operation, OperationKind::Restore) {
        format!("{} to {}", restored(operation), place(target))
    } else if let Some(target) = target {
        format!("{} to node {}", place(source), node_name(target))
    } else {
        place(source)
    }
}

/// The consistency, and what it means for the data.
fn consistency(name: &str) -> String {
    let meaning = match name.split(',').next().unwrap_or_default() {
        "live" | "dump" => " (no task was stopped)",
        "stop" => " (the volume's users were stopped for the final pass)",
        "snapshot" => " (read from a file system snapshot)",
        "partial" => " (a dump without the damaged objects)",
        "upgrade" => " (a dump by the new image's tools)",
        "imported" => " (a dump from a file)",
        _ => "",
    };
    format!("{name}{meaning}")
}

/// The consistency of the backup that an operation wrote or read. Only the records of the backup say whether commands ran.
async fn recorded_consistency(client: &ApiClient, operation: &Operation) -> Option<String> {
    let (query, id) = (in_namespace(operation), &operation.snapshot_id);
    let with = |name| [query.to_vec(), vec![(name, true.to_string())]].concat();
    if is_kind(operation, OperationKind::Backup) {
        let volumes = client.call(endpoint::VolumeOverviews, &with("csi"), &()).await.ok()?.value;
        return Some(volumes.into_iter().find(|found| found.last_backup_id == *id)?.last_consistency);
    }
    let backups = client.call(endpoint::VolumeBackups, &with("all"), &()).await.ok()?.value;
    Some(backups.into_iter().find(|backup| backup.id.starts_with(id))?.consistency)
}

/// Whether a restore writes to the volume that it replaces.
pub(super) fn is_in_place(operation: &Operation) -> bool {
    operation
        .source
        .as_ref()
        .zip(operation.target.as_ref())
        .is_some_and(|(source, target)| (&source.node_id, &source.name) == (&target.node_id, &target.name))
}

/// The volume whose content or place a restore or move takes.
pub(super) fn replaced(operation: &Operation) -> Option<&VolumeLocation> {
    operation.source.as_ref().filter(|_| operation.takes_over || is_in_place(operation))
}

/// Why an operation did not complete, and where that leaves the data.
fn failure(operation: &Operation) -> String {
    let outcome = match has_status(operation, OperationStatus::Failed) {
        true => format!("failed: {}", operation.error),
        false => "was cancelled".to_owned(),
    };
    format!("{} {outcome}\n{}", label(operation), unchanged(operation))
}

fn unchanged(operation: &Operation) -> String {
    match &operation.source {
        _ if !operation.outage.is_empty() => {
            format!("The job is down. `floe job status{REGION} -namespace {} {}` shows why.", operation.namespace, operation.job_id)
        }
        Some(source) if operation.target.is_none() => {
            format!("The {} and its earlier backups are unchanged.", describe(source))
        }
        Some(source) if is_in_place(operation) && !operation.warning.is_empty() => {
            format!("`floe volume status{REGION}` shows whether {} is held. You can run the command again.", describe(source))
        }
        Some(source) => format!("The data is still in {}. You can run the command again.", describe(source)),
        None => "No volume was replaced. You can run the command again.".to_owned(),
    }
}

/// Where a complete operation has put the data, how consistent it is, and what is left to do.
async fn result(client: &ApiClient, operation: &Operation) -> String {
    let (source, target) = (place(operation.source.as_ref()), place(operation.target.as_ref()));
    let (backup, size) = (output::id(&operation.snapshot_id, false), output::bytes(operation.size_bytes));
    if is_kind(operation, OperationKind::Drill) {
        let seconds = operation.end_time.since(operation.start_time).to_std().as_secs_f64();
        let subject = if operation.is_from_archive { "The archive".to_owned() } else { format!("Backup {backup}") };
        return format!("{subject} of {source} was restored and passed its check, in {seconds:.1} s.");
    }
    let used = match operation.snapshot_id.is_empty() {
        true => "stop".to_owned(),
        false => recorded_consistency(client, operation).await.unwrap_or_else(|| operation.consistency.clone()),
    };
    let used = if used.is_empty() { "see floe volume backups".to_owned() } else { consistency(&used) };
    let seconds = |end: floe_model::Timestamp| end.since(operation.hold_time).to_std().as_secs_f64();
    let pause = match operation.resume_time.is_never() {
        _ if operation.hold_time.is_never() || operation.release_time < operation.hold_time => String::new(),
        true => format!("\nHeld for: {:.1} s", seconds(operation.release_time)),
        false => format!("\nUnavailable for: {:.1} s", seconds(operation.resume_time)),
    };
    if is_kind(operation, OperationKind::Backup) {
        let added = output::bytes(operation.transferred_bytes);
        return format!("Backup {backup} of {source} is in the repository ({size}, {added} added).\nConsistency: {used}{pause}");
    }
    let data = if is_kind(operation, OperationKind::Move) { "The data".to_owned() } else { format!("The data of {}", restored(operation)) };
    let rest = match replaced(operation) {
        None => "No other volume was changed, and jobs can now mount this one.".to_owned(),
        Some(old) if operation.is_undoable => format!(
            "Its previous content is kept for a day, while the disk has space. To bring it back:\n  floe volume restore{REGION} -undo {}{}",
            namespace_flag(client, &operation.namespace),
            selection(old)
        ),
        Some(_) if is_in_place(operation) => "Its previous content is deleted, and its allocations start again.".to_owned(),
        Some(old) if is_left_behind(client, operation, old).await => format!(
            "Its allocations start there. The old copy stays on node {}, where no new allocation can mount it. When you no longer need it, run:\n  \
             floe volume delete{REGION} {}{}",
            node_name(old),
            namespace_flag(client, &operation.namespace),
            selection(old)
        ),
        Some(_) => "Its allocations start there.".to_owned(),
    };
    if operation.is_from_archive {
        return format!("{data} is now in {target}.{pause}\n{rest}");
    }
    format!("{data} is now in {target} ({size}).\nConsistency: {used}{pause}\n{rest}")
}

/// Whether `old` is still listed as a stale copy. It is not once it was deleted, or its node is revoked. Assumed if the list is unavailable.
async fn is_left_behind(client: &ApiClient, operation: &Operation, old: &VolumeLocation) -> bool {
    let is_old = |found: &VolumeOverview| {
        found.moved && !found.is_abandoned && (&found.volume.node_id, &found.volume.name) == (&old.node_id, &old.name)
    };
    client.call(endpoint::VolumeOverviews, &in_namespace(operation), &()).await.map_or(true, |all| all.value.iter().any(is_old))
}

pub(super) async fn command(client: &ApiClient, command: &VolumeOperationCommand) -> anyhow::Result<View> {
    let all = client.call(endpoint::VolumeOperations, &[], &()).await?.value;
    match command {
        VolumeOperationCommand::List { json, verbose } => View::json_or(*json, &all, |all| list(client, all, *verbose)),
        VolumeOperationCommand::Status { operation, monitor: true, json } => {
            Ok(View::default().exit(monitor(client, std::slice::from_ref(find(&all, operation)?), *json).await?))
        }
        VolumeOperationCommand::Status { operation, json, .. } => {
            let found = find(&all, operation)?;
            let found = client.call(endpoint::VolumeOperation(found.id.clone()), &in_namespace(found), &()).await?.value;
            View::json_or(*json, &found, details)
        }
        VolumeOperationCommand::Cancel { operation, wait } => cancel(client, find(&all, operation)?, *wait).await,
    }
}

fn find<'a>(all: &'a [Operation], prefix: &str) -> anyhow::Result<&'a Operation> {
    anyhow::ensure!(!prefix.is_empty(), "the operation ID is empty; floe volume operation list shows the IDs");
    let ids = all.iter().map(|operation| operation.id.clone()).filter(|id| id.starts_with(prefix)).collect();
    let id = resolve::unique_id("volume operation", prefix, ids)?;
    all.iter().find(|operation| operation.id == id).context("invariant: the ID is from this list")
}

async fn cancel(client: &ApiClient, operation: &Operation, wait: VolumeWaitArgs) -> anyhow::Result<View> {
    let mut current = client.call(endpoint::CancelVolumeOperation(operation.id.clone()), &in_namespace(operation), &()).await?.value;
    if !wait.detach {
        current = follow(client, &current, wait.json).await?;
    }
    if !current.warning.is_empty() {
        output::warning(&current.warning);
    }
    if wait.json {
        output::json(&current)?;
    }
    anyhow::ensure!(!has_status(&current, OperationStatus::Complete), "the {} completed before it could be cancelled", label(&current));
    let is_running = has_status(&current, OperationStatus::Running);
    let state = if is_running { format!("{} is undoing its work", label(&current)) } else { failure(&current) };
    Ok(View::line(format!("The {state}")).when(!wait.json))
}

fn list(client: &ApiClient, all: &[Operation], verbose: bool) -> View {
    table(row!["ID", namespace_column(client), "Type", "Volume", "From", "To", "Status", "Phase", "Started"], all, |o| {
        let node = |volume: &Option<VolumeLocation>| volume.as_ref().map_or_else(|| "-".to_owned(), node_name);
        let name = o.target.as_ref().or(o.source.as_ref()).map_or("-", |volume| &volume.name);
        let from = if is_kind(o, OperationKind::Restore) { output::id(&o.snapshot_id, false) } else { node(&o.source) };
        let (id, status) = (output::id(&o.id, verbose), output::status(&o.status));
        row![id, o.namespace, o.operation_type, name, from, node(&o.target), status, o.phase, ago(o.start_time)]
    })
    .or("No volume operations found")
}

fn details(o: &Operation) -> View {
    let is_running = has_status(o, OperationStatus::Running);
    pairs![
        ("ID", o.id),
        ("Type", o.operation_type.clone() + if o.scheduled { " (scheduled)" } else { "" }),
        ("Namespace", o.namespace),
        ("Job", o.job_id),
        ("Set", output::id(&o.set_id, false)),
        ("Source", o.source.as_ref().map(describe).unwrap_or_default()),
        ("Target", o.target.as_ref().map(describe).unwrap_or_default()),
        ("Status", output::status(&o.status)),
        ("Phase", if is_running { activity(o) } else { String::new() }),
        ("Backup", output::id(&o.snapshot_id, false)),
        ("Consistency", o.consistency),
        ("Size", if o.size_bytes > 0 { output::bytes(o.size_bytes) } else { String::new() }),
        ("Started", time_and_age(o.start_time)),
        ("Ended", if is_running { String::new() } else { time_and_age(o.end_time) }),
        ("Error", o.error),
        ("Warning", o.warning),
    ]
    .without_empty_values()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_has_a_percentage_only_with_a_total() {
        let text = |bytes, total_bytes| amount(&VolumeProgress { bytes, total_bytes });
        assert_eq!([text(512, 2048), text(512, 0), text(3, 2)], ["512 B of 2.0 KiB (25%)", "512 B", "3 B of 2 B (100%)"]);
    }
}
