//! Whose turn it is to act on what changed for all of a group: a variable that the templates of each allocation read, for one.
//!
//! | an allocation | until |
//! |---|---|
//! | waits | fewer than the `max_parallel` of its group's `update` act, or are not well for another reason |
//! | acts | it has been well for `min_healthy_time` on end |
//!
//! So what all of a group cannot live with ends as many as may change at a time, and the others go on with what they have. A new leader does not
//! know whose turn it is: it listens for a while before it gives one.

use floe_model::{AllocClientStatus, AllocId, Allocation, JobKey, Nanos, Timestamp, alloc::TaskPhase, group::UpdateStrategy};
use floe_state::{State, clock::is_future};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// How long one that acts may say nothing before its turn is over. When it has failed the state says so.
pub const LAPSES_AFTER: Nanos = Nanos::from_secs(20);
/// How long a new leader listens before it gives a turn.
pub const LISTENS: Nanos = Nanos::from_secs(6);

/// See the module.
#[derive(Debug)]
pub struct Rolling {
    begun: Timestamp,
    acting: BTreeMap<AllocId, Acting>,
}

/// An allocation whose turn it is.
#[derive(Debug)]
struct Acting {
    group: (JobKey, String),
    heard: Timestamp,
    well_since: Option<Timestamp>,
}

impl Rolling {
    /// Of a leader that begins now.
    pub fn new(now: Timestamp) -> Self {
        Rolling { begun: now, acting: BTreeMap::new() }
    }

    /// An allocation waits for its turn. `now` is monotonic; `wall` is compared with stored times.
    ///
    /// # Errors
    /// Why it has to wait, in words; without any when that lasts some moments only.
    pub fn take(&mut self, view: &State, id: &AllocId, now: Timestamp, wall: Timestamp) -> Result<(), String> {
        self.forget_silent(now);
        let Some((alloc, update)) = rules(view, id) else { return Ok(()) };
        let most = usize::try_from(update.max_parallel.unwrap_or(1)).unwrap_or(1);
        let group = (alloc.job_key(), alloc.task_group.clone());
        if most == 0 || self.acting.contains_key(id) {
            return Ok(());
        }
        if now < self.begun.plus(LISTENS) {
            return Err(String::new());
        }
        let acting = self.acting.iter().filter(|(_, acting)| acting.group == group).map(|(id, _)| id);
        let missed = view.allocs_of_job(&group.0).filter(|a| a.task_group == group.1 && is_missed(a, alloc, update, wall)).map(|a| &a.id);
        let busy: BTreeSet<&AllocId> = acting.chain(missed).filter(|busy| *busy != id).collect();
        if let Some(first) = busy.first().filter(|_| busy.len() >= most) {
            return Err(format!(
                "{} other allocations in the group are applying a change or unavailable, including {first}; update.max_parallel is {most}",
                busy.len()
            ));
        }
        self.acting.insert(id.clone(), Acting { group, heard: now, well_since: None });
        Ok(())
    }

    /// An allocation acts, and all is well with it at present, or not. False when its turn is over.
    pub fn acts(&mut self, view: &State, id: &AllocId, is_well: bool, now: Timestamp) -> bool {
        self.forget_silent(now);
        let Some((alloc, update)) = rules(view, id) else { return false };
        let group = || (alloc.job_key(), alloc.task_group.clone());
        let acting = self.acting.entry(id.clone()).or_insert_with(|| Acting { group: group(), heard: now, well_since: None });
        acting.heard = now;
        acting.well_since = acting.well_since.filter(|_| is_well).or(is_well.then_some(now));
        let is_over = acting.well_since.is_some_and(|since| since.plus(update.min_healthy_time.unwrap_or_default()) <= now);
        if is_over {
            self.acting.remove(id);
        }
        !is_over
    }

    fn forget_silent(&mut self, now: Timestamp) {
        self.acting.retain(|_, acting| now < acting.heard.plus(LAPSES_AFTER));
    }
}

/// An allocation with the rules by which its group changes, as its job says them now.
fn rules<'a>(view: &'a State, id: &AllocId) -> Option<(&'a Arc<Allocation>, &'a UpdateStrategy)> {
    let alloc = view.alloc(id).filter(|alloc| !alloc.is_terminal())?;
    let job = view.job(&alloc.job_key())?;
    Some((alloc, job.group(&alloc.task_group)?.update.as_ref()?))
}

/// Whether an allocation should do its work beside another one, and does not, as far as the servers know.
fn is_missed(alloc: &Allocation, beside: &Allocation, update: &UpdateStrategy, now: Timestamp) -> bool {
    if alloc.is_server_terminal() {
        return false;
    }
    match alloc.client_status {
        AllocClientStatus::Complete => false,
        // Until another one takes its place. What an earlier version of the job left behind is not missed.
        AllocClientStatus::Failed | AllocClientStatus::Lost => {
            alloc.next_allocation.is_empty() && alloc.job_version() >= beside.job_version()
        }
        AllocClientStatus::Unknown => alloc.next_allocation.is_empty(),
        AllocClientStatus::Pending => true,
        AllocClientStatus::Running => {
            let created = Timestamp(alloc.create_time);
            let is_new = now < created.plus(update.healthy_deadline.unwrap_or_default()) && !is_future(created, now);
            // This holds even while its agent is down and cannot report its turn.
            let is_restarting = alloc.task_states.values().any(|task| task.state == TaskPhase::Pending && task.restarts > 0);
            is_restarting || is_new && !alloc.is_healthy() && !alloc.is_unhealthy()
        }
    }
}
