//! The reporter: sends each allocation's latest status to the servers, retrying until they accept it. It resends all statuses when the
//! servers may have lost them, such as after a snapshot restore, and repeats those that an earlier report could overwrite.

use crate::{crash, link::Link};
use floe_api::rpc::MAX_REPORTED;
use floe_model::{AllocClientStatus, AllocId, alloc::AllocUpdate};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

/// The delay before a failed report is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The pauses between the repetitions of a status, once the servers respond again. Together they outlast a server's keepalive and its
/// deadline for a proposal, so no failed report is committed after the last one.
const REPEAT_SECONDS: [u64; 5] = [2, 4, 8, 16, 32];

/// The reports that have failed. A server that was cut off can still commit one after the partition has healed, and so after a newer
/// report that went to another server. The state would then keep the old status, such as the role that a database's member no longer has.
#[derive(Default)]
struct Unconfirmed {
    /// What the failed reports said about each allocation; `None` if they differ.
    statuses: BTreeMap<AllocId, Option<AllocUpdate>>,
    repetitions: usize,
    /// When the next repetition is due; `None` while reports fail.
    due: Option<Instant>,
}

impl Unconfirmed {
    fn failed(&mut self, reports: &[AllocUpdate]) {
        for report in reports {
            let said = self.statuses.entry(report.id.clone()).or_insert_with(|| Some(report.clone()));
            said.take_if(|earlier| earlier != report);
        }
        (self.repetitions, self.due) = (0, None);
    }

    fn succeeded(&mut self, now: Instant) {
        if self.due.is_none() && !self.statuses.is_empty() {
            self.due = REPEAT_SECONDS.get(self.repetitions).map(|seconds| now + Duration::from_secs(*seconds));
        }
    }

    /// The latest statuses that a failed report contradicts.
    fn repeat(&mut self, latest: &BTreeMap<AllocId, AllocUpdate>, now: Instant) -> Vec<AllocUpdate> {
        let contradicted = self.statuses.iter().filter_map(|(id, said)| latest.get(id).filter(|status| said.as_ref() != Some(*status)));
        let statuses = contradicted.cloned().collect();
        (self.repetitions, self.due) = (self.repetitions + 1, None);
        if self.repetitions == REPEAT_SECONDS.len() {
            *self = Self::default();
        }
        self.succeeded(now);
        statuses
    }
}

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

    /// Waits for a new status, or queues the repetitions that are due.
    async fn wait(&self, unconfirmed: &mut Unconfirmed) {
        let Some(due) = unconfirmed.due else { return self.wake.notified().await };
        if tokio::time::timeout_at(due, self.wake.notified()).await.is_err() {
            let latest = self.latest.lock();
            self.requeue(unconfirmed.repeat(&latest, Instant::now()));
        }
    }

    /// Sends reports until it is cancelled.
    pub async fn run(self, link: Link, stop: CancellationToken) {
        let mut unconfirmed = Unconfirmed::default();
        while stop.run_until_cancelled(self.wait(&mut unconfirmed)).await.is_some() {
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
                    unconfirmed.failed(&reports);
                    self.requeue(reports);
                    if stop.run_until_cancelled(tokio::time::sleep(RETRY_INTERVAL)).await.is_none() {
                        return;
                    }
                } else {
                    unconfirmed.succeeded(Instant::now());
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
    fn a_status_is_repeated_for_a_minute_if_a_failed_report_contradicts_it() {
        use AllocClientStatus::{Pending, Running};
        let (mut unconfirmed, start) = (Unconfirmed::default(), Instant::now());
        unconfirmed.failed(&[report("changed", Pending), report("same", Running), report("back", Running), report("gone", Running)]);
        unconfirmed.failed(&[report("same", Running), report("back", Pending)]);
        assert_eq!(unconfirmed.due, None);
        unconfirmed.succeeded(start);
        let latest = BTreeMap::from_iter(["changed", "same", "back", "other"].map(|id| (id.into(), report(id, Running))));
        let mut times = Vec::new();
        while let Some(due) = unconfirmed.due {
            assert_eq!(unconfirmed.repeat(&latest, due), [report("back", Running), report("changed", Running)]);
            unconfirmed.succeeded(due);
            times.push((due - start).as_secs());
        }
        assert_eq!(times, [2, 6, 14, 30, 62]);
        assert!(unconfirmed.statuses.is_empty());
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
