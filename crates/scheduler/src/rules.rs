//! The placement rules of one group, compiled once per evaluation.

use crate::{
    feasible::{Requirements, condition::Condition},
    node_cache::Candidates,
    proposed::NodeLoad,
    rank::{spread::Spreads, tally::Tally},
    resources,
};
use floe_model::{Allocation, Job, JobType, Node, TaskGroup, group::Constraint, resources::Amounts};
use std::borrow::Cow;

/// Number of nodes scored for batch jobs, and the minimum for other jobs.
const MIN_CANDIDATES: usize = 2;
/// Minimum number of nodes scored for a group with affinities or spreads.
const MIN_CANDIDATES_WITH_AFFINITY: usize = 100;

/// The placement rules of one group.
pub(crate) struct GroupRules<'a> {
    pub(crate) spec: &'a TaskGroup,
    pub(crate) requirements: Requirements<'a>,
    /// The resources that one allocation requests.
    pub(crate) requested: Amounts,
    distinct_hosts: DistinctHosts,
    properties: Vec<DistinctProperty<'a>>,
    affinities: Vec<(Condition<'a>, f64)>,
    pub(crate) spreads: Spreads<'a>,
    /// Each candidate's feasibility, by position.
    feasibility_by_node: Vec<Feasibility>,
    /// Why candidates are infeasible.
    reasons: Vec<String>,
    /// Set when a search of all candidates fails: the length of the freed-node list at that time. Only nodes freed since then can fit.
    pub(crate) exhausted_since: Option<usize>,
}

/// Whether allocations may share a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DistinctHosts {
    No,
    /// At most one allocation of the group per node.
    Group,
    /// At most one allocation of the job per node.
    Job,
}

/// A `distinct_property` constraint.
struct DistinctProperty<'a> {
    tally: Tally<'a>,
    name: &'a str,
    /// How many allocations may share one value.
    max: u64,
}

/// The cached feasibility of a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Feasibility {
    Unknown,
    Feasible,
    /// Infeasible, with an index into the group's list of reasons.
    Infeasible(u16),
}

impl<'a> GroupRules<'a> {
    pub(crate) fn new(job: &'a Job, spec: &'a TaskGroup, candidates: &mut Candidates<'_>) -> Self {
        let task_affinities = spec.tasks.iter().flat_map(|t| &t.affinities);
        let affinities = job.affinities.iter().chain(&spec.affinities).chain(task_affinities);
        Self {
            spec,
            requirements: Requirements::new(job, spec, candidates.feasibility),
            requested: resources::requested(spec),
            distinct_hosts: distinct_hosts(job, spec),
            properties: properties(job, spec),
            affinities: affinities.map(|a| (Condition::from_affinity(a), f64::from(a.weight.unwrap_or_default()))).collect(),
            spreads: Spreads::new(job, spec),
            feasibility_by_node: vec![Feasibility::Unknown; candidates.len],
            reasons: Vec::new(),
            exhausted_since: None,
        }
    }

    /// How many nodes are scored before the best is picked.
    pub(crate) fn candidate_limit(&self, job_type: JobType, nodes: usize, configured: usize) -> usize {
        if !self.affinities.is_empty() || !self.spreads.rules.is_empty() || self.requirements.devices.has_affinities() {
            return if configured > 0 { configured } else { MIN_CANDIDATES_WITH_AFFINITY.max(self.spec.count() as usize) };
        }
        match job_type {
            JobType::Service => MIN_CANDIDATES.max(ceil_log2(nodes)),
            JobType::Batch | JobType::System | JobType::Sysbatch => MIN_CANDIDATES,
        }
    }

    /// The feasibility of candidate `i`, computed once and cached.
    pub(crate) fn feasibility(&mut self, i: usize, node: &Node, candidates: &mut Candidates<'_>) -> Feasibility {
        match self.feasibility_by_node.get(i) {
            Some(Feasibility::Unknown) | None => {}
            Some(cached) => return *cached,
        }
        let feasibility = match self.requirements.filter_reason(node, candidates.cache_index(i), candidates.feasibility) {
            None => Feasibility::Feasible,
            Some(reason) => Feasibility::Infeasible(self.reason_index(reason)),
        };
        if let Some(slot) = self.feasibility_by_node.get_mut(i) {
            *slot = feasibility;
        }
        feasibility
    }

    fn reason_index(&mut self, reason: String) -> u16 {
        let index = self.reasons.iter().position(|r| *r == reason).unwrap_or_else(|| {
            self.reasons.push(reason);
            self.reasons.len() - 1
        });
        // The index fits in a `u16`: a group has one distinct reason per constraint, plus a few more.
        u16::try_from(index).unwrap_or(u16::MAX)
    }

    /// The text of the reason at `index`.
    pub(crate) fn reason(&self, index: u16) -> &str {
        self.reasons.get(usize::from(index)).map_or("constraint", String::as_str)
    }

