//! Capacity queries for the node autoscaler, computed by running the real scheduler on a copy of the state.

use crate::{Request, Scheduler};
use floe_model::{EvalId, EvalStatus, JobKey, Nanos, Node, NodeId, StringMap, Timestamp, node::SchedulingEligibility};
use floe_state::{Command, Entry, Outcome, Stamp, State, drain::DrainChange};
use std::collections::BTreeSet;

/// Maximum number of blocked jobs that one query considers, highest priority first.
pub const MAX_JOBS: usize = 200;

/// The jobs of a pool that wait in a blocked evaluation, highest priority first. Excludes system jobs, which more nodes would not unblock.
pub fn blocked_jobs(view: &State, pool: &str) -> Vec<JobKey> {
    let jobs = view.evals().filter(|eval| eval.status == EvalStatus::Blocked).filter_map(|eval| view.job(&eval.job_key()));
    let jobs = jobs.filter(|job| job.node_pool == pool && !job.stop && !job.job_type.is_system());
    let ordered: BTreeSet<_> = jobs.map(|job| (-job.priority(), job.key())).collect();
    ordered.into_iter().take(MAX_JOBS).map(|(_, key)| key).collect()
}

/// How many more nodes like `template` the pool's blocked placements would use, at most `limit`. Without a template, returns 1 if any
/// placement is blocked.
pub fn extra_nodes(view: &State, pool: &str, template: Option<&Node>, limit: usize, now: Timestamp) -> usize {
    let mut sim = Simulation::new(view, now);
    let mut waiting = blocked_jobs(view, pool);
    // Retry the blocked jobs on the existing nodes first: a node may have joined since they were blocked.
    waiting.retain(|job| !sim.schedule_job(job));
    let Some(template) = template else { return usize::from(!waiting.is_empty()) };
    let mut extra = 0;
    while extra < limit && !waiting.is_empty() {
        let node = simulated_node(template, extra);
        let id = node.id.clone();
        // Schedule system jobs on the new node first, since they use part of its capacity.
        for eval in sim.apply(Command::RegisterNode { node: Box::new(node) }) {
            sim.schedule_eval(&eval);
        }
        let before = sim.state.allocs_of_node(&id).count();
        waiting.retain(|job| !sim.schedule_job(job));
        if sim.state.allocs_of_node(&id).count() == before {
            break;
        }
        extra += 1;
    }
    extra
}

/// Whether the other nodes have capacity for everything on `nodes`, except system jobs.
pub fn fits_without(view: &State, nodes: &[NodeId], now: Timestamp) -> bool {
    let mut sim = Simulation::new(view, now);
    // Schedule the blocked jobs first: they may be about to use a node that has just joined.
    for job in nodes.first().and_then(|id| view.node(id)).map(|node| blocked_jobs(view, &node.node_pool)).unwrap_or_default() {
        sim.schedule_job(&job);
    }
    sim.has_preempted = false;
    for node in nodes {
        let drain = DrainChange::Begin { node: node.clone(), deadline: Nanos(-1), ignore_system_jobs: true, meta: StringMap::new() };
        sim.apply(Command::Drain(Box::new(drain)));
    }
    let allocs = nodes.iter().flat_map(|node| sim.state.allocs_of_node(node));
    let allocs = allocs.filter(|alloc| !alloc.job.as_ref().is_some_and(|job| job.job_type.is_system())).map(|alloc| alloc.id.clone());
    let allocs = allocs.collect();
    let evals = sim.apply(Command::Drain(Box::new(DrainChange::Move { allocs })));
    evals.iter().all(|eval| sim.schedule_eval(eval)) && !sim.has_preempted
}

/// A copy of `template` without its machine-specific attributes.
fn simulated_node(template: &Node, number: usize) -> Node {
    let name = format!("simulated-{number}");
    let mut node = Node { id: name.as_str().into(), name, drain: false, drain_strategy: None, ..template.clone() };
    node.scheduling_eligibility = SchedulingEligibility::Eligible;
    node.attributes.retain(|key, _| !key.starts_with("unique."));
    node.meta.retain(|key, _| !key.starts_with("unique."));
    node.host_volumes.retain(|_, volume| volume.id.is_empty());
    node
}

struct Simulation {
    state: State,
    scheduler: Scheduler,
    now: Timestamp,
    seed_count: u64,
    has_preempted: bool,
}

impl Simulation {
    fn new(view: &State, now: Timestamp) -> Self {
        Self { state: view.clone(), scheduler: Scheduler::default(), now, seed_count: 0, has_preempted: false }
    }

    fn seed(&mut self) -> (u64, u64) {
        self.seed_count += 1;
        (self.seed_count.wrapping_mul(0x9e37_79b9_7f4a_7c15), !self.state.log_index())
    }

    /// Returns the evaluations that the command created.
    fn apply(&mut self, command: Command) -> Vec<EvalId> {
        let entry = Entry { stamp: Stamp { now: self.now, seed: self.seed() }, command };
        match self.state.apply(self.state.log_index().saturating_add(1), &entry).outcome {
            Outcome::Evals(evals) => evals,
            Outcome::Job { eval_id, .. } => vec![eval_id],
            _ => Vec::new(),
        }
    }

    /// Schedules an evaluation, and returns whether every placement found a node.
    fn schedule_eval(&mut self, id: &EvalId) -> bool {
        let Some(eval) = self.state.eval(id).cloned() else { return true };
        let seed = self.seed();
        let plan = self.scheduler.schedule(Request { view: &self.state, eval: &eval, now: self.now, seed }).plan;
        let is_complete = plan.on_commit.iter().all(|eval| eval.failed_tg_allocs.is_empty());
        self.has_preempted |= plan.placements.iter().any(|alloc| !alloc.preempted_allocations.is_empty());
        self.apply(Command::Plan(Box::new(plan)));
        is_complete
    }

    fn schedule_job(&mut self, key: &JobKey) -> bool {
        self.apply(Command::EvaluateJob { key: key.clone() }).iter().all(|eval| self.schedule_eval(eval))
    }
}
