//! Server-to-server communication: the Raft transport over the RPC port, and address announcements.

use axum::body::Bytes;
use floe_api::rpc::{self, HereIsServer, Servers};
use floe_consensus::{Consensus, Delivery, Rpc, Server, ServerAddress, ServerId, Transport, TransportError, config::CALL_BYTES};
use floe_rpc::{CallError, Channels, Pipes, pipes::Verdict, read_body};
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
    own: Arc<str>,
}

impl Peers {
    /// Creates a client that sends over `channels` and advertises `own` as this server's RPC address.
    pub fn new(channels: Channels, own: &str) -> Self {
        Self { pipes: Pipes::new(channels.clone(), rpc::RAFT_CALLS, rpc::TARGET_HEADER), channels, own: own.into() }
    }

    /// This server's advertised RPC address.
    pub fn own_address(&self) -> &str {
        &self.own
    }

    /// Sends a message to a server and waits for the response headers.
    pub(crate) async fn post(
        &self,
        to: &Server,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        deadline: Duration,
    ) -> Result<Response<Incoming>, CallError> {
        let address = &to.address.rpc;
        let mut request = Request::post(self.channels.uri(address, path)).header(rpc::TARGET_HEADER, to.id.as_str());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let unusable = |e: hyper::http::Error| CallError::Connect { address: address.clone(), source: std::io::Error::other(e) };
        self.channels.call(address, request.body(Full::new(body)).map_err(unusable)?, deadline).await
    }

    async fn exchange(&self, to: Server, rpc: Rpc, body: Vec<u8>, deadline: Duration) -> Result<Vec<u8>, TransportError> {
        let fail = |reason: String, delivery| TransportError { target: to.id.clone(), reason, delivery };
        let unsent = |e: CallError| {
            let delivery = match &e {
                e if e.is_nobody_there() => Delivery::Absent,
                e if e.is_certainly_unsent() => Delivery::Refused,
                _ => Delivery::Unknown,
            };
            fail(e.to_string(), delivery)
        };
        let (verdict, answer) = match self.pipes.call(&to.address.rpc, to.id.as_str(), rpc.name(), &body, deadline).await {
            Some(answer) => answer.map(|answer| (answer.verdict, answer.body)).map_err(unsent)?,
            None => {
                let path = format!("{}{}", rpc::RAFT, rpc.name());
                let response = self.post(&to, &path, &[], body.into(), deadline).await.map_err(unsent)?;
                let verdict = match response.status() {
                    status if status.is_success() => Verdict::Done,
                    StatusCode::MISDIRECTED_REQUEST => Verdict::Refused,
                    _ => Verdict::Failed,
                };
                let answer = read_body(response.into_body(), CALL_BYTES, deadline).await;
                (verdict, answer.map_err(|e| fail(format!("read the response of {}: {e}", to.address.rpc), Delivery::Unknown))?)
            }
        };
        let delivery = match verdict {
            Verdict::Done => return Ok(answer.into()),
            Verdict::Refused => Delivery::Refused,
            Verdict::Failed => Delivery::Unknown,
        };
        Err(fail(format!("{} refused: {}", to.address.rpc, String::from_utf8_lossy(&answer)), delivery))
    }
}

impl Transport for Peers {
    fn call<'a>(
        &'a self,
        target: &'a ServerId,
        address: &'a ServerAddress,
        rpc: Rpc,
        body: Vec<u8>,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Vec<u8>, TransportError>> {
        Box::pin(self.exchange(Server { id: target.clone(), address: address.clone() }, rpc, body, deadline))
    }

    fn trouble(&self) -> Option<String> {
        self.channels.lag().map(|lag| format!("But {lag}"))
    }
}

/// Announcement interval until this server is a member.
const TELL_SOON: Duration = Duration::from_millis(500);
/// Announcement interval afterwards. It bounds how long it takes to find a server whose address has changed.
const TELL_AGAIN: Duration = Duration::from_secs(10);
/// How long a refusal must persist before it is logged.
const REFUSED_FOR: Duration = Duration::from_secs(3);
/// Timeout for an announcement. A new member may have to wait for a leader.
const TELL_DEADLINE: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: usize = 64 << 10;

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
    // The peers that reported this server as removed. Only they can revoke that: peers removed along with it may still consider it a
    // member.
    let mut gone: BTreeSet<String> = BTreeSet::new();
    let mut said = String::new();
    let mut refused: Option<(String, Instant)> = None;
    loop {
        let here = here(&consensus, &peers, &name);
        let mut targets = configured.borrow_and_update().clone();
        targets.extend(consensus.members().into_iter().map(|m| m.address.rpc));
        targets.sort();
        targets.dedup();
        targets.retain(|target| *target != here.rpc);
        let told = futures::future::join_all(targets.iter().map(|target| tell(&consensus, &peers, target, &here)));
        let Some(told) = stop.run_until_cancelled(told).await else { return };
        heed(&consensus, &mut gone, &targets, &told);
        refused = told.iter().find_map(Told::refusal).map(|why| match refused.take() {
            Some((same, since)) if same == *why => (same, since),
            _ => (why.clone(), Instant::now()),
        });
        // Servers that bootstrap together are briefly in different clusters. Also, repeating the message every half second would flood the
        // log.
        if let Some((why, _)) = refused.as_ref().filter(|(why, since)| *why != said && since.elapsed() >= REFUSED_FOR) {
            tracing::warn!("cannot join another server: {why}");
            said.clone_from(why);
        }
        let own = consensus.id();
        let is_known = consensus.members().iter().any(|m| m.id == *own && m.address.rpc == here.rpc);
        if consensus.status().is_removed && !was_removed {
            tracing::warn!(
                id = %own,
                "this server was removed from the cluster; to rejoin under a new ID, stop the agent and run `floe operator reset -data-dir DIR`; \
                 or add it back with its current state (floe operator raft add-peer)"
            );
        }
        was_removed = consensus.status().is_removed;
        let pause = if was_removed || (is_known && (told.is_empty() || told.contains(&Told::Known))) { TELL_AGAIN } else { TELL_SOON };
        let changed = async {
            // Without a sender, the addresses never change again.
            if configured.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        if stop.run_until_cancelled(tokio::time::timeout(pause, changed)).await.is_none() {
            return;
        }
    }
}

