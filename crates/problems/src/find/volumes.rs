//! Failed and overdue volume backups, failed work on the repository, and operations that do not end.

use crate::{
    Finding, Kind,
    finding::Object,
    text::{duration, plural, shell_word, time},
};
use floe_control::{cron::Schedule, volumes::error_without_output};
use floe_model::{
    AllocClientStatus, Allocation, Job, JobId, Nanos, Timestamp,
    ids::{DEFAULT_NAMESPACE, short},
    problem::{ObjectType, Severity},
    volume_operation::{DataOperation, HoldReason, OperationPhase, VolumeBackupStatus, VolumeRef},
};
use floe_state::{State, known_volumes::VolumePolicy, volume_holds::mounted_by};
use std::collections::BTreeMap;

/// Covers the first retry of a failed backup.
const FAILURE_GRACE: Nanos = Nanos::from_mins(10);
/// A backup is overdue this long after its time, unless it is running. Backups that are due together wait for each other.
const OVERDUE_AFTER: Nanos = Nanos::from_hours(1);
/// How long the failure of a manual backup stays a problem, if the volume has no schedule that would retry it.
const MANUAL_FAILURE_TIME: Nanos = Nanos::from_hours(24);
/// How long an operation may keep tasks stopped before that counts as an outage.
const PLANNED_STOP: Nanos = Nanos::from_mins(15);
/// How long the tasks may then take to start again.
const RESTART_TIME: Nanos = Nanos::from_mins(2);
/// How long a phase may take that copies data, and one that does not.
const COPY_TIME: Nanos = Nanos::from_hours(24);
const STEP_TIME: Nanos = Nanos::from_hours(1);

pub(super) fn check(state: &State, has_repository: bool, now: Timestamp) -> Vec<Finding> {
    let mut found = Vec::new();
    let policies = state.due_policies().into_iter().filter(|(_, policy)| policy.is_scheduled() && (has_repository || !policy.is_default));
    let scheduled: BTreeMap<_, _> = policies.map(|(volume, policy)| (volume.key(), (volume, policy))).collect();
    for (key, (volume, policy)) in &scheduled {
        let status = state.volume_status(key).map(|status| &**status);
        let failure = || status.filter(|status| status.failures > 0).map(|status| failed(volume, &policy.job.id, status));
        found.extend(overdue(state, volume, policy, now).or_else(failure));
    }
    let is_recent_failure = |status: &VolumeBackupStatus| status.failures > 0 && now.since(status.last_attempt) < MANUAL_FAILURE_TIME;
    let manual = state.volume_statuses().filter(|status| is_recent_failure(status) && !scheduled.contains_key(&status.volume.key()));
    found.extend(
        manual.filter(|status| !state.is_secondary_copy(&status.volume)).map(|status| failed(&status.volume, &JobId::default(), status)),
    );
    found.extend(state.running_data_operations().filter_map(|operation| stuck(operation, now)));
    found.extend(failed_drills(state));
    found.extend(repository(state));
    found
}

/// Whether an operation has recently stopped one of the job's allocations, or has just let it start again.
pub(super) fn is_planned_stop(state: &State, job: &Job, now: Timestamp) -> bool {
    let is_recent = |operation: &DataOperation| match operation.release_time.is_never() {
        true => !operation.hold_time.is_never() && now.since(operation.hold_time) < PLANNED_STOP,
        false => operation.outage.is_empty() && now.since(operation.release_time) < RESTART_TIME,
    };
    let key = job.key();
    let is_awaited = |alloc: &Allocation| state.running_data_operations().any(|operation| operation.stopped.contains(&alloc.id));
    // The stop does not explain a replacement that has failed, has lost its node, or has been up since.
    let is_returning = |alloc: &Allocation| {
        let Some(next) = state.alloc(&alloc.next_allocation) else { return alloc.next_allocation.is_empty() };
        let may_be_starting = is_awaited(alloc);
        match next.client_status {
            AllocClientStatus::Pending => may_be_starting || next.task_states.unpack().values().all(|task| task.started_at.is_never()),
            AllocClientStatus::Running => may_be_starting,
            _ => false,
        }
    };
    let stopped = state.allocs_of_job(&key).filter(|alloc| match alloc.is_terminal() {
        true => alloc.is_stopped_by_hold() && is_returning(alloc),
        false => is_awaited(alloc),
    });
    let mut volumes = stopped.flat_map(|alloc| mounted_by(alloc));
    volumes.any(|volume| state.data_operations().any(|operation| is_recent(operation) && operation.involves(&volume)))
}

