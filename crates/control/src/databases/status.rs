//! Each member's role and lag.

use super::{order, patroni};
use floe_model::{
    AllocClientStatus, Allocation, Job, JobKey, TaskGroup, Timestamp,
    managed_database::{DatabaseKey, GroupMember, MemberOrder, ReplicatedGroup},
    role::MemberRole,
};
use floe_state::{State, databases::DatabaseRow};
use std::collections::BTreeSet;

/// The job's groups that have roles or an archive.
pub fn groups_of(state: &State, job: &Job, now: Timestamp) -> Vec<ReplicatedGroup> {
    job.task_groups.iter().filter(|group| group.has_roles() || group.has_archive()).map(|group| describe(state, job, group, now)).collect()
}

/// Whether the group is a database whose primary lacks a standby to acknowledge its commits. Its own check passes all the same.
pub fn cannot_commit(state: &State, job: &JobKey, group: &str) -> bool {
    let Some(row) = state.declared_database(job, group).and_then(|key| state.database(&key)) else { return false };
    let acknowledges = |member: &&Allocation| {
        let is_reachable = state.node(&member.node_id).is_some_and(|node| !node.status.is_unreachable());
        is_reachable && member.index().and_then(|index| patroni::progress(row, index)).is_some_and(|own| own.is_streaming)
    };
    row.leader().is_some() && patroni::is_strict(row) && !state.live_members(job, group).iter().any(acknowledges)
}

/// The settings of the job's databases whose new values wait for a restart.
pub fn pending_settings(state: &State, job: &JobKey) -> BTreeSet<String> {
    let rows = state.databases().filter(|row| row.key.job == *job);
    let members = rows.flat_map(|row| patroni::members(row).into_iter().filter_map(|index| patroni::progress(row, index)));
    members.flat_map(|own| own.pending_settings).collect()
}

fn describe(state: &State, job: &Job, group: &TaskGroup, now: Timestamp) -> ReplicatedGroup {
    let key = DatabaseKey::of(job.key(), group);
    let row = key.as_ref().and_then(|key| state.database(key)).map(|row| &**row);
    let mut found = ReplicatedGroup::default();
    (found.job_id, found.task_group) = (job.id.clone(), group.name.clone());
    found.volume = key.map(|key| key.volume).unwrap_or_default();
    found.archive = group.has_archive().then(|| row.and_then(|row| row.archive.clone()).unwrap_or_default());
    let allocs: Vec<_> = state.allocs_of_job(&job.key()).filter(|alloc| alloc.task_group == group.name).collect();
    for index in (0..group.count()).filter(|_| group.has_roles() && !job.stop) {
        let alloc =
            allocs.iter().filter(|alloc| alloc.index() == Some(index)).max_by_key(|alloc| (!alloc.is_terminal(), alloc.create_index));
        found.members.push(member(state, row, index, alloc.map(|alloc| &***alloc), now));
    }
    found
}

fn member(state: &State, row: Option<&DatabaseRow>, index: u32, alloc: Option<&Allocation>, now: Timestamp) -> GroupMember {
    let mut member = GroupMember::default();
    (member.index, member.role) = (index, alloc.and_then(|alloc| state.role_of(alloc)).unwrap_or(MemberRole::Behind));
    let Some(alloc) = alloc else {
        "it is not placed".clone_into(&mut member.reason);
        return member;
    };
    (member.alloc_id, member.node_id, member.node_name) = (alloc.id.clone(), alloc.node_id.clone(), alloc.node_name.clone());
    let position = |index| patroni::progress(row?, index)?.position;
    let of_primary = row.and_then(DatabaseRow::leader).filter(|leader| *leader != index && !alloc.is_terminal()).and_then(position);
    member.lag_bytes = of_primary.zip(position(index)).map(|(primary, own)| primary.saturating_sub(own));
    member.pending_settings = row.and_then(|row| patroni::progress(row, index)).map(|own| own.pending_settings).unwrap_or_default();
    if member.role == MemberRole::Behind {
        member.reason = reason(state, row, index, alloc, now);
    }
    member
}

fn reason(state: &State, row: Option<&DatabaseRow>, index: u32, alloc: &Allocation, now: Timestamp) -> String {
    if state.node(&alloc.node_id).is_none_or(|node| node.status.is_unreachable()) {
        return "its node is down".to_owned();
    }
    if alloc.is_terminal() || alloc.client_status != AllocClientStatus::Running {
        return "it does not run".to_owned();
    }
    let Some(row) = row else { return alloc.assess().reason };
    let is_waiting = row.members.get(&index).is_some_and(|joined| joined.alloc == alloc.id && !joined.has_run);
    match (patroni::progress(row, index), order(state, row, alloc, now)) {
        (_, MemberOrder::Wait(reason)) if is_waiting && !reason.is_empty() => reason,
        (None, _) => "Patroni is not running".to_owned(),
        (Some(own), _) if own.state != "running" => format!("Patroni reports {:?}", own.state),
        (Some(_), _) if row.leader().is_none() => "the database has no primary".to_owned(),
        (Some(_), _) if row.leader() == Some(index) => "it is being promoted".to_owned(),
        (Some(own), _) if own.is_streaming => "it is catching up".to_owned(),
        (Some(_), _) => "it does not receive the primary's log; if it can reach the primary, it is copied again".to_owned(),
    }
}
