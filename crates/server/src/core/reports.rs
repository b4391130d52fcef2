//! Batches node reports. All reports that arrive while one log entry is in flight go into the next, so a thousand nodes cost one write per
//! round. Statuses that the state already has are left out, because nodes repeat all of theirs after an outage.

use super::supervisor::Supervisor;
use floe_api::rpc::Report;
use floe_consensus::{Consensus, ProposeError, config::MAX_ENTRY_BYTES};
use floe_model::{AllocId, NodeId};
use floe_state::{Command, State, command::AllocUpdate};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// Capacity of the report queue. A node's request waits while it is full.
const QUEUE_CAPACITY: usize = 4_096;
/// A batch takes no further reports once it has this many allocation updates.
const MAX_UPDATES: usize = 2_048;
/// Maximum encoded size of the reports that are queued or being committed. It keeps a batch within one log entry.
const MAX_QUEUED_BYTES: usize = MAX_ENTRY_BYTES / 4 * 3;

/// A report that was not committed. The node sends it again.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReportError(String);

struct Queued {
    report: Report,
    reply: oneshot::Sender<Result<u64, ReportError>>,
    reserved: Option<OwnedSemaphorePermit>,
}

/// Handle for submitting reports to the writer task.
#[derive(Clone)]
pub(crate) struct Reports {
    queue: mpsc::Sender<Queued>,
    free_bytes: Arc<Semaphore>,
}

impl Reports {
    /// Waits until the queue has capacity for a report of this encoded size.
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.free_bytes.clone().acquire_many_owned(u32::try_from(bytes.min(MAX_QUEUED_BYTES)).ok()?).await.ok()
    }

    /// Commits a report, and returns its index.
    pub(crate) async fn write(&self, report: Report, reserved: Option<OwnedSemaphorePermit>) -> Result<u64, ReportError> {
        let stopping = || ReportError("this server is stopping; try another server".to_owned());
        let (reply, reply_rx) = oneshot::channel();
        self.queue.send(Queued { report, reply, reserved }).await.map_err(|_| stopping())?;
        reply_rx.await.map_err(|_| stopping())?
    }
}

pub(crate) fn start(consensus: Consensus, supervisor: &Supervisor) -> Reports {
    let (queue, mut inbox) = mpsc::channel(QUEUE_CAPACITY);
    let stop = supervisor.stop.clone();
    supervisor.spawn("reports", async move {
        while let Some(Some(first)) = stop.run_until_cancelled(inbox.recv()).await {
            write_batch(&consensus, first, &mut inbox).await;
        }
    });
    Reports { queue, free_bytes: Arc::new(Semaphore::new(MAX_QUEUED_BYTES)) }
}

async fn write_batch(consensus: &Consensus, first: Queued, inbox: &mut mpsc::Receiver<Queued>) {
    let (batch, waiting) = collect(&consensus.view(), first, inbox);
    if waiting.is_empty() {
        return;
    }
    let result = batch.commit(consensus).await.map_err(|error| ReportError(error.to_string()));
    for (reply, _) in waiting {
        // The node may have disconnected.
        let _ = reply.send(result.clone());
    }
}

type Waiting = (oneshot::Sender<Result<u64, ReportError>>, Option<OwnedSemaphorePermit>);

/// Takes the next batch from the queue. A report whose node has stopped waiting is left out: on a server that is cut off, reports wait
/// until the partition heals, and by then the node may have sent newer statuses to another server.
fn collect(view: &State, first: Queued, inbox: &mut mpsc::Receiver<Queued>) -> (Batch, Vec<Waiting>) {
    let (mut batch, mut waiting) = (Batch::default(), Vec::new());
    let mut next = Some(first);
    while let Some(Queued { report, reply, reserved }) = next {
        if reply.is_closed() {
            tracing::debug!(node = %report.node_id, "dropped a report that its node has given up");
        } else {
            batch.add(view, report);
            waiting.push((reply, reserved));
        }
        next = if batch.updates.len() + batch.repeated.len() < MAX_UPDATES { inbox.try_recv().ok() } else { None };
    }
    (batch, waiting)
}

#[derive(Default)]
struct Batch {
    updates: Vec<AllocUpdate>,
    /// The updates that appear to change nothing. Each is the latest for its allocation.
    repeated: BTreeMap<(AllocId, NodeId), AllocUpdate>,
}

impl Batch {
    fn add(&mut self, view: &State, report: Report) {
        for update in report.allocs {
            // Attribute each update to the reporting node, because a node may update only its own allocations.
            let key = (update.id.clone(), report.node_id.clone());
            let update = AllocUpdate { node_id: report.node_id.clone(), ..update };
            if is_repeated(view, &update) {
                self.repeated.insert(key, update);
            } else {
                self.repeated.remove(&key);
                self.updates.push(update);
            }
        }
    }

