//! Server startup: restoring from disk and bootstrapping a cluster.

use super::Consensus;
use crate::{
    ClusterId, Config, OpenError, ServerAddress, ServerId, executor,
    log::awaited,
    machine::Restored,
    raft_types::{Metrics, WatchReceiver},
};
use floe_store::{LogStore, SnapshotStore};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;

impl Consensus {
    /// Bootstraps the cluster if needed. A sole voter also waits until it is the leader.
    pub(super) async fn begin(&self, config: &Config) -> Result<(), OpenError> {
        let raft = self.raft();
        let stopped = |_| OpenError::Stopped(self.stop_reason());
        let is_new = !raft.is_initialized().await.map_err(stopped)?;
        match config.founders() {
            Ok(Some(voters)) if is_new => self.found(voters, config.timings.recovery).await?,
            Err(error) if is_new => return Err(error),
            _ => {
                self.name_cluster().await?;
                if self.is_alone() {
                    // No other server can become leader, so skip the election timeout.
                    raft.trigger().elect(false).await.map_err(stopped)?;
                }
            }
        }
        self.peers().set_membership(raft.metrics().borrow_watched().membership_config.membership());
        if self.is_alone() {
            self.lead(config.timings.recovery).await?;
            self.raise_version().await.map_err(|e| OpenError::Bootstrap(Box::new(e)))?;
            self.announce().await.map_err(|e| OpenError::Announce(Box::new(e)))?;
            self.seal(config.timings.recovery).await?;
        }
        self.keep(executor::spawn(self.clone().look_after()));
        Ok(())
    }

    /// Writes the initial membership entry of a new cluster.
    async fn found(&self, voters: &BTreeMap<ServerId, ServerAddress>, within: Duration) -> Result<(), OpenError> {
        self.enter(ClusterId::of(voters.keys())).await.map_err(OpenError::Stopped)?;
        // All initial servers must write an identical entry, and none knows the others' versions.
        let is_alone = voters.len() == 1;
        let unsaid = |(id, address): (&ServerId, &ServerAddress)| {
            let version = if is_alone { self.inner.address.version } else { 0 };
            (id.clone(), ServerAddress { version, ..address.clone() })
        };
        self.raft()
            .initialize(voters.iter().map(unsaid).collect::<BTreeMap<_, _>>())
            .await
            .map_err(|_| OpenError::Stopped(self.stop_reason()))?;
        // openraft's metrics are updated slightly later.
        let is_begun = |m: &Metrics| m.membership_config.membership().get_node(self.id()).is_some();
        let begun = self.raft().wait(Some(within)).metrics(is_begun, "the first entry").await;
        begun.map(drop).map_err(|_| OpenError::NotReady(within))
    }

    /// Assigns a cluster ID to a single-server log written before cluster IDs existed, derived as for a new cluster. A joining server may
    /// have heard from a leader but have no entries yet; it belongs to no cluster.
    async fn name_cluster(&self) -> Result<(), OpenError> {
        let founders: Vec<ServerId> = self.raft().voter_ids().collect();
        if founders.is_empty() || self.cluster().is_some() {
            return Ok(());
        }
        self.enter(ClusterId::of(founders.iter())).await.map_err(OpenError::Stopped)
    }

    /// After a recovery, snapshots and purges the older entries before they can be replicated. They contain the old cluster's memberships.
    /// A survivor that rejoins under its ID and replays them would briefly consider itself a voter; the initial server would consider
    /// itself the sole voter, which can elect itself. If this is interrupted by a crash, the next start finishes it.
    async fn seal(&self, within: Duration) -> Result<(), OpenError> {
        let store = &self.inner.store;
        let Some(sealed) = store.sealed().filter(|sealed| store.bounds().purged < Some(*sealed)) else { return Ok(()) };
        let raft = self.raft();
        let stopped = |_| OpenError::Stopped(self.stop_reason());
        let late = |_| OpenError::NotReady(within);
        raft.trigger().snapshot().await.map_err(stopped)?;
        let is_kept = |m: &Metrics| m.snapshot.as_ref().is_some_and(|id| id.index() >= sealed.index);
        raft.wait(Some(within)).metrics(is_kept, "the snapshot").await.map_err(late)?;
        raft.trigger().purge_log(sealed.index).await.map_err(stopped)?;
        let is_gone = |m: &Metrics| m.purged.as_ref().is_some_and(|id| id.index() >= sealed.index);
        raft.wait(Some(within)).metrics(is_gone, "the pre-recovery log to be purged").await.map(drop).map_err(late)
    }

    /// Waits until this server is the leader and has applied its whole log.
    async fn lead(&self, within: Duration) -> Result<(), OpenError> {
        let mut leadership = self.leadership();
        let led = async { leadership.wait_for(|l| l.is_leader).await.map(|_| ()) };
        let led = tokio::select! {
            biased;
            reason = self.stopped() => return Err(OpenError::Stopped(reason)),
            led = timeout(within, led) => led.map_err(|_| OpenError::NotReady(within))?,
        };
        led.map_err(|_| OpenError::Stopped(self.stop_reason()))
    }
}

/// Loads the newest intact snapshot and checks that the log continues it without a gap. Blocks.
pub(crate) fn restore(store: &LogStore, snapshots: &SnapshotStore) -> Result<Restored, OpenError> {
    let restored = Restored::load(snapshots)?;
    let purged = store.bounds().purged.map(|p| p.index);
    if purged > restored.last_index() {
        let snapshot = restored.last_index().unwrap_or(0);
        return Err(OpenError::Hole { purged: purged.unwrap_or(0), snapshot });
    }
    Ok(restored)
}

/// Verifies that the log belongs to this server, or stores the server's ID in a new log.
pub(super) async fn take_id(store: &LogStore, own: &ServerId) -> Result<(), OpenError> {
    match store.server_id() {
        Some(kept) if kept == own.as_str() => Ok(()),
        Some(kept) => Err(OpenError::OtherServer { kept: kept.into(), own: own.clone() }),
        None => {
            let (done, told) = awaited();
            store.save_server_id(own.as_str().to_owned(), done).await?;
            told.await.map_err(|_| OpenError::Runtime)??;
            Ok(())
        }
    }
}
