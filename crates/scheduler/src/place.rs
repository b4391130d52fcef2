//! Node selection: visits the candidates in seeded order, scores the first few that fit, and picks the best.

mod claims;
mod overlap;
mod preempt;

use crate::{
    devices::DeviceAssignment,
    feasible::{self, volumes},
    node_cache::Candidates,
    ports::{self, PortConflict},
    proposed::{NodeLoad, ProposedState},
    rank::score::{self, Scores},
    resources,
    rng::{Permutation, Rng},
    rules::{Feasibility, GroupRules, TallyChange},
    volumes::DataNodes,
};
use floe_model::{
    AllocId, Allocation, DeploymentId, Evaluation, Job, Node, NodeId,
    alloc::{AllocDeploymentStatus, AllocationMetric, RescheduleTracker},
    network::NetworkResource,
    resources::Amounts,
    scheduler_config::{SchedulerAlgorithm, SchedulerConfig},
};
use floe_state::{State, host_volumes::PendingAlloc, plan::Stop};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// How many nodes with a score of zero or less are skipped while searching for better ones.
const MAX_SKIPPED: usize = 3;
/// How many node scores an allocation's metrics keep.
const MAX_NODE_SCORES: usize = 5;

/// Places allocations of one job.
pub(crate) struct Placer<'a> {
    view: &'a State,
    job: &'a Job,
    eval: &'a Evaluation,
    candidates: Candidates<'a>,
    order: Permutation,
    rng: Rng,
    pub(crate) proposed: ProposedState<'a>,
    /// The placement rules, by group index.
    rules: Vec<GroupRules<'a>>,
    /// Allocations that are about to stop, and are left out of spread and anti-affinity scores. See [`Placer::exclude_from_scoring`].
    unscored: BTreeSet<AllocId>,
    config: SchedulerConfig,
    /// Capacity that is kept for the allocations of other jobs that a volume operation has stopped.
    reserved: BTreeMap<NodeId, Amounts>,
    /// The last failed preemption attempt, so that it is not repeated: the group index, and the length and last entry of the freed-node
    /// list at that time.
    failed_preemption: Option<(usize, usize, Option<NodeId>)>,
    /// Where the allocation that is being placed finds the data that it has no claim on.
    data_nodes: Vec<DataNodes>,
}

/// A request to place one allocation.
#[derive(Clone, Debug, Default)]
pub(crate) struct PlacementRequest {
    /// An earlier job version to run instead of the current one.
    pub(crate) version: Option<Arc<Job>>,
    pub(crate) is_canary: bool,
    /// Use only free capacity; never preempt.
    pub(crate) forbids_preemption: bool,
    /// The index of the group in the job.
    pub(crate) group: usize,
    pub(crate) id: AllocId,
    pub(crate) name: String,
    pub(crate) deployment: DeploymentId,
    pub(crate) previous: AllocId,
    pub(crate) tracker: Option<RescheduleTracker>,
    /// Nodes where predecessors failed.
    pub(crate) avoid: Vec<NodeId>,
    /// The node whose disk holds the predecessor's data.
    pub(crate) prefer: Option<NodeId>,
}

/// A scored node that can take the allocation.
struct RankedNode<'a> {
    node: &'a Arc<Node>,
    ports: Vec<u16>,
    devices: DeviceAssignment<'a>,
    /// Task name and reserved cores.
    cores: Vec<(&'a str, Vec<u16>)>,
    scores: Scores,
    score: f64,
}

/// Counters collected while searching for a node.
#[derive(Default)]
struct SearchStats {
    evaluated: u64,
    /// Keyed by reason index.
    infeasible: BTreeMap<u16, u64>,
    /// Nodes filtered by checks specific to this allocation: `distinct_*` constraints and volume claims.
    alloc_filtered: BTreeMap<Cow<'static, str>, u64>,
    exhausted: BTreeMap<Cow<'static, str>, u64>,
    classes_filtered: BTreeMap<String, u64>,
    classes_exhausted: BTreeMap<String, u64>,
}

impl SearchStats {
    fn record_exhausted(&mut self, dimension: Cow<'static, str>, node: &Node) {
        *self.exhausted.entry(dimension).or_default() += 1;
        count_class(&mut self.classes_exhausted, node);
    }
}

fn count_class(classes: &mut BTreeMap<String, u64>, node: &Node) {
    if !node.node_class.is_empty() {
        *classes.entry(node.node_class.clone()).or_default() += 1;
    }
}

