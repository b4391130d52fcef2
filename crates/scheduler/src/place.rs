//! Node selection: visits the candidates in seeded order, scores the first few that fit, and picks the best.

mod claims;
mod overlap;
mod preempt;

use crate::{
    ask,
    board::{Board, Load},
    chance::{Chance, Walk},
    devices::Given,
    feasible::{self, volumes},
    ports::{self, PortConflict},
    rank::score::{self, Scores},
    roster::Candidates,
    rules::{Motion, Rules, Verdict},
};
use floe_model::{
    AllocId, Allocation, DeploymentId, Evaluation, Job, Node, NodeId,
    alloc::{AllocDeploymentStatus, AllocationMetric, RescheduleTracker},
    network::NetworkResource,
    resources::Amounts,
    scheduler_config::{SchedulerAlgorithm, SchedulerConfig},
};
use floe_state::{
    State,
    fit::{CORES_ARE_HELD, DEVICES_ARE_HELD},
    host_volumes::Seeker,
    plan::Stop,
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// How many nodes scoring zero or less are set aside in the hope of better ones.
const MAX_SKIPPED: usize = 3;
/// How many node scores an allocation's metrics keep.
const KEPT_SCORES: usize = 5;

/// Places allocations of one job.
pub(crate) struct Placer<'a> {
    view: &'a State,
    job: &'a Job,
    eval: &'a Evaluation,
    candidates: Candidates<'a>,
    walk: Walk,
    chance: Chance,
    pub(crate) board: Board<'a>,
    /// Indexed by the group's position in the job.
    rules: Vec<Rules<'a>>,
    /// See [`Placer::discount`].
    discounted: BTreeSet<AllocId>,
    config: SchedulerConfig,
    /// The group for which preemption last failed, with the number of freed nodes then and the last of them.
    failed_preemption: Option<(usize, usize, Option<NodeId>)>,
}

/// A request to place one allocation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Want {
    /// An earlier job version to run instead of the current one.
    pub(crate) version: Option<Arc<Job>>,
    pub(crate) is_canary: bool,
    /// Use only free capacity; never preempt.
    pub(crate) is_optional: bool,
    /// The position of the group in the job.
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
struct Offer<'a> {
    node: &'a Arc<Node>,
    ports: Vec<u16>,
    devices: Given<'a>,
    /// Task name and reserved cores.
    cores: Vec<(&'a str, Vec<u16>)>,
    scores: Scores,
    mean: f64,
}

/// Counters collected while searching for a node.
#[derive(Default)]
struct Seen {
    evaluated: u64,
    /// Keyed by reason index.
    infeasible: BTreeMap<u16, u64>,
    /// Nodes filtered by checks specific to this allocation: `distinct_*` constraints and volume claims.
    own: BTreeMap<Cow<'static, str>, u64>,
    exhausted: BTreeMap<Cow<'static, str>, u64>,
    classes_filtered: BTreeMap<String, u64>,
    classes_exhausted: BTreeMap<String, u64>,
}

impl Seen {
    fn exhaust(&mut self, dimension: Cow<'static, str>, node: &Node) {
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
        let mut chance = Chance::new(seed);
        let mut rules: Vec<_> = job.task_groups.iter().map(|g| Rules::new(job, g, &mut candidates)).collect();
        if view.cluster_version() < DEVICES_ARE_HELD {
            rules.iter_mut().for_each(|r| r.requirements.devices.postpone());
        }
        if view.cluster_version() < CORES_ARE_HELD {
            rules.iter_mut().for_each(|r| r.requirements.cores.postpone());
        }
        let walk = Walk::new(candidates.len, &mut chance);
        let mut placer = Self {
            view,
            job,
            eval,
            candidates,
            walk,
            chance,
            board: Board::new(view, &job.key()),
            rules,
            config: view.scheduler_config_for(job),
            discounted: BTreeSet::new(),
            failed_preemption: None,
        };
        if placer.rules.iter().any(Rules::has_tallies) {
            for alloc in view.allocs_of_job(&job.key()).filter(|a| !a.is_terminal()) {
                placer.note(Motion::Come, alloc);
            }
        }
        placer
    }

    fn note(&mut self, motion: Motion, alloc: &Allocation) {
        if let Some(node) = self.view.node(&alloc.node_id) {
            self.rules.iter_mut().filter(|r| r.has_tallies()).for_each(|r| r.note(motion, alloc, node));
        }
    }

