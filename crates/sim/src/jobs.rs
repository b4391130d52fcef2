//! The job workload: an operator runs, scales and stops jobs. After faults end, the cluster must converge to the last desired state.

use crate::{
    executor::Owner,
    invariant::Invariant,
    nodes::{ALLOC_SHARES, ALLOCS_PER_NODE, node_id},
    world::World,
};
use floe_consensus::Consensus;
use floe_model::{
    AllocClientStatus, AllocDesiredStatus, EvalStatus, Job, JobKey, JobType, Namespace, Nanos, NodeId, NodeStatus, Task, TaskGroup,
    group::{DelayFunction, DisconnectStrategy, ReschedulePolicy},
    resources::Resources,
};
use floe_state::{Command, State, command::RegisterJob};
use std::{collections::BTreeSet, rc::Rc, time::Duration};
use tokio::time::{sleep, timeout};

/// Number of jobs.
const JOBS: u64 = 3;
/// Time allowed for the workload to converge. An unresponsive node is marked down after up to 13 seconds, and failed allocations are
/// rescheduled after five.
const WORKLOAD_TIMEOUT: Duration = Duration::from_secs(90);

fn key(number: u64) -> JobKey {
    JobKey { namespace: Namespace::default(), id: format!("svc{number}").into() }
}

pub(crate) fn job(number: u64, count: u64) -> Command {
    let resources = Resources { cpu: Some(ALLOC_SHARES), memory_mb: Some(64), ..Resources::default() };
    let task = Task { name: "task".to_owned(), driver: "exec".to_owned(), resources: Some(resources), ..Task::default() };
    let reschedule = ReschedulePolicy {
        delay: Some(Nanos::from_secs(5)),
        delay_function: Some(DelayFunction::Constant),
        unlimited: Some(true),
        ..ReschedulePolicy::default()
    };
    let group = TaskGroup {
        name: "g".to_owned(),
        count: Some(i64::try_from(count).unwrap_or(0)),
        tasks: vec![task],
        reschedule_policy: Some(reschedule),
        // Only the first job sets `lost_after`. Node outages are sometimes shorter and sometimes longer than it.
        disconnect: (number == 0).then(|| DisconnectStrategy { lost_after: Some(Nanos::from_secs(8)), ..DisconnectStrategy::default() }),
        ..TaskGroup::default()
    };
    let JobKey { namespace, id } = key(number);
    let job = Job { name: id.to_string(), id, namespace, job_type: JobType::Service, task_groups: vec![group], ..Job::default() };
    Command::RegisterJob(RegisterJob { job: Box::new(job), submission: None, enforce_index: None, eval_priority: None })
}

impl World {
    /// Main loop of the operator that submits jobs.
    pub(crate) async fn run_operator(self: Rc<Self>) {
        self.pending_ops.set(self.pending_ops.get() + 1);
        while !self.faults_ended.get() {
            sleep(Duration::from_millis(self.random_below(2500))).await;
            let number = self.random_below(JOBS);
            let command = match self.random_below(8) {
                0 => Command::DeregisterJob { key: key(number), purge: self.random_below(2) == 0, no_shutdown_delay: false },
                _ => job(number, self.random_below(3 * ALLOCS_PER_NODE)),
            };
            self.submit(command).await;
        }
        self.pending_ops.set(self.pending_ops.get() - 1);
    }

    /// Proposes a command on a random server. Returns true if it was acknowledged.
    pub(crate) async fn submit(self: &Rc<Self>, command: Command) -> bool {
        const TIMEOUT: Duration = Duration::from_secs(8);
        let generation = self.generation.get();
        let names = self.host_names(|host| host.server.is_some() && host.generation == generation);
        let Some((owner, server)) = self.pick(&names).and_then(|name| self.server(&name)) else { return false };
        let request = async move { server.propose(command).await.is_ok() };
        timeout(TIMEOUT, Rc::clone(&self.executor).run_as(owner, request)).await == Ok(Some(true))
    }