impl<'a> Placer<'a> {
    pub(crate) fn new(view: &'a State, job: &'a Job, eval: &'a Evaluation, mut candidates: Candidates<'a>, seed: (u64, u64)) -> Self {
        let mut rng = Rng::new(seed);
        let rules: Vec<_> = job.task_groups.iter().map(|g| GroupRules::new(job, g, &mut candidates)).collect();
        let order = Permutation::new(candidates.len, &mut rng);
        let mut placer = Self {
            view,
            job,
            eval,
            candidates,
            order,
            rng,
            proposed: ProposedState::new(view, &job.key()),
            rules,
            config: view.scheduler_config_for(job),
            unscored: BTreeSet::new(),
            reserved: view.reserved_for_held(&job.key()),
            failed_preemption: None,
            data_nodes: Vec::new(),
        };
        if placer.rules.iter().any(GroupRules::has_tallies) {
            for alloc in view.allocs_of_job(&job.key()).filter(|a| !a.is_terminal()) {
                placer.update_tallies(TallyChange::Add, alloc);
            }
        }
        placer
    }

    fn update_tallies(&mut self, change: TallyChange, alloc: &Allocation) {
        if let Some(node) = self.view.node(&alloc.node_id) {
            self.rules.iter_mut().filter(|r| r.has_tallies()).for_each(|r| r.update_tallies(change, alloc, node));
        }
    }

