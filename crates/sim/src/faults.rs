//! Fault injection while the clients keep running.

use crate::{
    executor::Owner,
    host::{DiskHealth, Host, address, id},
    net::NetConditions,
    plan::Fault,
    world::World,
};
use floe_consensus::{Consensus, Start};
use floe_store::fake_disk;
use std::{collections::BTreeSet, rc::Rc, time::Duration};
use tokio::time::{Instant, sleep};

impl World {
    pub(crate) fn random_below(&self, limit: u64) -> u64 {
        self.executor.random_below(limit)
    }

    pub(crate) fn pick<T: Clone>(&self, items: &[T]) -> Option<T> {
        let nth = usize::try_from(self.random_below(items.len() as u64)).ok()?;
        items.get(nth).cloned()
    }

    pub(crate) fn host_names(&self, filter: impl Fn(&Host) -> bool) -> Vec<String> {
        self.hosts.borrow().values().filter(|host| filter(host)).map(|host| host.name.clone()).collect()
    }

    pub(crate) fn running_hosts(&self) -> Vec<String> {
        self.host_names(|host| host.owner.is_some())
    }

    pub(crate) fn server(&self, name: &str) -> Option<(Owner, Consensus)> {
        let hosts = self.hosts.borrow();
        let host = hosts.get(name)?;
        Some((host.owner?, host.server.clone()?))
    }

    /// Injects random faults for the duration set in the plan.
    pub(crate) async fn inject_faults(self: Rc<Self>) {
        let end = Instant::now() + self.plan.duration;
        while Instant::now() < end {
            sleep(Duration::from_millis(self.random_below(self.plan.fault_interval_ms))).await;
            let fault = self.plan.fault(&mut self.executor.fork_rng());
            if let Some(fault) = fault {
                self.inject(fault);
            }
        }
    }

    fn inject(self: &Rc<Self>, fault: Fault) {
        match fault {
            Fault::Crash
            | Fault::CrashAtStep
            | Fault::CrashOnDisk
            | Fault::Blackout
            | Fault::Stop
            | Fault::FullDisk
            | Fault::FailedSync
            | Fault::SlowDisk => self.inject_crash_or_disk_fault(fault),
            Fault::BitFlip | Fault::LostLog => self.damage_disk(fault),
            Fault::Pause | Fault::ClockJump => self.inject_pause_or_clock_jump(fault),
            Fault::FlakyNetwork | Fault::Isolation | Fault::OneWay | Fault::Bridge | Fault::Split => self.inject_network_fault(fault),
            Fault::Transfer | Fault::Replace | Fault::Snapshot | Fault::Restore => self.inject_admin_op(fault),
            Fault::NodeSilent => self.disconnect_random_node(),
            Fault::LeftBehind | Fault::CrashInInstall => self.inject_snapshot_fault(fault),
            Fault::LostWork | Fault::PauseInWork | Fault::CutInRestore | Fault::NodeWithLeader | Fault::TwoReplaced => {
                self.inject_targeted(fault)
            }
        }
    }

    fn inject_crash_or_disk_fault(self: &Rc<Self>, fault: Fault) {
        let running_hosts = self.running_hosts();
        let Some(name) = self.pick_target() else { return };
        match fault {
            Fault::Crash => {
                self.trace.count(fault.name());
                self.power_cycle(&name);
            }
            Fault::CrashAtStep => self.crash_after(&name, self.random_below(400), fault),
            Fault::Blackout => {
                self.trace.count(fault.name());
                running_hosts.iter().for_each(|name| self.power_cycle(name));
            }
            Fault::Stop => self.shutdown(&name),
            Fault::SlowDisk => self.slow_disk(&name),
            _ => {
                let after = self.random_below(60);
                self.trace.count(fault.name());
                self.trace.log(format_args!("{name}: {fault:?} after {after} operations"));
                let mut hosts = self.hosts.borrow_mut();
                let Some(host) = hosts.get_mut(&name) else { return };
                host.is_disk_faulty = true;
                host.set_fault(|now| match fault {
                    Fault::FullDisk => fake_disk::Fault::Full { at: now + after },
                    Fault::FailedSync => fake_disk::Fault::SyncFails { at: now + after },
                    _ => fake_disk::Fault::PowerCut { at: now + after },
                });
            }
        }
    }

    /// Records a rare event on a server, such as an election, and sometimes crashes the server right after it. Random crashes seldom hit
    /// that window.
    pub(crate) fn on_rare_event(self: &Rc<Self>, name: &str, what: &'static str) {
        self.trace.count(what);
        if !self.plan.crashes_after_events || self.faults_ended.get() || self.random_below(4) > 0 {
            return;
        }
        let after = Duration::from_millis(self.random_below(25));
        let (world, name) = (Rc::clone(self), name.to_owned());
        self.executor.spawn(Owner::WORLD, async move {
            sleep(after).await;
            if !world.faults_ended.get() && world.server(&name).is_some() {
                world.trace.log(format_args!("{name}: the power goes because of a {what}"));
                world.power_cycle(&name);
            }
        });
    }

