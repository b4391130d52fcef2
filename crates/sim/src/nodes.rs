//! Simulated client nodes. Each registers, heartbeats, runs its assigned allocations, reports their status, and sometimes stops
//! communicating for a while.
//!
//! In production, a follower forwards a node's requests. Here the node directly calls the leader known to that follower.

use crate::{executor::Owner, host::Host, plan::Fault, world::World};
use floe_api::rpc::{Lease, Report};
use floe_model::{AllocClientStatus, AllocDesiredStatus, AllocId, Node, NodeId, alloc::AllocUpdate};
use floe_server::{SentAllocs, Server};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Timeout after which a node tries another server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A node's capacity, in both MHz and MiB, and the CPU in MHz that one allocation requests. Four allocations fit on a node.
pub(crate) const NODE_SHARES: i64 = 4000;
pub(crate) const ALLOC_SHARES: i64 = 900;
/// Number of allocations that fit on a node.
pub(crate) const ALLOCS_PER_NODE: u64 = 4;

/// The local state of a simulated node.
#[derive(Default)]
pub(crate) struct SimNode {
    pub(crate) is_alive: Cell<bool>,
    /// Running and finished allocations, kept until the servers purge them.
    allocs: RefCell<BTreeMap<AllocId, AllocClientStatus>>,
    /// Allocations with unreported status changes.
    unreported: RefCell<BTreeSet<AllocId>>,
    sent: RefCell<SentAllocs>,
}

impl SimNode {
    pub(crate) fn new() -> Self {
        Self { is_alive: Cell::new(true), sent: RefCell::new(SentAllocs::new(BTreeMap::new(), 0)), ..Self::default() }
    }

    /// IDs of the running allocations.
    pub(crate) fn running(&self) -> BTreeSet<AllocId> {
        self.allocs.borrow().iter().filter(|(_, status)| **status == AllocClientStatus::Running).map(|(id, _)| id.clone()).collect()
    }

    fn set(&self, id: &AllocId, status: AllocClientStatus) {
        self.allocs.borrow_mut().insert(id.clone(), status);
        self.unreported.borrow_mut().insert(id.clone());
    }

    /// Applies the desired state received from a server.
    fn reconcile(&self, desired: floe_api::rpc::Desired) {
        self.allocs.borrow_mut().retain(|id, _| desired.allocs.contains_key(id));
        self.unreported.borrow_mut().retain(|id| desired.allocs.contains_key(id));
        for alloc in desired.changed {
            let current = self.allocs.borrow().get(&alloc.id).copied();
            let should_run = alloc.desired_status == AllocDesiredStatus::Run && !alloc.client_status.is_terminal();
            match current {
                None if should_run => self.set(&alloc.id, AllocClientStatus::Running),
                Some(AllocClientStatus::Running) if !should_run => self.set(&alloc.id, AllocClientStatus::Complete),
                // Report the status again: the servers have lost it because a backup was restored.
                Some(status) if alloc.client_status != status => self.set(&alloc.id, status),
                _ => {}
            }
        }
    }
}

pub(crate) fn node_id(number: usize) -> NodeId {
    format!("c{number}").into()
}

pub(crate) fn node(number: usize) -> Node {
    let mut node = Node { id: node_id(number), name: format!("c{number}"), datacenter: "dc1".to_owned(), ..Node::default() };
    floe_model::ids::DEFAULT_NODE_POOL.clone_into(&mut node.node_pool);
    node.node_resources.cpu.cpu_shares = NODE_SHARES;
    node.node_resources.memory.memory_mb = NODE_SHARES;
    node.node_resources.disk.disk_mb = 100_000;
    let healthy = floe_model::node::DriverInfo { detected: true, healthy: true, ..floe_model::node::DriverInfo::default() };
    node.drivers.insert("exec".to_owned(), healthy);
    node
}

impl World {
    pub(crate) fn agents(&self) -> Vec<(Owner, Server)> {
        let generation = self.generation.get();
        let running_agent = |host: &Host| Some((host.owner?, host.agent.clone()?));
        self.hosts.borrow().values().filter(|host| host.generation == generation).filter_map(running_agent).collect()
    }

    /// The leader to which `server` would forward a node's request.
    fn leader_known_to(&self, server: &(Owner, Server)) -> Option<(Owner, Server)> {
        let leadership = server.1.consensus().leadership().borrow().clone();
        if leadership.is_leader {
            return Some(server.clone());
        }
        let leader = leadership.leader?;
        self.agents().into_iter().find(|(_, agent)| *agent.consensus().id() == leader.id)
    }

