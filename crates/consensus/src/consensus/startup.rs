//! Server startup: restoring from disk and bootstrapping a cluster.

use super::Consensus;
use crate::{
    ClusterId, Config, OpenError, ServerAddress, ServerId, executor,
    log::callback_channel,
    machine::LoadedSnapshot,
    raft_types::{Metrics, WatchReceiver},
};
use floe_os::Work;
use floe_store::{LogStore, SnapshotStore};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;

impl Consensus {
    /// Bootstraps the cluster if needed. A sole voter also waits until it is the leader.
    pub(super) async fn start_up(&self, config: &Config) -> Result<(), OpenError> {
        let raft = self.raft();
        let stopped = |_| OpenError::Stopped(self.stop_reason());
        let is_new = !raft.is_initialized().await.map_err(stopped)?;
        match config.initial_voters() {
            Ok(Some(voters)) if is_new => self.bootstrap(voters, config.timings.startup).await?,
            Err(error) if is_new => return Err(error),
            _ => {
                self.ensure_cluster_id().await?;
                if self.is_sole_voter() {
                    // No other server can become leader, so skip the election timeout.
                    raft.trigger().elect(false).await.map_err(stopped)?;
                }
            }
        }
        self.peers().set_membership(raft.metrics().borrow_watched().membership_config.membership());
        if self.is_sole_voter() {
            self.wait_until_leader(config.timings.startup).await?;
            self.raise_version(None).await.map_err(|e| OpenError::Bootstrap(Box::new(e)))?;
            self.update_own_address().await.map_err(|e| OpenError::Announce(Box::new(e)))?;
            self.purge_pre_recovery_log(config.timings.startup).await?;
        }
        self.track_task(executor::spawn(Work::Essential("Raft maintenance").supervise(self.clone().run_maintenance())));
        Ok(())
    }

    /// Writes the initial membership entry of a new cluster.
    async fn bootstrap(&self, voters: &BTreeMap<ServerId, ServerAddress>, max_wait: Duration) -> Result<(), OpenError> {
        self.save_cluster_id(ClusterId::from_servers(voters.keys())).await.map_err(OpenError::Stopped)?;
        let with_version = |(id, address): (&ServerId, &ServerAddress)| {
            (id.clone(), ServerAddress { version: self.inner.address.version, ..address.clone() })
        };
        self.raft()
            .initialize(voters.iter().map(with_version).collect::<BTreeMap<_, _>>())
            .await
            .map_err(|_| OpenError::Stopped(self.stop_reason()))?;
        // Wait for the new membership to appear in openraft's metrics, which are updated slightly later.
        let is_member = |m: &Metrics| m.membership_config.membership().get_node(self.id()).is_some();
        let result = self.raft().wait(Some(max_wait)).metrics(is_member, "the first entry").await;
        result.map(drop).map_err(|_| OpenError::NotReady(max_wait))
    }

    /// Assigns a cluster ID to a single-server log written before cluster IDs existed, derived as for a new cluster. Skips a log without
    /// voters: a joining server may have heard from a leader but have no entries yet, and so belongs to no cluster.
    async fn ensure_cluster_id(&self) -> Result<(), OpenError> {
        let voters: Vec<ServerId> = self.raft().voter_ids().collect();
        if voters.is_empty() || self.cluster().is_some() {
            return Ok(());
        }
        self.save_cluster_id(ClusterId::from_servers(voters.iter())).await.map_err(OpenError::Stopped)
    }

    /// After a recovery from quorum loss, snapshots and purges the older entries before they can be replicated, because they contain the
    /// old cluster's memberships. A server that rejoins under its old ID and replays them would briefly consider itself a voter. The server
    /// that bootstrapped the old cluster would even consider itself the sole voter and could elect itself. If a crash interrupts the purge,
    /// the next start finishes it.
    async fn purge_pre_recovery_log(&self, max_wait: Duration) -> Result<(), OpenError> {
        let store = &self.inner.store;
        let Some(boundary) = store.switch_point().filter(|boundary| store.bounds().purged < Some(*boundary)) else { return Ok(()) };
        let raft = self.raft();
        let stopped = |_| OpenError::Stopped(self.stop_reason());
        let timed_out = |_| OpenError::NotReady(max_wait);
        raft.trigger().snapshot().await.map_err(stopped)?;
        let is_snapshotted = |m: &Metrics| m.snapshot.as_ref().is_some_and(|id| id.index() >= boundary.index);
        raft.wait(Some(max_wait)).metrics(is_snapshotted, "the snapshot").await.map_err(timed_out)?;
        raft.trigger().purge_log(boundary.index).await.map_err(stopped)?;
        let is_purged = |m: &Metrics| m.purged.as_ref().is_some_and(|id| id.index() >= boundary.index);
        raft.wait(Some(max_wait)).metrics(is_purged, "the pre-recovery log to be purged").await.map(drop).map_err(timed_out)
    }

    /// Waits until this server is the leader and has applied its whole log.
    async fn wait_until_leader(&self, max_wait: Duration) -> Result<(), OpenError> {
        let mut leadership = self.leadership();
        let elected = async { leadership.wait_for(|l| l.is_leader).await.map(|_| ()) };
        let elected = tokio::select! {
            biased;
            reason = self.stopped() => return Err(OpenError::Stopped(reason)),
            elected = timeout(max_wait, elected) => elected.map_err(|_| OpenError::NotReady(max_wait))?,
        };
        elected.map_err(|_| OpenError::Stopped(self.stop_reason()))
    }
}

/// Loads the newest intact snapshot and checks that the log continues it without a gap. Blocks.
pub(crate) fn restore(store: &LogStore, snapshots: &SnapshotStore) -> Result<LoadedSnapshot, OpenError> {
    let restored = LoadedSnapshot::load(snapshots)?;
    let purged = store.bounds().purged.map(|p| p.index);
    if purged > restored.last_index() {
        let snapshot = restored.last_index().unwrap_or(0);
        return Err(OpenError::LogGap { purged: purged.unwrap_or(0), snapshot });
    }
    Ok(restored)
}

/// Verifies that the log belongs to this server, or stores the server's ID in a new log.
pub(super) async fn claim_log(store: &LogStore, own: &ServerId) -> Result<(), OpenError> {
    match store.server_id() {
        Some(stored) if stored == own.as_str() => Ok(()),
        Some(stored) => Err(OpenError::OtherServer { kept: stored.into(), own: own.clone() }),
        None => {
            let (done, receiver) = callback_channel();
            store.save_server_id(own.as_str().to_owned(), done).await?;
            receiver.await.map_err(|_| OpenError::Runtime)??;
            Ok(())
        }
    }
}
