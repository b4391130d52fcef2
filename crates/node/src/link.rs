//! RPC calls and streams to the servers. A server that fails is skipped by the next call.

mod desired;
mod heartbeat;
mod volume_copy;

use bytes::Bytes;
use floe_api::rpc::{self, AskValues, Deframer, KEEPALIVE_MS, Report, Want};
use floe_errors::Backoff;
use floe_model::{AllocId, NodeId, alloc::AllocUpdate};
use floe_rpc::{Servers, read_body};
use futures::StreamExt;
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, StatusCode, body::Incoming};
use serde::{Serialize, de::DeserializeOwned};
use std::time::Duration;
use tokio::sync::watch;

/// The timeout for a server's response.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay after a failure.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(15));
/// How long a stream may be idle before it is considered dead.
const IDLE_TIMEOUT: Duration = Duration::from_millis(KEEPALIVE_MS * 3);

/// How much of an error response is read, in bytes.
const MAX_MESSAGE_BYTES: usize = 64 << 10;

/// A failed RPC.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants and their fields")]
pub enum LinkError {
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

/// What the node knows about its membership in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The agent has just started, and has neither received its allocations nor tried every server.
    Unchecked,
    /// The node has received its allocations, or no server responds.
    Presumed,
    /// A server has refused the node as revoked. Only a registration ends this, after a removed server was added again.
    Revoked,
}

/// RPC connection to the servers. Clones share the connections.
#[derive(Clone)]
pub struct Link {
    servers: Servers,
    node_id: NodeId,
    membership: watch::Sender<Membership>,
}

impl Link {
    /// Connects lazily, on the first call.
    pub fn new(servers: Servers, node_id: NodeId) -> Link {
        Link { servers, node_id, membership: watch::Sender::new(Membership::Unchecked) }
    }

