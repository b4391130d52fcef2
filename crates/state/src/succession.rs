//! Keeps an allocation running while its replacement prefetches.
//!
//! A plan stops an allocation and places a replacement. If the replacement's node must first fetch images, packages or artifacts, the old
//! allocation keeps running and serving until the fetch completes, so a slow registry or a mistyped tag causes no outage. Its resources
//! count as free as soon as the plan is applied.
//!
//! There is no timeout here: the replacement's node gives up on its own, which fails the replacement and ends the wait. It does
//! not give up on a secret that it cannot read.

use crate::versions;
use crate::{State, drain::is_past_deadline};
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, Allocation, Timestamp,
    node::{PREFETCH_ATTRIBUTE, PREFETCH_WITH_ARTIFACTS},
};

/// The maximum number of links to follow in a chain of allocations, each of which was replaced before it ran.
pub(crate) const MAX_SUCCESSORS: usize = 32;

impl State {
    /// Whether a stopped allocation should keep running because its replacement is still prefetching.
    pub fn awaits_successor(&self, alloc: &Allocation) -> bool {
        let is_replaced = alloc.desired_status == AllocDesiredStatus::Stop && alloc.preempted_by_allocation.is_empty();
        if self.cluster_version() < versions::PREFETCH || !is_replaced || alloc.client_status != AllocClientStatus::Running {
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

    /// Like [`State::awaits_successor`], but a drain deadline ends the wait. Used when sending allocations to the node.
    pub fn may_keep_running(&self, alloc: &Allocation, now: Timestamp) -> bool {
        let drain = || self.node(&alloc.node_id)?.drain_strategy.as_ref();
        self.awaits_successor(alloc) && !drain().is_some_and(|drain| is_past_deadline(drain, now))
    }

    /// The allocation whose data this one inherits: the nearest predecessor, skipping those that ended before their directories were set
    /// up.
    pub fn data_source(&self, alloc: &Allocation) -> Option<&Allocation> {
        let predecessors = std::iter::successors(self.alloc(&alloc.previous_allocation), |later| self.alloc(&later.previous_allocation));
        predecessors
            .take(MAX_SUCCESSORS)
            .find(|earlier| earlier.was_prepared() || !earlier.client_status.is_terminal())
            .map(|found| &**found)
    }

    /// Whether the allocation is still needed for a sticky ephemeral disk, because it holds the data or is in the replacement chain that
    /// leads to it. True until a successor has taken over the data or the job is stopped.
    pub fn is_data_needed(&self, alloc: &Allocation) -> bool {
        let job = self.job(&alloc.job_key()).filter(|job| !job.stop && !job.job_type.is_batch());
        let is_sticky = job.and_then(|job| job.group(&alloc.task_group)?.ephemeral_disk.as_ref()?.sticky) == Some(true);
        let later = std::iter::successors(self.alloc(&alloc.next_allocation), |earlier| self.alloc(&earlier.next_allocation));
        // The last allocation in the chain is still desired to run, or has failed and will be replaced.
        let mut unprepared = later.take(MAX_SUCCESSORS).take_while(|a| !a.was_prepared());
        let is_last = |a: &Allocation| a.next_allocation.is_empty() && a.desired_status == AllocDesiredStatus::Run;
        is_sticky && (is_last(alloc) || unprepared.any(|a| is_last(a)))
    }

    fn is_fetching(&self, alloc: &Allocation) -> bool {
        let is_pending = alloc.desired_status == AllocDesiredStatus::Run && alloc.client_status == AllocClientStatus::Pending;
        let attribute = |name: &str| self.node(&alloc.node_id).and_then(|node| node.attributes.get(name));
        let Some(support) = attribute(PREFETCH_ATTRIBUTE) else { return false };
        let with_secrets = self.cluster_version() >= versions::SECRET_CHECK && attribute(floe_model::secret::CHECK_ATTRIBUTE).is_some();
        let with_artifacts = self.cluster_version() >= versions::ARTIFACT_PREFETCH && support == PREFETCH_WITH_ARTIFACTS;
        is_pending && (alloc.needs_prefetch(with_artifacts) || (with_secrets && alloc.needs_secret_check())) && !alloc.has_fetched()
    }
}
