//! The API's views of volumes, operations and backups.

use super::task_output;
use crate::{core::volume_operations::Activity, http::Ctx};
use floe_api::types::{VolumeBackup, VolumeLocation, VolumeOperationDetails, VolumeOverview, VolumeSetMember};
use floe_control::cron::Schedule;
use floe_control::volumes::restore::source;
use floe_model::{
    Namespace, Timestamp,
    backup_policy::Consistency,
    volume_operation::{DataOperation, HoldReason, OperationKind, OperationPhase, VolumeRef},
};
use floe_state::known_volumes::KnownVolume;
use std::collections::BTreeSet;

pub(in crate::http) fn location(volume: &VolumeRef) -> VolumeLocation {
    let VolumeRef { namespace: _, kind, name, node_id, node_name, id } = volume.clone();
    VolumeLocation { kind: kind.to_string(), name, volume_id: id, node_id, node_name }
}

/// It hides the jobs of other namespaces that share a static volume.
pub(super) fn overview(ctx: &Ctx, known: &KnownVolume, namespace: &Namespace, now: Timestamp) -> VolumeOverview {
    let jobs: BTreeSet<_> = known.users.iter().filter(|user| user.job.namespace == *namespace).map(|user| user.job.id.clone()).collect();
    let policy = known.policy.as_ref().filter(|policy| ctx.may_see(&policy.job.namespace));
    let schedule = policy.filter(|policy| policy.is_scheduled()).and_then(|policy| Schedule::parse(&policy.policy.periodic()?).ok());
    let status = task_output::status(ctx, known.status.as_deref().cloned().unwrap_or_default());
    let last = status.last_backup.as_ref();
    VolumeOverview {
        namespace: namespace.clone(),
        volume: location(&known.volume),
        jobs: jobs.into_iter().collect(),
        size_bytes: status.size_bytes,
        size_time: status.size_time,
        schedule: policy.map(|policy| policy.policy.schedule.clone()).unwrap_or_default(),
        next_backup_time: schedule.and_then(|schedule| schedule.next_after(now)).unwrap_or_default(),
        last_backup_time: last.map(|backup| backup.end_time).unwrap_or_default(),
        last_backup_id: last.map(|backup| backup.snapshot_id.clone()).unwrap_or_default(),
        last_consistency: last.map(|backup| consistency(backup.consistency, backup.has_commands, &backup.dump)).unwrap_or_default(),
        last_warning: last.map(|backup| backup.warning.clone()).unwrap_or_default(),
        last_error: status.error,
        drill: status.drill,
        is_unsaved_database: false,
        is_abandoned: false,
        archive: None,
        main_copy: String::new(),
        has_primary: false,
        hold: known.hold.as_ref().map(ToString::to_string).unwrap_or_default(),
        moved: known.hold.as_ref().is_some_and(|hold| hold.reason == HoldReason::Moved),
        operation_id: known.operation.as_ref().map(|operation| operation.id.clone()).unwrap_or_default(),
    }
}

fn consistency(consistency: Consistency, has_commands: bool, dump: &str) -> String {
    if !dump.is_empty() {
        return "dump".to_owned();
    }
    format!("{consistency}{}", if has_commands { ", with commands" } else { "" })
}

pub(super) fn details(ctx: &Ctx, op: &DataOperation, activity: Option<Activity>) -> VolumeOperationDetails {
    let op = &*task_output::operation(ctx, op);
    let Activity { waiting, progress } = activity.filter(|_| op.is_running()).unwrap_or_default();
    let is_backup = op.kind == OperationKind::Backup;
    let archive = op.archive.as_ref().filter(|point| !point.is_passed_over());
    let time = archive.map(|point| point.time);
    VolumeOperationDetails {
        id: op.id.clone(),
        namespace: op.volume.namespace.clone(),
        operation_type: op.kind.to_string(),
        source: (op.target.is_none() || op.takes_over || op.is_in_place()).then(|| location(&op.volume)),
        target: op.target.as_ref().map(location),
        job_id: op.job_id.clone(),
        status: op.status.to_string(),
        phase: op.phase.to_string(),
        description: if waiting.is_empty() { describe(op).to_owned() } else { waiting },
        progress,
        error: op.error.clone(),
        warning: op.warning.clone(),
        snapshot_id: op.snapshot_id.clone(),
        snapshot_time: op.archive.as_ref().and_then(|point| point.backup_time.filter(|_| archive.is_none())).or(time).unwrap_or_default(),
        is_from_archive: archive.is_some(),
        backup_time: archive.and_then(|point| point.backup_time),
        reaches: archive.and_then(|point| point.reached),
        consistency: if is_backup { consistency(op.consistency, false, &op.dump) } else { String::new() },
        size_bytes: op.bytes,
        transferred_bytes: op.transferred_bytes,
        takes_over: op.takes_over,
        hold_time: op.hold_time,
        release_time: op.release_time,
        resume_time: op.resume_time.unwrap_or_default(),
        outage: op.outage.clone(),
        set_id: op.set.as_ref().map(|set| set.id.clone()).unwrap_or_default(),
        together: Vec::new(),
        scheduled: !op.scheduled_for.is_never(),
        is_undoable: op.replaced.is_some(),
        start_time: op.start_time,
        end_time: op.end_time,
        create_index: op.create_index,
        modify_index: op.modify_index,
    }
}

