//! Decides how many machines a node pool needs, and which ones to remove.
//!
//! Checks calculate a desired node count from the schedulable nodes. Booting machines count towards it, so a slow boot does not create
//! duplicates.

use super::{
    CheckResult, SampleHistory,
    machines::{Round, Step},
};
use floe_errors::Backoff;
use floe_model::{
    Nanos, Node, NodeId, Timestamp,
    resources::Amounts,
    scaling::{MachineState, Policy, PoolMetric, Query, Selector},
};
use floe_state::{State, machines::MachineAction};
use std::{cmp::Reverse, sync::Arc};

/// Maximum number of a pool's machines that are created, or drained, in one round.
pub const MAX_MACHINES_PER_ROUND: usize = 10;
/// Maximum number of busy nodes considered for removal in one round.
const MAX_CANDIDATES: usize = 20;
/// Maximum scale-out backoff after machines failed to join.
const MAX_JOIN_BACKOFF: Nanos = Nanos::from_hours(1);

/// The schedulable nodes of a pool.
pub fn schedulable_nodes<'a>(view: &'a State, pool: &'a str) -> impl Iterator<Item = &'a Arc<Node>> {
    view.nodes().filter(move |node| node.node_pool == pool && node.is_schedulable())
}

/// Computes a pool metric. `extra` is the number of additional nodes that blocked placements need.
pub fn measure(view: &State, pool: &str, metric: PoolMetric, extra: usize) -> f64 {
    let nodes = || schedulable_nodes(view, pool);
    let (used, capacity) =
        nodes().fold(<(Amounts, Amounts)>::default(), |sum, n| (sum.0.plus(allocated(view, n)), sum.1.plus(n.capacity())));
    match metric {
        PoolMetric::Cpu => percent(used.cpu_mhz, capacity.cpu_mhz),
        PoolMetric::Memory => percent(used.memory_mb, capacity.memory_mb),
        PoolMetric::NodesNeeded if extra > 0 => (nodes().count() + extra) as f64,
        PoolMetric::NodesNeeded => {
            let managed = |node: &Node| view.pool_scaling(pool).is_some_and(|row| row.machines.values().any(|m| m.node_id == node.id));
            // Count static nodes even when idle. They cannot be removed, and leaving them out would make a busy machine look like surplus.
            nodes().filter(|node| has_work(view, node, true) || !managed(node)).count() as f64
        }
    }
}

fn allocated(view: &State, node: &Node) -> Amounts {
    view.usage_of_node(&node.id).map(|usage| usage.amounts()).unwrap_or_default()
}

fn percent(part: i64, whole: i64) -> f64 {
    100.0 * part as f64 / whole.max(1) as f64
}

fn has_work(view: &State, node: &Node, ignore_system: bool) -> bool {
    let mut live = view.allocs_of_node(&node.id).filter(|alloc| !alloc.client_status.is_terminal());
    live.any(|alloc| !(ignore_system && alloc.job.as_ref().is_some_and(|job| job.job_type.is_system())))
}

/// The autoscaler of one node pool. It holds the samples of the pool's checks; a new leader starts without any.
#[derive(Debug)]
pub struct PoolScaler(SampleHistory);

impl PoolScaler {
    /// Starts sampling at `now`.
    pub fn new(now: Timestamp) -> Self {
        Self(SampleHistory::new(now))
    }

    /// Plans this round's steps. `active` is the policy with only the checks whose schedules apply now, and `measured` has the results of
    /// those checks. `fits_without` returns whether the allocations of the given nodes fit on the other nodes.
    pub fn plan(
        &mut self,
        round: Round<'_>,
        active: &Policy,
        measured: &[CheckResult],
        fits_without: &dyn Fn(&[NodeId]) -> bool,
    ) -> Vec<Step> {
        let mut steps = round.lifecycle();
        // Defer resizing to the next round if a machine changes state, because that alters the counts.
        if round.policy.dry_run || !steps.iter().any(|step| matches!(step, Step::Change(_))) {
            steps.extend(self.resize(round, active, measured, fits_without));
        }
        if round.policy.dry_run { to_dry_run(steps) } else { steps }
    }

