//! Keeps the node's copy of the service catalog current. One stream from a server carries the changes; nothing is polled.
//!
//! An update is applied to the kernel first, then published to readers such as DNS, and then acknowledged to the leader. Readers hold a
//! [`watch::Receiver`] of the copy. While no server is reachable, only [`peers`] changes it.

pub(crate) mod consul;

mod peers;
mod resets;
pub(crate) mod routes;

use crate::journal::{self, Journal};
use floe_api::rpc::{self, CatalogApplied, WatchCatalog};
use floe_catalog::{Catalog, primaries::Primaries};
use floe_errors::Backoff;
use floe_model::service::feed::CatalogFrame;
use floe_network::Network;
use floe_node::link::{Link, LinkError};
use floe_os::Work;
use std::{collections::BTreeSet, net::Ipv4Addr, path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::{Mutex, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// The delay before reopening the stream.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(4));
/// Retry delay when the server does not support the feed yet.
const UPGRADE_RETRY: Duration = Duration::from_secs(15);
/// Retry delay for a failed acknowledgement.
const ACKNOWLEDGE_RETRY: Duration = Duration::from_secs(1);

/// Spawns the follower, its acknowledgements and the peer prober.
pub(crate) fn start(
    (catalog, journal_dir): (watch::Sender<Catalog>, PathBuf),
    (link, registered): (Link, watch::Receiver<bool>),
    network: Option<Network>,
    has_ingress: bool,
    (tasks, stop): (&TaskTracker, &CancellationToken),
) {
    let (applied, to_send) = watch::channel(CatalogApplied::default());
    tasks.spawn(
        Work::Essential("catalog acknowledgements").supervise(stop.clone().run_until_cancelled_owned(acknowledge(link.clone(), to_send))),
    );
    let mut primaries = Primaries::default();
    primaries.update(&catalog.borrow(), catalog.borrow().addresses());
    let writer = Arc::new(Writer { catalog, network, lock: Mutex::new(primaries) });
    let (is_current, journal) = (watch::Sender::new(false), Journal::new(journal_dir));
    tasks.spawn(Work::Reported("peer probes").supervise(stop.clone().run_until_cancelled_owned(peers::run(
        writer.clone(),
        is_current.subscribe(),
        has_ingress,
    ))));
    let follower =
        Follower { link, has_ingress, catalog: writer.catalog.subscribe(), writer, is_current, applied, journal, backoff: BACKOFF };
    tasks.spawn(Work::Essential("catalog").supervise(stop.clone().run_until_cancelled_owned(follower.run(registered))));
}

/// Sends only the latest acknowledgement, so that a slow leader does not delay updates.
async fn acknowledge(link: Link, mut applied: watch::Receiver<CatalogApplied>) {
    while applied.changed().await.is_ok() {
        let latest = applied.borrow_and_update().clone();
        if let Err(error) = link.post("acknowledge the service catalog", rpc::CATALOG_APPLIED, &latest).await {
            tracing::debug!(%error, "failed to acknowledge the service catalog");
            tokio::time::sleep(ACKNOWLEDGE_RETRY).await;
            applied.mark_changed();
        }
    }
}

/// Serializes changes to the node's catalog.
struct Writer {
    catalog: watch::Sender<Catalog>,
    network: Option<Network>,
    lock: Mutex<Primaries>,
}

impl Writer {
    /// Applies `change`, which returns the affected service addresses. Routes are updated first, so that DNS never returns an unrouted
    /// address.
    async fn update(&self, change: impl FnOnce(&mut Catalog) -> BTreeSet<Ipv4Addr>) {
        let mut primaries = self.lock.lock().await;
        let mut next = self.catalog.borrow().clone();
        let changed = change(&mut next);
        let stale = primaries.update(&next, changed.iter().copied());
        if let Some(network) = self.network.as_ref().filter(|_| !changed.is_empty())
            && let Err(error) = network.update_services(routes::backends_by_address(&next, changed)).await
        {
            tracing::warn!(error = %floe_errors::chain(&error), "failed to update service addresses; retrying");
        }
        self.catalog.send_replace(next);
        if !stale.is_empty() {
            resets::reset_everywhere(self.network.as_ref(), stale).await;
        }
    }
}

/// Applies the servers' updates.
struct Follower {
    link: Link,
    has_ingress: bool,
    catalog: watch::Receiver<Catalog>,
    writer: Arc<Writer>,
    /// Whether a stream is open and has delivered an update.
    is_current: watch::Sender<bool>,
    applied: watch::Sender<CatalogApplied>,
    journal: Journal,
    backoff: Backoff,
}

impl Follower {
    /// Follows the feed once the node is registered, until it is dropped.
    async fn run(mut self, mut registered: watch::Receiver<bool>) {
        while registered.wait_for(|is_registered| *is_registered).await.is_ok() {
            if let Err(error) = self.follow().await {
                // Log at debug level: the heartbeat loop already warns about unreachable servers.
                tracing::debug!(%error, "the service catalog stream broke");
                if matches!(error, LinkError::NotSupportedYet { .. }) {
                    self.backoff.set(UPGRADE_RETRY);
                }
            }
            self.is_current.send_replace(false);
            tokio::time::sleep(self.backoff.advance()).await;
        }
    }

    async fn follow(&mut self) -> Result<(), LinkError> {
        let (node_id, known, index) = (self.link.node_id().clone(), self.catalog.borrow().version(), self.applied.borrow().index);
        // An older agent's journal lacks the `ingress` blocks, so an ingress node starts by fetching the full catalog.
        let known = known.filter(|_| index > 0 || !self.has_ingress);
        let request = WatchCatalog { node_id: node_id.clone(), index, known };
        let mut stream = self.link.subscribe("watch the service catalog", rpc::CATALOG, &request).await?;
        let mut update = Vec::new();
        while let Some(frame) = stream.next::<CatalogFrame>().await? {
            let (version, index) = (frame.version, frame.index);
            update.push(frame);
            if let Some(version) = version {
                let encoded = journal::encode(&update);
                self.writer.update(|catalog| catalog.apply(std::mem::take(&mut update))).await;
                self.is_current.send_replace(true);
                self.applied.send_replace(CatalogApplied { node_id: node_id.clone(), index, version });
                self.journal.record(encoded, || self.catalog.borrow().snapshot()).await;
                self.backoff.reset();
            }
        }
        Ok(())
    }
}
