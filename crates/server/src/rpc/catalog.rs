//! Streams the service catalog to a node.

use super::{Failure, REMOVED, RpcCtx, decode, nodes::authorize_node, unavailable};
use crate::{agent_services, server::Server};
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::State as Shared,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{self, KEEPALIVE_MS, WatchCatalog};
use floe_model::{
    NodeId,
    service::feed::{CatalogFrame, Instance},
};
use floe_rpc::Caller;
use floe_state::{Table, Topic, service_feed::ServiceFeed};
use std::{collections::VecDeque, io, time::Duration};

pub(super) async fn watch(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let WatchCatalog { node_id, index, known } = decode(&body)?;
    authorize_node(&caller, &node_id)?;
    let server = ctx.server;
    if server.consensus().status().is_removed {
        return Err(unavailable(REMOVED));
    }
    let changes = server.consensus().subscribe(vec![Topic::Index]);
    let feed = ServiceFeed::new(node_id.clone(), known);
    let stream = Stream { server, changes, node: node_id, index, feed, agents: None, unsent: VecDeque::new() };
    let frames = futures::stream::try_unfold(stream, |mut s| async move { Ok::<_, io::Error>(s.next().await?.map(|frame| (frame, s))) });
    Ok(Body::from_stream(frames).into_response())
}

struct Stream {
    server: Server,
    changes: floe_consensus::Subscription,
    node: NodeId,
    /// The minimum state index to respond from.
    index: u64,
    feed: ServiceFeed,
    /// The agents that were last sent. They are compared after each keepalive, because watching every node would wake every stream.
    agents: Option<Vec<Instance>>,
    unsent: VecDeque<CatalogFrame>,
}

impl Stream {
    /// The next frame, or a keepalive. `None` ends the stream.
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let keepalive = tokio::time::sleep(Duration::from_millis(KEEPALIVE_MS));
        tokio::pin!(keepalive);
        loop {
            if self.unsent.is_empty() && !self.refill() {
                return Ok(None);
            }
            if let Some(frame) = self.unsent.pop_front() {
                return rpc::frame(&rmp_serde::to_vec_named(&frame).map_err(io::Error::other)?).map(Some).map_err(io::Error::other);
            }
            tokio::select! {
                changed = self.changes.changed() => if changed.is_err() { return Ok(None) },
                () = &mut keepalive => return rpc::frame(&[]).map(Some).map_err(io::Error::other),
                () = self.server.stopping().cancelled() => return Ok(None),
            }
        }
    }

    /// Queues the pending changes. Returns false if the node or this server was removed from the cluster.
    fn refill(&mut self) -> bool {
        let view = self.server.view();
        if view.is_agent_revoked(self.node.as_str()) || self.server.consensus().status().is_removed {
            return false;
        }
        // Send nothing while this server is still catching up, so that the node's catalog is not replaced with an older one.
        if view.index() >= self.index && view.node(&self.node).is_some() {
            self.changes.set_topics(vec![Topic::Table(Table::Services)]);
            self.unsent.extend(self.feed.next(&view));
            let agents = Some(agent_services::for_dns(&self.server, &view, &self.node));
            if agents != self.agents {
                self.agents.clone_from(&agents);
                let empty_update =
                    || CatalogFrame { version: Some(view.catalog_version()), index: view.index(), ..CatalogFrame::default() };
                let last = self.unsent.pop_back().unwrap_or_else(empty_update);
                self.unsent.push_back(CatalogFrame { agents, ..last });
            }
        }
        true
    }
}
