//! Drains: whose turn it is to leave a node, and which nodes are empty. Looks at the state alone, so a new leader goes on where the last one was.
//!
//! | work | goes |
//! |---|---|
//! | of a service | as many at a time as the group's `migrate` allows, counted over all nodes; the next when their successors are healthy |
//! | of a batch job | when it has ended, or the drain's time is up |
//! | of a system job | when nothing else is left, or the time is up; not at all when the drain leaves them alone |
//! | a CSI node plugin | not before its volumes are detached from the node, also when the time is up |
//!
//! A service's allocation that finds no other place stays until the time is up ([`floe_state::drain::may_wait`]).

use floe_model::{AllocClientStatus, AllocId, Allocation, JobKey, JobType, Nanos, Timestamp, canonical::default_migrate, group::TaskGroup};
use floe_state::{
    Command, State,
    drain::{DrainChange, is_asked, is_due},
};
use std::{collections::BTreeSet, sync::Arc};

/// What the leader does now for nodes that drain. Repeated without harm.
pub fn steps(view: &State, now: Timestamp) -> Vec<Command> {
    let (mut moves, mut empty, mut services) = (BTreeSet::new(), Vec::new(), BTreeSet::new());
    for node in view.nodes().filter(|node| node.drain) {
        let Some(drain) = &node.drain_strategy else { continue };
        let is_left = |a: &&Arc<Allocation>| !(a.client_status.is_terminal() || drain.ignore_system_jobs && is_system(a));
        let left: Vec<&Arc<Allocation>> = view.allocs_of_node(&node.id).filter(is_left).collect();
        if left.is_empty() {
            empty.push(node.id.clone());
        }
        let others = left.iter().any(|a| !is_system(a));
        for alloc in left.into_iter().filter(|a| !a.is_server_terminal() && !view.serves_csi_volumes(a)) {
            if is_due(drain, now) || (is_system(alloc) && !others) {
                moves.insert(alloc.id.clone());
            } else if job_type(alloc) == JobType::Service {
                moves.extend((is_marked(alloc) && view.has_healthy_replacement(alloc)).then(|| alloc.id.clone()));
                services.insert((alloc.job_key(), alloc.task_group.clone()));
            }
        }
    }
    for (key, group) in &services {
        moves.extend(turns(view, key, group, now));
    }
    // Those that are marked wait for the scheduler, unless it has forgotten them.
    moves.retain(|id| view.alloc(id).is_some_and(|a| !is_marked(a) || !is_asked(view, a, now)));
    let mut commands = Vec::new();
    if !moves.is_empty() {
        commands.push(DrainChange::Move { allocs: moves.into_iter().collect() });
    }
    if !empty.is_empty() {
        commands.push(DrainChange::Complete { nodes: empty });
    }
    commands.into_iter().map(|change| Command::Drain(Box::new(change))).collect()
}

fn job_type(alloc: &Allocation) -> JobType {
    alloc.job.as_ref().map_or(JobType::Service, |job| job.job_type)
}

fn is_system(alloc: &Allocation) -> bool {
    matches!(job_type(alloc), JobType::System | JobType::Sysbatch)
}

fn is_marked(alloc: &Allocation) -> bool {
    alloc.desired_transition.migrate == Some(true)
}

/// Allocations of a service's group that may leave their draining nodes now.
fn turns(view: &State, key: &JobKey, name: &str, now: Timestamp) -> Vec<AllocId> {
    let Some(job) = view.job(key).filter(|job| !job.stop) else { return Vec::new() };
    let Some(group) = job.group(name) else { return Vec::new() };
    let migrate = group.migrate.clone().unwrap_or_else(default_migrate);
    let parallel = migrate.max_parallel.and_then(|n| usize::try_from(n).ok()).unwrap_or(1);
    let patience = migrate.healthy_deadline.unwrap_or_default();
    let live: Vec<&Arc<Allocation>> =
        view.allocs_of_job(key).filter(|a| a.task_group == name && !a.is_terminal() && !is_marked(a)).collect();
    let serving = live.iter().filter(|a| !a.is_canary() && serves(a, patience, now)).map(|a| &a.name).collect::<BTreeSet<_>>().len();
    // A lower count does not apply until its version's canaries are promoted.
    let present = view.allocs_of_job(key).filter(|a| a.task_group == name && !a.is_terminal() && !a.is_canary());
    let wanted = wanted(group).max(present.map(|a| &a.name).collect::<BTreeSet<_>>().len());
    let mut room = serving.saturating_sub(wanted.saturating_sub(parallel));
    let drains = |a: &&&Arc<Allocation>| view.node(&a.node_id).is_some_and(|node| node.drain);
    let mut may_go = Vec::new();
    for alloc in live.iter().filter(drains) {
        // Who does not serve is not missed.
        if alloc.is_unhealthy() || alloc.is_canary() || alloc.client_status == AllocClientStatus::Unknown {
            may_go.push(alloc.id.clone());
        } else if room > 0 {
            room -= 1;
            may_go.push(alloc.id.clone());
        }
    }
    may_go
}

fn wanted(group: &TaskGroup) -> usize {
    usize::try_from(group.count()).unwrap_or(usize::MAX)
}

/// Whether an allocation is known to be well. A client of an older build says so only in a deployment: then time tells.
fn serves(alloc: &Allocation, patience: Nanos, now: Timestamp) -> bool {
    let is_old = alloc.deployment_id.is_empty() && Timestamp(alloc.create_time).plus(patience) <= now;
    let is_known = alloc.client_status != AllocClientStatus::Unknown;
    (is_known && alloc.is_healthy()) || (!alloc.is_unhealthy() && is_old && alloc.client_status == AllocClientStatus::Running)
}
