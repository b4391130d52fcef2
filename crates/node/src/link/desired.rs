//! The stream of the node's desired allocations.

use super::{BACKOFF, IDLE_TIMEOUT, Link, LinkError, Subscription};
use crate::clock;
use floe_api::rpc::{self, Desired, DesiredFrame, WatchDesired};
use floe_model::{AllocId, Allocation, Job};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

impl Link {
    /// The allocation watcher: opens the stream of desired allocations, reopens it whenever it breaks, and forwards each update. `known`
    /// holds the indexes in the allocation table. `on_reports_lost` is called when the servers may have lost reports that they had accepted.
    pub async fn watch_desired(
        self,
        frames: mpsc::Sender<Desired>,
        known: watch::Receiver<BTreeMap<AllocId, u64>>,
        mut registered: watch::Receiver<bool>,
        on_reports_lost: impl Fn(),
        stop: CancellationToken,
    ) {
        let mut backoff = BACKOFF;
        // The index of the last update, so that a lagging server cannot send older state than another already has.
        let mut index = 0;
        let mut history = ClusterHistory::default();
        loop {
            let ready = stop.run_until_cancelled(registered.wait_for(|r| *r)).await.is_some_and(|r| r.is_ok());
            if !ready {
                return;
            }
            let started = clock::now();
            let watch = WatchDesired { node_id: self.node_id.clone(), index, known: known.borrow().clone(), incremental: true };
            let opened = stop.run_until_cancelled(self.subscribe("watch desired allocations", rpc::DESIRED, &watch)).await;
            let Some(opened) = opened else { return };
            match &opened {
                Ok(stream) if history.may_have_recovered(stream.cluster.clone()) => on_reports_lost(),
                Ok(_) => {}
                Err(_) => history.was_refused = true,
            }
            match stop.run_until_cancelled(async { forward(opened?, &frames, &mut index, &on_reports_lost).await }).await {
                None => return,
                Some(Ok(())) => {}
                Some(Err(error)) => tracing::warn!(%error, "the stream of desired allocations broke"),
            }
            if frames.is_closed() {
                return;
            }
            if clock::now().since(started).to_std() > IDLE_TIMEOUT {
                backoff.reset();
            }
            if stop.run_until_cancelled(tokio::time::sleep(backoff.advance())).await.is_none() {
                return;
            }
        }
    }
}

/// Detects a recovery from quorum loss. It stops all servers, and gives the cluster a new ID.
#[derive(Default)]
struct ClusterHistory {
    /// The ID that the previous stream named.
    cluster: Option<String>,
    /// Whether an attempt to open the stream has failed since.
    was_refused: bool,
}

impl ClusterHistory {
    /// Records that a stream has opened. Older servers name no cluster, so with them every outage counts.
    fn may_have_recovered(&mut self, cluster: Option<String>) -> bool {
        let previous = std::mem::replace(self, Self { cluster, was_refused: false });
        previous.cluster.as_ref().zip(self.cluster.as_ref()).map_or(previous.was_refused, |(old, new)| old != new)
    }
}

/// Assembles the frames of one stream into updates.
#[derive(Default)]
struct Assembler {
    allocs: BTreeMap<AllocId, u64>,
    job: Option<Arc<Job>>,
    changed: Vec<Allocation>,
}

impl Assembler {
    /// Returns the update if `frame` ends one.
    fn push(&mut self, frame: DesiredFrame) -> Option<Desired> {
        if let Some(job) = frame.job {
            self.job = Some(job.into());
            return None;
        }
        if let Some(alloc) = frame.alloc {
            self.allocs.insert(alloc.id.clone(), alloc.alloc_modify_index);
            self.changed.push(Allocation { job: self.job.clone(), ..*alloc });
            return None;
        }
        if let Some(allocs) = frame.allocs {
            self.allocs = allocs;
        }
        for id in &frame.removed {
            self.allocs.remove(id);
        }
        self.job = None;
        let mut changed = std::mem::take(&mut self.changed);
        changed.extend(frame.changed);
        Some(Desired { index: frame.index, allocs: self.allocs.clone(), changed })
    }
}

/// Reads one stream to its end. The index goes back only if the log has lost entries.
async fn forward(mut stream: Subscription, updates: &mpsc::Sender<Desired>, index: &mut u64, on_lost: impl Fn()) -> Result<(), LinkError> {
    let mut assembler = Assembler::default();
    while let Some(frame) = stream.next().await? {
        let Some(desired) = assembler.push(frame) else { continue };
        if desired.index < std::mem::replace(index, desired.index) {
            on_lost();
        }
        if updates.send(desired).await.is_err() {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::msgpack;

    fn alloc(id: &str, alloc_modify_index: u64) -> Allocation {
        Allocation { id: id.into(), alloc_modify_index, ..Allocation::default() }
    }

    #[test]
    fn frames_change_the_list_of_the_previous_update() {
        let first = Desired { index: 2, allocs: [("a".into(), 1), ("b".into(), 2)].into(), changed: vec![alloc("b", 2)] };
        let mut assembler = Assembler::default();
        assert_eq!(assembler.push(msgpack::from_slice(&msgpack::to_vec(&first).unwrap()).unwrap()), Some(first));
        let job = Job { id: "j".into(), ..Job::default() };
        assert_eq!(assembler.push(DesiredFrame { job: Some(job.clone().into()), ..DesiredFrame::default() }), None);
        assert_eq!(assembler.push(DesiredFrame { alloc: Some(alloc("c", 3).into()), ..DesiredFrame::default() }), None);
        let second = assembler.push(DesiredFrame { index: 3, removed: vec!["a".into()], ..DesiredFrame::default() });
        let changed = vec![Allocation { job: Some(job.into()), ..alloc("c", 3) }];
        assert_eq!(second, Some(Desired { index: 3, allocs: [("b".into(), 2), ("c".into(), 3)].into(), changed }));
    }

    #[test]
    fn an_outage_loses_reports_only_if_the_cluster_is_new_or_unknown() {
        let resends = |old: Option<&str>, was_refused, new: Option<&str>| {
            ClusterHistory { cluster: old.map(str::to_owned), was_refused }.may_have_recovered(new.map(str::to_owned))
        };
        assert!(!resends(Some("a"), true, Some("a")) && !resends(None, false, Some("a")) && !resends(None, false, None));
        assert!(resends(Some("a"), false, Some("b")) && resends(None, true, Some("a")) && resends(Some("a"), true, None));
    }
}