    /// The nodes that the job may use.
    pub(crate) fn candidates(&self) -> &Candidates<'a> {
        &self.candidates
    }

    /// Stops an allocation.
    pub(crate) fn stop(&mut self, alloc: &Allocation, stop: Stop) {
        self.recount(alloc);
        if self.board.is_stopped(&alloc.id) {
            return;
        }
        if !alloc.is_terminal() {
            self.note(Motion::Leave, alloc);
        }
        self.board.stop(alloc, stop);
    }

    /// Reverts the last stop.
    pub(crate) fn undo_stop(&mut self, alloc: &Allocation) {
        self.board.undo_stop(alloc);
        let freed = self.board.freed().len();
        for rules in &mut self.rules {
            rules.exhausted_since = rules.exhausted_since.map(|mark| mark.min(freed));
        }
        if !alloc.is_terminal() {
            self.note(Motion::Come, alloc);
        }
    }

    /// Whether `node` is infeasible for the group.
    pub(crate) fn is_left_out(&mut self, group: usize, node: &Node) -> bool {
        let facts = &mut self.candidates.facts;
        self.rules.get(group).is_none_or(|r| r.requirements.obstacle(node, None, facts).is_some())
    }

    /// Why an allocation cannot stay on `node` under the current job version; `None` if it can.
    pub(crate) fn obstacle_to_stay(&mut self, group: usize, alloc: &Allocation, node: &Node) -> Option<String> {
        let rules = self.rules.get(group)?;
        if !feasible::covers_datacenter(self.job, &node.datacenter) || !feasible::covers_pool(self.job, feasible::pool_of(node)) {
            return Some("its node is outside the job's datacenters and pool".to_owned());
        }
        let of_any = rules.requirements.obstacle(node, None, self.candidates.facts);
        let others = || self.board.volumes_of(&node.id, self.job, &alloc.id);
        let who = Seeker { job: self.job, group: rules.spec, name: &alloc.name };
        let own = || volumes::own_obstacle(rules.spec, &alloc.name, node).or_else(|| self.view.volume_obstacle(who, node, others));
        if let Some(reason) = of_any.or_else(own) {
            return Some(format!("its node does not fit any more: {reason}"));
        }
        // The state machine rechecks the whole node, so an in-place update must leave it within its capacity.
        let load = self.board.load(node);
        load.usage.check(node).err().map(|misfit| format!("its node is too small: {misfit}"))
    }

    /// Places an allocation on the best node found.
    ///
    /// # Errors
    /// The search metrics, if no node fits.
    pub(crate) fn place(&mut self, want: &Want) -> Result<(), Box<AllocationMetric>> {
        let data = self.data_locations(want);
        let binding: Vec<_> = data.iter().filter(|data| data.is_binding).collect();
        if let Some(first) = binding.first() {
            return self.place_with_data(want, first, &binding);
        }
        let mut seen = Seen::default();
        let with_data = data.iter().map(|data| data.node).find(|node| !want.avoid.contains(node));
        let mut offers = self.preferred(with_data.or(want.prefer.as_ref()), want, &mut seen);
        if offers.is_empty() {
            offers = match self.rules.get(want.group).and_then(|r| r.exhausted_since) {
                Some(mark) => self.search_freed(mark, want, &mut seen),
                None => self.search(want, &mut seen),
            };
        }
        if offers.is_empty() && !want.is_optional && self.preempt_anywhere(want) {
            return Ok(());
        }
        // The first node in seeded order wins ties.
        let best = (0..offers.len()).reduce(|best, i| if mean(&offers, i) > mean(&offers, best) { i } else { best });
        let mut metric = self.metric(want.group, seen);
        let Some(best) = best.map(|i| offers.swap_remove(i)) else {
            if self.candidates.unhealthy > 0 {
                metric.constraint_filtered.insert("missing disk space (see floe node status)".to_owned(), self.candidates.unhealthy);
            }
            return Err(Box::new(metric));
        };
        metric.score_meta_data = score_meta(&best, &offers);
        self.commit(want, &best, metric);
        Ok(())
    }

    /// Places an allocation on one specific candidate, for system jobs.
    ///
    /// # Errors
    /// If the node is infeasible for the group, or lacks capacity.
    pub(crate) fn place_on(&mut self, position: usize, want: &Want) -> Result<(), Rejection> {
        let Some(node) = self.candidates.get(position) else { return Err(Rejection::NotMeant("node".to_owned())) };
        let mut seen = Seen::default();
        match self.offer(position, node, want, &mut seen) {
            Some(offer) => {
                let mut metric = self.metric(want.group, seen);
                metric.score_meta_data = score_meta(&offer, &[]);
                self.commit(want, &offer, metric);
                Ok(())
            }
            None if seen.exhausted.is_empty() => {
                let reason = self.metric(want.group, seen).constraint_filtered.into_keys().next();
                Err(Rejection::NotMeant(reason.unwrap_or_default()))
            }
            None if self.preempt(position..position + 1, want) => Ok(()),
            None => Err(Rejection::NoRoom(Box::new(self.metric(want.group, seen)))),
        }
    }

    /// Ranks the node that holds the predecessor's data, if the allocation fits there.
    fn preferred(&mut self, node: Option<&NodeId>, want: &Want, seen: &mut Seen) -> Vec<Offer<'a>> {
        let Some(position) = node.and_then(|id| self.candidates.position(id)) else { return Vec::new() };
        self.candidates.get(position).and_then(|node| self.offer(position, node, want, seen)).into_iter().collect()
    }

    fn search(&mut self, want: &Want, seen: &mut Seen) -> Vec<Offer<'a>> {
        let nodes = self.candidates.len;
        let limit = self.rules.get(want.group).map_or(0, |r| r.candidate_limit(self.job.job_type, nodes, self.config.node_limit));
        let (mut found, mut skipped) = (Vec::new(), Vec::new());
        for _ in 0..nodes {
            if found.len() >= limit {
                break;
            }
            let Some(position) = self.walk.next() else { break };
            let Some(node) = self.candidates.get(position) else { continue };
            match self.offer(position, node, want, seen) {
                Some(offer) if offer.mean <= 0.0 && skipped.len() < MAX_SKIPPED => skipped.push(offer),
                Some(offer) => found.push(offer),
                None => {}
            }
        }
        let missing = limit.saturating_sub(found.len());
        found.extend(skipped.into_iter().take(missing));
        let mark = self.board.freed().len();
        if let Some(rules) = self.rules.get_mut(want.group).filter(|r| found.is_empty() && !r.has_properties() && !volumes::are_own(r.spec))
        {
            rules.exhausted_since = Some(mark);
        }
        found
    }

    /// Searches only the nodes where capacity was freed since a full search failed.
    fn search_freed(&mut self, mark: usize, want: &Want, seen: &mut Seen) -> Vec<Offer<'a>> {
        let freed: BTreeSet<NodeId> = self.board.freed().iter().skip(mark).cloned().collect();
        let positions: Vec<usize> = freed.iter().filter_map(|id| self.candidates.position(id)).collect();
        let node = |p: usize| self.candidates.get(p).map(|n| (p, n));
        let nodes: Vec<_> = positions.into_iter().filter_map(node).collect();
        nodes.into_iter().filter_map(|(p, node)| self.offer(p, node, want, seen)).collect()
    }

    /// Checks and scores the node at `position`; `None` if the allocation does not fit.
    fn offer(&mut self, position: usize, node: &'a Arc<Node>, want: &Want, seen: &mut Seen) -> Option<Offer<'a>> {
        seen.evaluated += 1;
        let rules = self.rules.get_mut(want.group)?;
        if let Verdict::Infeasible(reason) = rules.verdict(position, node, &mut self.candidates) {
            *seen.infeasible.entry(reason).or_default() += 1;
            count_class(&mut seen.classes_filtered, node);
            return None;
        }
        let load = self.board.load(node);
        let others = || self.board.volumes_of(&node.id, self.job, &want.id);
        let who = Seeker { job: self.job, group: rules.spec, name: &want.name };
        let volume =
            || volumes::own_obstacle(rules.spec, &want.name, node).or_else(|| self.view.volume_obstacle(who, node, others)).map(Cow::Owned);
        let csi = || self.board.csi_obstacle(who, node).map(Cow::Owned);
        if let Some(reason) = rules.sibling_obstacle(node, load).or_else(volume).or_else(csi) {
            *seen.own.entry(reason).or_default() += 1;
            count_class(&mut seen.classes_filtered, node);
            return None;
        }
        let used = load.usage.amounts().plus(rules.ask).plus(rules.requirements.cores.amounts(node));
        let devices = || rules.requirements.devices.assign(node, load.usage).map_err(Cow::Owned);
        let cores = rules.requirements.cores.assign(node, load.usage).ok_or(Cow::Borrowed("cores"));
        let room = cores.and_then(|cores| Ok((cores, room(node, load, used, rules.spec.network(), &mut self.chance)?, devices()?)));
        let (cores, ports, devices) = match room {
            Ok(room) => room,
            Err(dimension) => {
                seen.exhaust(dimension, node);
                return None;
            }
        };
        let scores = Scores {
            binpack: match self.config.algorithm {
                SchedulerAlgorithm::Binpack => score::binpack(used, node.capacity()),
                SchedulerAlgorithm::Spread => 1.0 - score::binpack(used, node.capacity()),
            },
            anti_affinity: score::anti_affinity(load.siblings(&rules.spec.name), rules.spec.count()),
            reschedule_penalty: want.avoid.contains(&node.id).then_some(-1.0),
            affinity: rules.affinity(node),
            devices: devices.affinity,
            spread: rules.spreads.score(node),
        };
        Some(Offer { node, ports, devices, cores, scores, mean: scores.mean() })
    }

    fn metric(&self, group: usize, seen: Seen) -> AllocationMetric {
        let mut metric = self.candidates.metric.clone();
        metric.nodes_evaluated = seen.evaluated;
        metric.nodes_filtered = seen.infeasible.values().sum::<u64>() + seen.own.values().sum::<u64>();
        metric.nodes_exhausted = seen.exhausted.values().sum();
        for (reason, n) in seen.infeasible {
            let words = self.rules.get(group).map_or("constraint", |r| r.reason(reason));
            metric.constraint_filtered.insert(words.to_owned(), n);
        }
        metric.constraint_filtered.extend(seen.own.into_iter().map(|(k, n)| (k.into_owned(), n)));
        metric.dimension_exhausted = seen.exhausted.into_iter().map(|(k, n)| (k.into_owned(), n)).collect();
        metric.class_filtered = seen.classes_filtered;
        metric.class_exhausted = seen.classes_exhausted;
        metric
    }

    fn commit(&mut self, want: &Want, offer: &Offer<'_>, metrics: AllocationMetric) {
        let Some(spec) = self.rules.get(want.group).map(|r| r.spec) else { return };
        let node = offer.node;
        let mut held = ask::resources(spec, node);
        if !self.config.memory_oversubscription {
            held.tasks.values_mut().for_each(|task| task.memory.memory_max_mb = 0);
        }
        if let Some(network) = spec.network() {
            let (mappings, given) = ports::mappings(network, node, &offer.ports);
            held.shared.ports = mappings;
            held.shared.networks = vec![given];
        }
        for (task, device) in &offer.devices.devices {
            if let Some(task) = held.tasks.get_mut(*task) {
                task.devices.push(device.clone());
            }
        }
        for (task, cores) in &offer.cores {
            if let Some(task) = held.tasks.get_mut(*task) {
                task.cpu.reserved_cores.clone_from(cores);
            }
        }
        let alloc = Allocation {
            id: want.id.clone(),
            namespace: self.job.namespace.clone(),
            eval_id: self.eval.id.clone(),
            name: want.name.clone(),
            node_id: node.id.clone(),
            node_name: node.name.clone(),
            job_id: self.job.id.clone(),
            task_group: spec.name.clone(),
            allocated_resources: held,
            metrics,
            job: want.version.clone(),
            deployment_id: want.deployment.clone(),
            deployment_status: want.is_canary.then(|| AllocDeploymentStatus { canary: true, ..AllocDeploymentStatus::default() }),
            previous_allocation: want.previous.clone(),
            reschedule_tracker: want.tracker.clone(),
            desired_description: self.describe_missing_data(want, node),
            ..Allocation::default()
        };
        self.note(Motion::Come, &alloc);
        self.board.place(alloc);
    }
}