    /// Sets final job counts and checks that exactly those allocations are running in time.
    pub(crate) async fn expect_workload_converges(self: &Rc<Self>) {
        let Some(last) = self.nodes.len().checked_sub(1) else { return };
        self.wait_until_idle().await;
        // Wait a little longer, because a request that timed out may still be applied shortly afterwards.
        sleep(Duration::from_secs(2)).await;
        // One node may stay down permanently, if the other nodes have capacity for its allocations.
        let stays_dead = last >= 2 && self.random_below(2) == 0;
        self.nodes.iter().enumerate().for_each(|(number, node)| node.is_alive.set(!(stays_dead && number == last)));
        let alive = (last + 1 - usize::from(stays_dead)) as u64;
        // Sometimes crash the leader too, as if it ran on the dead node's machine.
        if stays_dead
            && self.random_below(2) == 0
            && let Some(leader) = self.leader_name()
        {
            self.trace.count("node dead with the leader");
            self.power_cycle(&leader);
        }
        let counts: Vec<u64> = (0..JOBS).map(|_| self.random_below(1 + alive * ALLOCS_PER_NODE / JOBS)).collect();
        self.trace.log(format_args!("wanted in the end: {counts:?} on {alive} nodes"));
        // Override earlier faults, so that an evaluation is not dropped more often than it is retried.
        self.limit_dropped_work();
        for (number, count) in (0..).zip(&counts) {
            while !self.submit(job(number, *count)).await {
                sleep(Duration::from_millis(100)).await;
            }
        }
        // Take the backup while some allocations are not placed yet.
        let midway_backup = if self.random_below(3) == 0 { self.back_up_leader().await } else { None };
        self.wait_for_workload(&counts, "the last fault").await;
        if let Some(backup) = midway_backup
            && self.final_restore(backup).await
        {
            self.trace.count("restored at last");
            self.wait_for_workload(&counts, "the last restore").await;
        }
    }

    async fn wait_for_workload(&self, counts: &[u64], after: &str) {
        let converged = async {
            while let Err(_reason) = self.check_workload(counts) {
                sleep(Duration::from_millis(100)).await;
            }
        };
        if timeout(WORKLOAD_TIMEOUT, converged).await.is_err()
            && let Err(reason) = self.check_workload(counts)
        {
            self.violated(Invariant::WorkIsPlaced, format!("{WORKLOAD_TIMEOUT:?} after {after}: {reason}"));
        }
        self.trace.count("at rest");
    }

    /// Waits until no job change, membership change or restore is in progress.
    pub(crate) async fn wait_until_idle(&self) {
        while self.pending_ops.get() > 0 {
            sleep(Duration::from_millis(100)).await;
        }
    }

    pub(crate) fn newest_state(&self) -> Option<State> {
        let generation = self.generation.get();
        let hosts = self.hosts.borrow();
        let views =
            hosts.values().filter(|host| host.generation == generation).filter_map(|host| host.server.as_ref()).map(Consensus::view);
        views.max_by_key(State::log_index)
    }

    fn check_workload(&self, counts: &[u64]) -> Result<(), String> {
        let state = self.newest_state().ok_or("no server is running")?;
        crate::rollouts::describe_unconverged(&state).map_or(Ok(()), Err)?;
        if let Some(eval) = state.evals().find(|eval| !eval.is_terminal()) {
            let other = if eval.status == EvalStatus::Blocked { " despite free capacity" } else { "" };
            return Err(format!("evaluation {} of {} ({}) is {}{other}", eval.id, eval.job_id, eval.triggered_by, eval.status));
        }
        for (number, count) in (0..).zip(counts) {
            let key = key(number);
            let desired = state.allocs_of_job(&key).filter(|a| !a.is_terminal());
            let is_alive = |id: &NodeId| (0..).map(node_id).zip(&self.nodes).any(|(other, node)| other == *id && node.is_alive.get());
            let placed: Vec<_> = desired.filter(|a| is_alive(&a.node_id)).collect();
            let running = placed.iter().filter(|a| a.client_status == AllocClientStatus::Running).count();
            if (placed.len() as u64, running as u64) != (*count, *count) {
                return Err(format!("svc{number}: {count} desired, {} placed, {running} running", placed.len()));
            }
        }
        for (number, node) in self.nodes.iter().enumerate() {
            let id = node_id(number);
            let expected = if node.is_alive.get() { NodeStatus::Ready } else { NodeStatus::Down };
            // Accept a disconnected node as down if clocks can jump. `lost_after` is measured by the wall clock, so it lasts longer under a
            // leader whose clock is behind.
            let may_wait = |status| status == NodeStatus::Disconnected && self.plan.has(crate::plan::Fault::ClockJump);
            let status = state.node(&id).map(|node| if may_wait(node.status) { NodeStatus::Down } else { node.status });
            if status != Some(expected) && (node.is_alive.get() || status.is_some()) {
                return Err(format!("{id} should be {expected}, and is {status:?}"));
            }
            if !node.is_alive.get() {
                continue;
            }
            let assigned = state.allocs_of_node(&id).filter(|a| a.desired_status == AllocDesiredStatus::Run);
            let desired: BTreeSet<_> = assigned.filter(|a| !a.client_status.is_terminal()).map(|a| a.id.clone()).collect();
            if node.running() != desired {
                return Err(format!("{} runs {:?}, expected {desired:?}", node_id(number), node.running()));
            }
        }
        Ok(())
    }

    /// Starts the nodes and the operator.
    pub(crate) fn start_workload(self: &Rc<Self>) {
        for number in 0..self.nodes.len() {
            self.executor.spawn(Owner::WORLD, Rc::clone(self).run_node(number));
        }
        if !self.nodes.is_empty() {
            self.executor.spawn(Owner::WORLD, Rc::clone(self).run_operator());
        }
    }
}