/// Delays the notification of a problem that a planned stop explains.
pub(super) fn planned(finding: Finding) -> Finding {
    finding.cause("Its tasks were stopped for a backup, restore or move of a volume.").grace(PLANNED_STOP.saturating_add(RESTART_TIME))
}

pub(super) fn finding(volume: &VolumeRef, job: &JobId, kind: Kind, severity: Severity, summary: &str) -> Finding {
    let volume = &volume.lasting();
    let id = format!("{}/{}/{}", volume.node_id, volume.kind, volume.name);
    let object = Object { object_type: ObjectType::Volume, namespace: volume.namespace.as_str(), id: &id, name: &volume.name };
    let mut finding = Finding::new(object, kind, severity, summary);
    (finding.problem.job_id, finding.problem.node_name) = (job.clone(), volume.node_name.clone());
    finding
}

fn namespace_flag(volume: &VolumeRef) -> String {
    if volume.namespace == DEFAULT_NAMESPACE { String::new() } else { format!(" -namespace {}", volume.namespace) }
}

pub(super) fn backup_command(volume: &VolumeRef) -> String {
    command("backup", volume)
}

fn command(verb: &str, volume: &VolumeRef) -> String {
    let namespace = namespace_flag(volume);
    let separator = if volume.name.starts_with('-') { " --" } else { "" };
    let selection = if volume.is_csi() { "-type csi".to_owned() } else { format!("-node {}", shell_word(short(volume.node_id.as_str()))) };
    format!("floe volume {verb}{namespace} {selection}{separator} {}", shell_word(&volume.name))
}

pub(super) fn last_backup(status: Option<&VolumeBackupStatus>) -> String {
    match status.and_then(|status| status.last_backup.as_ref()) {
        Some(backup) => format!("The last good backup is from {}.", time(backup.start_time)),
        None => "The volume has no backup.".to_owned(),
    }
}

fn failed(volume: &VolumeRef, job: &JobId, status: &VolumeBackupStatus) -> Finding {
    finding(volume, job, Kind::BackupFailed, Severity::Warning, &format!("The backup of {volume} failed"))
        .cause(error_without_output(&status.error, status.failed_phase))
        .cause(format!("{} in a row failed.", plural(status.failures as usize, "attempt")))
        .cause(last_backup(Some(status)))
        .next("Remove the cause, and run the backup again.", backup_command(volume))
        .grace(FAILURE_GRACE)
}

/// The error is left out, because it may quote the task's output.
fn failed_drills(state: &State) -> Vec<Finding> {
    let describe = |status: &VolumeBackupStatus| {
        let drill = status.drill.as_ref().filter(|drill| !drill.error.is_empty())?;
        let volume = Some(&status.volume).filter(|volume| !state.is_secondary_copy(volume))?;
        let block = state.known_volume(&volume.key())?.policy.filter(|block| block.can_drill(Some(status)) && !block.job.stop)?;
        let found = finding(volume, &block.job.id, Kind::DrillFailed, Severity::Warning, &format!("The restore drill of {volume} failed"))
            .cause("Its backups may not be restorable; floe volume status shows why.")
            .causes((!drill.last_success.is_never()).then(|| format!("A drill last worked at {}.", time(drill.last_success))));
        Some(found.next("Remove the cause, and run the drill again.", command("drill", volume)))
    };
    state.volume_statuses().filter_map(|status| describe(status)).collect()
}

/// Since when the volume should have had backups: the later of its first allocation, and the first of the job's latest versions that all have
/// this schedule. Garbage collection can make this later, but deployments do not.
fn scheduled_since(state: &State, policy: &VolumePolicy) -> Timestamp {
    let key = policy.job.key();
    let has_schedule = |job: &Job| {
        let block = job.group(&policy.group).and_then(|group| group.backup.as_ref());
        !job.stop && (policy.is_default || block.is_some_and(|block| block.periodic() == policy.policy.periodic()))
    };
    let submitted = state.job_versions(&key).iter().take_while(|job| has_schedule(job)).map(|job| job.submit_time).min();
    let placed = state.allocs_of_job(&key).filter(|alloc| alloc.name == policy.alloc_name).map(|alloc| alloc.create_time).min();
    Timestamp(submitted.unwrap_or(policy.job.submit_time).max(placed.unwrap_or(0)))
}

