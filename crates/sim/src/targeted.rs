//! Faults timed to coincide with a specific event, a combination that random timing rarely hits.

use crate::{executor::Owner, host::Host, nodes::node_id, plan::Fault, world::World};
use std::{cell::Cell, rc::Rc, time::Duration};
use tokio::time::{Instant, sleep};

/// Faults that are armed to fire at the next opportunity.
#[derive(Default)]
pub(crate) struct ArmedFaults {
    /// Number of scheduler worker computations still to drop, as if their thread had panicked.
    work_to_drop: Cell<u64>,
    /// Pause the leader while a scheduler worker computes a plan.
    pause_in_work: Cell<bool>,
    /// Partition the leader when the final entry of a restore is in its log.
    cut_in_restore: Cell<bool>,
}

impl World {
    /// The name of the confirmed leader, if there is one.
    pub(crate) fn leader_name(&self) -> Option<String> {
        let era = self.generation.get();
        let is_leader =
            |host: &Host| host.generation == era && host.server.as_ref().is_some_and(|server| server.leadership().borrow().is_leader);
        self.host_names(is_leader).pop()
    }

    /// Picks a fault's target: the leader one time in three, otherwise any running server.
    pub(crate) fn pick_target(&self) -> Option<String> {
        let leader = if self.random_below(3) == 0 { self.leader_name() } else { None };
        leader.or_else(|| self.pick(&self.running_hosts()))
    }

    pub(crate) fn inject_targeted(self: &Rc<Self>, fault: Fault) {
        match fault {
            Fault::PauseInWork => self.armed.pause_in_work.set(true),
            Fault::LostWork => self.armed.work_to_drop.set(1 + self.random_below(3)),
            Fault::NodeWithLeader => self.fail_node_and_leader(),
            Fault::CutInRestore => {
                let Some((name, (owner, server))) =
                    self.pick(&self.running_hosts()).and_then(|name| Some((name.clone(), self.server(&name)?)))
                else {
                    return;
                };
                self.armed.cut_in_restore.set(true);
                self.executor.spawn(Owner::WORLD, Rc::clone(self).back_up_and_restore(name, owner, server));
            }
            _ => {
                self.trace.count(fault.name());
                for _ in 0..2 {
                    if let Some((owner, server)) = self.pick(&self.running_hosts()).and_then(|name| self.server(&name)) {
                        self.executor.spawn(Owner::WORLD, Rc::clone(self).replace_member(owner, server));
                    }
                }
            }
        }
    }

    /// From now on, drops fewer scheduler computations than would make a worker give up on an evaluation.
    pub(crate) fn limit_dropped_work(&self) {
        self.armed.work_to_drop.set(self.random_below(3));
    }

    /// Called when one of this owner's scheduler workers starts computing a plan. Returns whether to drop that computation.
    pub(crate) fn should_drop_work(self: &Rc<Self>, owner: Owner) -> bool {
        if !self.faults_ended.get() && self.armed.pause_in_work.take() {
            let name = self.host_names(|host| host.owner == Some(owner)).pop().unwrap_or_default();
            let (after, duration) =
                (Duration::from_millis(self.random_below(2 * self.plan.disk_ms)), Duration::from_millis(2500 + self.random_below(3000)));
            let world = Rc::clone(self);
            self.executor.spawn(Owner::WORLD, async move {
                sleep(after).await;
                world.pause(&name, duration, Fault::PauseInWork);
            });
        }
        let remaining = self.armed.work_to_drop.get();
        if remaining == 0 || self.random_below(2) == 0 {
            return false;
        }
        self.trace.count(Fault::LostWork.name());
        self.armed.work_to_drop.set(remaining - 1);
        true
    }

    /// Called when a restore's final entry is appended to a server's log. On the leader, no other server has the entry yet.
    pub(crate) fn on_restore_appended(self: &Rc<Self>, host: &Host) {
        let is_leader = host.server.as_ref().is_some_and(|server| server.leadership().borrow().is_leader);
        if self.faults_ended.get() || !is_leader || self.hosts.borrow().len() < 2 || !self.armed.cut_in_restore.take() {
            return;
        }
        let duration = Duration::from_millis(2500 + self.random_below(4000));
        self.trace.log(format_args!("{} is cut off for {duration:?} with the end of a restore in its log", host.name));
        self.trace.count(Fault::CutInRestore.name());
        for other in self.host_names(|other| other.name != host.name) {
            self.net.cut(&host.name, &other);
            self.net.cut(&other, &host.name);
        }
        let world = Rc::clone(self);
        self.executor.spawn(Owner::WORLD, async move {
            sleep(duration).await;
            world.net.heal();
        });
    }

    /// Fails a node and the leader together, as if they shared a machine.
    fn fail_node_and_leader(self: &Rc<Self>) {
        let nth = usize::try_from(self.random_below(self.nodes.len() as u64)).unwrap_or(0);
        let (Some(node), Some(leader)) = (self.nodes.get(nth).filter(|node| node.is_alive.get()).cloned(), self.leader_name()) else {
            return;
        };
        let duration = Duration::from_millis(500 + self.random_below(25_000));
        self.trace.count(Fault::NodeWithLeader.name());
        self.trace.log(format_args!("{} is gone with {leader}, for {duration:?}", node_id(nth)));
        self.disconnect_node(node, duration);
        self.power_cycle(&leader);
    }

    /// Forces a snapshot install, or arms a crash during one.
    pub(crate) fn inject_snapshot_fault(self: &Rc<Self>, fault: Fault) {
        if fault == Fault::CrashInInstall {
            self.hosts.borrow_mut().values_mut().for_each(|host| host.crashes_in_install = true);
            return;
        }
        let Some(name) = self.pick(&self.running_hosts()) else { return };
        if self.plan.servers < 3 || self.net.is_cut() {
            return;
        }
        self.trace.log(format_args!("{name} is cut off until it needs a snapshot"));
        for other in self.host_names(|host| host.name != name) {
            self.net.cut(&name, &other);
            self.net.cut(&other, &name);
        }
        self.executor.spawn(Owner::WORLD, Rc::clone(self).heal_once_log_is_purged(name));
    }

    async fn heal_once_log_is_purged(self: Rc<Self>, name: String) {
        const TIMEOUT: Duration = Duration::from_secs(6);
        let end = Instant::now() + TIMEOUT;
        let bounds = |host: &Host| host.log.as_ref().map(floe_store::LogStore::bounds);
        while Instant::now() < end && self.net.is_cut() {
            sleep(Duration::from_millis(100)).await;
            let hosts = self.hosts.borrow();
            let last = hosts.get(&name).and_then(bounds).and_then(|b| b.last).map(|at| at.index);
            let purged = hosts.values().filter(|host| host.name != name).filter_map(bounds).filter_map(|b| b.purged).map(|at| at.index);
            if purged.min() > last {
                self.trace.count(Fault::LeftBehind.name());
                break;
            }
        }
        self.trace.log(format_args!("{name} is there again"));
        self.net.heal();
    }

    /// Called when a snapshot chunk reaches a server.
    pub(crate) fn on_snapshot_chunk(&self, name: &str) {
        let is_armed = self.hosts.borrow().get(name).is_some_and(|host| host.crashes_in_install);
        if is_armed && !self.faults_ended.get() && self.random_below(2) == 0 {
            if let Some(host) = self.hosts.borrow_mut().get_mut(name) {
                host.crashes_in_install = false;
            }
            self.crash_after(name, self.random_below(80), Fault::CrashInInstall);
        }
    }
}
