//! Streams the service catalog to a node.

use super::{
    Failure, REMOVED, RpcCtx, decode,
    network_policy::SharedPolicy,
    nodes::authorize_node,
    pace::{Pacer, with_keepalives},
    unavailable,
};
use crate::core::{Server, agent_services};
use axum::{
    Extension,
    body::{Body, Bytes},
    extract::State as Shared,
    response::{IntoResponse, Response},
};
use floe_api::rpc::{self, KEEPALIVE_MS, WatchCatalog};
use floe_model::{
    NodeId,
    network_policy::Policy,
    service::feed::{CatalogFrame, Instance},
};
use floe_rpc::Caller;
use floe_state::{State, Table, Topic, service_feed::ServiceFeed};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

/// The sustained rate of updates to all nodes together. At this rate, 5,000 nodes learn of a withdrawal well within its timeout.
const UPDATES_PER_SECOND: u32 = 2_500;
/// How long the list of agents is reused while no node changes. Changes of the Raft membership show after it.
const AGENTS_TTL: Duration = Duration::from_millis(250);

/// What the streams of all nodes share.
pub(super) struct Streams {
    pacer: Pacer,
    agents: Mutex<Agents>,
    policy: Arc<SharedPolicy>,
}

#[derive(Default)]
struct Agents {
    list: Arc<Vec<Instance>>,
    /// The index of the node table that `list` reflects, and when it was built.
    built: Option<(u64, Instant)>,
}

impl Streams {
    pub(super) fn start(server: &Server) -> Arc<Self> {
        Arc::new(Self { pacer: Pacer::new(UPDATES_PER_SECOND), agents: Mutex::default(), policy: SharedPolicy::start(server) })
    }

    /// The agents that all nodes list. The pointer changes only with the content.
    fn agents(&self, server: &Server, view: &State) -> Arc<Vec<Instance>> {
        let (mut agents, index) = (self.agents.lock(), view.table_index(Table::Nodes));
        if agents.built.is_none_or(|(built, at)| built < index || at.elapsed() > AGENTS_TTL) {
            let list = agent_services::for_dns(server, view);
            if *agents.list != list {
                agents.list = Arc::new(list);
            }
            agents.built = Some((index, Instant::now()));
        }
        agents.list.clone()
    }
}

pub(super) async fn watch(Shared(ctx): Shared<RpcCtx>, Extension(caller): Extension<Caller>, body: Bytes) -> Result<Response, Failure> {
    let WatchCatalog { node_id, index, known } = decode(&body)?;
    authorize_node(&caller, &node_id)?;
    let server = ctx.server;
    if server.consensus().status().is_removed {
        return Err(unavailable(REMOVED));
    }
    let changes = server.consensus().subscribe(vec![Topic::Index]);
    let feed = ServiceFeed::new(node_id.clone(), known);
    let (policy, streams, unsent) = (ctx.catalog.policy.subscribe(), ctx.catalog, VecDeque::new());
    let stream = Stream { server, streams, changes, node: node_id, index, feed, agents: None, policy, sent_policy: None, unsent };
    let frames = futures::stream::try_unfold(stream, |mut s| async move { Ok::<_, io::Error>(s.next().await?.map(|frame| (frame, s))) });
    Ok(Body::from_stream(with_keepalives(frames)).into_response())
}

struct Stream {
    server: Server,
    streams: Arc<Streams>,
    changes: floe_consensus::Subscription,
    node: NodeId,
    /// The minimum state index to respond from.
    index: u64,
    feed: ServiceFeed,
    /// The agents that were last sent. They are compared after each keepalive, because watching every node would wake every stream.
    agents: Option<(Arc<Vec<Instance>>, Option<Instance>)>,
    policy: tokio::sync::watch::Receiver<Policy>,
    sent_policy: Option<Policy>,
    unsent: VecDeque<CatalogFrame>,
}

impl Stream {
    /// The next frame, or a keepalive. `None` ends the stream.
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let keepalive = tokio::time::sleep(Duration::from_millis(KEEPALIVE_MS));
        tokio::pin!(keepalive);
        let streams = self.streams.clone();
        let mut has_work = self.agents.is_none();
        loop {
            let turn = if has_work { streams.pacer.turn().await } else { None };
            if self.unsent.is_empty() && !self.refill() {
                return Ok(None);
            }
            if let Some(frame) = self.unsent.pop_front() {
                return rpc::frame(&floe_model::msgpack::to_vec(&frame).map_err(io::Error::other)?).map(Some).map_err(io::Error::other);
            }
            drop(turn);
            tokio::select! {
                changed = self.changes.changed() => if changed.is_err() { return Ok(None) },
                _ = self.policy.changed() => {}
                () = &mut keepalive => return rpc::frame(&[]).map(Some).map_err(io::Error::other),
                () = self.server.stopping().cancelled() => return Ok(None),
            }
            streams.pacer.wait().await;
            has_work = true;
        }
    }

    /// Queues the pending changes. Returns false if the node or this server was removed from the cluster.
    fn refill(&mut self) -> bool {
        let view = self.server.view();
        if view.is_agent_revoked(self.node.as_str()) || self.server.consensus().status().is_removed {
            return false;
        }
        // Send nothing while this server is still catching up, so that the node's catalog is not replaced with an older one.
        if let Some(node) = view.node(&self.node).filter(|_| view.index() >= self.index) {
            self.changes.set_topics(vec![Topic::Table(Table::Services)]);
            let empty_update = || CatalogFrame { version: Some(view.catalog_version()), index: view.index(), ..CatalogFrame::default() };
            self.streams.policy.refresh(&self.server, &view);
            let policy = self.policy.borrow_and_update().clone();
            let updates = policy.updates_since(self.sent_policy.replace(policy.clone()).as_ref()).into_iter();
            self.unsent.extend(updates.map(|update| CatalogFrame { policy: Some(Box::new(update)), ..CatalogFrame::default() }));
            self.unsent.extend(self.feed.next(&view));
            if self.unsent.back().is_some_and(|last| last.version.is_none()) {
                self.unsent.push_back(empty_update());
            }
            let (shared, own) = (self.streams.agents(&self.server, &view), agent_services::for_own_dns(node));
            if self.agents.as_ref().is_none_or(|sent| !Arc::ptr_eq(&sent.0, &shared) || sent.1 != own) {
                let agents = Some(shared.iter().chain(&own).cloned().collect());
                self.agents = Some((shared, own));
                let last = self.unsent.pop_back().unwrap_or_else(empty_update);
                self.unsent.push_back(CatalogFrame { agents, ..last });
            }
        }
        true
    }
}
