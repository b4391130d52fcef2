//! Permanent loss of quorum. One survivor creates a new cluster from its log, others rejoin with empty disks, and old servers that run
//! again must stay out of it.

use crate::{
    executor::Owner,
    host::{DiskHealth, Host, address, id, run_log_writer},
    invariant::Invariant,
    world::World,
};
use floe_consensus::{Consensus, LogSummary, RecoverError};
use floe_state::Stamp;
use floe_store::{
    LogRecord, LogStore, SnapshotStore,
    fake_disk::{Disk, Fault},
};
use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// Timeout for the recovered server to open, and for each joining server to become a voter.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A surviving server's log.
struct Survivor {
    name: String,
    summary: LogSummary,
    records: Vec<LogRecord>,
}

impl World {
    /// Cuts the power to all servers and recovers from a minority. Returns false if no recovery was possible.
    pub(crate) async fn lose_quorum(self: &Rc<Self>) -> bool {
        // Advance the clock, so that the observer processes the latest responses first.
        sleep(Duration::from_millis(1)).await;
        self.observer.borrow().check_restores(self);
        self.trace.log(format_args!("all servers lose power, and a majority never comes back"));
        self.net.heal();
        *self.net.conditions.borrow_mut() = crate::net::NetConditions::default();
        for name in self.host_names(|_| true) {
            self.crash(&name);
        }
        let remaining = self.survivors();
        let Some(best) = remaining.iter().max_by_key(|remaining| remaining.summary.last) else { return false };
        let ids: BTreeSet<_> =
            remaining.iter().filter(|survivor| survivor.name != best.name).map(|survivor| survivor.summary.id.clone()).collect();
        let mut done = self.recover_once(&best.name, &ids, true).await;
        // Retry without a power loss. Recovery is atomic, so a second attempt after a crash must succeed.
        if !done {
            done = self.recover_once(&best.name, &ids, false).await;
        }
        let Some(records) = self.open_log(&best.name).filter(|_| done).and_then(|(log, _)| log.read(0..u64::MAX).ok()) else {
            self.violated(Invariant::RecoveryKeepsAll, format!("{} could not recover", best.name));
            return false;
        };
        self.trace.count("recovered");
        self.trace.log(format_args!("{} goes on after {:?}; also left: {ids:?}", best.name, best.summary.last));
        self.switch_to_recovered_cluster(best, &remaining, &records);
        true
    }

    /// Picks a minority of the voters and reads their logs.
    fn survivors(self: &Rc<Self>) -> Vec<Survivor> {
        let mut all: Vec<Survivor> =
            self.host_names(|host| host.health == DiskHealth::Intact).into_iter().filter_map(|name| self.summary(name)).collect();
        let Some(newest) = all.iter().max_by_key(|survivor| survivor.summary.last) else { return Vec::new() };
        let voters: BTreeSet<_> = newest.summary.members.iter().filter(|m| m.is_voter).map(|m| m.id.clone()).collect();
        // Skip servers that were removed or do not know that they are voters.
        let is_own_voter = |summary: &LogSummary| summary.members.iter().filter(|m| m.is_voter).map(|m| &m.id).any(|id| *id == summary.id);
        all.retain(|survivor| {
            voters.contains(&survivor.summary.id)
                && is_own_voter(&survivor.summary)
                && survivor.summary.lost_members(&BTreeSet::new()).is_ok()
        });
        while all.len() > (voters.len() - 1) / 2 && all.len() > 1 {
            all.remove(usize::try_from(self.random_below(all.len() as u64)).unwrap_or(0));
        }
        let is_known = |survivor: &Survivor, best: &LogSummary| best.members.iter().any(|m| m.id == survivor.summary.id);
        let best = all.iter().max_by_key(|survivor| survivor.summary.last).map(|best| best.summary.clone());
        all.retain(|survivor| best.as_ref().is_some_and(|best| is_known(survivor, best)));
        all
    }

    fn open_log(&self, name: &str) -> Option<(LogStore, SnapshotStore)> {
        let hosts = self.hosts.borrow();
        let host = hosts.get(name)?;
        let (log, _) = LogStore::open_without_writer_thread(host.disk.clone(), 0).ok()?;
        Some((log, SnapshotStore::open_in(Arc::new(host.snapshot_dir.clone())).ok()?))
    }

    fn summary(&self, name: String) -> Option<Survivor> {
        let (log, snapshots) = self.open_log(&name)?;
        let summary = LogSummary::from_stores(&log, &snapshots).ok()?;
        Some(Survivor { name, summary, records: log.read(0..u64::MAX).ok()? })
    }

