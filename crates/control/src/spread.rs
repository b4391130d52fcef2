//! Moves the instances of a site apart. The scheduler places them on different nodes, but a round of reboots leaves them on the last one.

use crate::what_if;
use floe_model::{
    AllocClientStatus, Allocation, Job, JobType, Nanos, TaskGroup, Timestamp, data_volume::DataVolume, health::Condition,
    survival::SPREAD_KEY,
};
use floe_state::{Command, State};

/// A deploy or a drain may still be about to move a younger instance.
const SETTLE_TIME: Nanos = Nanos::from_secs(15);
/// An instance that failed on another node may fail there again.
const FAILURE_MEMORY: Nanos = Nanos::from_hours(1);

/// Whether ingress routes a host name to the group.
pub fn is_site(group: &TaskGroup) -> bool {
    group.services.iter().chain(group.tasks.iter().flat_map(|task| &task.services)).any(|service| !service.hostnames.is_empty())
}

/// Whether an instance has nothing that a move would leave behind.
fn is_without_data(job: &Job, group: &TaskGroup) -> bool {
    DataVolume::all(job, group, "[0]").is_empty() && group.ephemeral_disk.as_ref().is_none_or(|disk| disk.sticky != Some(true))
}

/// Whether the leader moves the group's instances apart by itself. Without the key, it does so for the sites of apps.
pub fn is_automatic(job: &Job, group: &TaskGroup) -> bool {
    match group.meta.get(SPREAD_KEY).or(job.meta.get(SPREAD_KEY)) {
        Some(value) => value == "true",
        None => is_site(group) && job.app().is_some(),
    }
}

/// The instance to stop, if all instances of the group serve on one node, and the scheduler would put its replacement on another.
pub fn movable<'s>(state: &'s State, job: &Job, group: &TaskGroup, now: Timestamp) -> Option<&'s Allocation> {
    if job.job_type != JobType::Service || job.stop || group.count() < 2 {
        return None;
    }
    let key = job.key();
    let live: Vec<_> = state.allocs_of_job(&key).filter(|alloc| alloc.task_group == group.name && !alloc.is_terminal()).collect();
    let newest = live.iter().copied().max_by_key(|alloc| (alloc.create_index, &alloc.name))?;
    let stays = |alloc: &Allocation| alloc.desired_transition.migrate != Some(true) && alloc.assess().condition == Condition::Serving;
    let is_stacked = live.len() == group.count() as usize && live.iter().all(|alloc| alloc.node_id == newest.node_id && stays(alloc));
    if !is_stacked || !is_without_data(job, group) || state.latest_deployment(&key).is_some_and(|deployment| deployment.is_active()) {
        return None;
    }
    let after = what_if::after(state, Command::StopAlloc { id: newest.id.clone(), no_shutdown_delay: false }, now);
    let moves =
        |new: &Allocation| new.previous_allocation == newest.id && new.node_id != newest.node_id && new.preempted_allocations.is_empty();
    after.allocs_of_job(&key).any(|new| moves(new)).then_some(newest)
}

/// The instances that the leader moves now. It leaves a group alone while that has an instance that is new, or has failed lately.
pub fn due(state: &State, now: Timestamp) -> Vec<&Allocation> {
    let is_recent = |alloc: &Allocation| {
        now.since(Timestamp(alloc.create_time)) < SETTLE_TIME
            || (alloc.client_status == AllocClientStatus::Failed && now.since(Timestamp(alloc.modify_time)) < FAILURE_MEMORY)
    };
    let groups =
        state.jobs().filter(|job| job.job_type == JobType::Service).flat_map(|job| job.task_groups.iter().map(move |group| (job, group)));
    groups
        .filter(|(job, group)| group.count() > 1 && is_automatic(job, group))
        .filter(|(job, group)| !state.allocs_of_job(&job.key()).any(|alloc| alloc.task_group == group.name && is_recent(alloc)))
        .filter_map(|(job, group)| movable(state, job, group, now))
        .collect()
}
