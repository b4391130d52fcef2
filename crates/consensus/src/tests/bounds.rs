//! The limit on pending proposals.

use super::{open_single_server, register_node};
use crate::{ProposeError, config::PROPOSALS_IN_FLIGHT};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_proposals_beyond_the_limit_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let server = open_single_server(&dir).await;
    let others = u32::try_from(PROPOSALS_IN_FLIGHT).unwrap() - 1;
    let _waiting = server.in_flight().acquire_many(others).await.unwrap();
    server.propose(register_node("within")).await.unwrap();
    let _last = server.in_flight().acquire().await.unwrap();
    let refused = server.propose_within(register_node("beyond"), Duration::from_millis(5)).await.unwrap_err();
    assert!(matches!(refused, ProposeError::Overloaded { limit: PROPOSALS_IN_FLIGHT, .. }), "{refused:?}");
    assert!(server.view().node(&"beyond".into()).is_none());
    server.shutdown().await;
}
