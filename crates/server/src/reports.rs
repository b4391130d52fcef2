//! Batches node reports. All reports that arrive while one log entry is in flight go into the next, so a thousand nodes cost one write per
//! round.

use floe_api::rpc::Report;
use floe_consensus::{Consensus, executor};
use floe_state::{Command, command::AllocUpdate};
use tokio::sync::{mpsc, oneshot};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// Capacity of the report queue. A node's request waits while it is full.
const QUEUE_CAPACITY: usize = 1_024;
/// A batch takes no further reports once it has this many allocation updates.
const MAX_UPDATES: usize = 4_096;

type Reply = oneshot::Sender<Result<u64, ReportError>>;

/// A report that was not committed. The node sends it again.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReportError(String);

/// Handle for submitting reports to the writer task.
#[derive(Clone)]
pub(crate) struct Reports {
    queue: mpsc::Sender<(Report, Reply)>,
}

impl Reports {
    /// Commits a report, and returns its index.
    pub(crate) async fn write(&self, report: Report) -> Result<u64, ReportError> {
        let stopping = || ReportError("this server is stopping; try another server".to_owned());
        let (reply, reply_rx) = oneshot::channel();
        self.queue.send((report, reply)).await.map_err(|_| stopping())?;
        reply_rx.await.map_err(|_| stopping())?
    }
}

pub(crate) fn start(consensus: Consensus, stop: &CancellationToken, tasks: &TaskTracker) -> Reports {
    let (queue, mut inbox) = mpsc::channel(QUEUE_CAPACITY);
    let stop = stop.clone();
    let write = async move {
        while let Some(Some(first)) = stop.run_until_cancelled(inbox.recv()).await {
            write_batch(&consensus, first, &mut inbox).await;
        }
    };
    drop(executor::spawn(tasks.track_future(write)));
    Reports { queue }
}

async fn write_batch(consensus: &Consensus, first: (Report, Reply), inbox: &mut mpsc::Receiver<(Report, Reply)>) {
    let mut updates = Vec::new();
    let mut replies = Vec::new();
    let mut next = Some(first);
    while let Some((report, reply)) = next {
        let node_id = report.node_id;
        // Attribute each update to the reporting node, because a node may update only its own allocations.
        updates.extend(report.allocs.into_iter().map(|a| AllocUpdate { node_id: node_id.clone(), ..a }));
        replies.push(reply);
        next = if updates.len() < MAX_UPDATES { inbox.try_recv().ok() } else { None };
    }
    let result = match consensus.propose(Command::UpdateAllocs { updates }).await {
        Ok(proposed) => Ok(proposed.index),
        Err(e) => Err(ReportError(e.to_string())),
    };
    for reply in replies {
        // The node may have disconnected.
        let _ = reply.send(result.clone());
    }
}
