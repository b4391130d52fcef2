//! What goes on until its successor has what it runs.
//!
//! A plan stops an allocation and places another one in its stead. Where that one's node has to fetch images, packages or artifacts first, the old one runs
//! on, and serves, until they are there: a slow registry or a mistyped tag interrupts nothing. The room that it takes counts as free from the plan on.
//!
//! Nothing here looks at the time: the successor's node gives up fetching by itself, which ends the successor, and with it the wait.

use crate::{State, drain::is_due};
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, Allocation, Timestamp,
    node::{FETCHES_FIRST, WITH_ARTIFACTS},
};

/// From this version of commands on, an allocation whose successor is still fetching what it runs goes on and keeps its services.
pub const FETCHED_FIRST: u32 = 7;

/// From this version on, artifacts count as what it runs.
pub const ARTIFACTS_FIRST: u32 = 9;

/// How many successors are looked at: each was replaced itself before it ran.
pub(crate) const MAX_SUCCESSORS: usize = 32;

impl State {
    /// Whether an allocation that is to stop runs on for now, because what replaces it is still fetching what it runs.
    pub fn awaits_successor(&self, alloc: &Allocation) -> bool {
        let is_replaced = alloc.desired_status == AllocDesiredStatus::Stop && alloc.preempted_by_allocation.is_empty();
        if self.cluster_version() < FETCHED_FIRST || !is_replaced || alloc.client_status != AllocClientStatus::Running {
            return false;
        }
        let mut newest = alloc;
        for _ in 0..MAX_SUCCESSORS {
            match self.alloc(&newest.next_allocation) {
                Some(next) => newest = next,
                None => break,
            }
        }
        newest.id != alloc.id && self.is_fetching(newest)
    }

    /// The same, for whoever tells the node: a drain's deadline ends the wait.
    pub fn may_run_on(&self, alloc: &Allocation, now: Timestamp) -> bool {
        let drain = || self.node(&alloc.node_id)?.drain_strategy.as_ref();
        self.awaits_successor(alloc) && !drain().is_some_and(|drain| is_due(drain, now))
    }

    /// Who has the data that an allocation takes over: the one before it, unless that ended before its turn came, and so on.
    pub fn data_giver(&self, alloc: &Allocation) -> Option<&Allocation> {
        let line = std::iter::successors(self.alloc(&alloc.previous_allocation), |later| self.alloc(&later.previous_allocation));
        line.take(MAX_SUCCESSORS).find(|earlier| earlier.was_prepared() || !earlier.client_status.is_terminal()).map(|found| &**found)
    }

    /// Whether a sticky disk waits here, or is found through here: no successor has got as far as to take the data, and the job goes on.
    pub fn is_data_awaited(&self, alloc: &Allocation) -> bool {
        let job = self.job(&alloc.job_key()).filter(|job| !job.stop && !job.job_type.is_batch());
        let is_sticky = job.and_then(|job| job.group(&alloc.task_group)?.ephemeral_disk.as_ref()?.sticky) == Some(true);
        let later = std::iter::successors(self.alloc(&alloc.next_allocation), |earlier| self.alloc(&earlier.next_allocation));
        // The last of them is still wanted, or what has failed is to be replaced.
        let mut unprepared = later.take(MAX_SUCCESSORS).take_while(|a| !a.was_prepared());
        let is_last = |a: &Allocation| a.next_allocation.is_empty() && a.desired_status == AllocDesiredStatus::Run;
        is_sticky && (is_last(alloc) || unprepared.any(|a| is_last(a)))
    }

    fn is_fetching(&self, alloc: &Allocation) -> bool {
        let is_wanted = alloc.desired_status == AllocDesiredStatus::Run && alloc.client_status == AllocClientStatus::Pending;
        let Some(tells) = self.node(&alloc.node_id).and_then(|node| node.attributes.get(FETCHES_FIRST)) else { return false };
        let with_artifacts = self.cluster_version() >= ARTIFACTS_FIRST && tells == WITH_ARTIFACTS;
        is_wanted && alloc.fetches_first(with_artifacts) && !alloc.has_fetched()
    }
}