fn overdue(state: &State, volume: &VolumeRef, policy: &VolumePolicy, now: Timestamp) -> Option<Finding> {
    let key = volume.key();
    let status = state.volume_status(&key).map(|status| &**status);
    let since =
        status.and_then(|status| status.last_backup.as_ref()).map_or_else(|| scheduled_since(state, policy), |backup| backup.end_time);
    // Parsing a schedule is slow enough to matter when it is done for every volume each second.
    if now.since(since) < OVERDUE_AFTER {
        return None;
    }
    let schedule = Schedule::parse(&policy.policy.periodic()?).ok()?;
    let due = schedule.next_after(since).filter(|due| now.since(*due) >= OVERDUE_AFTER)?;
    let error = status.filter(|status| status.failures > 0).map(|status| error_without_output(&status.error, status.failed_phase));
    if error.is_none() && state.operation_on(&key).is_some() {
        return None;
    }
    let obstacle = match (state.node(&volume.node_id), state.volume_hold(&key)) {
        (None, _) if volume.is_csi() => Some("No node can mount it.".to_owned()),
        (None, _) => Some("Its node is gone.".to_owned()),
        (Some(node), _) if node.status.is_unreachable() => Some(format!("Its node is {}.", node.status)),
        (_, Some(hold)) if hold.reason != HoldReason::Operation => Some(format!("The {hold}.")),
        _ => error.is_none().then(|| "No backup was started. The servers and the node need a backup block with a repository.".to_owned()),
    };
    let has_missed_two = schedule.next_after(due).is_some_and(|second| now.since(second) >= OVERDUE_AFTER);
    let severity = if has_missed_two { Severity::Critical } else { Severity::Warning };
    let finding = finding(volume, &policy.job.id, Kind::BackupOverdue, severity, &format!("The backup of {volume} is overdue"));
    let finding = finding.causes(obstacle).causes(error).cause(format!("It was due at {}.", time(due))).cause(last_backup(status));
    Some(finding.next("Remove the cause, and run the backup.", backup_command(volume)))
}

fn stuck(operation: &DataOperation, now: Timestamp) -> Option<Finding> {
    use OperationPhase::{After, Before, Copy, Dump, FinalCopy, Load, Verify};
    let limit = match operation.phase {
        Copy | Dump | FinalCopy | Load | Verify => COPY_TIME,
        Before | After => STEP_TIME.saturating_add(operation.policy.as_ref().map(|policy| policy.command_timeout()).unwrap_or_default()),
        _ => STEP_TIME,
    };
    let is_holding = !operation.hold_time.is_never() && operation.release_time.is_never();
    let is_outage = is_holding && now.since(operation.hold_time) >= PLANNED_STOP;
    if !is_outage && now.since(operation.phase_time) < limit {
        return None;
    }
    let (volume, id) = (operation.volumes().next().unwrap_or(&operation.volume), short(&operation.id));
    let summary = format!("The {} of {volume} is stuck", operation.kind);
    let severity = if is_outage { Severity::Critical } else { Severity::Warning };
    let finding = finding(volume, &operation.job_id, Kind::VolumeOperationStuck, severity, &summary)
        .cause(format!("Operation {id} has been in phase {} since {}.", operation.phase, time(operation.phase_time)))
        .causes(is_outage.then(|| format!("The volume's tasks have been stopped for more than {}.", duration(PLANNED_STOP))))
        .cause(error_without_output(&operation.error, operation.failed_phase));
    let command = format!("floe volume operation status{} {id}", namespace_flag(volume));
    Some(finding.next("Check its progress and its nodes, or cancel it.", command))
}

fn repository(state: &State) -> Vec<Finding> {
    let Some(status) = state.repository_status() else { return Vec::new() };
    let object = Object::named(ObjectType::Cluster, "repository");
    let check = (!status.check_error.is_empty()).then(|| {
        Finding::new(object, Kind::RepositoryCheckFailed, Severity::Critical, "The backup repository failed its check")
            .cause(&status.check_error)
            .cause(format!("It was checked at {}. Backups may not be restorable.", time(status.check_time)))
            .next("Repair the repository or the access to it, and check it again.", "floe volume repository check")
    });
    let prune = (!status.prune_error.is_empty()).then(|| {
        Finding::new(object, Kind::RepositoryPruneFailed, Severity::Warning, "Expired backups could not be removed")
            .cause(&status.prune_error)
            .next("Give the servers permission to delete from the repository, or repair it.", "floe volume repository prune")
    });
    check.into_iter().chain(prune).collect()
}
