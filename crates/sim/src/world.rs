//! The state of one simulation run and its main loop.

use crate::{
    backups::Backup,
    clients::{CLIENTS, Clients},
    executor::{Executor, Hooks, Owner},
    host::{Host, bootstrap},
    invariant::{Invariant, Violation},
    net::Net,
    nodes::SimNode,
    observer::Observer,
    operations::{Scenario, Site},
    plan::Plan,
    targeted::ArmedFaults,
    trace::Trace,
    wire,
};
use floe_consensus::{DataDir, Rpc, StopReason};
use floe_store::fake_disk::SeededRng;
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Bounds the waits that have no deadline of their own, in simulated time.
const MAX_RUN_TIME: Duration = Duration::from_secs(600);

/// Everything that one seed simulates.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) scenario: Scenario,
    pub(crate) site: Site,
    pub(crate) executor: Rc<Executor>,
    pub(crate) trace: Trace,
    pub(crate) net: Net,
    pub(crate) hosts: RefCell<BTreeMap<String, Host>>,
    pub(crate) clients: Clients,
    pub(crate) nodes: Vec<Rc<SimNode>>,
    pub(crate) backups: RefCell<Vec<Backup>>,
    pub(crate) observer: RefCell<Observer>,
    pub(crate) armed: ArmedFaults,
    /// Servers whose tasks have run since the last check.
    touched: RefCell<BTreeSet<Owner>>,
    violation: RefCell<Option<Violation>>,
    /// The fault phase has ended.
    pub(crate) faults_ended: Cell<bool>,
    pub(crate) is_done: Cell<bool>,
    /// Number of running tasks that change jobs, change members or restore a backup.
    pub(crate) pending_ops: Cell<u32>,
    /// Number of member replacements in progress.
    pub(crate) pending_replacements: Cell<usize>,
    /// The generation of the observed cluster. See [`Host::generation`].
    pub(crate) generation: Cell<u32>,
    pub(crate) start_time: Instant,
    /// Data directory, used only to hold its lock.
    pub(crate) data: DataDir,
}

/// Commands that only the leader control loop or its workers propose in the simulation.
const LEADER_COMMANDS: &[&str] = &["plan", "update-node-status", "update-evals", "update-deployment", "collect"];