/// Why a system job's allocation was not placed on a node.
#[derive(Debug)]
pub(crate) enum Rejection {
    /// The node is infeasible for this reason.
    NotMeant(String),
    /// The node is feasible but full.
    NoRoom(Box<AllocationMetric>),
}

/// Checks that one more allocation fits on the node, and assigns its ports. Mirrors [`floe_state::fit::Usage::check`].
fn room(
    node: &Node,
    load: Load<'_>,
    used: Amounts,
    network: Option<&NetworkResource>,
    chance: &mut Chance,
) -> Result<Vec<u16>, Cow<'static, str>> {
    if let Some(dimension) = used.exceeds(node.capacity()) {
        return Err(Cow::Borrowed(dimension));
    }
    if usize::try_from(node.node_max_allocs).is_ok_and(|max| max > 0 && load.usage.count() >= max) {
        return Err(Cow::Borrowed("allocations"));
    }
    if let Some(misfit) = load.usage.conflict() {
        return Err(Cow::Owned(format!("ports: {misfit}")));
    }
    match network {
        None => Ok(Vec::new()),
        Some(network) => ports::assign(network, node, load.usage, chance).map_err(|PortConflict(words)| Cow::Owned(words)),
    }
}

fn mean(offers: &[Offer<'_>], i: usize) -> f64 {
    offers.get(i).map_or(f64::NEG_INFINITY, |o| o.mean)
}

/// The scores of the chosen node and of the runners-up.
fn score_meta(best: &Offer<'_>, others: &[Offer<'_>]) -> Vec<floe_model::alloc::NodeScoreMeta> {
    let mut rest: Vec<&Offer<'_>> = others.iter().collect();
    rest.sort_by(|a, b| b.mean.total_cmp(&a.mean).then_with(|| a.node.id.cmp(&b.node.id)));
    std::iter::once(best).chain(rest).take(KEPT_SCORES).map(|o| o.scores.meta(&o.node.id)).collect()
}