    pub(crate) fn power_cycle(self: &Rc<Self>, name: &str) {
        self.crash(name);
        self.restart_later(name);
    }

    /// Schedules a power loss after the given number of polls of the server's tasks.
    pub(crate) fn crash_after(&self, name: &str, steps: u64, cause: Fault) {
        if let Some(host) = self.hosts.borrow_mut().get_mut(name) {
            host.polls_until_crash = host.polls_until_crash.or(Some((steps, cause)));
        }
    }

    /// Counts one poll of a server's task toward its scheduled power loss. Returns the server and the fault if the power fails now.
    pub(crate) fn count_down_crash(&self, owner: Owner) -> Option<(String, Fault)> {
        let mut hosts = self.hosts.borrow_mut();
        let host = hosts.values_mut().find(|host| host.owner == Some(owner))?;
        match host.polls_until_crash.take() {
            Some((0, fault)) => Some((host.name.clone(), fault)),
            remaining => {
                host.polls_until_crash = remaining.map(|(steps, fault)| (steps - 1, fault));
                None
            }
        }
    }

    /// Shuts a server down gracefully and restarts it.
    fn shutdown(self: &Rc<Self>, name: &str) {
        let Some((owner, server)) = self.server(name) else { return };
        let agent = self.hosts.borrow().get(name).and_then(|host| host.agent.clone());
        self.trace.count(Fault::Stop.name());
        self.trace.log(format_args!("{name} is shut down"));
        let (world, name) = (Rc::clone(self), name.to_owned());
        self.executor.spawn(Owner::WORLD, async move {
            let shutdown = async move {
                match agent {
                    Some(agent) => agent.stop().await,
                    None => server.shutdown().await,
                }
            };
            if Rc::clone(&world.executor).run_as(owner, shutdown).await.is_some() {
                world.power_cycle(&name);
            }
        });
    }

    fn slow_disk(self: &Rc<Self>, name: &str) {
        let (ms, duration) = (50 + self.random_below(1000), Duration::from_millis(self.random_below(5000)));
        let Some(owner) = self.hosts.borrow().get(name).and_then(|host| host.owner) else { return };
        self.trace.log(format_args!("{name}: the disk takes up to {ms} ms for {duration:?}"));
        self.executor.set_disk_latency(owner, ms);
        self.trace.count(Fault::SlowDisk.name());
        let world = Rc::clone(self);
        self.executor.spawn(Owner::WORLD, async move {
            sleep(duration).await;
            world.executor.set_disk_latency(owner, world.plan.disk_ms);
        });
    }

    /// Injects permanent disk damage, on at most one server and only if the others still form a majority.
    fn damage_disk(self: &Rc<Self>, fault: Fault) {
        let all_intact = self.hosts.borrow().values().all(|host| host.health == DiskHealth::Intact);
        let initial_servers: Vec<String> = self.host_names(|host| host.owner.is_some() && host.start != Start::Join);
        if self.plan.servers < 3 || !all_intact || self.min_voters() < 3 {
            return;
        }
        let Some(name) = self.pick(&initial_servers) else { return };
        self.trace.count(fault.name());
        self.crash(&name);
        if fault == Fault::BitFlip {
            self.corrupt_bit(&name)
        } else {
            self.wipe(&name)
        }
        self.restart_later(&name);
    }

    /// Lower bound for the number of voters, whatever the outcome of pending membership changes.
    fn min_voters(&self) -> usize {
        let count = |server: &Consensus| server.members().iter().filter(|member| member.is_voter).count();
        let known = self.hosts.borrow().values().filter_map(|host| host.server.as_ref()).map(count).filter(|voters| *voters > 0).min();
        known.unwrap_or(self.plan.servers).saturating_sub(self.pending_replacements.get())
    }

    fn inject_pause_or_clock_jump(self: &Rc<Self>, fault: Fault) {
        let Some(name) = self.pick_target() else { return };
        if fault == Fault::ClockJump {
            let by_ms = i64::try_from(self.random_below(7_200_000)).unwrap_or(0) - 3_600_000;
            self.trace.log(format_args!("{name}: the clock jumps by {by_ms} ms"));
            self.trace.count(fault.name());
            self.trace.count(if by_ms < 0 { "clock goes back" } else { "clock goes ahead" });
            if let Some(host) = self.hosts.borrow().get(&name) {
                host.shift_clock(by_ms * 1_000_000);
            }
            return;
        }
        self.pause(&name, Duration::from_millis(100 + self.random_below(4000)), fault);
    }

    /// Pauses a server for the given duration.
    pub(crate) fn pause(self: &Rc<Self>, name: &str, duration: Duration, cause: Fault) {
        let Some(owner) = self.hosts.borrow().get(name).and_then(|host| host.owner) else { return };
        self.trace.log(format_args!("{name} does nothing for {duration:?}"));
        self.executor.pause(owner);
        self.trace.count(cause.name());
        let world = Rc::clone(self);
        self.executor.spawn(Owner::WORLD, async move {
            sleep(duration).await;
            world.executor.resume(owner);
        });
    }