thread_local! {
    static CURRENT: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

/// The simulation running on this thread.
pub(crate) fn current() -> Rc<World> {
    CURRENT.with_borrow(Clone::clone).expect("invariant: only simulated servers call this")
}

impl World {
    fn new(seed: u64, scenario: Scenario, verbose: bool, data: DataDir) -> Rc<Self> {
        let mut rng = SeededRng::new(seed);
        let plan = scenario.adapt(Plan::generate(&mut rng).focus(seed));
        let executor = Executor::new(rng.next_u64());
        Rc::new(Self {
            net: Net::new(SeededRng::new(rng.next_u64())),
            nodes: (0..plan.nodes).map(|_| Rc::new(SimNode::new())).collect(),
            plan,
            executor,
            scenario,
            site: Site::default(),
            trace: Trace::new(verbose),
            hosts: RefCell::default(),
            clients: Clients::default(),
            backups: RefCell::default(),
            observer: RefCell::default(),
            armed: ArmedFaults::default(),
            touched: RefCell::default(),
            violation: RefCell::default(),
            faults_ended: Cell::new(false),
            is_done: Cell::new(false),
            pending_ops: Cell::new(0),
            pending_replacements: Cell::new(0),
            generation: Cell::new(0),
            start_time: Instant::now(),
            data,
        })
    }

    /// Runs the whole simulation on a paused clock.
    pub(crate) async fn run(seed: u64, scenario: Scenario, verbose: bool, data: DataDir) -> (Rc<Self>, Option<Violation>) {
        let world = Self::new(seed, scenario, verbose, data);
        world.trace.log(format_args!("seed {seed}: {:?}", world.plan));
        let has_jobs = !world.scenario.has_operations();
        if has_jobs && seed >= crate::FIRST_ROLLOUT_SEED {
            world.executor.spawn(Owner::WORLD, Rc::clone(&world).run_rollouts());
        } else if has_jobs && seed >= crate::FIRST_PERIODIC_SEED {
            world.executor.spawn(Owner::WORLD, Rc::clone(&world).run_periodic_job());
        }
        let entered = world.executor.enter();
        CURRENT.set(Some(Rc::clone(&world)));
        world.executor.spawn(Owner::WORLD, Rc::clone(&world).run_scenario());
        Rc::clone(&world.executor).run(&world).await;
        if world.violation.borrow().is_none() {
            world.check_history();
        }
        world.tear_down();
        CURRENT.set(None);
        drop(entered);
        let violation = world.violation.borrow_mut().take();
        (world, violation)
    }

    /// Breaks the reference cycle between the world and its tasks.
    fn tear_down(&self) {
        let hosts = std::mem::take(&mut *self.hosts.borrow_mut());
        for host in hosts.values() {
            host.agent.iter().for_each(|agent| self.check_controllers(agent));
            if let Some(owner) = host.owner {
                self.net.unlisten(owner);
                self.executor.kill(owner);
            }
        }
        self.executor.kill(Owner::WORLD);
        drop(hosts);
    }

    async fn run_scenario(self: Rc<Self>) {
        let names: Vec<String> = (1..=self.plan.servers).map(|n| format!("s{n}")).collect();
        for name in &names {
            self.hosts.borrow_mut().insert(name.clone(), Host::new(name, bootstrap(&names), self.plan.disk_ms));
            self.executor.spawn(Owner::WORLD, Rc::clone(&self).start(name.clone()));
        }
        match &self.scenario {
            Scenario::Cluster => {
                if timeout(MAX_RUN_TIME, self.run_cluster()).await.is_err() {
                    self.violated(Invariant::RunEnds, format!("the run has not ended after {MAX_RUN_TIME:?}:{}", self.describe_servers()));
                }
            }
            Scenario::Operations => self.run_operations().await,
            Scenario::Case(case) => self.run_case(case.operation).await,
        }
        self.is_done.set(true);
    }

    async fn run_cluster(self: &Rc<Self>) {
        for number in 0..CLIENTS {
            self.executor.spawn(Owner::WORLD, Rc::clone(self).run_client(number));
        }
        self.start_workload();
        // Let most clusters bootstrap before the faults start.
        if self.executor.random_below(4) > 0 {
            sleep(Duration::from_secs(3)).await;
        }
        Rc::clone(self).inject_faults().await;
        self.faults_ended.set(true);
        if self.plan.loses_quorum && self.lose_quorum().await {
            self.run_recovered().await;
        } else {
            self.heal().await;
        }
    }

    /// Records an invariant violation. Only the first one is kept.
    pub(crate) fn violated(&self, invariant: Invariant, text: String) {
        let mut first = self.violation.borrow_mut();
        if first.is_none() {
            self.trace.log(format_args!("VIOLATION {invariant:?}: {text}"));
            *first = Some(Violation { invariant, text });
        }
    }

    /// Checks a response that `host` sends to an RPC from `from`. `requested` and `responded` are the cluster generations of the sender and
    /// of `host`.
    pub(crate) fn responded(&self, (from, requested): (&str, u32), host: &str, rpc: Rpc, body: (&[u8], &[u8])) {
        let (request, response) = body;
        self.hash_body(response);
        if let Some(name) = wire::proposed_command(rpc, body.0).filter(|name| LEADER_COMMANDS.contains(name)) {
            self.violated(Invariant::DecisionsNotForwarded, format!("{from} forwarded its leader-only {name} command to {host}"));
        }
        let generation = self.generation_of(host);
        if requested != generation {
            let text = format!("{host} of generation {generation} handled {} from {from} of generation {requested}", rpc.name());
            return self.violated(Invariant::RecoveredClusterIsolated, text);
        }
        if generation < self.generation.get() {
            return;
        }
        self.observer.borrow_mut().on_response(self, host, rpc, request, response);
    }

    /// Adds a message to the trace's hash, unless it may hold root keys, which the kernel draws.
    pub(crate) fn hash_body(&self, body: &[u8]) {
        if !self.scenario.has_operations() {
            self.trace.add_to_hash(body);
        }
    }

    pub(crate) fn generation_of(&self, name: &str) -> u32 {
        self.hosts.borrow().get(name).map_or(0, |host| host.generation)
    }

    /// Called when a server has opened its log.
    pub(crate) fn on_log_opened(&self, name: &str, log: &floe_store::LogStore, generation: u32) {
        if generation < self.generation.get() {
            return;
        }
        self.observer.borrow_mut().on_log_opened(self, name, log);
    }

    /// Called when a server fails to start.
    pub(crate) fn on_open_failed(self: &Rc<Self>, name: &str, reason: &str) {
        use crate::host::DiskHealth;
        self.trace.log(format_args!("{name} does not start: {reason}"));
        let (is_powered_off, is_faulty, health) = {
            let hosts = self.hosts.borrow();
            let Some(host) = hosts.get(name) else { return };
            (host.is_powered_off(), host.is_disk_faulty, host.health)
        };
        self.crash(name);
        match health {
            DiskHealth::BitFlipped if !is_powered_off => {
                if let Some(host) = self.hosts.borrow_mut().get_mut(name) {
                    host.health = DiskHealth::DamageDetected;
                }
                self.trace.count("damage noticed");
            }
            _ if is_powered_off || is_faulty => self.restart_later(name),
            _ => self.violated(Invariant::HealthyServersRun, format!("{name} does not start: {reason}")),
        }
    }

    /// Restarts a server after a random delay.
    pub(crate) fn restart_later(self: &Rc<Self>, name: &str) {
        let after = Duration::from_millis(50 + self.executor.random_below(2500));
        let (world, name) = (Rc::clone(self), name.to_owned());
        self.executor.spawn(Owner::WORLD, async move {
            sleep(after).await;
            world.start(name).await;
        });
    }

    /// Crashes and later restarts a server whose disk has lost power.
    fn handle_power_loss(self: &Rc<Self>, owner: Owner) {
        let found = {
            let hosts = self.hosts.borrow();
            hosts.values().find(|host| host.owner == Some(owner)).filter(|host| host.is_powered_off()).map(|host| host.name.clone())
        };
        if let Some(name) = found {
            self.crash(&name);
            self.restart_later(&name);
        }
    }

    fn handle_stop(self: &Rc<Self>, owner: Owner) {
        let found = {
            let hosts = self.hosts.borrow();
            hosts.values().find(|host| host.owner == Some(owner)).and_then(|host| {
                let reason = host.server.as_ref()?.status().stopped?;
                Some((host.name.clone(), host.is_disk_faulty, host.health, reason))
            })
        };
        let Some((name, is_faulty, health, StopReason::Failed(reason))) = found else { return };
        self.trace.log(format_args!("{name} stopped: {reason}"));
        match health {
            _ if is_faulty => {
                self.crash(&name);
                self.restart_later(&name);
            }
            crate::host::DiskHealth::BitFlipped => {
                self.crash(&name);
                if let Some(host) = self.hosts.borrow_mut().get_mut(&name) {
                    host.health = crate::host::DiskHealth::DamageDetected;
                }
            }
            _ => self.violated(Invariant::HealthyServersRun, format!("{name} stopped: {reason}")),
        }
    }
}

/// Implemented on `Rc<World>` because crashing a server needs an owned handle.
impl Hooks for Rc<World> {
    fn on_poll(&self, owner: Owner, task: u64) -> bool {
        self.trace.add_to_hash(&task.to_be_bytes());
        if owner != Owner::WORLD {
            self.touched.borrow_mut().insert(owner);
            self.handle_power_loss(owner);
            if let Some((name, fault)) = self.count_down_crash(owner).filter(|_| !self.faults_ended.get()) {
                self.trace.count(fault.name());
                self.power_cycle(&name);
            }
        }
        for (owner, text) in self.executor.take_panics() {
            self.violated(Invariant::NothingPanics, format!("a task of {owner:?} panicked: {text}"));
        }
        self.violation.borrow().is_none()
    }

    fn on_idle(&self) -> bool {
        self.cut_at_step();
        let touched = std::mem::take(&mut *self.touched.borrow_mut());
        for owner in &touched {
            self.handle_stop(*owner);
        }
        self.observer.borrow_mut().observe(self, &touched);
        self.violation.borrow().is_none() && !self.is_done.get()
    }
}
