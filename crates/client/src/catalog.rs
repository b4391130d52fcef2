//! Keeps the node's copy of the service catalog current. One stream from a server carries the changes; nothing is polled.
//!
//! Readers, such as DNS and the Consul registrar, hold a [`watch::Receiver`] of the copy. It stays as it is while no server is reachable.

pub(crate) mod consul;
pub(crate) mod journal;

use crate::link::{Link, LinkError};
use floe_api::rpc::{self, WatchCatalog};
use floe_catalog::Catalog;
use floe_model::{NodeId, service::feed::CatalogFrame};
use journal::Journal;
use std::time::Duration;
use tokio::sync::watch;

/// The first and the longest wait before the stream is opened again.
const FIRST_RETRY: Duration = Duration::from_millis(100);
const MAX_RETRY: Duration = Duration::from_secs(4);
/// The wait after a server that has no feed yet.
const UPGRADE_RETRY: Duration = Duration::from_secs(15);

/// The writer of the node's catalog.
pub(crate) struct Follower {
    link: Link,
    node_id: NodeId,
    catalog: watch::Sender<Catalog>,
    journal: Journal,
    index: u64,
    retry: Duration,
}

impl Follower {
    pub(crate) fn new(link: Link, node_id: NodeId, catalog: watch::Sender<Catalog>, journal: Journal) -> Self {
        Self { link, node_id, catalog, journal, index: 0, retry: FIRST_RETRY }
    }

    /// Follows the feed once the node is registered, until it is dropped.
    pub(crate) async fn run(mut self, mut registered: watch::Receiver<bool>) {
        while registered.wait_for(|is| *is).await.is_ok() {
            if let Err(error) = self.follow().await {
                // The registrar already warns about unreachable servers.
                tracing::debug!(%error, "the service catalog stream broke");
                if matches!(error, LinkError::NotSupportedYet { .. }) {
                    self.retry = UPGRADE_RETRY;
                }
            }
            tokio::time::sleep(self.retry).await;
            self.retry = (self.retry * 2).min(MAX_RETRY);
        }
    }

    async fn follow(&mut self) -> Result<(), LinkError> {
        let known = self.catalog.borrow().version();
        let request = WatchCatalog { node_id: self.node_id.clone(), index: self.index, known };
        let mut stream = self.link.subscribe("watch the service catalog", rpc::CATALOG, &request).await?;
        let mut update = Vec::new();
        while let Some(frame) = stream.next::<CatalogFrame>().await? {
            let (is_last, index) = (frame.version.is_some(), frame.index);
            update.push(frame);
            if is_last {
                (self.index, self.retry) = (index, FIRST_RETRY);
                let encoded = journal::encode(&update);
                self.catalog.send_modify(|catalog| catalog.apply(std::mem::take(&mut update)));
                self.journal.record(encoded, || self.catalog.borrow().snapshot()).await;
            }
        }
        Ok(())
    }
}
