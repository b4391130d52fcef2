//! Server-to-server communication: the Raft transport over the RPC port, and address announcements.

use axum::body::Bytes;
use floe_api::rpc::{self, HereIsServer, Servers};
use floe_consensus::{Consensus, Delivery, Rpc, Server, ServerAddress, ServerId, Transport, TransportError, config::MAX_CALL_BYTES};
use floe_rpc::{CallError, Channels, Pipes, pipes::Outcome, read_body};
use floe_state::command::CLUSTER_VERSION;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::{Request, Response, StatusCode, body::Incoming};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

/// RPC client for the other servers. Clones share connections.
#[derive(Clone)]
pub struct Peers {
    channels: Channels,
    /// Carries Raft RPCs.
    pipes: Pipes,
    own_address: Arc<str>,
}

impl Peers {
    /// Creates a client that sends over `channels` and advertises `own` as this server's RPC address.
    pub fn new(channels: Channels, own_address: &str) -> Self {
        Self { pipes: Pipes::new(channels.clone(), rpc::RAFT_CALLS, rpc::TARGET_HEADER), channels, own_address: own_address.into() }
    }

    /// This server's advertised RPC address.
    pub fn own_address(&self) -> &str {
        &self.own_address
    }

    /// Sends a message to a server and waits for the response headers.
    pub(crate) async fn post(
        &self,
        to: &Server,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        timeout: Duration,
    ) -> Result<Response<Incoming>, CallError> {
        let address = &to.address.rpc;
        let mut request = Request::post(self.channels.uri(address, path)).header(rpc::TARGET_HEADER, to.id.as_str());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let unusable = |e: hyper::http::Error| CallError::Connect { address: address.clone(), source: std::io::Error::other(e) };
        self.channels.call(address, request.body(Full::new(body)).map_err(unusable)?, timeout).await
    }

    async fn exchange(&self, to: Server, rpc: Rpc, body: Vec<u8>, timeout: Duration) -> Result<Vec<u8>, TransportError> {
        let fail = |reason: String, delivery| TransportError { target: to.id.clone(), reason, delivery };
        let call_failed = |e: CallError| {
            let delivery = match &e {
                e if e.is_connection_refused() => Delivery::Absent,
                e if e.is_certainly_unsent() => Delivery::Refused,
                _ => Delivery::Unknown,
            };
            fail(e.to_string(), delivery)
        };
        let (outcome, reply) = match self.pipes.call(&to.address.rpc, to.id.as_str(), rpc.name(), &body, timeout).await {
            Some(reply) => reply.map(|reply| (reply.outcome, reply.body)).map_err(call_failed)?,
            None => {
                let path = format!("{}{}", rpc::RAFT, rpc.name());
                let response = self.post(&to, &path, &[], body.into(), timeout).await.map_err(call_failed)?;
                let outcome = match response.status() {
                    status if status.is_success() => Outcome::Done,
                    StatusCode::MISDIRECTED_REQUEST => Outcome::Refused,
                    _ => Outcome::Failed,
                };
                let reply = read_body(response.into_body(), MAX_CALL_BYTES, timeout).await;
                (outcome, reply.map_err(|e| fail(format!("read the response of {}: {e}", to.address.rpc), Delivery::Unknown))?)
            }
        };
        let delivery = match outcome {
            Outcome::Done => return Ok(reply.into()),
            Outcome::Refused => Delivery::Refused,
            Outcome::Failed => Delivery::Unknown,
        };
        Err(fail(format!("{} refused: {}", to.address.rpc, String::from_utf8_lossy(&reply)), delivery))
    }
}

impl Transport for Peers {
    fn call<'a>(
        &'a self,
        target: &'a ServerId,
        address: &'a ServerAddress,
        rpc: Rpc,
        body: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, TransportError>> {
        Box::pin(self.exchange(Server { id: target.clone(), address: address.clone() }, rpc, body, timeout))
    }