    /// Writes an entry even if it is empty. Only the state after it shows for certain what is repeated: this server may have been behind,
    /// or an earlier report may still have been in the log.
    async fn commit(self, consensus: &Consensus) -> Result<u64, ProposeError> {
        let index = consensus.propose(Command::UpdateAllocs { updates: self.updates }).await?.index;
        let updates = still_needed(&consensus.view(), self.repeated.into_values());
        if updates.is_empty() { Ok(index) } else { Ok(consensus.propose(Command::UpdateAllocs { updates }).await?.index) }
    }
}

fn still_needed(view: &State, updates: impl Iterator<Item = AllocUpdate>) -> Vec<AllocUpdate> {
    updates.filter(|update| !is_repeated(view, update)).collect()
}

/// Whether applying the update would only advance the allocation's modify index and time. The first report after the servers changed the
/// allocation or its node never counts, because it registers the allocation's services again.
fn is_repeated(view: &State, update: &AllocUpdate) -> bool {
    let Some(alloc) = view.alloc(&update.id).filter(|alloc| !alloc.client_status.is_terminal()) else { return true };
    let health = |status: &Option<floe_model::alloc::AllocDeploymentStatus>| status.as_ref().and_then(|s| Some((s.healthy?, s.timestamp)));
    alloc.client_status == update.client_status
        && alloc.modify_index > alloc.alloc_modify_index
        && alloc.task_states == update.task_states
        && health(&update.deployment_status).is_none_or(|reported| health(&alloc.deployment_status) == Some(reported))
        && alloc.client_description == update.client_description
        && (update.network_status.is_none() || alloc.network_status == update.network_status)
        && (&alloc.service_values, &alloc.checks) == (&update.service_values, &update.checks)
        && view.node(&alloc.node_id).is_some_and(|node| node.modify_index < alloc.modify_index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::{AllocClientStatus, Allocation, Job, Node};
    use floe_state::{Entry, Plan, Stamp, command::RegisterJob};

    fn apply(state: &mut State, command: Command) {
        state.apply(state.index() + 1, &Entry { stamp: Stamp::default(), command });
    }

    fn register(state: &mut State, name: &str) {
        apply(state, Command::RegisterNode { node: Box::new(Node { id: "n".into(), name: name.to_owned(), ..Node::default() }) });
    }

    fn status(description: &str) -> AllocUpdate {
        let (client_status, client_description) = (AllocClientStatus::Running, description.to_owned());
        AllocUpdate { id: "a".into(), node_id: "n".into(), client_status, client_description, ..AllocUpdate::default() }
    }

    fn running() -> State {
        let mut state = State::default();
        register(&mut state, "n");
        let job = Box::new(Job { id: "j".into(), ..Job::default() });
        apply(&mut state, Command::RegisterJob(RegisterJob { job, submission: None, enforce_index: None, eval_priority: None }));
        let job = state.jobs().next().map(|job| Box::new(Job::clone(job)));
        let placements = vec![Allocation { id: "a".into(), node_id: "n".into(), job_id: "j".into(), ..Allocation::default() }];
        apply(&mut state, Command::Plan(Box::new(Plan { job, placements, ..Plan::default() })));
        apply(&mut state, Command::UpdateAllocs { updates: vec![status("stored")] });
        state
    }

    /// The descriptions that a batch of these reports writes, in order.
    fn written(mut state: State, reports: &[&str]) -> Vec<String> {
        let mut batch = Batch::default();
        reports.iter().for_each(|text| batch.add(&state, Report { node_id: "n".into(), allocs: vec![status(text)] }));
        apply(&mut state, Command::UpdateAllocs { updates: batch.updates.clone() });
        let second = still_needed(&state, batch.repeated.into_values());
        batch.updates.into_iter().chain(second).map(|update| update.client_description).collect()
    }

    #[test]
    fn a_repeated_status_is_written_only_if_it_is_the_latest_and_another_came_between() {
        assert_eq!(written(running(), &["stored"]), [""; 0]);
        assert_eq!(written(running(), &["stored", "new"]), ["new"]);
        assert_eq!(written(running(), &["new", "stored"]), ["new", "stored"]);
    }

    #[test]
    fn a_report_that_its_node_has_given_up_is_not_written() {
        let queued = |text| {
            let (reply, response) = oneshot::channel();
            (Queued { report: Report { node_id: "n".into(), allocs: vec![status(text)] }, reply, reserved: None }, response)
        };
        let (awaited, _response) = queued("new");
        let (queue, mut inbox) = mpsc::channel(1);
        assert!(queue.try_send(queued("old").0).is_ok());
        let (batch, waiting) = collect(&running(), awaited, &mut inbox);
        assert_eq!((batch.updates, waiting.len()), (vec![status("new")], 1));
    }

    #[test]
    fn a_repeated_status_is_written_after_its_node_has_registered_again() {
        let mut state = running();
        register(&mut state, "renamed");
        assert_eq!(written(state, &["stored"]), ["stored"]);
    }
}
