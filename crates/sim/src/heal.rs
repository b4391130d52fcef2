//! Ends all faults and checks that the servers converge in bounded time.

use crate::{
    clients::{ClientOp, FINAL_KEY, RECOVERY_KEY},
    executor::Owner,
    host::{DiskHealth, Host},
    invariant::Invariant,
    net::{MEAN_ROUND_TRIP, NetConditions},
    world::World,
};
use floe_consensus::{Consensus, Start};
use std::{collections::BTreeSet, pin::pin, rc::Rc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// Time allowed for convergence after the last fault.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(10);

impl World {
    /// Repairs all faults, then requires the servers to accept a write and converge in bounded time.
    pub(crate) async fn repair_all(self: &Rc<Self>) {
        self.trace.log(format_args!("all faults end"));
        self.net.heal();
        *self.net.conditions.borrow_mut() = NetConditions::default();
        for name in self.host_names(|_| true) {
            self.repair(&name);
        }
        self.expect_convergence().await;
    }

    /// Ends the faults, and checks that restores, membership changes and jobs work.
    pub(crate) async fn heal(self: &Rc<Self>) {
        self.repair_all().await;
        self.observer.borrow().check_restores(self);
        if self.random_below(3) == 0 {
            self.wait_until_idle().await;
            self.expect_membership_change().await;
        }
        self.expect_workload_converges().await;
        self.propose_late_decision().await;
    }

    /// Lets a follower propose a leader's decision, as a task of a deposed leader may. Random faults rarely hit that moment.
    async fn propose_late_decision(self: &Rc<Self>) {
        let leader = self.leader_name();
        let follower = self.running_hosts().into_iter().find(|name| Some(name) != leader.as_ref());
        let Some((owner, server)) = follower.and_then(|name| self.server(&name)) else { return };
        let request = async move { server.propose_as_leader(floe_state::Command::UpdateEvals { evals: Vec::new() }).await };
        // `World::responded` checks that the command is not forwarded.
        if let Some(Err(_)) = Rc::clone(&self.executor).run_as(owner, request).await {
            self.trace.count("late decision refused");
        }
    }

    /// Checks that the current cluster's servers accept a write and converge in time.
    ///
    /// The round trips of snapshot chunks do not count: a plan may split a snapshot into hundreds of chunks where production sends one.
    pub(crate) async fn expect_convergence(self: &Rc<Self>) {
        let mut converged = pin!(self.converge());
        let mut time_left = CONVERGE_TIMEOUT;
        while !time_left.is_zero() {
            let chunks_before = self.net.snapshot_chunks.get();
            if timeout(time_left, &mut converged).await.is_ok() {
                return;
            }
            time_left = MEAN_ROUND_TRIP * (self.net.snapshot_chunks.get() - chunks_before);
            self.trace.log(format_args!("snapshot chunks extend the time to converge by {time_left:?}"));
        }
        self.violated(Invariant::Live, format!("{CONVERGE_TIMEOUT:?} after the last fault:{}", self.describe_servers()));
    }

    /// One indented line for each server.
    pub(crate) fn describe_servers(&self) -> String {
        self.hosts.borrow().values().map(|host| format!("\n    {}", describe(host))).collect()
    }

    /// Checks that one server can join and another can be removed. Skipped if any server is damaged or down, since changes may then be
    /// refused.
    async fn expect_membership_change(self: &Rc<Self>) {
        const TIMEOUT: Duration = Duration::from_secs(20);
        let all_healthy = self.host_names(|host| host.health != DiskHealth::Intact || host.server.is_none()).is_empty();
        let Some((name, (owner, server))) =
            self.leader_name().filter(|_| all_healthy).and_then(|name| Some((name.clone(), self.server(&name)?)))
        else {
            return;
        };
        let new = format!("s{}", self.hosts.borrow().len() + 1);
        self.hosts.borrow_mut().insert(new.clone(), Host::new(&new, Start::Join, self.plan.disk_ms));
        self.executor.spawn(Owner::WORLD, Rc::clone(self).start(new.clone()));
        if !self.join(owner, &server, &new).await {
            return self.violated(Invariant::MembersCanChange, format!("{new} could not join {name} after all faults ended"));
        }
        // Do not remove the server that handles the request: once removed, it cannot confirm the removal.
        let others: Vec<_> = server.members().into_iter().filter(|member| member.id != *server.id()).collect();
        let Some(old) = self.pick(&others).map(|member| member.id) else { return };
        let (leader, end) = (server.clone(), Instant::now() + TIMEOUT);
        let target = old.clone();
        let request = async move {
            while let Err(error) = leader.remove(target.clone()).await {
                if Instant::now() >= end {
                    return Err(error);
                }
                sleep(Duration::from_millis(200)).await;
            }
            Ok(())
        };
        if let Some(Err(error)) = Rc::clone(&self.executor).run_as(owner, request).await {
            self.violated(Invariant::MembersCanChange, format!("{old} could not be removed after all faults ended: {error}"));
        }
        self.trace.count("members changed at last");
        self.expect_convergence().await;
    }

    fn repair(self: &Rc<Self>, name: &str) {
        let (owner, is_faulty, is_stopped) = {
            let mut hosts = self.hosts.borrow_mut();
            let Some(host) = hosts.get_mut(name) else { return };
            let is_faulty = std::mem::take(&mut host.is_disk_faulty);
            let is_stopped = host.server.as_ref().is_some_and(|server| server.status().stopped.is_some());
            (host.owner, is_faulty, is_stopped)
        };
        if let Some(owner) = owner {
            self.executor.resume(owner);
            self.executor.set_disk_latency(owner, self.plan.disk_ms);
        }
        if is_faulty || is_stopped {
            self.crash(name);
        }
        self.executor.spawn(Owner::WORLD, Rc::clone(self).start(name.to_owned()));
    }

    async fn converge(self: &Rc<Self>) {
        let index = self.final_write().await;
        loop {
            let views = self.member_views();
            let all_caught_up = views.iter().all(|view| view.as_ref().is_some_and(|view| view.log_index() >= index));
            let states: BTreeSet<Vec<u8>> = views.iter().flatten().map(floe_state::State::encode).collect();
            if all_caught_up && states.len() == 1 {
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Retries a write on random servers until it succeeds, and returns its log index.
    async fn final_write(self: &Rc<Self>) -> u64 {
        loop {
            let names = self
                .host_names(|host| host.server.is_some() && host.health == DiskHealth::Intact && host.generation == self.generation.get());
            if let Some(name) = self.pick(&names)
                && let Some((owner, server)) = self.server(&name)
            {
                let op = ClientOp {
                    client: u64::MAX,
                    key: if self.generation.get() > 0 { RECOVERY_KEY } else { FINAL_KEY }.to_owned(),
                    swap_from: None,
                    is_delete: false,
                };
                if let Some(index) = self.write(op, &name, owner, server).await {
                    return index;
                }
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// The states of all members that are expected to run, with `None` for those that have not started yet.
    fn member_views(&self) -> Vec<Option<floe_state::State>> {
        let hosts = self.hosts.borrow();
        let generation = self.generation.get();
        let newest = hosts
            .values()
            .filter(|host| host.generation == generation)
            .filter_map(|h| h.server.as_ref())
            .max_by_key(|server| server.view().log_index());
        let members: BTreeSet<_> = newest.map(|server| server.members().into_iter().map(|m| m.id).collect()).unwrap_or_default();
        let is_expected = |host: &&Host| {
            host.generation == generation
                && members.contains(&host.id())
                && !matches!(host.health, DiskHealth::DamageDetected | DiskHealth::LostLog)
        };
        hosts.values().filter(is_expected).map(|host| host.server.as_ref().map(Consensus::view)).collect()
    }
}

fn describe(host: &Host) -> String {
    let Some(server) = &host.server else { return format!("{}: {:?}, open: {}", host.name, host.health, host.owner.is_some()) };
    let status = server.status();
    let members: Vec<String> = status.peers.iter().map(|p| format!("{}{}", p.server.id, if p.is_voter { "*" } else { "" })).collect();
    format!(
        "{}: {:?} of term {}, log {:?}, committed {:?}, applied {}, removed: {}, members {}",
        host.name,
        status.role,
        status.term,
        status.last_log_index,
        status.committed.map(|c| c.index),
        status.applied_index,
        status.is_removed,
        members.join(" ")
    )
}
