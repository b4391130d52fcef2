//! Requests to another region. A request moves on to the next server only if it certainly was not sent, or if it is a blocking query
//! that a stopping server ended.

use super::{
    Federation, LinkError,
    protocol::{self, MAX_MESSAGE_BYTES, REFUSED_HEADER, VERSION, VERSION_HEADER},
};
use axum::{
    body::Bytes,
    http::{HeaderValue, Method, Request, Response, StatusCode},
};
use floe_api::{
    Query,
    regions::{RegionServer, RegionStatus},
};
use floe_model::Timestamp;
use floe_pki::{Credentials, Fingerprint, PeerError};
use floe_rpc::{CallError, Channels, StreamedBody, read_body};
use floe_state::regions::{RegionLink, ServerEndpoint};
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

/// The maximum size of the response to a [`Federation::call`].
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// How long the body of that response may take.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// The connections to a linked region, and its health.
pub(crate) struct Remote {
    /// Tells the link from an earlier one with the same name.
    pub(crate) create_index: u64,
    open: watch::Receiver<()>,
    pool: Mutex<Option<Pool>>,
    pub(super) health: watch::Sender<Health>,
    /// Starts the next probe at once.
    pub(super) probe_now: Notify,
}

/// Connections that were opened with one local certificate and one set of remote CAs.
struct Pool {
    certificate: (Fingerprint, Timestamp),
    cas: Vec<Vec<u8>>,
    channels: Channels,
}

/// The results of the probes.
#[derive(Clone, Default)]
pub(super) struct Health {
    /// The addresses that responded, each with whether that server knew a leader.
    pub(super) responding: BTreeMap<String, bool>,
    /// The leader's ID.
    pub(super) leader: String,
    pub(super) last_contact: Option<Timestamp>,
    /// Set while no address responds.
    pub(super) error: Option<String>,
}

impl Remote {
    pub(super) fn new(link: &RegionLink, open: watch::Receiver<()>) -> Self {
        Self { create_index: link.create_index, open, pool: Mutex::default(), health: watch::Sender::default(), probe_now: Notify::new() }
    }

    /// The connections. They are replaced after a certificate renewal, because the other region closes those of an outdated certificate.
    pub(super) fn channels(&self, link: &RegionLink, credentials: &Credentials) -> Result<Channels, String> {
        let (certificate, mut pool) = ((credentials.issuer(), credentials.validity().not_after), self.pool.lock());
        if let Some(pool) = pool.as_ref().filter(|pool| pool.certificate == certificate && pool.cas == link.cas) {
            return Ok(pool.channels.clone());
        }
        let channels = Channels::for_region(credentials.federation_client_config(Some(protocol::trust(&link.cas)?)), self.open.clone());
        *pool = Some(Pool { certificate, cas: link.cas.clone(), channels: channels.clone() });
        Ok(channels)
    }

    /// Moves an address behind those that respond, until its next successful probe.
    pub(super) fn note_failure(&self, address: &str) {
        self.health.send_if_modified(|health| health.responding.remove(address).is_some());
    }

    pub(super) fn status(&self, link: &RegionLink) -> RegionStatus {
        let health = self.health.borrow();
        let main = link.servers.iter().find(|server| server.id == health.leader).or(link.servers.first());
        let server = |server: &ServerEndpoint| RegionServer {
            id: server.id.clone(),
            name: server.name.clone(),
            datacenter: server.datacenter.clone(),
            address: server.address.clone(),
            rpc_address: server.rpc_address.clone(),
            version: server.version.clone(),
            leader: server.id == health.leader,
            healthy: health.responding.contains_key(&server.address),
        };
        RegionStatus {
            name: link.name.clone(),
            linked: true,
            reachable: health.last_contact.is_some() && health.error.is_none(),
            last_contact: health.last_contact,
            error: health.error.clone().unwrap_or_default(),
            version: main.map(|server| server.version.clone()).unwrap_or_default(),
            authoritative_region: main.map(|server| server.authoritative_region.clone()).unwrap_or_default(),
            declared_by: Vec::new(),
            servers: link.servers.iter().map(server).collect(),
        }
    }
}

impl Health {
    /// Puts responding servers first: the leader, which saves a hop, and then those that know it.
    fn sort(&self, addresses: &mut [String], link: &RegionLink) {
        let leader = link.servers.iter().find(|server| server.id == self.leader).map(|server| &server.address);
        addresses.sort_by_key(|address| std::cmp::Reverse((self.responding.get(address).copied(), Some(address) == leader)));
    }
}

/// A request body that can be offered to several servers.
enum Payload {
    Buffered(Bytes),
    /// Taken by the first connection that reads from it.
    Streamed(Arc<Mutex<Option<StreamedBody>>>),
}

