//! Placement support for updates: placing alongside an allocation that is about to stop, and placing an earlier job version.

use super::Placer;
use crate::rng::Permutation;
use crate::rules::{GroupRules, TallyChange};
use floe_model::{Allocation, Job};

impl<'a> Placer<'a> {
    /// Adds a group of an earlier job version, and returns its index for [`super::PlacementRequest::group`]. Call it before any stop or
    /// placement.
    pub(crate) fn add_group(&mut self, job: &'a Job, name: &str) -> Option<usize> {
        let group = job.group(name)?;
        let mut rules = self.with_candidates_of(job, |placer| GroupRules::new(job, group, &mut placer.candidates));
        for alloc in self.view.allocs_of_job(&job.key()).filter(|alloc| !alloc.is_terminal()) {
            if let Some(node) = self.view.node(&alloc.node_id) {
                rules.update_tallies(TallyChange::Add, alloc, node);
            }
        }
        self.rules.push(rules);
        Some(self.rules.len() - 1)
    }

    /// Runs `work` with the candidates of an earlier job version, whose datacenters or pool may differ from the current one's.
    pub(super) fn with_candidates_of<T>(&mut self, version: &Job, work: impl FnOnce(&mut Self) -> T) -> T {
        if (&version.datacenters, &version.node_pool) == (&self.job.datacenters, &self.job.node_pool) {
            return work(self);
        }
        self.candidates.select(version);
        let order = std::mem::replace(&mut self.order, Permutation::new(self.candidates.len, &mut self.rng));
        let result = work(self);
        self.candidates.select(self.job);
        self.order = order;
        result
    }

    /// Excludes an allocation that is about to stop from spread and anti-affinity scores, so that the group is balanced afterwards. The
    /// allocation keeps its resources. Does nothing if the job has `distinct_*` constraints, which are enforced with the same counts.
    pub(crate) fn exclude_from_scoring(&mut self, alloc: &Allocation) {
        let mut constraints = self.job.constraints.iter().chain(self.rules.iter().flat_map(|rules| &rules.spec.constraints));
        let has_distinct = constraints.any(|constraint| constraint.operand.starts_with("distinct_"));
        if !has_distinct && !self.proposed.is_stopped(&alloc.id) && self.unscored.insert(alloc.id.clone()) {
            self.update_tallies(TallyChange::Remove, alloc);
            self.proposed.count_sibling(alloc, false);
        }
    }

    /// Reverts [`Placer::exclude_from_scoring`].
    pub(super) fn include_in_scoring(&mut self, alloc: &Allocation) {
        if self.unscored.remove(&alloc.id) {
            self.update_tallies(TallyChange::Add, alloc);
            self.proposed.count_sibling(alloc, true);
        }
    }
}
