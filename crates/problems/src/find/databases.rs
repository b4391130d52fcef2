//! Standbys that lag or are missing, and archives that have stalled.

use crate::{
    Finding, Kind,
    finding::Object,
    text::{job_command, time},
};
use floe_control::databases::groups_of;
use floe_model::{Job, Nanos, TaskGroup, Timestamp, problem::Severity, role::MemberRole};
use floe_state::{State, databases::DatabaseRow};

/// Covers a reboot, and a bulk load.
const STANDBY_GRACE: Nanos = Nanos::from_mins(5);
/// The primary reports each minute, so this covers a failover and a few retries.
const STALLED_AFTER: Nanos = Nanos::from_mins(3);
/// By then, the log that waits may be large, and a total loss would cost a working day's share.
const CRITICAL_AFTER: Nanos = Nanos::from_hours(1);

/// Adds each member that is behind.
pub(super) fn explain(state: &State, job: &Job, group: &TaskGroup, now: Timestamp, finding: Finding) -> Finding {
    let members = groups_of(state, job, now).into_iter().filter(|own| own.task_group == group.name).flat_map(|own| own.members);
    let causes = members.filter(|member| member.role == MemberRole::Behind).map(|member| match member.node_name.as_str() {
        "" => format!("Member {} is behind: {}.", member.index, member.reason),
        node => format!("Member {} on node {node} is behind: {}.", member.index, member.reason),
    });
    finding.causes(causes).next("The members' status shows their roles and lag.", job_command("failover status", job))
}

pub(super) fn standby_behind(state: &State, job: &Job, group: &TaskGroup, now: Timestamp) -> Finding {
    let summary = format!("Job {:?} has a standby that lags or is missing, in group {:?}", job.id, group.name);
    let finding = Finding::new(Object::job(job), Kind::StandbyBehind, Severity::Warning, &summary).grace(STANDBY_GRACE);
    explain(state, job, group, now, finding)
}

pub(super) fn check(state: &State, now: Timestamp) -> Vec<Finding> {
    state.databases().filter_map(|row| stalled_archive(state, row, now)).collect()
}

/// The error is left out, because it quotes the task's output. A database that is down has its own problem.
fn stalled_archive(state: &State, row: &DatabaseRow, now: Timestamp) -> Option<Finding> {
    let job = state.job(&row.key.job).filter(|job| !job.stop && job.group(&row.key.group).is_some_and(TaskGroup::has_archive))?;
    let members = state.live_members(&row.key.job, &row.key.group);
    let archiving = members.iter().filter(|alloc| alloc.database().as_ref() == Some(&row.key));
    let up_since =
        archiving.filter(|alloc| alloc.role().is_none_or(|role| role == MemberRole::Primary)).find_map(|alloc| alloc.up_since())?;
    let archive = row.archive.clone().unwrap_or_default();
    let silent_since = archive.until.max(up_since);
    let since = if archive.error.is_empty() { silent_since } else { archive.failing_since.min(silent_since) };
    if now.since(since) < STALLED_AFTER {
        return None;
    }
    let severity = if now.since(since) < CRITICAL_AFTER { Severity::Warning } else { Severity::Critical };
    let range = match archive.from.is_never() {
        true => "No time can be restored yet.".to_owned(),
        false => format!("The latest time that can be restored is {}.", time(archive.until)),
    };
    let finding = Finding::new(Object::job(job), Kind::ArchiveStalled, severity, &format!("The archive of job {:?} has stalled", job.id));
    Some(
        finding.cause(range).cause("The log stays on the database's disk meanwhile, and is dropped before it fills that.").next(
            "The status has pgBackRest's error. Check that the store is reachable and has space.",
            job_command("failover status", job),
        ),
    )
}
