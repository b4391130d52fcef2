//! Preemption: frees capacity by evicting lower-priority allocations.
//!
//! The regular fit check decides when enough allocations are evicted, so preemption frees ports, devices and cores as well as CPU and
//! memory.

use super::{PlacementRequest, Placer, SearchStats, score_meta};
use floe_model::Allocation;
use std::{cmp::Reverse, ops::Range};

/// How far a job's priority must be above that of the allocations it evicts.
const PRIORITY_GAP: i64 = 10;
/// How many nodes with a possible eviction are compared.
const COMPARED_NODES: usize = 16;

impl<'a> Placer<'a> {
    /// Places `request` on the candidate among `positions` with the cheapest eviction. Returns whether there was one.
    pub(super) fn preempt(&mut self, positions: Range<usize>, request: &PlacementRequest) -> bool {
        if !self.config.preemption.allows(self.job.job_type) || self.job.scratch_operation().is_some() {
            return false;
        }
        let options: Vec<_> =
            positions.filter_map(|position| Some((position, self.victims(position, request)?))).take(COMPARED_NODES).collect();
        let cheapest = options.into_iter().min_by_key(|(_, victims)| (victims.iter().map(|v| self.priority_of(v)).max(), victims.len()));
        let Some((position, victims)) = cheapest else { return false };
        victims.iter().for_each(|victim| self.proposed.evict(victim));
        let mut stats = SearchStats::default();
        let Some(ranked) = self.candidates.get(position).and_then(|node| self.rank_node(position, node, request, &mut stats)) else {
            victims.iter().for_each(|victim| self.proposed.undo_evict(victim));
            return false;
        };
        let mut metric = self.metric(request.group, stats);
        metric.score_meta_data = score_meta(&ranked, &[]);
        self.commit(request, &ranked, metric);
        self.proposed.record_preemption(&victims);
        true
    }

    /// Tries preemption on all candidates, unless the same attempt already failed for the group and no capacity was freed since.
    pub(super) fn preempt_anywhere(&mut self, request: &PlacementRequest) -> bool {
        let attempt = Some((request.group, self.proposed.freed().len(), self.proposed.freed().last().cloned()));
        let is_placed = self.failed_preemption != attempt && self.preempt(0..self.candidates.len, request);
        let depends_on_name = self.rules.get(request.group).is_some_and(|rules| super::volumes::vary_per_alloc(rules.spec));
        self.failed_preemption = attempt.filter(|_| !is_placed && !depends_on_name);
        is_placed
    }

    fn priority_of(&self, alloc: &Allocation) -> i64 {
        self.view.job(&alloc.job_key()).or(alloc.job.as_ref()).map_or(i64::MAX, |job| job.priority())
    }

    /// A minimal set of allocations whose eviction lets `request` fit on a candidate. Leaves the proposed state unchanged.
    fn victims(&mut self, position: usize, request: &PlacementRequest) -> Option<Vec<&'a Allocation>> {
        let (view, node) = (self.view, self.candidates.get(position)?);
        let mut stats = SearchStats::default();
        if self.rank_node(position, node, request, &mut stats).is_some() || stats.exhausted.is_empty() {
            return None;
        }
        let live = view
            .allocs_of_node(&node.id)
            .map(|alloc| &**alloc)
            .filter(|alloc| !alloc.is_terminal() && !self.proposed.is_stopped(&alloc.id));
        let mut victims: Vec<_> = live.filter(|alloc| self.priority_of(alloc) <= self.job.priority() - PRIORITY_GAP).collect();
        // Evict all, then spare as many as possible: the highest priority first, then the oldest.
        victims.sort_by_cached_key(|alloc| (Reverse(self.priority_of(alloc)), alloc.create_index));
        victims.iter().for_each(|victim| self.proposed.evict(victim));
        let fits = self.rank_node(position, node, request, &mut stats).is_some();
        victims.retain(|victim| {
            self.proposed.undo_evict(victim);
            let is_needed = fits && self.rank_node(position, node, request, &mut stats).is_none();
            if is_needed {
                self.proposed.evict(victim);
            }
            is_needed
        });
        victims.iter().for_each(|victim| self.proposed.undo_evict(victim));
        fits.then_some(victims)
    }
}
