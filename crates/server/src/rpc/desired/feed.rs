//! Sorts the changes of each applied entry by node, so that a stream wakes only for its own and need not search for them.

use crate::core::Server;
use floe_consensus::EventError;
use floe_model::{AllocClientStatus, AllocId, Allocation, NodeId};
use floe_os::Work;
use floe_state::{Change, State};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};
use tokio::sync::Notify;

/// Maximum number of changes that wait for one stream. Beyond it, the stream compares all of its allocations.
pub(super) const MAX_QUEUED: usize = 4_096;
/// How many predecessors are searched for one that still runs. A longer chain is noticed at the next keepalive.
const MAX_PREDECESSORS: usize = 4;

pub(super) struct Feed(Mutex<Shared>);

struct Shared {
    /// The state after the last entry whose changes were queued.
    state: State,
    /// A node has several streams while a broken one has not been noticed.
    queues: HashMap<NodeId, Vec<Queue>>,
}

struct Queue {
    /// `None` if any allocation may have changed.
    changed: Option<Vec<AllocId>>,
    wake: Arc<Notify>,
}

/// A node whose stream must wake, with the allocation that the servers changed. Without one, a withheld change may now be due.
type Notice<'a> = (&'a NodeId, Option<&'a AllocId>);

impl Feed {
    pub(super) fn new(state: State) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Shared { state, queues: HashMap::new() })))
    }

    /// Follows the server's entries until it stops.
    pub(super) fn start(server: &Server) -> Arc<Self> {
        let (mut entries, states) = (server.consensus().events(), server.consensus().watch());
        let feed = Self::new(server.view());
        let writer = feed.clone();
        tokio::spawn(Work::Essential("allocation feed").supervise(server.stopping().clone().run_until_cancelled_owned(async move {
            loop {
                match entries.next().await {
                    Ok(entry) => writer.publish(&entry.state, &entry.effects.changes),
                    Err(EventError::Lagged { .. }) => {
                        let state = states.borrow().clone();
                        writer.publish(&state, &[Change::Everything]);
                    }
                    Err(EventError::Closed) => return,
                }
            }
        })));
        feed
    }

    /// Queues the changes that led to `after`, unless the feed is already past them.
    pub(super) fn publish(&self, after: &State, changes: &[Change]) {
        let before = self.0.lock().state.clone();
        if after.log_index() <= before.log_index() {
            return;
        }
        let mut notices = Vec::new();
        for change in changes {
            match change {
                Change::Alloc(id) => alloc_notices(id, (&before, after), &mut notices),
                Change::Node(id) => notices.push((id, None)),
                _ => {}
            }
        }
        let mut shared = self.0.lock();
        shared.state = after.clone();
        if changes.contains(&Change::Everything) {
            for queue in shared.queues.values_mut().flatten() {
                queue.changed = None;
                queue.wake.notify_one();
            }
        }
        for (node, id) in notices {
            for queue in shared.queues.get_mut(node).into_iter().flatten() {
                queue.changed.iter_mut().for_each(|changed| changed.extend(id.cloned()));
                queue.changed.take_if(|changed| changed.len() > MAX_QUEUED);
                queue.wake.notify_one();
            }
        }
    }

    pub(super) fn subscribe(self: &Arc<Self>, node: NodeId) -> Inbox {
        let wake = Arc::new(Notify::new());
        self.0.lock().queues.entry(node.clone()).or_default().push(Queue { changed: Some(Vec::new()), wake: wake.clone() });
        Inbox { feed: self.clone(), node, wake }
    }
}

/// Most changes are status reports of allocations that keep running, and concern no stream.
fn alloc_notices<'a>(id: &'a AllocId, (before, after): (&'a State, &'a State), notices: &mut Vec<Notice<'a>>) {
    let former_node = || before.alloc(id).map(|old| (&old.node_id, Some(id)));
    let Some(alloc) = after.alloc(id) else { return notices.extend(former_node()) };
    if alloc.alloc_modify_index > before.index() {
        notices.push((&alloc.node_id, Some(id)));
        if alloc.create_index <= before.index() {
            notices.extend(former_node().filter(|(node, _)| **node != alloc.node_id));
        }
    } else if alloc.is_server_terminal() || matches!(alloc.client_status, AllocClientStatus::Lost | AllocClientStatus::Unknown) {
        notices.push((&alloc.node_id, None));
    }
    let previous = |later: &Allocation| Some(&later.previous_allocation).filter(|id| !id.is_empty()).and_then(|id| after.alloc(id));
    let mut predecessors = std::iter::successors(previous(alloc), |later| previous(later)).take(MAX_PREDECESSORS);
    notices.extend(predecessors.find(|old| old.client_status == AllocClientStatus::Running).map(|old| (&old.node_id, None)));
}

/// The changes for one stream.
pub(super) struct Inbox {
    feed: Arc<Feed>,
    node: NodeId,
    wake: Arc<Notify>,
}

impl Inbox {
    /// Returns a state, and the allocations that the servers changed between the previous call's state and this one; `None` if unknown.
    pub(super) fn take(&self) -> (State, Option<Vec<AllocId>>) {
        let mut shared = self.feed.0.lock();
        let own = shared.queues.get_mut(&self.node).into_iter().flatten().find(|queue| Arc::ptr_eq(&queue.wake, &self.wake));
        let changed = own.and_then(|queue| queue.changed.replace(Vec::new()));
        (shared.state.clone(), changed)
    }

    /// Waits until there may be something new. Cancel safe.
    pub(super) async fn changed(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        let mut shared = self.feed.0.lock();
        let Some(queues) = shared.queues.get_mut(&self.node) else { return };
        queues.retain(|queue| !Arc::ptr_eq(&queue.wake, &self.wake));
        if queues.is_empty() {
            shared.queues.remove(&self.node);
        }
    }
}
