//! `client.consul_api`: the read-only Consul catalog routes on Consul's port, for this machine and its tasks.
//!
//! A caller needs no token. Its address decides which namespace it sees, as in DNS, and the agent then asks a server on its own node's
//! behalf. The port listens on all addresses, because jobs name Consul by any of the node's. The listener drops the packets of other machines.

use super::{Agent, access::AS_NODE, consul::is_catalog_route, refuse_browsers, reply::Failure};
use crate::serve::{HEADER_TIMEOUT, MAX_HEADER_BYTES};
use axum::{
    Router,
    body::{Body, Bytes},
    extract::{Request, State},
    http::{self, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use floe_api::{Method, Query, Route, client::escape};
use floe_model::Namespace;
use floe_rpc::Channels;
use http_body_util::Full;
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    task::JoinSet,
};
use tower::ServiceExt;

/// Maximum number of connections from one namespace. Prometheus holds one per service. Further ones are closed.
const MAX_CONNECTIONS: usize = 1_024;
/// How many callers share a connection to a server, which runs only so many requests at once. The others would wait for blocking queries.
const CALLERS_PER_CHANNEL: usize = 100;
/// The pause after a failed accept, such as when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a server may take to respond. It exceeds the longest wait of a blocking query.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(6 * 60);

/// The settings of the Consul API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsulApi {
    /// The TCP port.
    pub port: u16,
    /// Whether every caller sees the services of all namespaces.
    pub all_namespaces: bool,
    /// The node's name.
    pub node_name: String,
    /// The node's datacenter.
    pub datacenter: String,
}

/// One connection's view of the catalog.
#[derive(Clone)]
struct Caller {
    agent: Agent,
    /// Separate from the agent's channels, so that blocking queries cannot hold up heartbeats.
    channels: Arc<Channels>,
    settings: Arc<ConsulApi>,
    namespace: Namespace,
}

impl ConsulApi {
    /// Serves until the future is dropped. `namespace_of` returns the namespace that a caller's address sees, or `None` to refuse it.
    pub async fn serve(self, listener: TcpListener, agent: Agent, namespace_of: impl Fn(IpAddr) -> Option<Namespace>) {
        let new_channels = || Arc::new(Channels::new(agent.security.clone()));
        let (settings, mut channels) = (Arc::new(self), new_channels());
        let (mut connections, mut slots) = (JoinSet::new(), BTreeMap::<Namespace, Arc<Semaphore>>::new());
        loop {
            let (stream, peer) = match listener.accept().await {
                Ok((stream, peer)) => (stream, peer.ip()),
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a Consul API connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };
            while connections.try_join_next().is_some() {}
            let Some(namespace) = namespace_of(peer) else {
                tracing::debug!(%peer, "closed a Consul API connection from an unknown address");
                continue;
            };
            let free = slots.entry(namespace.clone()).or_insert_with(|| Arc::new(Semaphore::new(MAX_CONNECTIONS)));
            let Ok(slot) = free.clone().try_acquire_owned() else {
                tracing::warn!(%namespace, limit = MAX_CONNECTIONS, "closed a Consul API connection: the namespace has too many");
                continue;
            };
            if Arc::strong_count(&channels) > CALLERS_PER_CHANNEL {
                channels = new_channels();
            }
            let caller = Caller { agent: agent.clone(), channels: channels.clone(), settings: settings.clone(), namespace };
            connections.spawn(async move {
                serve_connection(caller, stream).await;
                drop(slot);
            });
        }
    }
}

async fn serve_connection(caller: Caller, stream: TcpStream) {
    let router = refuse_browsers(Router::new().fallback(handle).with_state(caller));
    let service = service_fn(move |request: Request<Incoming>| router.clone().oneshot(request));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(MAX_HEADER_BYTES * 4);
    if let Err(error) = builder.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "a Consul API connection closed with an error");
    }
}

async fn handle(State(caller): State<Caller>, method: http::Method, uri: Uri) -> Response {
    caller.respond(&method, &uri).await.unwrap_or_else(Failure::into_response)
}

impl Caller {
    async fn respond(&self, method: &http::Method, uri: &Uri) -> Result<Response, Failure> {
        let json = |value: serde_json::Value| ([(header::CONTENT_TYPE, "application/json")], value.to_string()).into_response();
        let ConsulApi { node_name, datacenter, .. } = &*self.settings;
        match (method.as_str(), uri.path()) {
            // Prometheus asks for the datacenter unless its configuration names one.
            ("GET", "/v1/agent/self") => Ok(json(serde_json::json!({ "Config": { "Datacenter": datacenter, "NodeName": node_name } }))),
            ("GET", "/v1/status/leader") => self.ask_servers(uri.path()).await,
            ("GET", path) if Route::parse(Method::Get, path).is_ok_and(|route| is_catalog_route(&route)) => {
                let query = self.query(uri)?;
                self.ask_servers(&format!("{path}?{query}")).await
            }
            (method, path) => Err(Failure::text(
                StatusCode::NOT_IMPLEMENTED,
                format!("not supported: {method} {path}; this is floe, which serves only reads of the service catalog on this port"),
            )),
        }
    }

    /// The caller's query, limited to what it may see. A token that was meant for Consul is dropped.
    fn query(&self, uri: &Uri) -> Result<String, Failure> {
        let query = Query::parse(uri.query().unwrap_or_default()).map_err(Failure::bad)?;
        let namespace = match query.get("ns").or_else(|| query.get("namespace")).filter(|name| !name.is_empty()) {
            requested if self.settings.all_namespaces => requested.unwrap_or("*"),
            Some(other) if other != self.namespace.as_str() => {
                let own = self.namespace.as_str();
                let message = format!("Permission denied: this caller sees only namespace {own:?}; see client.consul_api.all_namespaces");
                return Err(Failure::text(StatusCode::FORBIDDEN, message));
            }
            _ => self.namespace.as_str(),
        };
        // Keep the caller's own pairs, because a parameter such as `tag` may be repeated.
        let is_replaced = |pair: Query| ["ns", "namespace", "token", "agents"].iter().any(|name| pair.get(name).is_some());
        let kept = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty() && !Query::parse(pair).is_ok_and(is_replaced));
        let scope = format!("namespace={}&agents=true", escape(namespace));
        Ok([scope.as_str()].into_iter().chain(kept).collect::<Vec<_>>().join("&"))
    }

    /// Sends a GET to the first server that responds.
    async fn ask_servers(&self, target: &str) -> Result<Response, Failure> {
        let mut last_error = "this agent has no known servers".to_owned();
        for server in self.agent.servers.all() {
            let request = http::Request::get(self.channels.uri(&server, target)).header(AS_NODE, "true");
            let request = request.body(Full::new(Bytes::new())).map_err(Failure::bad)?;
            match self.channels.call(&server, request, RESPONSE_TIMEOUT).await {
                Ok(response) => return Ok(response.map(Body::new)),
                Err(error) => last_error = format!("cannot reach server {server}: {error}"),
            }
        }
        Err(Failure::text(StatusCode::BAD_GATEWAY, last_error))
    }
}
