//! The reporter: sends each allocation's latest status to the servers, retrying until they accept it. It resends all statuses when the
//! servers may have lost them, such as after a snapshot restore.

use crate::{crash, link::Link};
use floe_api::rpc::MAX_REPORTED;
use floe_model::{AllocClientStatus, AllocId, alloc::AllocUpdate};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The delay before a failed report is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The queue of allocation statuses for the servers.
#[derive(Clone, Default)]
pub struct Reporter {
    pending: Arc<Mutex<BTreeMap<AllocId, AllocUpdate>>>,
    /// The latest status of each allocation on this node.
    latest: Arc<Mutex<BTreeMap<AllocId, AllocUpdate>>>,
    wake: Arc<Notify>,
}

impl Reporter {
    /// Queues a status, replacing any unsent one for the same allocation.
    pub fn report(&self, report: AllocUpdate) {
        self.latest.lock().insert(report.id.clone(), report.clone());
        self.report_once(report);
    }

    /// Like [`Reporter::report`], for an allocation that the node does not have: the status is not kept for resending.
    pub fn report_once(&self, report: AllocUpdate) {
        self.pending.lock().insert(report.id.clone(), report);
        self.wake.notify_one();
    }

    /// The last reported status of an allocation.
    pub fn status(&self, id: &AllocId) -> Option<AllocClientStatus> {
        self.latest.lock().get(id).map(|report| report.client_status)
    }

    /// The last report about an allocation.
    pub fn latest(&self, id: &AllocId) -> Option<AllocUpdate> {
        self.latest.lock().get(id).cloned()
    }

    /// Queues the latest status of every allocation again.
    pub fn resend_all(&self) {
        // Keep the lock, so that no older status is queued behind a newer one that was sent in between.
        let latest = self.latest.lock();
        self.requeue(latest.values().cloned().collect());
        self.wake.notify_one();
    }

    /// Drops the cached status of an allocation. A queued report is still sent.
    pub fn remove(&self, id: &AllocId) {
        self.latest.lock().remove(id);
    }

    fn take(&self) -> Vec<AllocUpdate> {
        let mut pending = self.pending.lock();
        let ids: Vec<AllocId> = pending.keys().take(MAX_REPORTED).cloned().collect();
        ids.iter().filter_map(|id| pending.remove(id)).collect()
    }

    /// Requeues unsent reports, unless newer ones are pending.
    fn requeue(&self, reports: Vec<AllocUpdate>) {
        let mut pending = self.pending.lock();
        for report in reports {
            pending.entry(report.id.clone()).or_insert(report);
        }
    }

    /// Whether no reports are pending.
    pub fn is_idle(&self) -> bool {
        self.pending.lock().is_empty()
    }

    /// Sends reports until it is cancelled.
    pub async fn run(self, link: Link, stop: CancellationToken) {
        while stop.run_until_cancelled(self.wake.notified()).await.is_some() {
            loop {
                let reports = self.take();
                if reports.is_empty() {
                    break;
                }
                let sent = link.report(&reports).await;
                if reports.iter().any(|report| report.client_status == AllocClientStatus::Running) {
                    crash::point("start: the servers know");
                }
                if reports.iter().any(|report| report.client_status.is_terminal()) {
                    crash::point("stop: the servers know");
                }
                if let Err(error) = sent {
                    tracing::warn!(%error, "failed to report allocation status to the servers");
                    self.requeue(reports);
                    if stop.run_until_cancelled(tokio::time::sleep(RETRY_INTERVAL)).await.is_none() {
                        return;
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(id: &str, client_status: AllocClientStatus) -> AllocUpdate {
        AllocUpdate { id: id.into(), client_status, ..AllocUpdate::default() }
    }

    #[test]
    fn latest_statuses_can_be_resent() {
        let reporter = Reporter::default();
        reporter.report(report("a", AllocClientStatus::Pending));
        reporter.report(report("a", AllocClientStatus::Running));
        reporter.report(report("b", AllocClientStatus::Complete));
        reporter.report_once(report("never-had", AllocClientStatus::Complete));
        assert_eq!(reporter.take().len(), 3);
        assert!(reporter.is_idle());
        reporter.report(report("b", AllocClientStatus::Failed));
        reporter.remove(&"c".into());
        reporter.resend_all();
        assert_eq!(reporter.take(), [report("a", AllocClientStatus::Running), report("b", AllocClientStatus::Failed)]);
        reporter.remove(&"a".into());
        reporter.resend_all();
        assert_eq!(reporter.take(), [report("b", AllocClientStatus::Failed)]);
    }
}
