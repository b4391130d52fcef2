//! RPC to the servers: registration, heartbeats, status reports and the stream of desired allocations.

use crate::{clock, report::Reporter};
use bytes::Bytes;
use floe_api::rpc::{self, AskValues, Deframer, Desired, Heartbeat, KEEPALIVE_MS, Lease, RegisterNode, Report, Want, WatchDesired};
use floe_model::{AllocId, Nanos, Node, NodeId, Timestamp, alloc::AllocUpdate};
use floe_rpc::{Servers, read_body};
use futures::StreamExt;
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, StatusCode, body::Incoming};
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// The timeout for a server's response.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The initial backoff after a failure. It doubles up to [`MAX_RETRY`].
const FIRST_RETRY: Duration = Duration::from_millis(250);
/// The maximum backoff.
const MAX_RETRY: Duration = Duration::from_secs(15);
/// The heartbeat timeout, after which the next server is tried. Two stalled servers fit into a lease and its grace period.
const LEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum backoff after a failed heartbeat. A new leader waits only seconds for each node.
const MAX_LEASE_RETRY: Duration = Duration::from_secs(1);
/// One in this many consecutive failed heartbeats is logged, after one for each server.
const LOG_EVERY_NTH: usize = 15;
/// How long a stopping agent tries to announce its restart.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stream may be idle before it is considered dead.
const IDLE_TIMEOUT: Duration = Duration::from_millis(KEEPALIVE_MS * 3);
/// How many frames are buffered for the allocation table before the stream is paused.
const FRAME_CAPACITY: usize = 8;

/// How much of an error response is read, in bytes.
const MAX_MESSAGE_BYTES: usize = 64 << 10;

