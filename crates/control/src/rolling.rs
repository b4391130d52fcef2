//! Limits how many allocations of a group apply a shared change at once, such as a new value of a variable that their templates read.
//!
//! | an allocation | until |
//! |---|---|
//! | waits for a slot | fewer than the group's `update.max_parallel` allocations hold a slot or are otherwise unavailable |
//! | holds a slot | it has been continuously healthy for `min_healthy_time` |
//!
//! A bad change therefore breaks at most `max_parallel` allocations, and the others keep their old values. A new leader does not know the
//! slot holders, so it waits for their reports before it grants a slot.

use floe_model::{AllocClientStatus, AllocId, Allocation, JobKey, Nanos, Timestamp, alloc::TaskPhase, group::UpdateStrategy};
use floe_state::{State, clock::is_future};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// How long a slot holder may go without reporting before its slot expires. A holder that has failed still counts as unavailable, because
/// the state shows the failure.
pub const SLOT_TIMEOUT: Nanos = Nanos::from_secs(20);
/// How long a new leader collects reports before it grants a slot.
pub const FAILOVER_WAIT: Nanos = Nanos::from_secs(6);

/// The slots of all groups; see the module documentation.
#[derive(Debug)]
pub struct UpdateSlots {
    started: Timestamp,
    slots: BTreeMap<AllocId, Slot>,
}

/// The slot that an allocation holds.
#[derive(Debug)]
struct Slot {
    group: (JobKey, String),
    last_report: Timestamp,
    healthy_since: Option<Timestamp>,
}

impl UpdateSlots {
    /// Creates the state of a leader that takes over at `now`.
    pub fn new(now: Timestamp) -> Self {
        UpdateSlots { started: now, slots: BTreeMap::new() }
    }

    /// Requests a slot for an allocation. `now` is monotonic; `wall` is compared with stored times.
    ///
    /// # Errors
    /// The reason why the allocation must wait; empty if the wait is only brief.
    pub fn acquire(&mut self, view: &State, id: &AllocId, now: Timestamp, wall: Timestamp) -> Result<(), String> {
        self.expire_slots(now);
        let Some((alloc, update)) = update_strategy(view, id) else { return Ok(()) };
        let max = usize::try_from(update.max_parallel.unwrap_or(1)).unwrap_or(1);
        let group = (alloc.job_key(), alloc.task_group.clone());
        if max == 0 || self.slots.contains_key(id) {
            return Ok(());
        }
        if now < self.started.plus(FAILOVER_WAIT) {
            return Err(String::new());
        }
        let mut busy: BTreeSet<&AllocId> = self.slots.iter().filter(|(_, holder)| holder.group == group).map(|(id, _)| id).collect();
        // Every waiting allocation polls, so the group is examined only while a slot is free.
        if busy.len() < max {
            let others = view.allocs_of_job(&group.0).filter(|a| a.task_group == group.1 && a.id != *id);
            busy.extend(others.filter(|a| is_unavailable(a, alloc, update, wall)).map(|a| &a.id));
        }
        if let Some(first) = busy.first().filter(|_| busy.len() >= max) {
            return Err(format!(
                "{} other allocations in the group are applying a change or unavailable, including {first}; update.max_parallel is {max}",
                busy.len()
            ));
        }
        self.slots.insert(id.clone(), Slot { group, last_report: now, healthy_since: None });
        Ok(())
    }

    /// Records a slot holder's current health. Returns false once the slot is released.
    pub fn report_health(&mut self, view: &State, id: &AllocId, is_healthy: bool, now: Timestamp) -> bool {
        self.expire_slots(now);
        let Some((alloc, update)) = update_strategy(view, id) else { return false };
        let group = || (alloc.job_key(), alloc.task_group.clone());
        let slot = self.slots.entry(id.clone()).or_insert_with(|| Slot { group: group(), last_report: now, healthy_since: None });
        slot.last_report = now;
        slot.healthy_since = slot.healthy_since.filter(|_| is_healthy).or(is_healthy.then_some(now));
        let is_done = slot.healthy_since.is_some_and(|since| since.plus(update.min_healthy_time.unwrap_or_default()) <= now);
        if is_done {
            self.slots.remove(id);
        }
        !is_done
    }

    fn expire_slots(&mut self, now: Timestamp) {
        self.slots.retain(|_, slot| now < slot.last_report.plus(SLOT_TIMEOUT));
    }
}

/// Looks up an allocation and its group's update strategy in the current job.
fn update_strategy<'a>(view: &'a State, id: &AllocId) -> Option<(&'a Arc<Allocation>, &'a UpdateStrategy)> {
    let alloc = view.alloc(id).filter(|alloc| !alloc.is_terminal())?;
    let job = view.job(&alloc.job_key())?;
    Some((alloc, job.group(&alloc.task_group)?.update.as_ref()?))
}

/// Whether `alloc` should be serving alongside `requester` but is not, as far as the servers know.
fn is_unavailable(alloc: &Allocation, requester: &Allocation, update: &UpdateStrategy, now: Timestamp) -> bool {
    if alloc.is_server_terminal() {
        return false;
    }
    match alloc.client_status {
        AllocClientStatus::Complete => false,
        // A failed or lost allocation is unavailable until it is replaced, unless it belongs to an earlier job version.
        AllocClientStatus::Failed | AllocClientStatus::Lost => {
            alloc.next_allocation.is_empty() && alloc.job_version() >= requester.job_version()
        }
        AllocClientStatus::Unknown => alloc.next_allocation.is_empty(),
        AllocClientStatus::Pending => true,
        AllocClientStatus::Running => {
            let created = Timestamp(alloc.create_time);
            let is_new = now < created.plus(update.healthy_deadline.unwrap_or_default()) && !is_future(created, now);
            // A restarting task keeps the allocation unavailable even while its agent is down and cannot renew the slot.
            let is_restarting = alloc.task_states.unpack().values().any(|task| task.state == TaskPhase::Pending && task.restarts > 0);
            is_restarting || is_new && !alloc.is_healthy() && !alloc.is_unhealthy()
        }
    }
}
