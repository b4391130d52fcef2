//! Asks Patroni's primary to hand over before a drain, an update or a lower count stops it.

use super::patroni;
use floe_model::{
    AllocId, Allocation, Job, JobKey,
    change::needs_replacement,
    deployment::DeploymentStatus,
    managed_database::{StoreWrite, member_name},
    role::MemberRole,
};
use floe_state::{
    State,
    databases::{DatabaseChange, DatabaseRow, LEADER_KEY},
};

/// Whether the job's present version replaces the allocation, and is being rolled out.
fn is_outdated(state: &State, job: &Job, alloc: &Allocation) -> bool {
    let is_rolling =
        state.latest_deployment(&job.key()).is_some_and(|last| last.job_version == job.version && last.status == DeploymentStatus::Running);
    is_rolling
        && alloc.job.as_deref().is_some_and(|old| old.version != job.version && needs_replacement(old, job, &alloc.task_group).is_some())
}

fn is_draining(state: &State, alloc: &Allocation) -> bool {
    state.node(&alloc.node_id).is_some_and(|node| node.drain)
}

pub(super) fn step(state: &State, row: &DatabaseRow) -> Option<DatabaseChange> {
    let job = state.job(&row.key.job).filter(|job| !job.stop)?;
    let count = job.group(&row.key.group)?.count();
    let mut members = state.live_members(&row.key.job, &row.key.group);
    members.retain(|member| member.database().as_ref() == Some(&row.key));
    let (primaries, standbys): (Vec<&Allocation>, Vec<_>) = members.into_iter().partition(|member| member.index() == row.leader());
    let primary = *primaries.first().filter(|primary| state.role_of(primary) == Some(MemberRole::Primary))?;
    let is_ready = |member: &Allocation| state.role_of(member) == Some(MemberRole::Standby) && !is_draining(state, member);
    let is_due = if primary.index() >= Some(count) {
        // Of standbys with the same log, Patroni prefers the lowest index.
        standbys.iter().any(|member| member.index() < Some(count) && is_ready(member))
    } else {
        let is_updated = |member: &&Allocation| member.job_version() == job.version && member.is_healthy();
        let is_last = is_outdated(state, job, primary) && standbys.iter().all(is_updated);
        // A rollout would otherwise take the new primary's turn at once.
        (is_last || is_draining(state, primary)) && standbys.iter().all(|member| is_ready(member)) && state.are_others_ready(primary)
    };
    (is_due && !standbys.is_empty()).then(|| request_switchover(row)).flatten()
}

/// Whether the key of an earlier switchover is left. Patroni empties that key, and the session of the former primary goes on holding it.
pub fn has_spent_request(row: &DatabaseRow) -> bool {
    row.store.get(patroni::FAILOVER_KEY).is_some_and(|request| !request.value.contains("leader"))
}

/// Asks for a switchover, unless one is under way or there is no primary. If the row [has a spent request](has_spent_request), the change
/// only deletes that, and the caller must ask again.
///
/// The request names no successor, because Patroni would promote a named one even if it lacked acknowledged commits. It belongs to the
/// primary's session, so that it does not outlive the primary.
pub fn request_switchover(row: &DatabaseRow) -> Option<DatabaseChange> {
    if row.store.get(patroni::FAILOVER_KEY).is_some_and(|request| request.value.contains("leader")) {
        return None;
    }
    let value = serde_json::json!({ "leader": member_name(row.leader()?) }).to_string();
    let acquire = row.store.get(LEADER_KEY)?.session.clone();
    let key = patroni::FAILOVER_KEY.to_owned();
    let write = match row.store.get(&key) {
        Some(old) => StoreWrite::Delete { cas: Some(old.modify_index), key },
        None => StoreWrite::Put { key, value, cas: Some(0), acquire },
    };
    Some(DatabaseChange::Direct(row.key.clone(), row.generation()?.to_owned(), write))
}

/// The allocations that the scheduler may have held back for their roles, and could now replace. No other event evaluates their jobs.
pub fn replaceable(state: &State) -> Vec<(JobKey, AllocId)> {
    let mut found = Vec::new();
    for deployment in state.deployments().filter(|deployment| deployment.status == DeploymentStatus::Running) {
        let key = JobKey::new(deployment.namespace.clone(), deployment.job_id.clone());
        let Some(job) = state.job(&key) else { continue };
        let has_roles =
            |alloc: &Allocation| alloc.role().is_some() || job.group(&alloc.task_group).is_some_and(|group| group.is_replicated_database());
        let members = state.allocs_of_job(&key).filter(|alloc| !alloc.is_terminal() && has_roles(alloc));
        let leaves_patroni = |alloc: &Allocation| job.group(&alloc.task_group).is_some_and(|group| !group.has_roles());
        let may_go = |alloc: &Allocation| state.may_stop_member(alloc) || leaves_patroni(alloc);
        found.extend(members.filter(|alloc| is_outdated(state, job, alloc) && may_go(alloc)).map(|alloc| (key.clone(), alloc.id.clone())));
    }
    found
}
