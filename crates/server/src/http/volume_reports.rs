//! After a snapshot restore, a node may have volumes that the servers do not know yet. Nothing may take their names before it has reported.

use super::{blocking::linearizable, reply::Failure};
use crate::core::Server;
use floe_model::NodeId;
use floe_state::State;
use std::time::Duration;
use tokio::time::Instant;

/// A node reports after its next heartbeat.
const MAX_WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The current state, once every ready node has reported or the wait is over.
pub(super) async fn wait(server: &Server) -> Result<State, Failure> {
    let (mut state, deadline) = (linearizable(server).await?, Instant::now() + MAX_WAIT);
    while state.unreported_node().is_some() && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        state = server.view();
    }
    Ok(state)
}

/// Fails if the node has not reported.
pub(super) fn require(state: &State, node: &NodeId) -> Result<(), Failure> {
    state.node(node).filter(|node| state.restored().index > 0 && state.lacks_report_of(node)).map_or(Ok(()), |node| {
        Err(Failure::bad(format!("node {} has not reported its volumes since a snapshot was restored: try again when it is up", node.name)))
    })
}
