//! Node drains: selects the allocations to migrate next, and detects completed drains. It depends only on the state, so a new leader
//! resumes where the previous one stopped.
//!
//! | allocation | leaves the node |
//! |---|---|
//! | service | as many at a time as the group's `migrate` block allows, across all nodes; the next ones once the replacements are healthy |
//! | with a role | one at a time, while all others are caught up; a primary last, and that of Patroni after it has handed over |
//! | batch | when it finishes, or at the drain deadline |
//! | system | when no other allocations remain, or at the deadline; never if the drain ignores system jobs |
//! | CSI node plugin | only after its volumes are detached from the node, even past the deadline |
//!
//! A service allocation that cannot be placed elsewhere stays until the deadline ([`floe_state::drain::may_await_replacement`]).

use floe_model::{
    AllocClientStatus, AllocId, Allocation, JobKey, JobType, Nanos, Node, Timestamp, canonical::default_migrate, group::TaskGroup,
    node::DrainStatus,
};
use floe_state::{
    Command, State,
    drain::{DrainChange, ELIGIBLE_AFTER_KEY, has_migration_eval, is_past_deadline},
};
use std::{collections::BTreeSet, sync::Arc};

/// The commands that advance all drains. Idempotent.
pub fn steps(view: &State, now: Timestamp) -> Vec<Command> {
    let (mut moves, mut drained, mut services) = (BTreeSet::new(), Vec::new(), BTreeSet::new());
    for node in view.nodes().filter(|node| node.drain) {
        let Some(drain) = &node.drain_strategy else { continue };
        let is_remaining = |a: &&Arc<Allocation>| !(a.client_status.is_terminal() || drain.ignore_system_jobs && is_system(a));
        let remaining: Vec<&Arc<Allocation>> = view.allocs_of_node(&node.id).filter(is_remaining).collect();
        if remaining.is_empty() {
            drained.push(node.id.clone());
        }
        let has_non_system = remaining.iter().any(|a| !is_system(a));
        for alloc in remaining.into_iter().filter(|a| !a.is_server_terminal() && !view.serves_csi_volumes(a)) {
            if is_past_deadline(drain, now) || (is_system(alloc) && !has_non_system) {
                moves.insert(alloc.id.clone());
            } else if job_type(alloc) == JobType::Service {
                moves.extend((is_marked_for_migration(alloc) && view.has_healthy_replacement(alloc)).then(|| alloc.id.clone()));
                services.insert((alloc.job_key(), alloc.task_group.clone()));
            }
        }
    }
    for (key, group) in &services {
        moves.extend(next_migrations(view, key, group, now));
    }
    // Skip allocations that are already marked for migration, unless the scheduler has no evaluation left to migrate them.
    moves.retain(|id| view.alloc(id).is_some_and(|a| !is_marked_for_migration(a) || !has_migration_eval(view, a, now)));
    let mut commands = Vec::new();
    if !moves.is_empty() {
        commands.push(DrainChange::Move { allocs: moves.into_iter().collect() });
    }
    if !drained.is_empty() {
        commands.push(DrainChange::Complete { nodes: drained });
    }
    for node in view.nodes().filter(|node| is_abandoned(node, now)) {
        commands.push(DrainChange::SetEligible { node: node.id.clone(), eligible: true });
    }
    commands.into_iter().map(|change| Command::Drain(Box::new(change))).collect()
}

/// Whether the caller that drained the node has not made it eligible within the time that it stated.
pub fn is_abandoned(node: &Node, now: Timestamp) -> bool {
    let Some(drain) = node.last_drain.as_ref().filter(|drain| drain.status == DrainStatus::Complete) else { return false };
    let Some(Ok(limit)) = drain.meta.get(ELIGIBLE_AFTER_KEY).map(|text| Nanos::parse(text)) else { return false };
    drain.updated_at.plus(limit) <= now
}

fn job_type(alloc: &Allocation) -> JobType {
    alloc.job.as_ref().map_or(JobType::Service, |job| job.job_type)
}

fn is_system(alloc: &Allocation) -> bool {
    matches!(job_type(alloc), JobType::System | JobType::Sysbatch)
}

fn is_marked_for_migration(alloc: &Allocation) -> bool {
    alloc.desired_transition.migrate == Some(true)
}

/// The allocations of a service group that may migrate off their draining nodes now.
fn next_migrations(view: &State, key: &JobKey, name: &str, now: Timestamp) -> Vec<AllocId> {
    let Some(job) = view.job(key).filter(|job| !job.stop) else { return Vec::new() };
    let Some(group) = job.group(name) else { return Vec::new() };
    if group.has_roles() {
        return next_member(view, key, name).into_iter().collect();
    }
    let migrate = group.migrate.clone().unwrap_or_else(default_migrate);
    let parallel = migrate.max_parallel.and_then(|n| usize::try_from(n).ok()).unwrap_or(1);
    let healthy_deadline = migrate.healthy_deadline.unwrap_or_default();
    let live: Vec<&Arc<Allocation>> =
        view.allocs_of_job(key).filter(|a| a.task_group == name && !a.is_terminal() && !is_marked_for_migration(a)).collect();
    let serving =
        live.iter().filter(|a| !a.is_canary() && is_serving(a, healthy_deadline, now)).map(|a| &a.name).collect::<BTreeSet<_>>().len();
    // Use the existing count if it is higher, because a lowered count only applies once the new version's canaries are promoted.
    let existing = view.allocs_of_job(key).filter(|a| a.task_group == name && !a.is_terminal() && !a.is_canary());
    let desired = desired_count(group).max(existing.map(|a| &a.name).collect::<BTreeSet<_>>().len());
    let mut budget = serving.saturating_sub(desired.saturating_sub(parallel));
    let is_draining = |a: &&&Arc<Allocation>| view.node(&a.node_id).is_some_and(|node| node.drain);
    let mut selected = Vec::new();
    for alloc in live.iter().filter(is_draining) {
        // Moving an allocation that is not serving costs no availability.
        if alloc.is_unhealthy() || alloc.is_canary() || alloc.client_status == AllocClientStatus::Unknown {
            selected.push(alloc.id.clone());
        } else if budget > 0 {
            budget -= 1;
            selected.push(alloc.id.clone());
        }
    }
    selected
}

/// The instance with a role that may leave its draining node now. Standbys go before the primary.
fn next_member(view: &State, key: &JobKey, group: &str) -> Option<AllocId> {
    let mut leaving = view.live_members(key, group);
    if leaving.iter().any(|alloc| is_marked_for_migration(alloc)) {
        return None;
    }
    leaving.retain(|alloc| view.node(&alloc.node_id).is_some_and(|node| node.drain));
    leaving.into_iter().max_by_key(|alloc| view.role_of(alloc)).filter(|alloc| view.may_stop_member(alloc)).map(|alloc| alloc.id.clone())
}

fn desired_count(group: &TaskGroup) -> usize {
    usize::try_from(group.count()).unwrap_or(usize::MAX)
}

/// Whether an allocation counts as healthy. Older clients report health only during a deployment, so a running allocation outside a
/// deployment also counts once it is older than `healthy_deadline`, unless it was reported unhealthy.
fn is_serving(alloc: &Allocation, healthy_deadline: Nanos, now: Timestamp) -> bool {
    let is_past_healthy_deadline = alloc.deployment_id.is_empty() && Timestamp(alloc.create_time).plus(healthy_deadline) <= now;
    let is_known = alloc.client_status != AllocClientStatus::Unknown;
    (is_known && alloc.is_healthy())
        || (!alloc.is_unhealthy() && is_past_healthy_deadline && alloc.client_status == AllocClientStatus::Running)
}