    fn inject_network_fault(self: &Rc<Self>, fault: Fault) {
        let duration = Duration::from_millis(200 + self.random_below(5000));
        if fault == Fault::FlakyNetwork {
            let conditions = NetConditions {
                slow_ms: 10 + self.random_below(600),
                slow: self.random_below(40),
                lost: self.random_below(25),
                duplicated: self.random_below(25),
                broken: self.random_below(15),
            };
            self.trace.log(format_args!("for {duration:?} {conditions:?}"));
            *self.net.conditions.borrow_mut() = conditions;
            self.trace.count(fault.name());
        } else {
            self.partition(fault, duration);
        }
        let world = Rc::clone(self);
        self.executor.spawn(Owner::WORLD, async move {
            sleep(duration).await;
            if fault == Fault::FlakyNetwork {
                *world.net.conditions.borrow_mut() = NetConditions::default();
            } else {
                world.trace.log(format_args!("the network is whole again"));
                world.net.heal();
            }
        });
    }

    fn partition(&self, fault: Fault, duration: Duration) {
        let all = self.host_names(|_| true);
        let Some(target) = self.pick_target().or_else(|| self.pick(&all)) else { return };
        let others: Vec<String> = all.iter().filter(|name| **name != target).cloned().collect();
        let half: BTreeSet<String> = others.iter().filter(|_| self.random_below(2) == 0).cloned().collect();
        let cut_both_ways = |a: &str, b: &str| {
            self.net.cut(a, b);
            self.net.cut(b, a);
        };
        self.trace.log(format_args!("{fault:?} around {target}, {half:?} on one side, for {duration:?}"));
        match fault {
            Fault::Isolation => others.iter().for_each(|other| cut_both_ways(&target, other)),
            Fault::OneWay if self.random_below(2) == 0 => others.iter().for_each(|other| self.net.cut(&target, other)),
            Fault::OneWay => others.iter().for_each(|other| self.net.cut(other, &target)),
            _ => {
                // For `Bridge`, the target stays connected to both halves. For `Split`, it is cut off from `half` too.
                let rest = others.iter().filter(|name| !half.contains(*name)).chain((fault == Fault::Split).then_some(&target));
                rest.for_each(|a| half.iter().for_each(|b| cut_both_ways(a, b)));
            }
        }
        if self.net.is_cut() {
            self.trace.count(fault.name());
        }
    }

    fn inject_admin_op(self: &Rc<Self>, fault: Fault) {
        let Some(name) = self.pick(&self.running_hosts()) else { return };
        let Some((owner, server)) = self.server(&name) else { return };
        let world = Rc::clone(self);
        self.trace.log(format_args!("{name} is asked for: {fault:?}"));
        if !matches!(fault, Fault::Replace | Fault::Restore) {
            self.trace.count(fault.name());
        }
        match fault {
            Fault::Replace => self.executor.spawn(Owner::WORLD, world.replace_member(owner, server)),
            Fault::Restore => self.executor.spawn(Owner::WORLD, world.back_up_or_restore(name, owner, server)),
            Fault::Snapshot => self.executor.spawn(owner, async move { drop(server.snapshot().await) }),
            _ => self.executor.spawn(owner, async move {
                let done = server.transfer_leadership(None).await;
                world.trace.log(format_args!("transfer asked of {}: {done:?}", server.id()));
            }),
        }
    }

    /// Adds a new server and removes a member.
    pub(crate) async fn replace_member(self: Rc<Self>, owner: Owner, server: Consensus) {
        let name = format!("s{}", self.hosts.borrow().len() + 1);
        // Limit the cluster size: more servers slow the run without finding more bugs.
        const MAX_HOSTS: usize = 8;
        if self.hosts.borrow().len() >= MAX_HOSTS {
            return;
        }
        let old = self.pick(&server.members());
        self.pending_ops.set(self.pending_ops.get() + 1);
        self.pending_replacements.set(self.pending_replacements.get() + 1);
        self.hosts.borrow_mut().insert(name.clone(), Host::new(&name, Start::Join, self.plan.disk_ms));
        self.executor.spawn(Owner::WORLD, Rc::clone(&self).start(name.clone()));
        let request = {
            let (world, server, name) = (Rc::clone(&self), server.clone(), name.clone());
            async move {
                let added = server.add_learner(id(&name), address(&name)).await;
                world.trace.log(format_args!("{name} is taken in: {added:?}"));
                for _ in 0..4 {
                    sleep(Duration::from_millis(400)).await;
                    let promoted = server.promote(id(&name)).await;
                    world.trace.log(format_args!("{name} is promoted: {promoted:?}"));
                    if promoted.is_ok() {
                        break;
                    }
                }
                if let Some(old) = old {
                    let removed = server.remove(old.id.clone()).await;
                    if removed.is_ok() {
                        world.trace.count(Fault::Replace.name());
                    }
                    world.trace.log(format_args!("{} is removed: {removed:?}", old.id));
                }
            }
        };
        // Ignore the result: the server that handles the request may crash in the meantime.
        let _ = Rc::clone(&self.executor).run_as(owner, request).await;
        self.pending_ops.set(self.pending_ops.get() - 1);
        self.pending_replacements.set(self.pending_replacements.get() - 1);
    }
}
