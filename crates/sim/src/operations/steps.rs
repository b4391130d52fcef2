//! The steps of an operation are its outside calls and its log entries. A run replays exactly up to its fault, so a recording tells where
//! each step will be.

use super::{Operation, Scenario};
use crate::{Report, executor::Owner, host::EPOCH, world::World};
use floe_state::{Command, Entry, volume_operations::DataChange};
use std::{rc::Rc, time::Duration};
use tokio::time::sleep;

/// How long a leader is cut off. It exceeds the deadline of a proposal.
const CUT: Duration = Duration::from_millis(4_500);

/// What happens to a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepFault {
    /// The call arrives twice, or the command is committed again.
    Repeated,
    /// The call has no effect and fails, or the entry reaches no follower.
    Failed,
    /// The call takes effect, or the entry reaches the followers, but the leader does not learn it.
    ReplyLost,
    /// The leader loses power as the step takes effect.
    LeaderCrash,
}

/// An outside call or a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// What it does.
    pub name: String,
    position: usize,
    /// For an entry, when the leader proposed it.
    proposed: Option<Duration>,
}

/// One run of one operation.
#[derive(Clone, Debug)]
pub struct Case {
    /// The operation.
    pub operation: Operation,
    /// The only fault of the run.
    pub fault: Option<(Step, StepFault)>,
    pub(crate) servers: usize,
}

impl Case {
    /// The operation without a fault.
    pub fn plain(operation: Operation) -> Self {
        Self { operation, fault: None, servers: 1 }
    }

    /// Records the operation, and returns each fault at each step. A fault that needs no election runs on one server, which is faster.
    ///
    /// # Panics
    /// If the operation does not succeed without faults.
    pub fn all(operation: Operation) -> Vec<Self> {
        let mut cases = Vec::new();
        for servers in [1, 3] {
            let report = Self { operation, fault: None, servers }.run(false);
            assert!(report.violation.is_none() && report.counts.contains_key(operation.success()), "{report}");
            for step in report.steps {
                for fault in [StepFault::Repeated, StepFault::Failed, StepFault::ReplyLost, StepFault::LeaderCrash] {
                    if (fault == StepFault::LeaderCrash || cut_time(&step, fault).is_some()) == (servers > 1) {
                        cases.push(Self { operation, fault: Some((step.clone(), fault)), servers });
                    }
                }
            }
        }
        cases
    }

    /// Runs the case. Prints every event if `verbose` is set.
    pub fn run(&self, verbose: bool) -> Report {
        crate::run_scenario(1, Scenario::Case(self.clone()), verbose)
    }
}

fn cut_time(step: &Step, fault: StepFault) -> Option<Duration> {
    step.proposed.filter(|_| matches!(fault, StepFault::Failed | StepFault::ReplyLost))
}

#[derive(Default)]
pub(crate) struct Steps {
    /// The preparations have ended.
    pub(super) is_active: bool,
    is_disturbed: bool,
    pub(crate) seen: Vec<Step>,
}

impl World {
    /// Takes the case's fault, if `is_due` says so.
    fn take_fault(&self, is_due: impl Fn(&Step, StepFault) -> bool) -> Option<StepFault> {
        let Scenario::Case(Case { fault: Some((step, fault)), .. }) = &self.scenario else { return None };
        if !is_due(step, *fault) || std::mem::replace(&mut self.site.steps.borrow_mut().is_disturbed, true) {
            return None;
        }
        self.trace.log(format_args!("{fault:?} at {}", step.name));
        self.trace.count("step disturbed");
        Some(*fault)
    }

    /// Records a step, and returns its fault.
    fn step(&self, name: String, proposed: Option<Duration>) -> Option<StepFault> {
        self.trace.log(format_args!("step: {name}"));
        let mut steps = self.site.steps.borrow_mut();
        if !steps.is_active {
            return None;
        }
        if matches!(self.scenario, Scenario::Operations) {
            let is_hit = proposed.is_none() && !self.faults_ended.get() && self.random_below(8) == 0;
            return self.pick(&[StepFault::Repeated, StepFault::Failed, StepFault::ReplyLost]).filter(|_| is_hit);
        }
        // A poll counts once.
        if proposed.is_none() && steps.seen.last().is_some_and(|last| last.name == name) {
            return None;
        }
        let step = Step { name, position: steps.seen.len(), proposed };
        steps.seen.push(step.clone());
        drop(steps);
        self.take_fault(|chosen, _| *chosen == step)
    }

    /// Carries out an outside call. The argument of `handle` says whether it must fail.
    pub(super) async fn call<T>(self: &Rc<Self>, name: String, handle: impl AsyncFn(bool) -> Result<T, String>) -> Result<T, String> {
        sleep(Duration::from_millis(1 + self.random_below(20))).await;
        let fault = self.step(name, None);
        if fault == Some(StepFault::LeaderCrash) {
            self.crash_leader();
        }
        let result = handle(fault == Some(StepFault::Failed)).await;
        match fault {
            Some(StepFault::Repeated) => handle(false).await,
            Some(StepFault::ReplyLost) => Err("the connection broke".to_owned()),
            _ => result,
        }
    }

    fn crash_leader(self: &Rc<Self>) {
        if let Some(leader) = self.leader_name() {
            self.power_cycle(&leader);
        }
    }

    pub(super) fn on_entry(&self, Entry { command, stamp }: &Entry) {
        let name = match command {
            // The seeds of the cluster cover scheduling.
            Command::Plan(_) | Command::UpdateEvals { .. } | Command::UpdateAllocs { .. } | Command::ReportDigest(_) => return,
            Command::RegisterJob(_) | Command::DeregisterJob { .. } | Command::RegisterNode { .. } => return,
            Command::VolumeData(change) => match &**change {
                DataChange::Advance(advance) => format!("advance to {} {}", advance.to, advance.error.as_deref().unwrap_or_default()),
                _ => command.name().to_owned(),
            },
            Command::Machine(change) => format!("{} {}", change.machine, change.message),
            _ => command.name().to_owned(),
        };
        let Some(fault) = self.step(name, Some(Duration::from_nanos(stamp.now.0.abs_diff(EPOCH)))) else { return };
        let (world, command) = (crate::world::current(), command.clone());
        self.executor.spawn(Owner::WORLD, async move {
            if fault == StepFault::Repeated {
                world.require(world.propose_once(command).await.is_some(), format_args!("the command was not committed again"));
            } else {
                world.crash_leader();
            }
        });
    }

    /// Cuts the leader off in one direction, in the instant in which it has proposed the chosen entry.
    pub(crate) fn cut_at_step(self: &Rc<Self>) {
        let is_due = |step: &Step, fault| cut_time(step, fault).is_some_and(|time| time <= self.start_time.elapsed());
        let Some(fault) = self.take_fault(is_due) else { return };
        let leader = self.leader_name().expect("invariant: a leader has proposed the entry");
        for other in self.host_names(|host| host.name != leader) {
            if fault == StepFault::Failed { self.net.cut(&leader, &other) } else { self.net.cut(&other, &leader) }
        }
        let world = Rc::clone(self);
        self.executor.spawn(Owner::WORLD, async move {
            sleep(CUT).await;
            world.net.heal();
        });
    }
}