/// Builds this server's announcement.
pub(crate) fn here(consensus: &Consensus, peers: &Peers, name: &str) -> HereIsServer {
    let cluster = consensus.cluster().map(ToString::to_string).unwrap_or_default();
    HereIsServer { name: name.to_owned(), rpc: peers.own_address().to_owned(), version: CLUSTER_VERSION, cluster }
}

/// The outcome of an announcement to one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Told {
    /// The peer knows this server as a member.
    Known,
    /// The peer does not know it as a member yet, or was unreachable.
    NotYet,
    /// The peer refused.
    Refused(String),
    /// The peer refused permanently.
    Gone(String),
}

impl Told {
    fn refusal(&self) -> Option<&String> {
        match self {
            Told::Refused(why) | Told::Gone(why) => Some(why),
            Told::Known | Told::NotYet => None,
        }
    }
}

/// Withdraws from Raft when a peer reports this server as removed, and resumes when such a peer knows it as a member again.
fn heed(consensus: &Consensus, gone: &mut BTreeSet<String>, targets: &[String], told: &[Told]) {
    let of = |wanted: fn(&Told) -> bool| targets.iter().zip(told).filter(move |(_, told)| wanted(told)).map(|(target, _)| target);
    let say_gone: Vec<String> = of(|told| matches!(told, Told::Gone(_))).cloned().collect();
    if !say_gone.is_empty() {
        consensus.retire();
        gone.extend(say_gone);
    } else if of(|told| *told == Told::Known).any(|target| gone.contains(target)) {
        consensus.reinstate();
        gone.clear();
    }
}

/// Announces this server to one peer.
async fn tell(consensus: &Consensus, peers: &Peers, target: &str, here: &HereIsServer) -> Told {
    match exchange_addresses(peers, target, here).await {
        Ok(answer) => {
            let address = ServerAddress { name: answer.own.name, rpc: answer.own.rpc, version: answer.own.version };
            consensus.learn_address(ServerId::from(answer.id), address);
            if answer.is_member { Told::Known } else { Told::NotYet }
        }
        Err(NotTold::Refused(why)) => Told::Refused(why),
        Err(NotTold::Gone(why)) => Told::Gone(why),
        Err(NotTold::Unreached(why)) => {
            tracing::debug!(server = target, why, "failed to announce this server's address to a peer");
            Told::NotYet
        }
    }
}

/// A failed announcement.
enum NotTold {
    Unreached(String),
    Refused(String),
    /// A permanent refusal.
    Gone(String),
}

async fn exchange_addresses(peers: &Peers, target: &str, here: &HereIsServer) -> Result<Servers, NotTold> {
    let unreached = |why: String| NotTold::Unreached(why);
    let body = rmp_serde::to_vec_named(here).map_err(|e| unreached(e.to_string()))?;
    let request =
        Request::post(peers.channels.uri(target, rpc::SERVER)).body(Full::new(Bytes::from(body))).map_err(|e| unreached(e.to_string()))?;
    let response = peers.channels.call(target, request, TELL_DEADLINE).await.map_err(|e| match e.is_distrust() {
        // Only an operator can fix this.
        true => NotTold::Refused(e.to_string()),
        false => unreached(e.to_string()),
    })?;
    let status = response.status();
    let body = read_body(response.into_body(), MAX_ANSWER_BYTES, TELL_DEADLINE).await.map_err(|e| unreached(e.to_string()))?;
    if !status.is_success() {
        let why = String::from_utf8_lossy(&body).into_owned();
        return Err(if status == StatusCode::GONE { NotTold::Gone(why) } else { NotTold::Refused(why) });
    }
    floe_model::msgpack::from_slice(&body).map_err(|e| unreached(e.to_string()))
}