    /// Runs the recovery on one server, possibly with a power loss in the middle. Returns true if it completed.
    async fn recover_once(self: &Rc<Self>, name: &str, survivors: &BTreeSet<floe_consensus::ServerId>, may_crash: bool) -> bool {
        let opened = {
            let hosts = self.hosts.borrow();
            let Some(host) = hosts.get(name) else { return false };
            LogStore::open_without_writer_thread(host.disk.clone(), 0)
                .ok()
                .zip(SnapshotStore::open_in(Arc::new(host.snapshot_dir.clone())).ok())
        };
        let Some(((log, writer), snapshots)) = opened else { return false };
        let summary = match LogSummary::from_stores(&log, &snapshots) {
            Ok(summary) => summary,
            Err(_) => return false,
        };
        let owner = self.executor.owner(self.plan.disk_ms);
        if may_crash && self.random_below(2) == 0 {
            let after = self.random_below(30);
            self.with_host(name, |host| host.disk.set_fault(Fault::PowerCut { at: host.disk.operations() + after }));
        }
        self.executor.spawn(owner, run_log_writer(writer, owner));
        let (stamp, survivor_ids) =
            (Stamp { seed: (self.executor.next_u64(), self.executor.next_u64()), ..Stamp::default() }, survivors.clone());
        let request = async move { summary.force_new_cluster(&log, &survivor_ids, stamp).await };
        let done = Rc::clone(&self.executor).run_as(owner, request).await;
        self.executor.kill(owner);
        let mut rng = self.executor.fork_rng();
        self.with_host(name, |host| host.disk = Disk::with_content(host.disk.after_crash(&mut rng), Fault::None));
        if done.as_ref().is_none_or(Result::is_err) {
            self.trace.count("power gone in a recovery");
        }
        matches!(done, Some(Ok(()) | Err(RecoverError::SoleVoter)))
    }

    fn with_host(&self, name: &str, change: impl FnOnce(&mut Host)) {
        if let Some(host) = self.hosts.borrow_mut().get_mut(name) {
            change(host);
        }
    }

    /// Checks that no committed entry was lost, and switches the observer to the new cluster.
    fn switch_to_recovered_cluster(self: &Rc<Self>, best: &Survivor, survivors: &[Survivor], records: &[LogRecord]) {
        let is_kept = |record: &LogRecord| {
            let purged = best.summary.snapshot.is_some_and(|snapshot| snapshot.index >= record.index());
            purged || records.iter().any(|own| own.position == record.position && own.payload == record.payload)
        };
        // As in figure 8 of the Raft paper, a leader whose entries no survivor has can commit an older term's entry that the best log lacks.
        // The survivors cannot tell that entry from one that was overwritten.
        let best_term = best.summary.last.term;
        let has_later_leader = self.observer.borrow().last_committed_term() > best_term;
        let is_unknowable = |record: &LogRecord| has_later_leader && record.position.term < best_term;
        for survivor in survivors {
            let committed =
                |record: &&LogRecord| survivor.name == best.name || (self.observer.borrow().is_committed(record) && !is_unknowable(record));
            if let Some(lost) = survivor.records.iter().filter(committed).find(|record| !is_kept(record)) {
                let text = format!("{} had entry {:?}, and {} recovered without it", survivor.name, lost.position, best.name);
                self.violated(Invariant::RecoveryKeepsAll, text);
            }
        }
        self.generation.set(1);
        self.with_host(&best.name, |host| host.generation = 1);
        let next = self.observer.borrow_mut().after_recovery(self, &best.name, records, best.summary.last.index + 1);
        *self.observer.borrow_mut() = next;
    }

    /// Starts the recovered server and lets an old member rejoin. The old servers may run alongside it.
    pub(crate) async fn run_recovered(self: &Rc<Self>) {
        let generation = self.generation.get();
        let Some(first) = self.host_names(|host| host.generation == generation).pop() else { return };
        let old = self.host_names(|host| host.generation < generation);
        self.executor.spawn(Owner::WORLD, Rc::clone(self).start(first.clone()));
        if self.random_below(2) == 0 {
            old.iter().for_each(|name| self.executor.spawn(Owner::WORLD, Rc::clone(self).start(name.clone())));
        }
        let end = Instant::now() + TIMEOUT;
        while self.server(&first).is_none() && Instant::now() < end {
            sleep(Duration::from_millis(50)).await;
        }
        let Some((owner, server)) = self.server(&first) else {
            return self.violated(Invariant::RecoveryKeepsAll, format!("{first} did not start after its recovery"));
        };
        let may_rejoin = |name: &&String| !server.view().is_agent_revoked(id(name).as_str());
        let members: BTreeSet<String> = old.iter().filter(may_rejoin).cloned().collect();
        if let Some(rejoining) = self.pick(&members.into_iter().collect::<Vec<_>>()) {
            self.crash(&rejoining);
            self.with_host(&rejoining, |host| {
                host.reset_disk();
                (host.generation, host.health) = (1, DiskHealth::Intact);
            });
            self.executor.spawn(Owner::WORLD, Rc::clone(self).start(rejoining.clone()));
            if !self.join(owner, &server, &rejoining).await {
                self.violated(Invariant::Live, format!("{rejoining} could not join {first} after a recovery"));
            }
        }
        self.expect_convergence().await;
        self.expect_workload_converges().await;
    }

    /// Adds a server with an empty disk and promotes it to voter.
    pub(crate) async fn join(self: &Rc<Self>, owner: Owner, server: &Consensus, name: &str) -> bool {
        let (server, name) = (server.clone(), name.to_owned());
        let request = async move {
            let end = Instant::now() + TIMEOUT;
            while Instant::now() < end {
                let added = server.add_learner(id(&name), address(&name)).await;
                if added.is_ok() && server.promote(id(&name)).await.is_ok() {
                    return true;
                }
                sleep(Duration::from_millis(200)).await;
            }
            false
        };
        Rc::clone(&self.executor).run_as(owner, request).await == Some(true)
    }
}