    /// Why a `distinct_*` constraint forbids another allocation on `node`; `None` if none does.
    pub(crate) fn distinct_filter_reason(&self, node: &Node, load: NodeLoad<'_>) -> Option<Cow<'static, str>> {
        let taken = match self.distinct_hosts {
            DistinctHosts::No => false,
            DistinctHosts::Group => load.siblings(&self.spec.name) > 0,
            DistinctHosts::Job => load.has_job(),
        };
        if taken {
            return Some(Cow::Borrowed("distinct_hosts"));
        }
        self.properties.iter().find_map(|p| p.filter_reason(node)).map(Cow::Owned)
    }

    /// The group's affinity score for `node`, from -1 to 1; `None` if the matching weights sum to zero.
    pub(crate) fn affinity(&self, node: &Node) -> Option<f64> {
        let total: f64 = self.affinities.iter().map(|(_, w)| w.abs()).sum();
        let matched: f64 = self.affinities.iter().filter(|(c, _)| c.holds(node)).map(|(_, w)| w).sum();
        (matched != 0.0).then(|| matched / total)
    }

    /// Whether the group has a `distinct_property` constraint. If so, stopping an allocation can make other nodes with the same property
    /// value feasible.
    pub(crate) fn has_distinct_property(&self) -> bool {
        !self.properties.is_empty()
    }

    /// Whether any rule counts allocations by attribute value.
    pub(crate) fn has_tallies(&self) -> bool {
        !self.properties.is_empty() || !self.spreads.rules.is_empty()
    }

    /// Adds an allocation of the job to the tallies, or removes it.
    pub(crate) fn update_tallies(&mut self, change: TallyChange, alloc: &Allocation, node: &Node) {
        let tallies = self.properties.iter_mut().map(|p| &mut p.tally).chain(self.spreads.rules.iter_mut().map(|r| &mut r.tally));
        for tally in tallies {
            match change {
                TallyChange::Add => tally.add(&alloc.task_group, node),
                TallyChange::Remove => tally.remove(&alloc.task_group, node),
            }
        }
    }
}

/// Whether an allocation is added to or removed from a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TallyChange {
    Add,
    Remove,
}

impl DistinctProperty<'_> {
    fn filter_reason(&self, node: &Node) -> Option<String> {
        match self.tally.value(node) {
            None => Some(format!("distinct_property: {} is missing", self.name)),
            Some(value) => match self.tally.count(value) {
                n if n >= self.max => Some(format!("distinct_property: {} = {value} used by {n} allocations", self.name)),
                _ => None,
            },
        }
    }
}

pub(crate) fn distinct_hosts(job: &Job, group: &TaskGroup) -> DistinctHosts {
    let is_set = |list: &[Constraint]| list.iter().any(|c| c.operand == "distinct_hosts" && c.r_target != "false");
    if is_set(&job.constraints) {
        DistinctHosts::Job
    } else if is_set(&group.constraints) {
        DistinctHosts::Group
    } else {
        DistinctHosts::No
    }
}

fn properties<'a>(job: &'a Job, group: &'a TaskGroup) -> Vec<DistinctProperty<'a>> {
    let property = |c: &'a Constraint, scope: Option<&'a str>| {
        // An empty value means one. A non-numeric value allows nothing; registration refuses such jobs.
        let max = if c.r_target.is_empty() { 1 } else { c.r_target.parse().unwrap_or(0) };
        DistinctProperty { tally: Tally::new(&c.l_target, scope), name: &c.l_target, max }
    };
    let is_property = |c: &&Constraint| c.operand == "distinct_property";
    let job_properties = job.constraints.iter().filter(is_property).map(|c| property(c, None));
    job_properties.chain(group.constraints.iter().filter(is_property).map(|c| property(c, Some(&group.name)))).collect()
}

/// The smallest `k` with 2^k >= n.
fn ceil_log2(n: usize) -> usize {
    (n.max(1).next_power_of_two().trailing_zeros()) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_cache::NodeCache;

    fn limit(group: &TaskGroup, job_type: JobType, nodes: usize) -> usize {
        let (job, mut cache) = (Job::default(), NodeCache::default());
        GroupRules::new(&job, group, &mut cache.candidates(&job)).candidate_limit(job_type, nodes, 0)
    }

    #[test]
    fn candidate_limit_grows_logarithmically() {
        let group = TaskGroup::default();
        let limits = [0, 1, 2, 4, 5, 1000, 1024, 1025].map(|n| limit(&group, JobType::Service, n));
        assert_eq!(limits, [2, 2, 2, 2, 3, 10, 10, 11]);
        assert_eq!(limit(&group, JobType::Batch, 1 << 20), 2);
    }

    #[test]
    fn spreads_raise_the_candidate_limit() {
        let spread = floe_model::group::Spread::default();
        let group = |count| TaskGroup { count: Some(count), spreads: vec![spread.clone()], ..TaskGroup::default() };
        assert_eq!(limit(&group(3), JobType::Service, 10_000), 100);
        assert_eq!(limit(&group(300), JobType::Batch, 10_000), 300);
    }
}