    /// The nodes that the job may use.
    pub(crate) fn candidates(&self) -> &Candidates<'a> {
        &self.candidates
    }

    /// Stops an allocation.
    pub(crate) fn stop(&mut self, alloc: &Allocation, stop: Stop) {
        self.include_in_scoring(alloc);
        if self.proposed.is_stopped(&alloc.id) {
            return;
        }
        if !alloc.is_terminal() {
            self.update_tallies(TallyChange::Remove, alloc);
        }
        self.proposed.stop(alloc, stop);
    }

    /// Reverts the last stop.
    pub(crate) fn undo_stop(&mut self, alloc: &Allocation) {
        self.proposed.undo_stop(alloc);
        let freed = self.proposed.freed().len();
        for rules in &mut self.rules {
            rules.exhausted_since = rules.exhausted_since.map(|freed_len| freed_len.min(freed));
        }
        if !alloc.is_terminal() {
            self.update_tallies(TallyChange::Add, alloc);
        }
    }

    /// Whether `node` is infeasible for the group.
    pub(crate) fn is_infeasible(&mut self, group: usize, node: &Node) -> bool {
        let cache = &mut self.candidates.feasibility;
        self.rules.get(group).is_none_or(|r| r.requirements.filter_reason(node, None, cache).is_some())
    }

    /// Why an allocation cannot stay on `node` under the current job version; `None` if it can.
    pub(crate) fn in_place_blocker(&mut self, group: usize, alloc: &Allocation, node: &Node) -> Option<String> {
        let rules = self.rules.get(group)?;
        if !feasible::covers_datacenter(self.job, &node.datacenter) || !feasible::covers_pool(self.job, feasible::pool_of(node)) {
            return Some("its node is outside the job's datacenters and pool".to_owned());
        }
        let group_reason = rules.requirements.filter_reason(node, None, self.candidates.feasibility);
        let others = || self.proposed.volumes_of(&node.id, self.job, &alloc.id);
        let requester = PendingAlloc { job: self.job, group: rules.spec, name: &alloc.name };
        let alloc_reason = || {
            volumes::per_alloc_filter_reason(rules.spec, &alloc.name, node)
                .or_else(|| self.view.blocking_hold(requester, &node.id).map(|hold| volumes::hold_reason(hold)))
                .or_else(|| self.view.host_volume_filter_reason(requester, node, others))
        };
        if let Some(reason) = group_reason.or_else(alloc_reason) {
            return Some(format!("its node does not fit any more: {reason}"));
        }
        // Check the node's total usage: the state machine rejects even an in-place update on a node that is over capacity.
        let load = self.proposed.load(node);
        load.usage.check(node).err().map(|error| format!("its node is too small: {error}"))
    }

    /// Places an allocation on the best node found.
    ///
    /// # Errors
    /// The search metrics, if no node fits.
    pub(crate) fn place(&mut self, request: &PlacementRequest) -> Result<(), Box<AllocationMetric>> {
        match &request.version {
            Some(version) => self.with_candidates_of(version, |placer| placer.place_on_best(request)),
            None => self.place_on_best(request),
        }
    }

    fn place_on_best(&mut self, request: &PlacementRequest) -> Result<(), Box<AllocationMetric>> {
        self.wait_for_reports(request)?;
        self.data_nodes = self.unclaimed_data(request);
        let location = self.data_locations(request);
        let binding_locations: Vec<_> = location.iter().filter(|location| location.is_required).collect();
        if let Some(first) = binding_locations.first() {
            return self.place_with_data(request, first, &binding_locations);
        }
        self.wait_for_fill(request, &location)?;
        if let Some(node) = self.node_of_shared_volume(request) {
            return self.place_beside(request, &node);
        }
        let mut stats = SearchStats::default();
        let data_node = location
            .iter()
            .map(|location| location.node)
            .chain(self.planned_node(request, &location))
            .find(|node| !request.avoid.contains(node));
        let mut ranked_nodes = self.rank_preferred(data_node.or(request.prefer.as_ref()), request, &mut stats);
        if ranked_nodes.is_empty() {
            ranked_nodes = match self.rules.get(request.group).and_then(|r| r.exhausted_since) {
                Some(freed_len) => self.search_freed(freed_len, request, &mut stats),
                None => self.search(request, &mut stats),
            };
        }
        if ranked_nodes.is_empty() && !request.forbids_preemption && self.preempt_anywhere(request) {
            return Ok(());
        }
        // The first node in seeded order wins ties.
        let best =
            (0..ranked_nodes.len()).reduce(|best, i| if score_at(&ranked_nodes, i) > score_at(&ranked_nodes, best) { i } else { best });
        let mut metric = self.metric(request.group, stats);
        let Some(best) = best.map(|i| ranked_nodes.swap_remove(i)) else {
            if self.candidates.unhealthy > 0 {
                metric.constraint_filtered.insert("missing disk space (see floe node status)".to_owned(), self.candidates.unhealthy);
            }
            return Err(Box::new(metric));
        };
        metric.score_meta_data = score_meta(&best, &ranked_nodes);
        self.commit(request, &best, metric);
        Ok(())
    }

    /// Places an allocation on one specific candidate, for system jobs.
    ///
    /// # Errors
    /// If the node is infeasible for the group, or lacks capacity.
    pub(crate) fn place_on(&mut self, position: usize, request: &PlacementRequest) -> Result<(), Rejection> {
        let Some(node) = self.candidates.get(position) else { return Err(Rejection::Infeasible("node".to_owned())) };
        let mut stats = SearchStats::default();
        match self.rank_node(position, node, request, &mut stats) {
            Some(ranked) => {
                let mut metric = self.metric(request.group, stats);
                metric.score_meta_data = score_meta(&ranked, &[]);
                self.commit(request, &ranked, metric);
                Ok(())
            }
            None if stats.infeasible.is_empty() && self.waits_for_hold(request, node) => {
                Err(Rejection::Exhausted(Box::new(self.metric(request.group, stats))))
            }
            None if stats.exhausted.is_empty() => {
                let reason = self.metric(request.group, stats).constraint_filtered.into_keys().next();
                Err(Rejection::Infeasible(reason.unwrap_or_default()))
            }
            None if self.preempt(position..position + 1, request) => Ok(()),
            None => Err(Rejection::Exhausted(Box::new(self.metric(request.group, stats)))),
        }
    }

    /// Ranks the node that holds the predecessor's data, if the allocation fits there.
    fn rank_preferred(&mut self, node: Option<&NodeId>, request: &PlacementRequest, stats: &mut SearchStats) -> Vec<RankedNode<'a>> {
        let Some(position) = node.and_then(|id| self.candidates.position(id)) else { return Vec::new() };
        self.candidates.get(position).and_then(|node| self.rank_node(position, node, request, stats)).into_iter().collect()
    }

    fn search(&mut self, request: &PlacementRequest, stats: &mut SearchStats) -> Vec<RankedNode<'a>> {
        let nodes = self.candidates.len;
        let limit = self.rules.get(request.group).map_or(0, |r| r.candidate_limit(self.job.job_type, nodes, self.config.node_limit));
        let (mut found, mut skipped) = (Vec::new(), Vec::new());
        for _ in 0..nodes {
            if found.len() >= limit {
                break;
            }
            let Some(position) = self.order.next() else { break };
            let Some(node) = self.candidates.get(position) else { continue };
            match self.rank_node(position, node, request, stats) {
                Some(ranked) if ranked.score <= 0.0 && skipped.len() < MAX_SKIPPED => skipped.push(ranked),
                Some(ranked) => found.push(ranked),
                None => {}
            }
        }
        let missing = limit.saturating_sub(found.len());
        found.extend(skipped.into_iter().take(missing));
        let freed_len = self.proposed.freed().len();
        if let Some(rules) =
            self.rules.get_mut(request.group).filter(|r| found.is_empty() && !r.has_distinct_property() && !volumes::vary_per_alloc(r.spec))
        {
            rules.exhausted_since = Some(freed_len);
        }
        found
    }

    /// Searches only the nodes where capacity was freed since a full search failed. `freed_len` is the length of the freed-node list at
    /// that failure.
    fn search_freed(&mut self, freed_len: usize, request: &PlacementRequest, stats: &mut SearchStats) -> Vec<RankedNode<'a>> {
        let freed: BTreeSet<NodeId> = self.proposed.freed().iter().skip(freed_len).cloned().collect();
        let positions: Vec<usize> = freed.iter().filter_map(|id| self.candidates.position(id)).collect();
        let node = |p: usize| self.candidates.get(p).map(|n| (p, n));
        let nodes: Vec<_> = positions.into_iter().filter_map(node).collect();
        nodes.into_iter().filter_map(|(p, node)| self.rank_node(p, node, request, stats)).collect()
    }

    /// Checks and scores the node at `position`; `None` if the allocation does not fit.
    fn rank_node(
        &mut self,
        position: usize,
        node: &'a Arc<Node>,
        request: &PlacementRequest,
        stats: &mut SearchStats,
    ) -> Option<RankedNode<'a>> {
        stats.evaluated += 1;
        let rules = self.rules.get_mut(request.group)?;
        if let Feasibility::Infeasible(reason) = rules.feasibility(position, node, &mut self.candidates) {
            *stats.infeasible.entry(reason).or_default() += 1;
            count_class(&mut stats.classes_filtered, node);
            return None;
        }
        let load = self.proposed.load(node);
        let others = || self.proposed.volumes_of(&node.id, self.job, &request.id);
        let requester = PendingAlloc { job: self.job, group: rules.spec, name: &request.name };
        let volume = || {
            volumes::per_alloc_filter_reason(rules.spec, &request.name, node)
                .or_else(|| self.view.blocking_hold(requester, &node.id).map(|hold| volumes::hold_reason(hold)))
                .or_else(|| self.view.host_volume_filter_reason(requester, node, others))
                .or_else(|| self.data_nodes.iter().find(|data| !data.nodes.contains(&node.id)).map(|data| data.reason.clone()))
                .map(Cow::Owned)
        };
        let csi = || self.proposed.csi_filter_reason(requester, node).map(Cow::Owned);
        if let Some(reason) = rules.distinct_filter_reason(node, load).or_else(volume).or_else(csi) {
            *stats.alloc_filtered.entry(reason).or_default() += 1;
            count_class(&mut stats.classes_filtered, node);
            return None;
        }
        let reserved = self.reserved.get(&node.id).copied().unwrap_or_default();
        let used = load.usage.amounts().plus(reserved).plus(rules.requested).plus(rules.requirements.cores.amounts(node));
        let devices = || rules.requirements.devices.assign(node, load.usage).map_err(Cow::Owned);
        let cores = rules.requirements.cores.assign(node, load.usage).ok_or(Cow::Borrowed("cores"));
        let fit = cores.and_then(|cores| Ok((cores, check_fit(node, load, used, rules.spec.network(), &mut self.rng)?, devices()?)));
        let (cores, ports, devices) = match fit {
            Ok(fit) => fit,
            Err(dimension) => {
                stats.record_exhausted(dimension, node);
                return None;
            }
        };
        let scores = Scores {
            binpack: match self.config.algorithm {
                SchedulerAlgorithm::Binpack => score::binpack(used, node.capacity()),
                SchedulerAlgorithm::Spread => 1.0 - score::binpack(used, node.capacity()),
            },
            anti_affinity: score::anti_affinity(load.siblings(&rules.spec.name), rules.spec.count()),
            reschedule_penalty: request.avoid.contains(&node.id).then_some(-1.0),
            affinity: rules.affinity(node),
            devices: devices.affinity,
            spread: rules.spreads.score(node),
        };
        Some(RankedNode { node, ports, devices, cores, scores, score: scores.mean() })
    }

    fn metric(&self, group: usize, stats: SearchStats) -> AllocationMetric {
        let mut metric = self.candidates.metric.clone();
        metric.nodes_evaluated = stats.evaluated;
        metric.nodes_filtered = stats.infeasible.values().sum::<u64>() + stats.alloc_filtered.values().sum::<u64>();
        metric.nodes_exhausted = stats.exhausted.values().sum();
        for (reason, n) in stats.infeasible {
            let message = self.rules.get(group).map_or("constraint", |r| r.reason(reason));
            metric.constraint_filtered.insert(message.to_owned(), n);
        }
        metric.constraint_filtered.extend(stats.alloc_filtered.into_iter().map(|(k, n)| (k.into_owned(), n)));
        metric.dimension_exhausted = stats.exhausted.into_iter().map(|(k, n)| (k.into_owned(), n)).collect();
        metric.class_filtered = stats.classes_filtered;
        metric.class_exhausted = stats.classes_exhausted;
        metric
    }

    fn commit(&mut self, request: &PlacementRequest, ranked: &RankedNode<'_>, metrics: AllocationMetric) {
        let Some(spec) = self.rules.get(request.group).map(|r| r.spec) else { return };
        let node = ranked.node;
        let mut allocated = resources::allocated(spec, node);
        if !self.config.memory_oversubscription {
            allocated.tasks.values_mut().for_each(|task| task.memory.memory_max_mb = 0);
        }
        if let Some(network) = spec.network() {
            let (mappings, assigned) = ports::mappings(&ports::with_moved_ports(network, spec), node, &ranked.ports);
            allocated.shared.ports = mappings;
            allocated.shared.networks = vec![assigned];
        }
        for (task, device) in &ranked.devices.devices {
            if let Some(task) = allocated.tasks.get_mut(*task) {
                task.devices.push(device.clone());
            }
        }
        for (task, cores) in &ranked.cores {
            if let Some(task) = allocated.tasks.get_mut(*task) {
                task.cpu.reserved_cores.clone_from(cores);
            }
        }
        let alloc = Allocation {
            id: request.id.clone(),
            namespace: self.job.namespace.clone(),
            eval_id: self.eval.id.clone(),
            name: request.name.clone(),
            node_id: node.id.clone(),
            node_name: node.name.clone(),
            job_id: self.job.id.clone(),
            task_group: spec.name.clone(),
            allocated_resources: allocated.into(),
            metrics: metrics.into(),
            job: request.version.clone(),
            deployment_id: request.deployment.clone(),
            deployment_status: request.is_canary.then(|| AllocDeploymentStatus { canary: true, ..AllocDeploymentStatus::default() }),
            previous_allocation: request.previous.clone(),
            reschedule_tracker: request.tracker.clone(),
            desired_description: self.describe_missing_data(request, node),
            ..Allocation::default()
        };
        self.update_tallies(TallyChange::Add, &alloc);
        self.proposed.place(alloc);
    }
}

