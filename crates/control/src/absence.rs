//! Status updates for nodes that miss their heartbeats. See [`floe_state::disconnect`] for their effects.

use crate::Heartbeats;
use floe_model::{Nanos, Node, NodeId, NodeStatus, Timestamp};
use floe_state::{State, command::NodeStatusUpdate, disconnect::downtime};

/// The node event message for a missed heartbeat.
const MISSED_MESSAGE: &str = "Node heartbeat missed";

/// Returns a status update for each node whose heartbeat deadline and restart grace period have passed.
pub fn missed(heartbeats: &mut Heartbeats, view: &State, now: Timestamp) -> Vec<NodeStatusUpdate> {
    let mut updates = Vec::new();
    for id in heartbeats.tick(now) {
        let Some(node) = view.node(&id).filter(|node| !node.status.is_unreachable()) else { continue };
        if node.restarting && heartbeats.grant_restart_grace(&id, now) {
            continue;
        }
        // Keep watching the node until the state shows its new status, because the write may fail.
        heartbeats.watch(&id, now);
        updates.push(NodeStatusUpdate { status: view.status_after_downtime(&id, Nanos::ZERO), id, message: MISSED_MESSAGE.to_owned() });
    }
    updates
}

/// Returns the disconnected nodes on which a group's `disconnect.lost_after` has expired, with their new status. `now` is wall-clock time.
pub fn expired(view: &State, now: Timestamp) -> Vec<(NodeId, NodeStatus)> {
    let due = |node: &Node| {
        let absence = downtime(node, now);
        let status = view.status_after_downtime(&node.id, absence);
        (status == NodeStatus::Down || !view.expired_allocs(&node.id, absence).is_empty()).then(|| (node.id.clone(), status))
    };
    view.nodes().filter(|node| node.status == NodeStatus::Disconnected).filter_map(|node| due(node)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_state::{Command, Entry, Stamp};

    /// The first two times, in seconds, at which a new leader reports a missed heartbeat of node `n`, if the update is never committed.
    fn reported_at(restarting: bool) -> Vec<i64> {
        let at = |seconds| Timestamp(1).plus(Nanos::from_secs(seconds));
        let mut state = State::default();
        let register = Command::RegisterNode { node: Box::new(Node { id: "n".into(), ..Node::default() }) };
        for command in [register].into_iter().chain(restarting.then(|| Command::MarkRestarting { node: "n".into() })) {
            state.apply(state.index() + 1, &Entry { stamp: Stamp::default(), command });
        }
        let mut heartbeats = Heartbeats::default();
        heartbeats.watch(&"n".into(), at(0));
        (0..500).filter(|s| !missed(&mut heartbeats, &state, at(*s)).is_empty()).take(2).collect()
    }

    #[test]
    fn missed_heartbeat_is_reported_until_committed() {
        assert_eq!(reported_at(false), [13, 26]);
    }

    #[test]
    fn restarting_node_gets_grace_period_once() {
        assert_eq!(reported_at(true), [133, 146]);
    }
}
