//! Standbys that lag or are missing, and archives that have stalled, are damaged or have another writer.

use crate::{
    Finding, Kind,
    finding::Object,
    text::{job_command, time},
};
use floe_control::databases::{groups_of, nodes_without_archive};
use floe_model::{Job, Nanos, TaskGroup, Timestamp, ids::short, managed_database::ArchiveStatus, problem::Severity, role::MemberRole};
use floe_state::{State, databases::DatabaseRow};

/// Covers a reboot, and a bulk load.
const STANDBY_GRACE: Nanos = Nanos::from_mins(5);
/// A recovered cluster waits three minutes for a sign of life from the former one.
const HANDOVER_GRACE: Nanos = Nanos::from_mins(5);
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
    let findings = |row: &DatabaseRow| {
        let job = state.job(&row.key.job).filter(|job| !job.stop && job.group(&row.key.group).is_some_and(TaskGroup::has_archive))?;
        let archive = row.archive.clone().unwrap_or_default();
        Some([
            stalled_archive(state, job, row, &archive, now),
            shared_archive(job, &archive),
            split_archive(state, job, row),
            damaged_archive(job, &archive),
        ])
    };
    state.databases().filter_map(|row| findings(row)).flatten().flatten().collect()
}

fn shared_archive(job: &Job, archive: &ArchiveStatus) -> Option<Finding> {
    let other = archive.other_writer.as_ref()?;
    let name = if other.cluster.is_empty() { "another cluster".to_owned() } else { format!("cluster {}", short(&other.cluster)) };
    let (summary, cause) = match other.is_owner {
        true => (
            format!("Job {:?} is not archived, because its archive belongs to {name}", job.id),
            "That is right in a rehearsal. After a real recovery, archiving begins once the former cluster is off. An unrelated cluster \
             needs a backup.archive.repository of its own.",
        ),
        false => (
            format!("The archive of job {:?} is also written by {name}", job.id),
            "No restore here uses what that cluster has written, and it expires. Give that cluster a backup.archive.repository of its own.",
        ),
    };
    Some(Finding::new(Object::job(job), Kind::ArchiveShared, Severity::Warning, &summary).grace(HANDOVER_GRACE).cause(cause))
}

fn split_archive(state: &State, job: &Job, row: &DatabaseRow) -> Option<Finding> {
    let nodes = nodes_without_archive(state, row);
    let summary = format!("The members of job {:?} do not share the directory of its archive", job.id);
    let finding = Finding::new(Object::job(job), Kind::ArchiveSplit, Severity::Warning, &summary)
        .grace(STANDBY_GRACE)
        .cause(format!("These nodes do not have what the primary has archived: {}.", nodes.join(", ")))
        .cause("Mount one share at backup.archive.repository on all nodes, or use an S3 or SFTP store.");
    (!nodes.is_empty()).then_some(finding)
}

fn damaged_archive(job: &Job, archive: &ArchiveStatus) -> Option<Finding> {
    let summary = format!("The latest base backup of job {:?} has damaged pages", job.id);
    let finding = Finding::new(Object::job(job), Kind::ArchiveDamaged, Severity::Warning, &summary)
        .cause(format!("The primary has them too, in these files: {}.", archive.damaged_files.join(", ")))
        .cause("The function pg_filenode_relation names a file's table or index. REINDEX repairs an index.");
    (!archive.damaged_files.is_empty()).then_some(finding)
}

/// The error is left out, because it quotes the task's output. A database that is down has its own problem.
fn stalled_archive(state: &State, job: &Job, row: &DatabaseRow, archive: &ArchiveStatus, now: Timestamp) -> Option<Finding> {
    if archive.other_writer.as_ref().is_some_and(|other| other.is_owner) {
        return None;
    }
    let members = state.live_members(&row.key.job, &row.key.group);
    let archiving = members.iter().filter(|alloc| alloc.database().as_ref() == Some(&row.key));
    let up_since =
        archiving.filter(|alloc| alloc.role().is_none_or(|role| role == MemberRole::Primary)).find_map(|alloc| alloc.up_since())?;
    let silent_since = archive.until.max(up_since);
    let since = if archive.error.is_empty() { silent_since } else { archive.failing_since.min(silent_since) };
    if now.since(since) < STALLED_AFTER {
        return None;
    }
    let severity = if now.since(since) < CRITICAL_AFTER { Severity::Warning } else { Severity::Critical };
    let range = match archive.spans().last() {
        None => "No time can be restored yet.".to_owned(),
        Some(span) => format!("The latest time that can be restored is {}.", time(span.until)),
    };
    let finding = Finding::new(Object::job(job), Kind::ArchiveStalled, severity, &format!("The archive of job {:?} has stalled", job.id));
    Some(
        finding.cause(range).cause("The log stays on the database's disk meanwhile, and is dropped before it fills that.").next(
            "The status has pgBackRest's error. Check that the store is reachable and has space.",
            job_command("failover status", job),
        ),
    )
}
