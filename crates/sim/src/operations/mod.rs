//! Multi-step operations, and fakes of everything that the controllers reach. The fakes keep their own record of data, attachments,
//! machines and messages, and the invariants are judged on that.
//!
//! | module | contents |
//! |---|---|
//! | `environment` | connects a server to the fakes |
//! | `node`, `disks` | nodes whose tasks write to volumes, and their volume requests |
//! | `services` | the CSI provider, the machine provider, the repository and the receiver |
//! | `operator` | requests each operation, and checks how it ends |
//! | `release` | deploys and rolls back an app, and watches its migration |
//! | `data_steps` | upgrades a database, and makes and deletes a stage |
//! | `steps` | records the steps of an operation, and disturbs one |

mod data_steps;
mod disks;
mod environment;
mod node;
mod operator;
mod release;
mod services;
mod steps;

pub use operator::Operation;
pub use steps::{Case, Step, StepFault};

use crate::{
    executor::Owner,
    invariant::Invariant,
    plan::{Fault, Plan},
    world::World,
};
use floe_model::{NodeId, volume_operation::HoldReason};
use floe_server::Server;
use floe_state::{Command, Outcome, State, ca::CaState};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// How long the operator waits for anything. It exceeds the product's timeouts for tasks and for unanswered requests.
const PATIENCE: Duration = Duration::from_secs(400);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often a node acts, and a task writes.
const TICK: Duration = Duration::from_millis(200);
/// The nodes of the default pool.
const NODES: [&str; 2] = ["a", "b"];
/// The autoscaled pool, and its one permanent node.
const POOL: &str = "cloud";

/// What a run does.
#[derive(Clone, Debug)]
pub(crate) enum Scenario {
    /// Clients and jobs, under random faults.
    Cluster,
    /// Random operations, under random faults.
    Operations,
    /// One operation, with at most one fault.
    Case(Case),
}

impl Scenario {
    pub(crate) fn has_operations(&self) -> bool {
        !matches!(self, Self::Cluster)
    }

    pub(crate) fn adapt(&self, mut plan: Plan) -> Plan {
        match self {
            Self::Cluster => return plan,
            Self::Operations => plan.duration *= 2,
            Self::Case(case) => {
                (plan.servers, plan.snapshot_entries, plan.disk_ms) = (case.servers, 1_000, 2);
                (plan.crashes_after_events, plan.keeps_tail) = (false, true);
            }
        }
        // After these, an operation may rightly be forgotten, or wait for an operator or for an hour.
        let excluded = [Fault::Restore, Fault::CutInRestore, Fault::BitFlip, Fault::LostLog, Fault::ClockJump];
        plan.faults.retain(|(fault, _)| !excluded.contains(fault));
        // One chunk, so that the number of messages cannot depend on random root keys.
        Plan { nodes: 0, loses_quorum: false, chunk_bytes: 1 << 20, ..plan }
    }
}

/// Everything outside the servers.
#[derive(Default)]
pub(crate) struct Site {
    nodes: RefCell<BTreeMap<NodeId, Rc<node::Machine>>>,
    migrations: RefCell<release::Migrations>,
    data: RefCell<disks::Data>,
    /// The same for the database that is upgraded.
    store: RefCell<disks::Data>,
    /// The content with which the stage must start.
    staged: std::cell::Cell<u64>,
    services: RefCell<services::Services>,
    pub(crate) steps: RefCell<steps::Steps>,
    /// The CAs that each agent has taken over.
    trust: RefCell<BTreeMap<String, Arc<CaState>>>,
    committed: RefCell<State>,
}