    fn resize(
        &mut self,
        round: Round<'_>,
        active: &Policy,
        measured: &[CheckResult],
        fits_without: &dyn Fn(&[NodeId]) -> bool,
    ) -> Vec<Step> {
        let Round { view, policy, record, now, .. } = round;
        let nodes = schedulable_nodes(view, &policy.pool).count();
        let is_usable = |id: &NodeId| view.node(id).is_some_and(|node| node.node_pool == policy.pool && node.is_schedulable());
        let ready = record.machines.values().filter(|m| m.state == MachineState::Ready && is_usable(&m.node_id)).count();
        let booting = record.count(&[MachineState::Booting]);
        let recommendation = self.0.recommend(active, i64::try_from(nodes).unwrap_or(i64::MAX), measured, now);
        let lacks_data = active.needs_all_checks && !recommendation.errors.is_empty();
        let size = if lacks_data { nodes } else { usize::try_from(recommendation.count).unwrap_or(0) };
        let desired = size.saturating_sub(nodes.saturating_sub(ready));
        let in_cooldown = (record.last_scaled..record.last_scaled.plus(active.cooldown)).contains(&now);
        let is_needed = |(check, measured): (&floe_model::scaling::Check, &CheckResult)| {
            check.query == Query::Pool(PoolMetric::NodesNeeded) && measured.value.is_some_and(|value| value > (nodes + booting) as f64)
        };
        let is_urgent = active.checks.iter().zip(measured).any(is_needed);
        let reason = format!("{}; the pool needs {size} nodes and has {nodes}, with {booting} booting", recommendation.reason);
        let mut steps: Vec<Step> = recommendation.errors.iter().map(|reason| report(reason, reason.clone(), true)).collect();
        let missing = if in_cooldown && !is_urgent { 0 } else { desired.saturating_sub(ready + booting) };
        let below_min = policy.min.saturating_sub(record.active());
        let above_max = record.active().saturating_sub(policy.max);
        let is_stable = record.count(&[MachineState::Booting, MachineState::Draining]) == 0;
        if below_min > missing {
            steps.extend(grow(round, below_min, &format!("min is {}", policy.min)));
        } else if above_max > 0 && is_stable {
            steps.extend(shrink(round, above_max, &format!("max is {}", policy.max), fits_without));
        } else if missing > 0 {
            steps.extend(grow(round, missing, &reason));
        } else if is_stable && !in_cooldown {
            steps.extend(shrink(round, ready.saturating_sub(desired.max(policy.min)), &reason, fits_without));
        }
        steps
    }
}

fn report(key: &str, message: String, error: bool) -> Step {
    Step::Report { key: key.to_owned(), message, error }
}

fn grow(round: Round<'_>, missing: usize, reason: &str) -> Vec<Step> {
    let Round { policy, record, now, .. } = round;
    if record.join_failures > 0 {
        let backoff = Backoff::new(policy.join_timeout.to_std(), MAX_JOIN_BACKOFF.to_std());
        let pause = Nanos::from_std(backoff.after((record.join_failures - 1).min(16)));
        if (record.last_join_failure..record.last_join_failure.plus(pause)).contains(&now) {
            return vec![report(
                "paused",
                format!("not scaling out for {pause}: {} machines in a row failed to join", record.join_failures),
                true,
            )];
        }
    }
    let current = record.machines.len();
    let count = missing.min(policy.max.saturating_sub(current + round.unrecorded().count()));
    if count == 0 {
        return vec![report("max", format!("not scaling out: the pool is at its max of {} machines; {reason}", policy.max), false)];
    }
    (1..=count.min(MAX_MACHINES_PER_ROUND)).map(|number| Step::Create { limit: current + number, reason: reason.to_owned() }).collect()
}