/// The response to the start of `first` and the `rest` of its set, which restore `backups`, if any.
pub(super) fn started<'a>(
    ctx: &Ctx,
    first: &DataOperation,
    rest: impl IntoIterator<Item = &'a DataOperation>,
    backups: &[floe_restic::SavedVolume],
) -> VolumeOperationDetails {
    let of_backup = |op: &DataOperation| backups.iter().find(|backup| backup.id == op.snapshot_id).map(|backup| backup.time);
    let time = |op: &DataOperation| op.archive.as_ref().map(|point| point.time).or_else(|| of_backup(op)).unwrap_or_default();
    let member = |op| {
        let VolumeOperationDetails { id, source, target, snapshot_id, takes_over, is_from_archive, .. } = details(ctx, op, None);
        VolumeSetMember { operation_id: id, source, target, snapshot_id, snapshot_time: time(op), is_from_archive, takes_over }
    };
    let end = |point| Some(source::reported(&ctx.server().ok()?.view(), point)?.spans().last()?.until);
    let reaches = first.archive.as_ref().filter(|point| point.time.is_never()).and_then(end);
    let together = rest.into_iter().map(member).collect();
    VolumeOperationDetails { snapshot_time: time(first), reaches, together, ..details(ctx, first, None) }
}

fn describe(op: &DataOperation) -> &'static str {
    let has = |command: fn(&floe_model::backup_policy::BackupPolicy) -> bool| op.policy.as_ref().is_some_and(command);
    match (op.phase, op.kind) {
        (OperationPhase::Before, _) if has(|policy| !policy.before.is_empty()) => "running the before command",
        (OperationPhase::After, _) if has(|policy| !policy.after.is_empty()) => "running the after command",
        (OperationPhase::Prepare | OperationPhase::Before, _) => "preparing",
        (OperationPhase::Verify, _) => "looking for databases",
        (OperationPhase::Snapshot, _) => "taking a file system snapshot",
        (OperationPhase::Copy, OperationKind::Backup) => "saving the volume",
        (OperationPhase::Dump, _) => "saving a dump",
        (OperationPhase::Load, _) if op.archive.is_some() => "recovering the archive in a scratch task",
        (OperationPhase::Copy, _) if op.archive.is_some() => "preparing",
        (OperationPhase::Load, OperationKind::Drill) => "checking the backup in a scratch task",
        (OperationPhase::Load, _) => "loading the dump in a scratch task",
        (OperationPhase::Shutdown, _) => "stopping the scratch task",
        (OperationPhase::Copy, _) if !op.undoes.is_empty() => "preparing",
        (OperationPhase::Copy, OperationKind::Restore | OperationKind::Drill) => "downloading the backup",
        (OperationPhase::Copy, OperationKind::Move) => "copying the volume while it is in use",
        (OperationPhase::Stop, _) => "stopping the volume's allocations",
        (OperationPhase::FinalCopy, OperationKind::Backup) => "saving the last changes",
        (OperationPhase::FinalCopy, _) => "copying the last changes and verifying the copy",
        (OperationPhase::Swap, _) => "putting the restored files in place",
        (OperationPhase::Commit, _) => "waiting for the job's other volumes",
        (OperationPhase::Resume, _) => "waiting for the tasks to run again",
        (OperationPhase::Undo, _) => "undoing the work",
        (OperationPhase::Done, _) => "",
        _ => "cleaning up",
    }
}

pub(super) fn backup(backup: &floe_restic::SavedVolume) -> VolumeBackup {
    let labels = backup.labels.clone();
    VolumeBackup {
        id: backup.id.clone(),
        time: backup.time,
        kind: labels.kind().to_string(),
        namespace: labels.namespace.into(),
        name: labels.name,
        job_id: labels.job.into(),
        node_name: labels.node_name,
        consistency: labels.consistency,
        size_bytes: labels.bytes,
        cluster_id: labels.cluster,
        data_id: labels.data_id,
        set: labels.set,
        dump: labels.dump,
    }
}

/// Adds what a volume has as a copy of a database with failover or an archive.
pub(super) fn add_database(
    ctx: &Ctx,
    state: &floe_state::State,
    known: &KnownVolume,
    row: &mut VolumeOverview,
    now: floe_model::Timestamp,
) {
    let jobs = known.users.iter().filter_map(|user| state.job(&user.job)).filter(|job| job.uses_failover_features());
    let Some((job, (key, _))) =
        jobs.filter(|job| job.namespace == row.namespace).find_map(|job| Some((job, state.database_on(&known.volume)?)))
    else {
        return;
    };
    row.archive = crate::http::failover::groups_at(
        state,
        job,
        now,
        ctx.check_capability(&job.namespace, floe_model::acl::Capability::ReadLogs).is_ok(),
    )
    .into_iter()
    .find(|group| group.task_group == key.group)
    .and_then(|group| group.archive);
    row.main_copy = state.database_copies(&known.volume).into_iter().next().map(|first| first.node_name).unwrap_or_default();
    row.has_primary = state.database(&key).is_some_and(|database| database.leader().is_some());
}