impl Federation {
    /// Sends a request, whose URI is a path and a query, and waits at most `timeout` for the response to start. Fails at once if the region
    /// is known to be down.
    pub(crate) async fn send(&self, region: &str, request: Request<Bytes>, timeout: Duration) -> Result<Response<Incoming>, LinkError> {
        let (head, body) = request.into_parts();
        self.send_to_any(region, Request::from_parts(head, ()), Payload::Buffered(body), timeout).await
    }

    /// Like [`Federation::send`], with a body that keeps streaming after the response has started.
    pub(crate) async fn stream(
        &self,
        region: &str,
        request: Request<StreamedBody>,
        timeout: Duration,
    ) -> Result<Response<Incoming>, LinkError> {
        let (head, body) = request.into_parts();
        self.send_to_any(region, Request::from_parts(head, ()), Payload::Streamed(Arc::new(Mutex::new(Some(body)))), timeout).await
    }

    /// Calls a path under `/federation/`.
    pub(crate) async fn call<Q: Serialize, R: DeserializeOwned>(
        &self,
        region: &str,
        path: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<R, LinkError> {
        let (head, body) = message(region, path, request)?;
        let response = self.send_to_any(region, head, Payload::Buffered(body), timeout).await?;
        read_message(region, response, MAX_RESPONSE_BYTES, BODY_TIMEOUT).await
    }

    /// The addresses that the region has announced, and those in the configuration.
    pub(super) fn addresses(&self, link: &RegionLink) -> Vec<String> {
        let mut addresses: Vec<String> = link.servers.iter().map(|server| server.address.clone()).collect();
        addresses.extend(self.peers.borrow().get(&link.name).into_iter().flat_map(|peer| peer.addresses.clone()));
        addresses.sort();
        addresses.dedup();
        addresses
    }

    async fn send_to_any(
        &self,
        region: &str,
        mut head: Request<()>,
        body: Payload,
        timeout: Duration,
    ) -> Result<Response<Incoming>, LinkError> {
        let link = self.consensus.view().region_link(region).cloned().ok_or_else(|| LinkError::Unknown { region: region.to_owned() })?;
        let (remote, mut addresses, started) = (self.remote(&link), self.addresses(&link), Instant::now());
        let channels = self.credentials().and_then(|credentials| remote.channels(&link, credentials)).map_err(|e| unsent(region, e))?;
        remote.health.borrow().sort(&mut addresses, &link);
        let mut last = Err(unsent(region, NO_ADDRESS.to_owned()));
        let (uri, is_read) = (head.uri().clone(), head.method() == Method::GET && matches!(body, Payload::Buffered(_)));
        for address in &addresses {
            let down = remote.health.borrow().error.clone();
            if let Some(reason) = down {
                return Err(unsent(region, reason));
            }
            let Some(remaining) = timeout.checked_sub(started.elapsed()) else { break };
            match (Target { region, channels: &channels, address }).send(head.clone(), &body, remaining).await {
                Err(error @ LinkError::Unsent { .. }) => last = last.or(Err(error)),
                Ok(response) if is_read && response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                    let Some(Ok(rest)) = shorten_wait(&uri.to_string(), started.elapsed()).map(|uri| uri.parse()) else {
                        return Ok(response);
                    };
                    *head.uri_mut() = rest;
                    last = Ok(response);
                }
                result => return result,
            }
            remote.note_failure(address);
        }
        last
    }
}

const NO_ADDRESS: &str = "none of its addresses is known";

/// One server of a region.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) region: &'a str,
    pub(super) channels: &'a Channels,
    pub(super) address: &'a str,
}

impl Target<'_> {
    /// Sends one of the small messages of [`protocol`].
    pub(super) async fn call<R: DeserializeOwned>(self, path: &str, request: &impl Serialize, timeout: Duration) -> Result<R, LinkError> {
        let (head, body) = message(self.region, path, request)?;
        let response = self.send(head, &Payload::Buffered(body), timeout).await?;
        read_message(self.region, response, MAX_MESSAGE_BYTES, timeout).await
    }

    async fn send(self, mut head: Request<()>, body: &Payload, timeout: Duration) -> Result<Response<Incoming>, LinkError> {
        let Target { region, channels, address } = self;
        let uri = channels.uri(address, head.uri().path_and_query().map_or("/", |path| path.as_str()));
        *head.uri_mut() = uri.parse().map_err(|error| unsent(region, format!("address {address}: {error}")))?;
        head.headers_mut().insert(VERSION_HEADER, HeaderValue::from_static(VERSION));
        let sent = match body {
            Payload::Buffered(bytes) => channels.call(address, head.map(|()| Full::new(bytes.clone())), timeout).await,
            Payload::Streamed(slot) => channels.stream(address, head.map(|()| take_on_read(slot.clone())), timeout).await,
        };
        match sent {
            Ok(response) if response.headers().contains_key(REFUSED_HEADER) => Err(refusal(region, response, timeout).await),
            Ok(response) => Ok(response),
            Err(error) if error.is_certainly_unsent() => Err(unsent(region, describe(&error))),
            Err(error) => Err(LinkError::Unanswered { region: region.to_owned(), reason: error.to_string() }),
        }
    }
}