impl World {
    /// Runs operations side by side while faults are injected.
    pub(crate) async fn run_operations(self: &Rc<Self>) {
        use Operation::{
            Backup, CaRotation, Csi, Drain, DynamicVolume, KeyRotation, Machines, Move, NodeLoss, Release, Restore, Stage, Upgrade,
        };
        self.prepare(&Operation::ALL).await;
        self.site.steps.borrow_mut().is_active = true;
        let lanes: [&[Operation]; 6] = [
            &[Backup, Restore, Move],
            &[Csi, Drain, NodeLoss],
            &[Machines],
            &[DynamicVolume, CaRotation, KeyRotation],
            &[Release],
            &[Upgrade, Stage],
        ];
        let lanes = lanes.map(|choices| {
            let world = Rc::clone(self);
            Rc::clone(&self.executor).run_as(Owner::WORLD, async move {
                while let Some(operation) = world.pick(choices).filter(|_| !world.faults_ended.get()) {
                    sleep(Duration::from_millis(world.random_below(3_000))).await;
                    world.perform(operation).await;
                }
            })
        });
        let faults = async {
            Rc::clone(self).inject_faults().await;
            self.faults_ended.set(true);
            self.repair_all().await;
        };
        futures::future::join(faults, futures::future::join_all(lanes)).await;
        self.expect_rest().await;
    }

    pub(crate) async fn run_case(self: &Rc<Self>, operation: Operation) {
        self.prepare(&[operation]).await;
        self.site.steps.borrow_mut().is_active = true;
        self.perform(operation).await;
        self.expect_rest().await;
    }

    /// Checks that nothing is left over, in the state or outside it.
    async fn expect_rest(&self) {
        self.until("every hold is lifted", |state| state.volume_holds().all(|hold| hold.reason == HoldReason::Moved)).await;
        self.until("every mark is written", |state| state.volume_marks().all(|row| row.order.is_none())).await;
        self.until("every notification is sent", |state| state.notifications().next().is_none()).await;
        self.until("the nodes have exactly the recorded volumes", |state| {
            let mut found = BTreeSet::new();
            self.site.nodes.borrow().values().for_each(|node| found.extend(node.disks.borrow().values().map(|disk| disk.id().clone())));
            found == state.host_volumes().map(|row| row.id.clone()).collect()
        })
        .await;
    }

    /// Called for each committed command.
    pub(crate) fn on_committed(&self, (before, after): (&State, &State), entry: &floe_state::Entry) {
        if self.scenario.has_operations() {
            self.site.committed.replace(after.clone());
            if !matches!(entry.command, Command::Restore(_)) {
                self.check_dequeued(before, after);
            }
            self.on_entry(entry);
        }
    }

    fn committed(&self) -> State {
        self.site.committed.borrow().clone()
    }

    /// Repeats `attempt` until it has a result. If that takes too long, the run ends.
    async fn retry<T>(&self, goal: &str, attempt: impl AsyncFn() -> Option<T>) -> T {
        let start = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            if let Some(result) = attempt().await {
                return result;
            }
            self.require(start.elapsed() < PATIENCE, format_args!("waited {PATIENCE:?} until {goal}"));
        }
    }

    async fn until(&self, goal: &str, is_reached: impl Fn(&State) -> bool) {
        self.retry(goal, async || is_reached(&self.committed()).then_some(())).await;
    }

    fn require(&self, condition: bool, otherwise: std::fmt::Arguments<'_>) {
        if !condition {
            self.violated(Invariant::OperationsEnd, otherwise.to_string());
        }
    }

    /// Runs a request on a server that believes that it leads.
    async fn ask<T: 'static>(&self, request: impl AsyncFnOnce(Server) -> Option<T> + 'static) -> Option<T> {
        let mut leaders = self.agents();
        leaders.retain(|(_, server)| server.consensus().leadership().borrow().is_leader);
        let (owner, server) = self.pick(&leaders)?;
        Rc::clone(&self.executor).run_as(owner, request(server)).await?
    }

    async fn propose_once(&self, command: Command) -> Option<Outcome> {
        self.ask(async move |server| Some(server.consensus().propose_as_leader(command).await.ok()?.outcome)).await
    }

    /// Proposes a command until it is applied. No attempt is forwarded, so none can be applied afterwards.
    async fn command(&self, command: Command) {
        if let Outcome::Refused(refusal) = self.retry("a command is committed", async || self.propose_once(command.clone()).await).await {
            self.trace.log(format_args!("{} is refused: {refusal}", command.name()));
        }
    }
}