    /// Main loop of a node.
    pub(crate) async fn run_node(self: Rc<Self>, number: usize) {
        let Some(sim_node) = self.nodes.get(number).cloned() else { return };
        let mut next_heartbeat: Option<Instant> = None;
        let mut generation = self.generation.get();
        while !self.is_done.get() {
            sleep(Duration::from_millis(100 + self.random_below(300))).await;
            let Some(server) = self.pick(&self.agents()).filter(|_| sim_node.is_alive.get()) else {
                next_heartbeat = if sim_node.is_alive.get() { next_heartbeat } else { None };
                continue;
            };
            if generation != self.generation.get() {
                // After a recovery, the node opens a new stream, sees a new cluster ID, and reports all allocations again.
                let agent = server.1.clone();
                let read = Rc::clone(&self.executor).run_as(server.0, async move { agent.consensus().linearizable().await });
                let Ok(Some(Ok(latest))) = timeout(REQUEST_TIMEOUT, read).await else { continue };
                generation = self.generation.get();
                sim_node.sent.borrow_mut().rewind_to(&latest);
                sim_node.unreported.borrow_mut().extend(sim_node.allocs.borrow().keys().cloned());
            }
            if next_heartbeat.is_none_or(|next_heartbeat| next_heartbeat <= Instant::now())
                && let Some(leader) = self.leader_known_to(&server)
                && let Some(lease) = self.request_lease(leader, number, next_heartbeat.is_none()).await
            {
                if next_heartbeat.is_none() {
                    // After registering, report all allocations again. Servers that did not know this node may not know their status
                    // either.
                    sim_node.unreported.borrow_mut().extend(sim_node.allocs.borrow().keys().cloned());
                }
                next_heartbeat = (!lease.unknown).then(|| Instant::now() + Duration::from_millis(lease.ttl_ms / 2));
            }
            let view = server.1.view();
            if view.node(&node_id(number)).is_some()
                && let Some(desired) = { sim_node.sent.borrow_mut().next_update(&view, &node_id(number), server.1.consensus().now()) }
            {
                sim_node.reconcile(desired);
            }
            // Occasionally fail an allocation, unless clocks can jump: rescheduling waits for a time on the leader's clock, which may then
            // be an hour off.
            if self.random_below(100) == 0 && !self.faults_ended.get() && !self.plan.has(Fault::ClockJump) {
                self.fail_random_alloc(&sim_node);
            }
            self.report(&server, &sim_node, number).await;
        }
    }

    async fn request_lease(self: &Rc<Self>, (owner, agent): (Owner, Server), number: usize, is_registration: bool) -> Option<Lease> {
        let request = async move {
            if is_registration { agent.register(node(number)).await.ok().flatten() } else { agent.heartbeat(node_id(number)).await }
        };
        timeout(REQUEST_TIMEOUT, Rc::clone(&self.executor).run_as(owner, request)).await.ok()??
    }

    fn fail_random_alloc(&self, sim_node: &SimNode) {
        if let Some(id) = self.pick(&sim_node.running().into_iter().collect::<Vec<_>>()) {
            self.trace.count("allocation failed");
            sim_node.set(&id, AllocClientStatus::Failed);
        }
    }

    async fn report(self: &Rc<Self>, (owner, agent): &(Owner, Server), sim_node: &SimNode, number: usize) {
        let pending: Vec<AllocId> = sim_node.unreported.borrow().iter().cloned().collect();
        if pending.is_empty() {
            return;
        }
        let statuses: BTreeMap<_, _> = pending.iter().filter_map(|id| Some((id.clone(), *sim_node.allocs.borrow().get(id)?))).collect();
        let update = |(id, status): (&AllocId, &AllocClientStatus)| AllocUpdate {
            id: id.clone(),
            node_id: node_id(number),
            client_status: *status,
            ..AllocUpdate::default()
        };
        let report = Report { node_id: node_id(number), allocs: statuses.iter().map(update).collect() };
        let agent = agent.clone();
        let request = async move { agent.submit_report(report).await.is_ok() };
        if timeout(REQUEST_TIMEOUT, Rc::clone(&self.executor).run_as(*owner, request)).await == Ok(Some(true)) {
            // Changes made in the meantime go into the next report.
            let allocs = sim_node.allocs.borrow();
            sim_node.unreported.borrow_mut().retain(|id| !statuses.contains_key(id) || allocs.get(id) != statuses.get(id));
        }
    }

    /// Stops a random node's communication for a while.
    pub(crate) fn disconnect_random_node(self: &Rc<Self>) {
        let nth = usize::try_from(self.random_below(self.nodes.len() as u64)).unwrap_or(0);
        let Some(sim_node) = self.nodes.get(nth).filter(|sim_node| sim_node.is_alive.get()).cloned() else { return };
        let duration = Duration::from_millis(500 + self.random_below(25_000));
        self.trace.count(Fault::NodeSilent.name());
        self.trace.log(format_args!("{} is silent for {duration:?}", node_id(nth)));
        self.disconnect_node(sim_node, duration);
    }

    /// Stops a node's communication for the given duration. If faults have ended by then, the final workload check revives the node
    /// instead.
    pub(crate) fn disconnect_node(self: &Rc<Self>, sim_node: Rc<SimNode>, duration: Duration) {
        sim_node.is_alive.set(false);
        let world = Rc::clone(self);
        self.executor.spawn(Owner::WORLD, async move {
            sleep(duration).await;
            if !world.faults_ended.get() {
                sim_node.is_alive.set(true);
            }
        });
    }
}