fn take_on_read(slot: Arc<Mutex<Option<StreamedBody>>>) -> StreamedBody {
    let bodies = stream::iter(std::iter::from_fn(move || slot.lock().take()));
    StreamBody::new(bodies.flat_map(BodyStream::new)).boxed_unsync()
}

/// Describes a failed call. The usual advice for a rejected certificate is meant for the agents of one cluster.
fn describe(error: &CallError) -> String {
    let CallError::Connect { address, source } = error else { return error.to_string() };
    match source.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(PeerError::WrongCluster { .. } | PeerError::UnknownCa { .. }) => format!(
            "the server at {address} has no certificate from the region's CA; if its cluster or CA was replaced, leave the region and join it \
             again"
        ),
        _ => error.to_string(),
    }
}

fn unsent(region: &str, reason: String) -> LinkError {
    LinkError::Unsent { region: region.to_owned(), reason }
}

fn message(region: &str, path: &str, request: &impl Serialize) -> Result<(Request<()>, Bytes), LinkError> {
    let head = Request::post(path).body(()).map_err(|error| unsent(region, error.to_string()))?;
    Ok((head, protocol::encode(request).map_err(|reason| unsent(region, reason))?))
}

async fn read_message<R: DeserializeOwned>(
    region: &str,
    response: Response<Incoming>,
    limit: usize,
    timeout: Duration,
) -> Result<R, LinkError> {
    if !response.status().is_success() {
        return Err(refusal(region, response, timeout).await);
    }
    let body = read_body(response.into_body(), limit, timeout).await.map_err(|error| format!("read its response: {error}"));
    body.and_then(|body| protocol::decode(&body)).map_err(|reason| LinkError::Unanswered { region: region.to_owned(), reason })
}

async fn refusal(region: &str, response: Response<Incoming>, timeout: Duration) -> LinkError {
    let status = response.status();
    let reason = match read_body(response.into_body(), MAX_MESSAGE_BYTES, timeout.min(BODY_TIMEOUT)).await {
        Ok(text) => protocol::printable(&String::from_utf8_lossy(&text)),
        Err(error) => format!("status {status}: {error}"),
    };
    LinkError::Refused { region: region.to_owned(), reason }
}

impl LinkError {
    /// The cause, for a text that names the region itself.
    pub(super) fn into_reason(self) -> String {
        match self {
            LinkError::Unsent { reason, .. } | LinkError::Unanswered { reason, .. } | LinkError::Refused { reason, .. } => reason,
            LinkError::Unknown { .. } => self.to_string(),
        }
    }
}

/// Makes an attempt at all addresses at once. Returns the first success, or the distinct reasons of all failures.
pub(super) async fn first_success<T>(attempts: Vec<impl Future<Output = Result<T, String>>>) -> Result<T, String> {
    let (mut attempts, mut reasons) = (attempts.into_iter().collect::<stream::FuturesUnordered<_>>(), Vec::new());
    while let Some(result) = attempts.next().await {
        match result {
            Ok(value) => return Ok(value),
            Err(reason) => reasons.push(reason),
        }
    }
    Err(summarize(reasons))
}

/// Joins the reasons why a region's addresses failed.
pub(super) fn summarize(mut reasons: Vec<String>) -> String {
    reasons.sort();
    reasons.dedup();
    if reasons.is_empty() { NO_ADDRESS.to_owned() } else { protocol::printable(&reasons.join("; ")) }
}

/// Takes `elapsed` off the wait of a blocking query, so that it ends in time on another server. Returns `None` for other requests.
pub(crate) fn shorten_wait(path_and_query: &str, elapsed: Duration) -> Option<String> {
    let (path, query) = path_and_query.split_once('?')?;
    let wait = Query::parse(query).ok().filter(|query| query.get("index").is_some())?.wait().ok()?.to_std();
    let others: Vec<_> = query.split('&').filter(|pair| !pair.starts_with("wait=")).collect();
    // Zero would mean the longest wait.
    Some(format!("{path}?wait={}ms&{}", wait.saturating_sub(elapsed).as_millis().max(1), others.join("&")))
}
