//! Streams its desired allocations to a node. All of them are compared once; after that, the work is proportional to the changes.

mod encode;
mod feed;
#[cfg(test)]
mod tests;

use super::{
    Failure, REMOVED, RpcCtx, decode,
    nodes::authorize_node,
    pace::{Pacer, with_keepalives},
    unavailable,
};
use crate::core::{Server, nodes::SentAllocs};
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::State as Shared,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use encode::Encoder;
use feed::{Feed, Inbox};
use floe_api::rpc::{self, KEEPALIVE_MS, WatchDesired};
use floe_model::NodeId;
use floe_rpc::Caller;
use std::{io, sync::Arc, time::Duration};

/// The sustained rate of updates to all nodes together.
const UPDATES_PER_SECOND: u32 = 1_000;
/// How often a server that is behind the node checks whether it has caught up.
const CATCH_UP_POLL: Duration = Duration::from_millis(250);

/// What the streams of all nodes share.
pub(super) struct Streams {
    feed: Arc<Feed>,
    pacer: Pacer,
    encoder: Encoder,
}

impl Streams {
    pub(super) fn start(server: &Server) -> Arc<Self> {
        Arc::new(Self { feed: Feed::start(server), pacer: Pacer::new(UPDATES_PER_SECOND), encoder: Encoder::default() })
    }
}

pub(super) async fn watch(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let WatchDesired { node_id: node, index, known, incremental } = decode(&body)?;
    authorize_node(&caller, &node)?;
    let (server, streams) = (ctx.server, ctx.desired);
    if server.consensus().status().is_removed {
        return Err(unavailable(REMOVED));
    }
    let (mut view, mut sent) = (server.view(), SentAllocs::new(known, index));
    // A restarted agent has no index to protect it from a lagging server, whose list would make it purge newer allocations.
    if index == 0 || sent.is_ahead_of(&view) {
        view = server.consensus().linearizable().await.map_err(unavailable)?;
        sent.rewind_to(&view);
    }
    if view.node(&node).is_none() {
        return Err((StatusCode::NOT_FOUND, format!("node {node:?} is not registered")));
    }
    let cluster = server.consensus().cluster().map(|id| [(rpc::CLUSTER_HEADER, id.to_string())]);
    let inbox = streams.feed.subscribe(node.clone());
    let stream = Stream { server, streams, inbox, node, sent, is_complete: false, incremental };
    let chunks = futures::stream::try_unfold(stream, |mut s| async move { Ok::<_, io::Error>(s.next().await?.map(|chunk| (chunk, s))) });
    Ok((cluster, Body::from_stream(with_keepalives(chunks))).into_response())
}

struct Stream {
    server: Server,
    streams: Arc<Streams>,
    inbox: Inbox,
    node: NodeId,
    sent: SentAllocs,
    /// Whether `sent` and `inbox` together cover all of the node's allocations.
    is_complete: bool,
    incremental: bool,
}

impl Stream {
    /// Returns the frames of the next update, or a keepalive. `None` ends the stream.
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let keepalive = tokio::time::sleep(Duration::from_millis(KEEPALIVE_MS));
        tokio::pin!(keepalive);
        // A removed server no longer learns of changes.
        if self.server.consensus().status().is_removed {
            return Ok(None);
        }
        let mut has_waited = false;
        while self.compare().await {
            if self.is_complete && self.sent.has_update() {
                if has_waited {
                    return self.streams.encoder.encode(&mut self.sent, self.incremental).map(Some);
                }
                self.streams.pacer.wait().await;
                // Turns are rare while the runtime is busy, so the nodes' responses cannot pile up in front of their heartbeats.
                drop(self.streams.pacer.turn().await);
                has_waited = true;
                continue;
            }
            tokio::select! {
                () = self.inbox.changed() => {}
                () = tokio::time::sleep(CATCH_UP_POLL), if !self.is_complete => {}
                () = &mut keepalive => return rpc::frame(&[]).map(Some).map_err(io::Error::other),
                () = self.server.stopping().cancelled() => break,
            }
        }
        Ok(None)
    }

    /// Brings `sent` up to date. Returns false if the node is revoked, and so must not receive any more.
    async fn compare(&mut self) -> bool {
        let (state, changed) = self.inbox.take();
        if state.is_agent_revoked(self.node.as_str()) {
            return false;
        }
        self.is_complete =
            self.is_complete && changed.is_some_and(|ids| self.sent.compare_some(&state, &self.node, ids, self.server.now()));
        drop(state);
        if self.is_complete || self.sent.is_ahead_of(&self.server.view()) {
            return true;
        }
        let _turn = self.streams.pacer.turn().await;
        // The feed skips entries without changes, so only the server's own state is certain to reach the node's index.
        let view = self.server.view();
        self.is_complete = self.sent.compare_all(&view, &self.node, self.server.now());
        !view.is_agent_revoked(self.node.as_str())
    }
}