/// A failed RPC.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("{operation}: this agent has no known servers")]
    NoServer { operation: &'static str },
    #[error("{operation}: cannot reach server {server}: {cause}")]
    Unreachable { operation: &'static str, server: String, cause: String },
    #[error("{operation}: server {server} refused: {message}")]
    Refused { operation: &'static str, server: String, status: StatusCode, message: String },
    #[error("{operation}: not supported yet by server {server}, which runs an older version: upgrade it")]
    NotSupportedYet { operation: &'static str, server: String },
    #[error("{operation}: server {server} is not ready: {message}")]
    NotReady { operation: &'static str, server: String, message: String },
    #[error("{operation}: server {server} returned an invalid response: {cause}")]
    InvalidResponse { operation: &'static str, server: String, cause: String },
}

/// RPC connection to the servers. Clones share the connections.
#[derive(Clone)]
pub(crate) struct Link {
    servers: Servers,
    node_id: NodeId,
}

impl Link {
    pub(crate) fn new(servers: Servers, node_id: NodeId) -> Link {
        Link { servers, node_id }
    }

    /// Sends a request to the currently preferred server. If that server fails, the next call goes to another one.
    pub(crate) async fn post(
        &self,
        operation: &'static str,
        path: &str,
        body: &impl Serialize,
    ) -> Result<(String, Response<Incoming>), LinkError> {
        self.post_with_timeout(operation, path, body, RESPONSE_TIMEOUT).await
    }

    async fn post_with_timeout(
        &self,
        operation: &'static str,
        path: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<(String, Response<Incoming>), LinkError> {
        let server = self.servers.first().ok_or(LinkError::NoServer { operation })?;
        let channels = self.servers.channels();
        let invalid = |cause: String| LinkError::InvalidResponse { operation, server: server.clone(), cause };
        let body = rmp_serde::to_vec_named(body).map_err(|e| invalid(e.to_string()))?;
        let request = Request::post(channels.uri(&server, path)).body(Full::new(Bytes::from(body))).map_err(|e| invalid(e.to_string()))?;
        let response = channels.call(&server, request, timeout).await.map_err(|e| {
            self.servers.mark_failed(&server);
            LinkError::Unreachable { operation, server: server.clone(), cause: floe_errors::chain(&e) }
        })?;
        if response.status().is_success() {
            return Ok((server, response));
        }
        if response.status() == StatusCode::CONFLICT {
            let message = read_body(response.into_body(), MAX_MESSAGE_BYTES, RESPONSE_TIMEOUT).await.unwrap_or_default();
            return Err(LinkError::NotReady { operation, server, message: String::from_utf8_lossy(&message).into_owned() });
        }
        // The server is reachable but cannot serve the request: for example it knows no leader, or it was removed and the leader rejects
        // what it forwards. Another server may succeed. A refusal caused by this node will be repeated by the next server.
        self.servers.mark_failed(&server);
        if response.status() == StatusCode::NOT_FOUND && [rpc::VALUES, rpc::TURN, rpc::CATALOG].contains(&path) {
            return Err(LinkError::NotSupportedYet { operation, server });
        }
        let status = response.status();
        let message = read_body(response.into_body(), MAX_MESSAGE_BYTES, RESPONSE_TIMEOUT).await.unwrap_or_default();
        Err(LinkError::Refused { operation, server, status, message: String::from_utf8_lossy(&message).into_owned() })
    }

    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        path: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<T, LinkError> {
        let (server, response) = self.post_with_timeout(operation, path, body, timeout).await?;
        let invalid = |cause: String| LinkError::InvalidResponse { operation, server: server.clone(), cause };
        let bytes = read_body(response.into_body(), floe_api::MAX_RPC_FRAME_BYTES, timeout).await;
        floe_model::msgpack::from_slice(&bytes.map_err(|e| invalid(floe_errors::chain(&e)))?).map_err(|e| invalid(e.to_string()))
    }

    /// A blocking query for template data, which waits up to `wait` for a change.
    pub(crate) async fn values(&self, wants: &[Want], index: u64, wait: Duration) -> Result<rpc::Values, LinkError> {
        let operation = "fetch template data";
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(rpc::MAX_WAIT_MS);
        let query = AskValues { node_id: self.node_id.clone(), index, wants: wants.to_vec(), wait_ms };
        let (server, response) = self.post_with_timeout(operation, rpc::VALUES, &query, wait + RESPONSE_TIMEOUT).await?;
        let invalid = |cause: String| LinkError::InvalidResponse { operation, server: server.clone(), cause };
        let bytes = read_body(response.into_body(), floe_api::MAX_RPC_FRAME_BYTES, RESPONSE_TIMEOUT).await;
        floe_model::msgpack::from_slice(&bytes.map_err(|e| invalid(floe_errors::chain(&e)))?).map_err(|e| invalid(e.to_string()))
    }

    /// Requests or keeps the allocation's slot for applying a change that affects its whole group; see [`rpc::AskTurn`].
    pub(crate) async fn rolling_slot(&self, alloc: &AllocId, is_healthy: Option<bool>) -> Result<rpc::Turn, LinkError> {
        let request = rpc::AskTurn { node_id: self.node_id.clone(), alloc: alloc.clone(), is_well: is_healthy };
        self.call("request a rolling change slot", rpc::TURN, &request, RESPONSE_TIMEOUT).await
    }

    /// Claims, releases or lists CSI volumes.
    pub(crate) async fn csi(&self, request: rpc::ClaimRequest) -> Result<rpc::CsiAnswer, rpc::CsiError> {
        let body = rpc::AskCsi { node_id: self.node_id.clone(), request };
        self.call("update CSI claims", rpc::CSI, &body, RESPONSE_TIMEOUT).await.map_err(|error| rpc::CsiError::refused(error.to_string()))
    }

    /// Has a server sign a workload identity token for a task.
    pub(crate) async fn sign_identity(&self, alloc: &AllocId, task: &str, name: &str) -> Result<String, LinkError> {
        let request =
            rpc::SignIdentity { node_id: self.node_id.clone(), alloc: alloc.clone(), task: task.to_owned(), name: name.to_owned() };
        self.call("sign a workload identity", rpc::SIGN_IDENTITY, &request, RESPONSE_TIMEOUT)
            .await
            .map(|signed: rpc::SignedIdentity| signed.token)
    }

    /// Streams the previous allocation's ephemeral disk data from its node.
    pub(crate) async fn fetch_previous_disk(&self, alloc: &AllocId) -> Result<Incoming, LinkError> {
        let request = rpc::FetchDisk { node_id: self.node_id.clone(), alloc: alloc.clone() };
        self.post("fetch the previous allocation's data", rpc::DISK, &request).await.map(|(_, response)| response.into_body())
    }

    pub(crate) async fn report(&self, allocs: &[AllocUpdate]) -> Result<(), LinkError> {
        let report = Report { node_id: self.node_id.clone(), allocs: allocs.to_vec() };
        self.post("report allocations", rpc::REPORT, &report).await.map(|_| ())
    }

    /// Asks for the restart grace, trying each server once.
    pub(crate) async fn announce_restart(&self) {
        let body = Heartbeat { node_id: self.node_id.clone() };
        let deadline = tokio::time::Instant::now() + ANNOUNCE_TIMEOUT;
        for untried in (0..self.servers.all().len()).rev() {
            let timeout = deadline.saturating_duration_since(tokio::time::Instant::now()).min(LEASE_TIMEOUT);
            let Err(error) = self.post_with_timeout("announce the restart", rpc::RESTARTING, &body, timeout).await else { return };
            if untried == 0 || tokio::time::Instant::now() >= deadline {
                tracing::warn!(%error, "no restart grace: this node's allocations may be replaced while the agent is stopped");
                return;
            }
        }
    }

    /// The heartbeat loop: registers the node, re-registers it whenever it changes or a server does not know it, and renews its lease.
    /// Publishes the state in `registered` and `lease_expiry`. The expiry is counted from before the request, so the servers never mark the
    /// node down earlier.
    pub(crate) async fn run_heartbeats(
        self,
        mut node: watch::Receiver<Arc<Node>>,
        reporter: Reporter,
        (registered, lease_expiry): (watch::Sender<bool>, watch::Sender<Timestamp>),
        stop: CancellationToken,
    ) {
        let mut retry = FIRST_RETRY;
        let mut last_registered = None;
        let mut failures = 0_usize;
        loop {
            let current = node.borrow_and_update().clone();
            let is_registered = *registered.borrow() && last_registered.as_ref() == Some(&current);
            let started = clock::now();
            let servers = self.servers.all().len();
            // When every server has failed once, the network or the leader's disk may just be slow.
            let timeout = match servers {
                0 | 1 => RESPONSE_TIMEOUT,
                _ if failures < servers => LEASE_TIMEOUT,
                _ => RESPONSE_TIMEOUT / 2,
            };
            let lease: Result<Lease, LinkError> = if is_registered {
                self.call("send a heartbeat", rpc::HEARTBEAT, &Heartbeat { node_id: self.node_id.clone() }, timeout).await
            } else {
                self.call("register the node", rpc::REGISTER, &RegisterNode { node: (*current).clone() }, timeout).await
            };
            if let Ok(lease) = &lease {
                failures = 0;
                lease_expiry.send_replace(started.plus(Nanos::from_millis(i64::try_from(lease.ttl_ms).unwrap_or(i64::MAX))));
            }
            let wait = match lease {
                Ok(lease) if lease.unknown => {
                    tracing::info!("this node is unknown to the servers; re-registering");
                    registered.send_replace(false);
                    Duration::ZERO
                }
                Ok(lease) => {
                    self.servers.learn(&lease.servers);
                    if !is_registered {
                        tracing::info!(node = %self.node_id, "the node is registered");
                        // Servers that did not know the node may also lack the statuses of its allocations.
                        reporter.resend_all();
                    }
                    registered.send_replace(true);
                    last_registered = Some(current);
                    retry = FIRST_RETRY;
                    // Leaves two attempts before the lease expires.
                    Duration::from_millis(lease.ttl_ms / 2)
                }
                Err(error) => {
                    if failures <= servers || failures.is_multiple_of(LOG_EVERY_NTH) {
                        tracing::warn!(%error, "failed to contact the servers");
                    }
                    failures += 1;
                    next_backoff(&mut retry).min(MAX_LEASE_RETRY)
                }
            };
            let changed = async {
                // Without a sender, the node never changes again.
                if node.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let waited = tokio::time::timeout(wait, changed);
            if stop.run_until_cancelled(waited).await.is_none() {
                return;
            }
        }
    }

    /// The allocation watcher: opens the stream of desired allocations, reopens it whenever it breaks, and forwards each frame. `known`
    /// holds the indexes in the allocation table.
    pub(crate) async fn watch_desired(
        self,
        frames: mpsc::Sender<Desired>,
        known: watch::Receiver<BTreeMap<AllocId, u64>>,
        mut registered: watch::Receiver<bool>,
        stop: CancellationToken,
    ) {
        let mut retry = FIRST_RETRY;
        // The highest index seen, so that a lagging server cannot send older state than another already has.
        let mut index = 0;
        loop {
            let ready = stop.run_until_cancelled(registered.wait_for(|r| *r)).await.is_some_and(|r| r.is_ok());
            if !ready {
                return;
            }
            let started = clock::now();
            let watch = WatchDesired { node_id: self.node_id.clone(), index, known: known.borrow().clone() };
            match stop.run_until_cancelled(self.stream(&watch, &frames, &mut index)).await {
                None => return,
                Some(Ok(())) => {}
                Some(Err(error)) => tracing::warn!(%error, "the stream of desired allocations broke"),
            }
            if frames.is_closed() {
                return;
            }
            if clock::now().since(started).to_std() > IDLE_TIMEOUT {
                retry = FIRST_RETRY;
            }
            if stop.run_until_cancelled(tokio::time::sleep(next_backoff(&mut retry))).await.is_none() {
                return;
            }
        }
    }

    /// Reads one stream to its end.
    async fn stream(&self, watch: &WatchDesired, frames: &mpsc::Sender<Desired>, index: &mut u64) -> Result<(), LinkError> {
        let mut stream = self.subscribe("watch desired allocations", rpc::DESIRED, watch).await?;
        while let Some(desired) = stream.next::<Desired>().await? {
            *index = desired.index.max(*index);
            if frames.send(desired).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Opens a stream of frames.
    pub(crate) async fn subscribe(&self, operation: &'static str, path: &str, body: &impl Serialize) -> Result<Subscription, LinkError> {
        let (server, response) = self.post(operation, path, body).await?;
        let chunks = response.into_body().into_data_stream();
        Ok(Subscription { operation, server, servers: self.servers.clone(), chunks, deframer: Deframer::default() })
    }
}

/// A stream of frames from a server.
pub(crate) struct Subscription {
    operation: &'static str,
    server: String,
    servers: Servers,
    chunks: http_body_util::BodyDataStream<Incoming>,
    deframer: Deframer,
}

impl Subscription {
    /// The next message; `None` when the server ends the stream.
    pub(crate) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, LinkError> {
        let (operation, server) = (self.operation, &self.server);
        let invalid = |cause: String| LinkError::InvalidResponse { operation, server: server.clone(), cause };
        let unreachable = |cause: String| {
            self.servers.mark_failed(server);
            LinkError::Unreachable { operation, server: server.clone(), cause }
        };
        loop {
            while let Some(message) = self.deframer.next_frame().map_err(|e| invalid(e.to_string()))? {
                if !message.is_empty() {
                    return floe_model::msgpack::from_slice(&message).map(Some).map_err(|e| invalid(e.to_string()));
                }
            }
            match tokio::time::timeout(IDLE_TIMEOUT, self.chunks.next()).await {
                Err(_) => return Err(unreachable("no keepalive received".to_owned())),
                Ok(None) => return Ok(None),
                Ok(Some(Err(e))) => return Err(unreachable(floe_errors::chain(&e))),
                Ok(Some(Ok(chunk))) => self.deframer.push(&chunk),
            }
        }
    }
}

/// A channel for frames.
pub(crate) fn frame_channel() -> (mpsc::Sender<Desired>, mpsc::Receiver<Desired>) {
    mpsc::channel(FRAME_CAPACITY)
}

fn next_backoff(retry: &mut Duration) -> Duration {
    let wait = *retry;
    *retry = (*retry * 2).min(MAX_RETRY);
    wait
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_rpc::{Channels, Security};
    use hyper::{server::conn::http2, service::service_fn};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::net::TcpListener;

    /// Starts a server that rejects every request with `status`. Returns its address.
    async fn rejecting_server(status: StatusCode) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = service_fn(move |_| async move {
                    Response::builder().status(status).body(Full::new(Bytes::from_static(b"no"))).map_err(std::io::Error::other)
                });
                tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service));
            }
        });
        address
    }

    /// A server whose build lacks the call responds with 404.
    #[tokio::test]
    async fn outdated_server_is_named_and_skipped() {
        let (old, newer) = (rejecting_server(StatusCode::NOT_FOUND).await, rejecting_server(StatusCode::SERVICE_UNAVAILABLE).await);
        let servers = Servers::new(Channels::new(Security::Plain), vec![old.clone(), newer.clone()]);
        let link = Link::new(servers.clone(), "n".into());
        let error = link.values(&[], 0, Duration::ZERO).await.unwrap_err();
        assert!(matches!(&error, LinkError::NotSupportedYet { server, .. } if *server == old), "{error}");
        assert!(error.to_string().contains("not supported yet") && error.to_string().contains("upgrade"), "{error}");
        assert_eq!(servers.first(), Some(newer));
    }

    /// A server that was removed from the cluster still forwards calls, and the leader rejects them because of the forwarder.
    #[tokio::test]
    async fn any_refusal_rotates_to_the_next_server() {
        for status in [StatusCode::FORBIDDEN, StatusCode::GONE, StatusCode::SERVICE_UNAVAILABLE] {
            let (first, second) = (rejecting_server(status).await, rejecting_server(status).await);
            let servers = Servers::new(Channels::new(Security::Plain), vec![first.clone(), second.clone()]);
            let link = Link::new(servers.clone(), "n".into());
            for expected in [&first, &second, &first] {
                assert_eq!(servers.first().as_ref(), Some(expected));
                let refused = link.report(&[]).await.unwrap_err();
                assert!(matches!(&refused, LinkError::Refused { server, .. } if server == expected), "{refused}");
            }
        }
    }
}