    /// Follows the node's membership.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.membership.subscribe()
    }

    /// Records the node's membership, and notifies of a change.
    pub fn set_membership(&self, new: Membership) {
        self.membership.send_if_modified(|current| std::mem::replace(current, new) != new);
    }

    /// Changes the membership to `Presumed` if it is `from`.
    pub fn presume_member(&self, from: Membership) {
        self.membership.send_if_modified(|current| *current == from && std::mem::replace(current, Membership::Presumed) == from);
    }

    /// The ID of the node that makes the calls.
    pub fn node_id(&self) -> &NodeId {
        &self.node_id
    }

    /// Sends a request to the currently preferred server. If that server fails, the next call goes to another one.
    pub async fn post(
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
        let body = floe_model::msgpack::to_vec(body).map_err(|e| invalid(e.to_string()))?;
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
        // Move on to the next server. This one is reachable but cannot serve the request: for example it knows no leader, or it was removed
        // and the leader rejects what it forwards. If this node caused the refusal, the next server will refuse too.
        self.servers.mark_failed(&server);
        if response.status() == StatusCode::NOT_FOUND && [rpc::VALUES, rpc::TURN, rpc::CATALOG, rpc::PREDECESSOR].contains(&path) {
            return Err(LinkError::NotSupportedYet { operation, server });
        }
        let status = response.status();
        let message = read_body(response.into_body(), MAX_MESSAGE_BYTES, RESPONSE_TIMEOUT).await.unwrap_or_default();
        // Older servers mark a revocation only by this text. With another ID, it is about the server that forwarded the call.
        let revoked = format!("{} was removed from the cluster for good", self.node_id);
        if status == StatusCode::FORBIDDEN && rpc::MEMBERSHIP_CALLS.contains(&path) && message.starts_with(revoked.as_bytes()) {
            self.set_membership(Membership::Revoked);
        }
        Err(LinkError::Refused { operation, server, status, message: String::from_utf8_lossy(&message).into_owned() })
    }

    /// Sends a request and decodes the response. `operation` names the call in errors.
    pub async fn call<T: DeserializeOwned>(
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
    pub async fn values(&self, wants: &[Want], index: u64, wait: Duration) -> Result<rpc::Values, LinkError> {
        let operation = "fetch template data";
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(rpc::MAX_WAIT_MS);
        let query = AskValues { node_id: self.node_id.clone(), index, wants: wants.to_vec(), wait_ms };
        let (server, response) = self.post_with_timeout(operation, rpc::VALUES, &query, wait + RESPONSE_TIMEOUT).await?;
        let invalid = |cause: String| LinkError::InvalidResponse { operation, server: server.clone(), cause };
        let bytes = read_body(response.into_body(), floe_api::MAX_RPC_FRAME_BYTES, RESPONSE_TIMEOUT).await;
        floe_model::msgpack::from_slice(&bytes.map_err(|e| invalid(floe_errors::chain(&e)))?).map_err(|e| invalid(e.to_string()))
    }

    /// Requests or renews the allocation's slot in a rolling change, which limits how many allocations of a group apply a change at once;
    /// see [`rpc::AskTurn`].
    pub async fn rolling_slot(&self, alloc: &AllocId, is_healthy: Option<bool>) -> Result<rpc::Turn, LinkError> {
        let request = rpc::AskTurn { node_id: self.node_id.clone(), alloc: alloc.clone(), is_well: is_healthy };
        self.call("request a rolling change slot", rpc::TURN, &request, RESPONSE_TIMEOUT).await
    }

    /// Claims, releases or lists CSI volumes.
    pub async fn csi(&self, request: rpc::ClaimRequest) -> Result<rpc::CsiAnswer, rpc::CsiError> {
        let body = rpc::AskCsi { node_id: self.node_id.clone(), request };
        self.call("update CSI claims", rpc::CSI, &body, RESPONSE_TIMEOUT).await.map_err(|error| rpc::CsiError::refused(error.to_string()))
    }

    /// Has a server sign a workload identity token for a task.
    pub async fn sign_identity(&self, alloc: &AllocId, task: &str, name: &str) -> Result<String, LinkError> {
        let request =
            rpc::SignIdentity { node_id: self.node_id.clone(), alloc: alloc.clone(), task: task.to_owned(), name: name.to_owned() };
        self.call("sign a workload identity", rpc::SIGN_IDENTITY, &request, RESPONSE_TIMEOUT)
            .await
            .map(|signed: rpc::SignedIdentity| signed.token)
    }

    /// Streams the previous allocation's ephemeral disk data from its node.
    pub async fn fetch_previous_disk(&self, alloc: &AllocId) -> Result<Incoming, LinkError> {
        let request = rpc::FetchDisk { node_id: self.node_id.clone(), alloc: alloc.clone() };
        self.post("fetch the previous allocation's data", rpc::DISK, &request).await.map(|(_, response)| response.into_body())
    }

    /// Sends allocation statuses.
    pub async fn report(&self, allocs: &[AllocUpdate]) -> Result<(), LinkError> {
        let report = Report { node_id: self.node_id.clone(), allocs: allocs.to_vec() };
        self.post("report allocations", rpc::REPORT, &report).await.map(|_| ())
    }

    /// Opens a stream of frames.
    pub async fn subscribe(&self, operation: &'static str, path: &str, body: &impl Serialize) -> Result<Subscription, LinkError> {
        let (server, response) = self.post(operation, path, body).await?;
        let cluster = response.headers().get(rpc::CLUSTER_HEADER).and_then(|id| id.to_str().ok()).map(str::to_owned);
        let chunks = response.into_body().into_data_stream();
        Ok(Subscription { operation, server, cluster, servers: self.servers.clone(), chunks, deframer: Deframer::default() })
    }
}

/// A stream of frames from a server.
pub struct Subscription {
    operation: &'static str,
    server: String,
    /// The server's Raft cluster, if it names one.
    cluster: Option<String>,
    servers: Servers,
    chunks: http_body_util::BodyDataStream<Incoming>,
    deframer: Deframer,
}

impl Subscription {
    /// The next message; `None` when the server ends the stream.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, LinkError> {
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

    /// A server that was removed from the cluster still forwards calls, and the leader rejects them because that server is no longer a
    /// member.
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