fn shrink(round: Round<'_>, surplus: usize, reason: &str, fits_without: &dyn Fn(&[NodeId]) -> bool) -> Vec<Step> {
    let Round { view, policy, record, .. } = round;
    let (mut steps, mut chosen, mut first_blocker, mut tries) = (Vec::new(), Vec::new(), None, 0);
    for (name, node) in candidates(round) {
        if chosen.len() >= surplus.min(MAX_MACHINES_PER_ROUND) {
            break;
        }
        let has_work = |ignore_system| has_work(view, node, ignore_system);
        chosen.push(node.id.clone());
        let blocker = match (view.volume_with_data(&node.id), policy.selector) {
            (Some(volume), _) => Some(format!("{name} has the host volume {volume:?}")),
            (_, Selector::Empty) if has_work(false) => Some(format!("{name} is not empty")),
            (_, Selector::EmptyIgnoreSystem) if has_work(true) => Some(format!("{name} is not empty")),
            _ => {
                tries += usize::from(has_work(true));
                let fits = (tries <= MAX_CANDIDATES || !has_work(true)) && fits_without(&chosen);
                (!fits).then(|| format!("the allocations of {name} would not fit on the other nodes"))
            }
        };
        match blocker {
            Some(blocker) => {
                chosen.pop();
                first_blocker.get_or_insert(blocker);
            }
            None => steps.push(round.drain(name, record.active() - chosen.len(), &format!("{reason}; selected by {}", policy.selector))),
        }
    }
    match first_blocker.filter(|_| steps.is_empty()) {
        Some(first_blocker) => vec![report(&first_blocker, format!("not scaling in: {first_blocker}; {reason}"), false)],
        None => steps,
    }
}

/// The schedulable machines whose servers still have floe's labels, in the selector's order.
fn candidates(round: Round<'_>) -> Vec<(&str, &Node)> {
    let Round { view, policy, record, .. } = round;
    let machines = record.machines.iter().filter(|(name, m)| m.state == MachineState::Ready && round.server(name, m).is_some());
    let nodes = machines.filter_map(|(name, machine)| Some((name.as_str(), &**view.node(&machine.node_id)?)));
    let mut nodes: Vec<_> = nodes.filter(|(_, node)| node.is_schedulable()).collect();
    let load = |node: &Node| {
        let (used, capacity) = (allocated(view, node), node.capacity());
        percent(used.cpu_mhz, capacity.cpu_mhz) + percent(used.memory_mb, capacity.memory_mb)
    };
    match policy.selector {
        Selector::Oldest => nodes.sort_by_key(|(_, node)| node.create_index),
        Selector::Newest => nodes.sort_by_key(|(_, node)| Reverse(node.create_index)),
        _ => nodes.sort_by(|(_, a), (_, b)| load(a).total_cmp(&load(b))),
    }
    nodes
}

/// Turns the steps that would create, drain or delete into reports.
fn to_dry_run(steps: Vec<Step>) -> Vec<Step> {
    let creates = steps.iter().filter(|step| matches!(step, Step::Create { .. })).count();
    let dry = |action: String, reason: &str| report(&action, format!("dry run: would {action}: {reason}"), false);
    let convert = |step| match step {
        Step::Create { reason, .. } => dry(format!("create {creates} machine{}", if creates == 1 { "" } else { "s" }), &reason),
        Step::Delete(id) => dry(format!("delete server {id}"), "it was released for deletion"),
        Step::Change(change) if matches!(change.action, MachineAction::Drain { .. } | MachineAction::Delete { .. }) => {
            dry(format!("remove {}", change.machine), &change.message)
        }
        step => step,
    };
    let mut steps: Vec<Step> = steps.into_iter().map(convert).collect();
    steps.dedup();
    steps
}
