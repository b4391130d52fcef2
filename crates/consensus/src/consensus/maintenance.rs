//! Background maintenance: raises the cluster version, keeps this server's address current in the membership, reports its state digest,
//! and compacts its log.

use super::Consensus;
use crate::{ChangeError, compaction::Compaction, leadership::server_of, network::wire::Change, raft_call, raft_types::WatchReceiver};
use floe_state::Command;
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

/// Delay before retrying a failed step.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Delay between purge steps, in which the log's writer is free for new entries.
const PURGE_STEP_DELAY: Duration = Duration::from_millis(100);

impl Consensus {
    /// Runs maintenance until this server stops.
    pub(super) async fn run_maintenance(self) {
        let stop = self.stop().clone();
        tokio::select! {
            biased;
            _ = stop.wait() => {}
            () = self.maintenance_loop() => {}
        }
    }

    /// Starts snapshots and purges when they are due, until this server stops.
    pub(super) async fn run_compaction(self, mut compaction: watch::Receiver<Compaction>) {
        let mut purged = None;
        loop {
            let (is_due, purge) = {
                let compaction = compaction.borrow_and_update();
                (compaction.is_snapshot_due(), compaction.next_purge(purged))
            };
            purged = purge.or(purged);
            let step = async {
                let triggered = raft_call::call(self.raft(), move |raft| async move {
                    if let Some(upto) = purge {
                        raft.trigger().purge_log(upto).await?;
                    }
                    if is_due { raft.trigger().snapshot().await } else { Ok(()) }
                });
                // Either failure means that Raft has stopped.
                triggered.await.is_ok()
                    && tokio::select! {
                        biased;
                        changed = compaction.changed() => changed.is_ok(),
                        () = sleep(PURGE_STEP_DELAY), if purge.is_some() => true,
                        // openraft ignores the trigger while it is finishing another snapshot.
                        () = sleep(RETRY_INTERVAL), if is_due => true,
                    }
            };
            tokio::select! {
                biased;
                _ = self.stop().wait() => return,
                is_running = step => if !is_running { return },
            }
        }
    }

    async fn maintenance_loop(&self) {
        let mut metrics = self.raft().server_metrics();
        let mut leadership = self.leadership();
        let mut pending = self.inner.pending_report.clone();
        let mut finalization_time = None;
        loop {
            finalization_time = self.finalization_time(finalization_time);
            let until_final = finalization_time.and_then(|time| time.checked_duration_since(Instant::now())).unwrap_or_default();
            let is_done = self.reconcile(finalization_time).await;
            let changed = tokio::select! {
                            biased;
                            changed = metrics.changed() => changed.is_ok(),
                            changed = leadership.changed() => changed.is_ok(),
                            changed = pending.changed() => changed.is_ok(),
                            () = sleep(RETRY_INTERVAL), if !is_done => true,
            () = sleep(until_final), if !until_final.is_zero() => true,
                        };
            if !changed {
                return;
            }
        }
    }

    /// Runs all pending steps and returns whether they all succeeded.
    async fn reconcile(&self, finalization_time: Option<Instant>) -> bool {
        let leadership = self.leadership().borrow().clone();
        if leadership.is_leader
            && let Err(error) = self.raise_version(finalization_time).await
        {
            tracing::warn!("the cluster version is not committed yet: {error}");
            return false;
        }
        if leadership.leader.is_none() {
            return true;
        }
        let is_reported = self.report().await;
        match self.update_own_address().await {
            Ok(()) => is_reported,
            Err(error) => {
                tracing::info!("the membership has an old address of this server: {error}");
                false
            }
        }
    }

    /// Proposes this server's pending digest report if there are other voters to compare with. Returns false if a retry is needed.
    async fn report(&self) -> bool {
        let pending = self.inner.pending_report.borrow().clone();
        let is_voter_with_peers = !self.is_sole_voter() && self.raft().voter_ids().any(|id| id == *self.id());
        let Some(report) = pending.filter(|_| is_voter_with_peers) else { return true };
        let report = Command::ReportDigest(Box::new(report));
        if report.since() > self.view().cluster_version() {
            return true;
        }
        match self.propose(report).await {
            Ok(_) => true,
            Err(error) => {
                tracing::debug!("the digest of this server's state is not reported yet: {error}");
                false
            }
        }
    }

    /// Updates this server's name and address in the membership if they have changed.
    pub(super) async fn update_own_address(&self) -> Result<(), ChangeError> {
        let metrics = self.raft().metrics().borrow_watched().clone();
        let own = &self.inner.address;
        match server_of(&metrics.committed_membership_config, self.id()) {
            Some(recorded) if recorded.address != *own => self.change(Change::Move { id: self.id().clone(), address: own.clone() }).await,
            _ => Ok(()),
        }
    }
}