/// Why a system job's allocation was not placed on a node.
#[derive(Debug)]
pub(crate) enum Rejection {
    /// The node is infeasible for this reason.
    Infeasible(String),
    /// The node is feasible, but full or with a volume that is held for now.
    Exhausted(Box<AllocationMetric>),
}

/// Checks that one more allocation fits on the node, and assigns its ports. Mirrors [`floe_state::fit::Usage::check`].
fn check_fit(
    node: &Node,
    load: NodeLoad<'_>,
    used: Amounts,
    network: Option<&NetworkResource>,
    rng: &mut Rng,
) -> Result<Vec<u16>, Cow<'static, str>> {
    if let Some(dimension) = used.exceeds(node.capacity()) {
        return Err(Cow::Borrowed(dimension));
    }
    if usize::try_from(node.node_max_allocs).is_ok_and(|max| max > 0 && load.usage.count() >= max) {
        return Err(Cow::Borrowed("allocations"));
    }
    if let Some(error) = load.usage.conflict() {
        return Err(Cow::Owned(format!("ports: {error}")));
    }
    match network {
        None => Ok(Vec::new()),
        Some(network) => ports::assign(network, node, load.usage, rng).map_err(|PortConflict(message)| Cow::Owned(message)),
    }
}

fn score_at(ranked_nodes: &[RankedNode<'_>], i: usize) -> f64 {
    ranked_nodes.get(i).map_or(f64::NEG_INFINITY, |o| o.score)
}

/// The scores of the chosen node and of the runners-up.
fn score_meta(best: &RankedNode<'_>, others: &[RankedNode<'_>]) -> Vec<floe_model::alloc::NodeScoreMeta> {
    let mut rest: Vec<&RankedNode<'_>> = others.iter().collect();
    rest.sort_by(|a, b| b.score.total_cmp(&a.score).then_with(|| a.node.id.cmp(&b.node.id)));
    std::iter::once(best).chain(rest).take(MAX_NODE_SCORES).map(|o| o.scores.meta(&o.node.id)).collect()
}