    fn diagnosis(&self) -> Option<String> {
        self.channels.clock_lag().map(|lag| format!("But {lag}"))
    }
}

/// Announcement interval until this server is a member.
const JOIN_INTERVAL: Duration = Duration::from_millis(500);
/// Announcement interval afterwards. It bounds how long it takes to find a server whose address has changed.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a refusal must persist before it is logged.
const REFUSAL_LOG_DELAY: Duration = Duration::from_secs(3);
/// Timeout for an announcement. A new member may have to wait for a leader.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// The announcer task: sends this server's address to the other servers, and learns theirs. Until this server is a member, each
/// announcement is also a request to join.
///
/// `configured` holds the addresses from the configuration, which may change. If every server has moved, only those are correct.
pub async fn announce(
    consensus: Consensus,
    peers: Peers,
    name: String,
    mut configured: watch::Receiver<Vec<String>>,
    stop: CancellationToken,
) {
    let mut was_removed = false;
    // The peers that reported this server as removed. Only they can reinstate it, because peers that were removed along with it may still
    // consider it a member.
    let mut removed_by: BTreeSet<String> = BTreeSet::new();
    let mut last_logged = String::new();
    let mut refused: Option<(String, Instant)> = None;
    loop {
        let announcement = announcement(&consensus, &peers, &name);
        let mut targets = configured.borrow_and_update().clone();
        targets.extend(consensus.members().into_iter().map(|m| m.address.rpc));
        targets.sort();
        targets.dedup();
        targets.retain(|target| *target != announcement.rpc);
        let outcomes = futures::future::join_all(targets.iter().map(|target| announce_to(&consensus, &peers, target, &announcement)));
        let Some(outcomes) = stop.run_until_cancelled(outcomes).await else { return };
        track_removal(&consensus, &mut removed_by, &targets, &outcomes);
        refused = outcomes.iter().find_map(AnnounceOutcome::refusal).map(|reason| match refused.take() {
            Some((same, since)) if same == *reason => (same, since),
            _ => (reason.clone(), Instant::now()),
        });
        // Log a refusal only once it has persisted, because servers that bootstrap together are briefly in different clusters. Log it only
        // once, because repeating it every half second would flood the log.
        if let Some((reason, _)) = refused.as_ref().filter(|(reason, since)| *reason != last_logged && since.elapsed() >= REFUSAL_LOG_DELAY)
        {
            tracing::warn!("cannot join another server: {reason}");
            last_logged.clone_from(reason);
        }
        let own = consensus.id();
        let is_member = consensus.members().iter().any(|m| m.id == *own && m.address.rpc == announcement.rpc);
        if consensus.status().is_removed && !was_removed {
            tracing::warn!(
                id = %own,
                "this server was removed from the cluster; to rejoin under a new ID, stop the agent and run `floe operator reset -data-dir DIR`; \
                 or add it back with its current state (floe operator raft add-peer)"
            );
        }
        was_removed = consensus.status().is_removed;
        let interval = if was_removed || (is_member && (outcomes.is_empty() || outcomes.contains(&AnnounceOutcome::Member))) {
            ANNOUNCE_INTERVAL
        } else {
            JOIN_INTERVAL
        };
        let changed = async {
            // Without a sender, the addresses never change again.
            if configured.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        if stop.run_until_cancelled(tokio::time::timeout(interval, changed)).await.is_none() {
            return;
        }
    }
}

/// Builds this server's announcement.
pub(crate) fn announcement(consensus: &Consensus, peers: &Peers, name: &str) -> HereIsServer {
    let cluster = consensus.cluster().map(ToString::to_string).unwrap_or_default();
    HereIsServer { name: name.to_owned(), rpc: peers.own_address().to_owned(), version: CLUSTER_VERSION, cluster }
}

/// The outcome of an announcement to one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
enum AnnounceOutcome {
    /// The peer knows this server as a member.
    Member,
    /// The peer does not know it as a member yet, or was unreachable.
    Pending,
    /// The peer refused.
    Refused(String),
    /// The peer reports this server as removed from the cluster.
    Removed(String),
}

impl AnnounceOutcome {
    fn refusal(&self) -> Option<&String> {
        match self {
            AnnounceOutcome::Refused(reason) | AnnounceOutcome::Removed(reason) => Some(reason),
            AnnounceOutcome::Member | AnnounceOutcome::Pending => None,
        }
    }
}

/// Withdraws from Raft when a peer reports this server as removed, and resumes when such a peer knows it as a member again.
fn track_removal(consensus: &Consensus, removed_by: &mut BTreeSet<String>, targets: &[String], outcome: &[AnnounceOutcome]) {
    let peers_with = |matches: fn(&AnnounceOutcome) -> bool| {
        targets.iter().zip(outcome).filter(move |(_, outcome)| matches(outcome)).map(|(target, _)| target)
    };
    let reporters: Vec<String> = peers_with(|outcome| matches!(outcome, AnnounceOutcome::Removed(_))).cloned().collect();
    if !reporters.is_empty() {
        consensus.suspend_as_removed();
        removed_by.extend(reporters);
    } else if peers_with(|outcome| *outcome == AnnounceOutcome::Member).any(|target| removed_by.contains(target)) {
        consensus.resume_as_member();
        removed_by.clear();
    }
}

/// Announces this server to one peer.
async fn announce_to(consensus: &Consensus, peers: &Peers, target: &str, announcement: &HereIsServer) -> AnnounceOutcome {
    match exchange_addresses(peers, target, announcement).await {
        Ok(response) => {
            let address = ServerAddress { name: response.own.name, rpc: response.own.rpc, version: response.own.version };
            consensus.learn_address(ServerId::from(response.id), address);
            if response.is_member { AnnounceOutcome::Member } else { AnnounceOutcome::Pending }
        }
        Err(AnnounceError::Refused(why)) => AnnounceOutcome::Refused(why),
        Err(AnnounceError::Removed(why)) => AnnounceOutcome::Removed(why),
        Err(AnnounceError::Unreachable(why)) => {
            tracing::debug!(server = target, why, "failed to announce this server's address to a peer");
            AnnounceOutcome::Pending
        }
    }
}

/// A failed announcement.
enum AnnounceError {
    Unreachable(String),
    Refused(String),
    /// The peer reports this server as removed from the cluster.
    Removed(String),
}

async fn exchange_addresses(peers: &Peers, target: &str, announcement: &HereIsServer) -> Result<Servers, AnnounceError> {
    let unreachable = |reason: String| AnnounceError::Unreachable(reason);
    let body = floe_model::msgpack::to_vec(announcement).map_err(|e| unreachable(e.to_string()))?;
    let request = Request::post(peers.channels.uri(target, rpc::SERVER))
        .body(Full::new(Bytes::from(body)))
        .map_err(|e| unreachable(e.to_string()))?;
    let response = peers.channels.call(target, request, ANNOUNCE_TIMEOUT).await.map_err(|e| match e.is_untrusted_peer() {
        // Report an untrusted peer as a refusal, because only an operator can fix it.
        true => AnnounceError::Refused(e.to_string()),
        false => unreachable(e.to_string()),
    })?;
    let status = response.status();
    let body = read_body(response.into_body(), MAX_RESPONSE_BYTES, ANNOUNCE_TIMEOUT).await.map_err(|e| unreachable(e.to_string()))?;
    if !status.is_success() {
        let reason = String::from_utf8_lossy(&body).into_owned();
        return Err(if status == StatusCode::GONE { AnnounceError::Removed(reason) } else { AnnounceError::Refused(reason) });
    }
    floe_model::msgpack::from_slice(&body).map_err(|e| unreachable(e.to_string()))
}
