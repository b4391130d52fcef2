//! The RPC port, which serves nodes and other servers. It also serves the HTTP API, so that client agents can forward requests.
//!
//! The caller is identified by its certificate ([`Caller`]). An unauthenticated caller can only ask to join, with a token, a host secret or
//! the bootstrap secret. Server-only routes are refused to clients, and a node may act only for itself.

mod bootstrap;
mod ca;
mod catalog;
mod connect;
pub(crate) mod csi;
mod databases;
mod desired;
mod disks;
mod enroll;
mod identity;
mod ingress;
mod join;
mod network_policy;
#[cfg(test)]
mod node_trust_tests;
mod nodes;
mod pace;
mod predecessors;
mod raft;
mod records;
mod uploads;
mod values;
mod variables;
mod volume_copy;
mod volumes;
mod withdrawal;

pub use crate::core::join::{CA_LIFETIME, CERTIFICATE_LIFETIME, JoinHandler};
use crate::{
    core::Server,
    http::{self, Agent},
    peers::Peers,
};
use axum::{
    Extension, Router,
    body::{Body, Bytes},
    extract::{DefaultBodyLimit, Request, State},
    http::{HeaderMap, StatusCode},
    middleware::{Next, from_fn, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{get, post},
};
pub use bootstrap::{decrypt_response, encrypt_request, waiting_router};
use floe_api::{Method, Route, rpc};
use floe_consensus::{Transport, config::MAX_CALL_BYTES};
use floe_rpc::Caller;
use floe_state::command::Refusal;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Timeout for a request forwarded to the leader.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of remembered servers of other Raft clusters.
const MAX_FOREIGN_SERVERS: usize = 100;

/// State shared by the RPC handlers.
#[derive(Clone)]
pub(crate) struct RpcCtx {
    pub(crate) server: Server,
    pub(crate) peers: Peers,
    foreign_servers: Arc<ForeignServers>,
    catalog_acks: withdrawal::CatalogAcks,
    catalog: Arc<catalog::Streams>,
    desired: Arc<desired::Streams>,
}

/// The servers of other Raft clusters that have been logged, so that each is logged once.
#[derive(Default)]
struct ForeignServers(Mutex<BTreeSet<String>>);

impl ForeignServers {
    /// Records a server, and returns whether it should be logged. Returns false once the set is full.
    fn is_new(&self, id: &str) -> bool {
        let mut known = self.0.lock();
        known.len() < MAX_FOREIGN_SERVERS && known.insert(id.to_owned())
    }
}

/// Builds the router of a server's RPC port, and starts the tasks that feed its streams.
pub fn router(server: Server, peers: Peers, agent: Agent) -> Router {
    let (catalog, desired) = (catalog::Streams::start(&server), desired::Streams::start(&server));
    let ctx = RpcCtx { server, peers, foreign_servers: Arc::default(), catalog_acks: withdrawal::CatalogAcks::default(), catalog, desired };
    let server_routes = Router::new()
        .route(rpc::SERVER, post(raft::announce))
        .route(rpc::AUTHORITY_KEY, post(ca::key))
        .route(rpc::BLOB_HERE, post(uploads::read_local))
        .route(rpc::COPY_UPLOAD, post(uploads::copy))
        .merge(node_routes(&agent))
        .route(rpc::RAFT_CALLS, post(raft::calls))
        .route(&format!("{}{{kind}}", rpc::RAFT), post(raft::call).layer(DefaultBodyLimit::max(MAX_CALL_BYTES)))
        .layer(from_fn(servers_only));
    let member_routes = Router::new()
        .route(rpc::REGISTER, post(nodes::register))
        .route(rpc::HEARTBEAT, post(nodes::heartbeat))
        .route(rpc::RESTARTING, post(nodes::restarting))
        .route(rpc::REPORT, post(nodes::report))
        .route(rpc::DESIRED, post(desired::watch))
        .route(rpc::VALUES, post(values::handle).layer(Extension(agent.access.clone())))
        .route(rpc::SIGN_IDENTITY, post(identity::sign))
        .route(rpc::AUTHENTICATE, post(http::task_api::authenticate).layer(Extension(agent.clone())))
        .route(rpc::CATALOG, post(catalog::watch))
        .route(rpc::CATALOG_APPLIED, post(withdrawal::applied))
        .route(rpc::WITHDRAWN, post(withdrawal::wait))
        .route(rpc::PREDECESSOR, post(predecessors::find))
        .route(rpc::DATABASE, post(databases::handle))
        .route(rpc::INGRESS, post(ingress::sync))
        .route(rpc::MAY_CONNECT, post(connect::may_connect))
        .merge(connect::router(&agent))
        .route(rpc::CSI, post(csi::handle))
        .route(rpc::TURN, post(nodes::rolling_permit))
        .route(rpc::DISK, post(disks::fetch_previous).layer(Extension(agent.clone())))
        .route(&format!("{}{{node}}/{{operation}}/{{read}}", rpc::VOLUME_COPY), post(volume_copy::relay).layer(Extension(agent.clone())))
        .route(rpc::BLOB, post(uploads::fetch))
        .route(rpc::RENEW, post(join::renew))
        .route(rpc::AUTHORITIES, post(ca::poll))
        .merge(server_routes)
        .fallback_service(http::router(agent))
        .layer(from_fn_with_state(Arc::new(ctx.clone()), restrict_clients))
        .layer(from_fn_with_state(Arc::new(ctx.clone()), reject_removed))
        .layer(from_fn(members_only));
    Router::new()
        .route(rpc::JOIN, post(join::join))
        .route(rpc::BOOTSTRAP, post(bootstrap::handle_as_member))
        .route(rpc::ENROLL, post(enroll::enroll))
        .fallback_service(member_routes.with_state(ctx.clone()))
        .layer(DefaultBodyLimit::max(floe_api::MAX_RPC_FRAME_BYTES))
        .with_state(ctx)
}

/// Builds the router of a client agent's RPC port, on which servers call its node. Only servers may: otherwise a revoked client could have
/// its requests forwarded by another client. Other clients may only connect to `connect` services.
pub fn node_router(agent: Agent) -> Router {
    let (local, tunnels) = (node_routes(&agent), connect::router(&agent));
    let server_routes = local.fallback_service(http::router(agent)).layer(from_fn(servers_only));
    tunnels.fallback_service(server_routes).layer(from_fn(members_only))
}

/// The routes on which servers call the local node.
fn node_routes<S: Clone + Send + Sync + 'static>(agent: &Agent) -> Router<S> {
    let routes = Router::new()
        .route(&format!("{}{{alloc}}", rpc::DISK_HERE), get(disks::serve_local))
        .route(&format!("{}{{alloc}}/{{network}}/{{address}}", rpc::PROXY), post(connect::accept_proxy))
        .route(&format!("{}{{request}}", rpc::VOLUME_COPY_HERE), post(volume_copy::serve_local))
        .route(rpc::RECORDS, post(records::serve_local))
        .route(rpc::VOLUME, post(volumes::serve_local));
    routes.layer(Extension(agent.clone()))
}

async fn members_only(Extension(caller): Extension<Caller>, request: Request, next: Next) -> Response {
    match caller {
        Caller::Trusted | Caller::Member(_) => next.run(request).await,
        Caller::Anonymous => {
            (StatusCode::UNAUTHORIZED, "this port is for members of the cluster: join it first, with a token (floe server token)")
                .into_response()
        }
    }
}

/// Rejects removed agents, whose certificates stay valid for a while. Raft RPCs pass through, because Raft itself tells a server that it
/// was removed.
async fn reject_removed(State(ctx): State<Arc<RpcCtx>>, Extension(caller): Extension<Caller>, request: Request, next: Next) -> Response {
    let Caller::Member(peer) = caller else { return next.run(request).await };
    let id = peer.id.to_string();
    let is_member = || ctx.server.consensus().members().iter().any(|m| m.id.as_str() == id);
    let path = request.uri().path();
    if path.starts_with(rpc::RAFT) || !ctx.server.view().is_agent_revoked(&id) || is_member() {
        return next.run(request).await;
    }
    let refusal = Refusal::AgentRefused(id.clone()).to_string();
    if rpc::MEMBERSHIP_CALLS.contains(&path) {
        // This refusal makes the node stop tasks, and a removed server may have been added again since.
        let is_undoable = ctx.server.view().is_server_revoked(&id);
        match if is_undoable { confirm_revoked(&ctx, &id).await } else { Ok(true) } {
            Ok(true) => ctx.server.observed().revoked_callers.record(id, peer.name.to_string()),
            Ok(false) => return next.run(request).await,
            Err(failure) => return failure.into_response(),
        }
        return (StatusCode::FORBIDDEN, refusal).into_response();
    }
    if path != rpc::SERVER {
        return (StatusCode::FORBIDDEN, refusal).into_response();
    }
    match confirm_revoked(&ctx, &id).await {
        Ok(true) => (StatusCode::GONE, refusal).into_response(),
        Ok(false) => next.run(request).await,
        Err(failure) => failure.into_response(),
    }
}

/// Confirms that the cluster currently revokes this agent or cluster ID. Uses a linearizable read, because the local state is stale if this
/// server was itself removed, and a server that is told it was revoked withdraws from Raft: see
/// [`Consensus::retire`](floe_consensus::Consensus::retire).
pub(super) async fn confirm_revoked(ctx: &RpcCtx, id: &str) -> Result<bool, Failure> {
    let unknown = |e| {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("{id} was removed from the cluster according to this server; cannot confirm its current status: {e}"),
        )
    };
    ctx.server.consensus().linearizable().await.map(|state| state.is_agent_revoked(id)).map_err(unknown)
}

/// Rejects restricted API requests that come through a client. A machine that runs untrusted tasks must not operate the cluster, read
/// arbitrary secrets, or reach into the tasks of other machines.
async fn restrict_clients(State(ctx): State<Arc<RpcCtx>>, Extension(caller): Extension<Caller>, request: Request, next: Next) -> Response {
    match caller {
        Caller::Member(peer) if peer.role == floe_pki::Role::Client && is_restricted(&request) => {
            if let Some(token) =
                route_of(&request).and_then(|route| http::identity::variable_request_token(&route, request.headers()).map(str::to_owned))
            {
                return match http::identity::check_node(&ctx.server, &token, &peer.id.to_string()).await {
                    Ok(()) => next.run(request).await,
                    Err(message) => (StatusCode::FORBIDDEN, message).into_response(),
                };
            }
            let advice = "operator requests, variable reads, proxies and exec on other nodes must go through a server: use a server agent";
            (StatusCode::FORBIDDEN, advice).into_response()
        }
        _ => next.run(request).await,
    }
}

fn route_of(request: &Request) -> Option<Route> {
    Route::parse(Method::parse(request.method().as_str())?, request.uri().path()).ok()
}

fn is_restricted(request: &Request) -> bool {
    route_of(request).is_some_and(|route| route.spec().is_restricted())
}

async fn servers_only(Extension(caller): Extension<Caller>, request: Request, next: Next) -> Response {
    match caller {
        Caller::Member(peer) if peer.role == floe_pki::Role::Client => {
            (StatusCode::FORBIDDEN, format!("{} is a client, and only servers may make this request", peer.id)).into_response()
        }
        _ => next.run(request).await,
    }
}

/// The error message with which a removed server directs callers to another server.
const REMOVED: &str = "this server was removed from the cluster: try another server";

type Failure = (StatusCode, String);

fn decode<T: DeserializeOwned>(body: &Bytes) -> Result<T, Failure> {
    floe_model::msgpack::from_slice(body).map_err(|e| (StatusCode::BAD_REQUEST, format!("decode request: {e}")))
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, Failure> {
    floe_model::msgpack::to_vec(value).map_err(|e| (StatusCode::INTERNAL_SERVER_ERROR, format!("encode response: {e}")))
}

fn unavailable(error: impl std::fmt::Display) -> Failure {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

impl RpcCtx {
    /// Forwards a request to the leader, at most once.
    async fn to_leader(&self, path: &str, headers: &HeaderMap, body: Bytes) -> Result<Response, Failure> {
        if headers.contains_key(rpc::FORWARDED_HEADER) {
            return Err(unavailable("this server is not the leader"));
        }
        if self.server.consensus().status().is_removed {
            // Do not forward: the leader would refuse this server, and the caller would think that it had been refused itself.
            return Err(unavailable(REMOVED));
        }
        let leader = self.server.consensus().leadership().borrow().leader.clone();
        let no_leader = || match self.peers.diagnosis() {
            Some(hint) => unavailable(format!("no cluster leader. {hint}")),
            None => unavailable("no cluster leader"),
        };
        let leader = leader.ok_or_else(no_leader)?;
        let headers = [(rpc::FORWARDED_HEADER, "true")];
        let response = self.peers.post(&leader, path, &headers, body, FORWARD_TIMEOUT).await.map_err(unavailable)?;
        Ok(response.map(Body::new))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{Reloads, Signers, core::ServerConfig, http::AccessControl};
    use floe_consensus::{Config, Consensus, DataDir, ServerAddress, ServerId};
    use floe_pki::{AgentId, Ca, Clock, ClusterId, Credentials, Keypair, Peer, Role, Trust};
    use floe_rpc::{Channels, Security, Servers};
    use floe_state::{Command, command::CLUSTER_VERSION};
    use tower::ServiceExt;

    fn member(role: Role) -> Caller {
        caller(Keypair::generate().id(), role)
    }

    fn caller(id: AgentId, role: Role) -> Caller {
        let cluster = ClusterId::generate();
        Caller::Member(Arc::new(Peer { id, role, cluster, name: "x".parse().unwrap(), not_after: floe_model::Timestamp(0) }))
    }

    /// Returns the status with which a client agent's RPC port responds to `caller`.
    async fn livez_status(caller: Caller) -> StatusCode {
        node_status(caller, "/livez").await
    }

    async fn node_status(caller: Caller, path: &str) -> StatusCode {
        let servers = Servers::new(Channels::new(Security::Plain), Vec::new());
        let agent = Agent {
            server: None,
            node: Arc::default(),
            servers,
            security: Security::Plain,
            config: Arc::default(),
            reloads: Reloads::default(),
            access: AccessControl::off(),
            version: "0",
        };
        let request = Request::get(path).body(Body::empty()).unwrap();
        node_router(agent).layer(Extension(caller)).oneshot(request).await.unwrap().status()
    }

    #[tokio::test]
    async fn node_accepts_only_servers() {
        assert_eq!(livez_status(member(Role::Server)).await, StatusCode::OK);
        assert_eq!(livez_status(Caller::Trusted).await, StatusCode::OK);
        assert_eq!(
            livez_status(member(Role::Client)).await,
            StatusCode::FORBIDDEN,
            "the node would forward requests that the other client may not make"
        );
        assert_eq!(livez_status(Caller::Anonymous).await, StatusCode::UNAUTHORIZED);
    }

    /// Starts a server that has a CA key. Returns it with the CA certificate and its RPC router.
    async fn start_server(dir: &std::path::Path, key: &Keypair) -> (Server, Vec<u8>, Router) {
        start_server_at_version(dir, key, CLUSTER_VERSION).await
    }

    /// Like [`start_server`], for a server that supports cluster versions up to `version`.
    pub(super) async fn start_server_at_version(dir: &std::path::Path, key: &Keypair, version: u32) -> (Server, Vec<u8>, Router) {
        let now = floe_model::Timestamp(std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos().try_into().unwrap());
        let ca = Ca::create(ClusterId::generate(), now, CERTIFICATE_LIFETIME).unwrap();
        let certificate = ca.certificate().to_vec();
        let request = floe_pki::Request::verify(&key.request(&"s1".parse().unwrap())).unwrap();
        let own = ca.issue(&request, Role::Server, now, CERTIFICATE_LIFETIME).unwrap();
        let trust = Trust::new(vec![ca.certificate().clone()]).unwrap();
        let credentials = Credentials::new(key.clone(), own, trust, Clock::new(move || now)).unwrap();
        let address = ServerAddress::new("s1".to_owned(), "s1.test:4647".to_owned());
        let data = DataDir::open(dir).unwrap();
        let config = Config { supported_version: version, ..Config::single(ServerId::from(key.id().to_string()), data, address) };
        let consensus = Consensus::open(config).await.unwrap();
        let handler = JoinHandler::new(Signers::new(vec![ca], |_| Ok(())), credentials, None);
        let server = Server::start(ServerConfig::default(), consensus, Some(handler));
        let (channels, security) = (Channels::new(Security::Plain), Security::Plain);
        let servers = Servers::new(channels.clone(), Vec::new());
        let agent = Agent {
            server: Some(server.clone()),
            node: Arc::default(),
            servers,
            security,
            config: Arc::default(),
            reloads: Reloads::default(),
            access: AccessControl::off(),
            version: "0",
        };
        let app = router(server.clone(), Peers::new(channels, "s1.test:4647"), agent);
        (server, certificate, app)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn foreign_server_is_refused_but_a_new_one_is_admitted() {
        let dir = tempfile::tempdir().unwrap();
        let key = Keypair::generate();
        let (server, _, app) = start_server(dir.path(), &key).await;
        let announce = async |id: AgentId, cluster: &str| {
            let announcement = rpc::HereIsServer {
                name: "x".to_owned(),
                rpc: "x.test:4647".to_owned(),
                cluster: cluster.to_owned(),
                version: CLUSTER_VERSION,
            };
            let request = Request::post(rpc::SERVER).body(Body::from(encode(&announcement).unwrap())).unwrap();
            let response = app.clone().layer(Extension(caller(id, Role::Server))).oneshot(request).await.unwrap();
            let (status, body) = (response.status(), axum::body::to_bytes(response.into_body(), 64 << 10).await.unwrap());
            (status, String::from_utf8_lossy(&body).into_owned())
        };
        let (status, message) = announce(Keypair::generate().id(), "another").await;
        assert_eq!(status, StatusCode::CONFLICT, "{message}");
        assert!(message.contains("of cluster another") && message.contains("floe server token -server"), "{message}");
        server.propose(Command::RefuseAgent { id: "another".to_owned() }).await.unwrap();
        let (status, message) = announce(Keypair::generate().id(), "another").await;
        assert_eq!(status, StatusCode::GONE, "{message}");
        assert!(message.contains("which was replaced by cluster") && message.contains("floe operator reset"), "{message}");
        assert_eq!(server.consensus().members().len(), 1, "no server was admitted");
        let own = server.consensus().cluster().unwrap().to_string();
        assert_eq!(announce(Keypair::generate().id(), "").await.0, StatusCode::OK, "a new machine has no log");
        assert_eq!(announce(Keypair::generate().id(), &own).await.0, StatusCode::OK);
        assert_eq!(server.consensus().members().len(), 3);
        server.stop().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn client_cannot_operate_the_cluster_or_read_variables() {
        let dir = tempfile::tempdir().unwrap();
        let (server, _, app) = start_server(dir.path(), &Keypair::generate()).await;
        let status = async |role: Role, path: &str| {
            let request = Request::get(path).body(Body::empty()).unwrap();
            app.clone().layer(Extension(member(role))).oneshot(request).await.unwrap().status()
        };
        for path in ["/v1/operator/keyring/keys", "/v1/vars", "/v1/vars?prefix=a", "/v1/var/a", "/v1/var/a%2Fb"] {
            assert_eq!(status(Role::Client, path).await, StatusCode::FORBIDDEN, "{path}");
            assert_ne!(status(Role::Server, path).await, StatusCode::FORBIDDEN, "{path}");
        }
        assert_eq!(status(Role::Client, "/v1/jobs").await, StatusCode::OK);
        server.stop().await;
    }

    /// ACLs are off here, so every caller has the permissions of a management token.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_client_identity_cannot_run_job_actions_or_manage_acls() {
        let dir = tempfile::tempdir().unwrap();
        let (server, _, app) = start_server(dir.path(), &Keypair::generate()).await;
        let is_refused = async |role: Role, method: &str, path: &str| {
            let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
            app.clone().layer(Extension(member(role))).oneshot(request).await.unwrap().status() == StatusCode::FORBIDDEN
        };
        for (method, path) in [
            ("GET", "/v1/job/a/action?action=b"),
            ("GET", "/v1/job/a/b/action/"),
            ("GET", "/v1/proxy/a"),
            ("POST", "/rpc/v1/proxy/a/Alloc/192.0.2.1:80"),
            ("POST", "/rpc/v1/node/volume-copy-of/a"),
            ("PUT", "/v1/acl/bootstrap"),
            ("POST", "/v1/acl/token"),
            ("GET", "/v1/acl/tokens"),
            ("DELETE", "/v1/acl/token/a"),
            ("PUT", "/v1/acl/policy/a"),
            ("GET", "/v1/acl/policies"),
        ] {
            assert!(is_refused(Role::Client, method, path).await && !is_refused(Role::Server, method, path).await, "{method} {path}");
        }
        for path in ["/v1/acl/token/self", "/v1/job/a/actions"] {
            assert!(!is_refused(Role::Client, "GET", path).await, "{path}");
        }
        server.stop().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_the_successors_node_can_fetch_an_allocation_disk() {
        let dir = tempfile::tempdir().unwrap();
        let (server, _, app) = start_server(dir.path(), &Keypair::generate()).await;
        let disk_path = format!("{}a", rpc::DISK_HERE);
        for caller in [member(Role::Client), Caller::Anonymous] {
            let refused = if matches!(caller, Caller::Anonymous) { StatusCode::UNAUTHORIZED } else { StatusCode::FORBIDDEN };
            assert_eq!(node_status(caller.clone(), &disk_path).await, refused, "only servers may call a node");
            assert_eq!(node_status(caller.clone(), rpc::VOLUME).await, refused);
            assert_eq!(node_status(caller.clone(), rpc::RECORDS).await, refused);
            assert_eq!(node_status(caller.clone(), "/rpc/v1/proxy/a/Alloc/192.0.2.1:80").await, refused);
            let request = Request::get(&disk_path).body(Body::empty()).unwrap();
            assert_eq!(app.clone().layer(Extension(caller)).oneshot(request).await.unwrap().status(), refused);
        }
        assert_eq!(node_status(member(Role::Server), &disk_path).await, StatusCode::SERVICE_UNAVAILABLE, "there is no node");
        let fetch = async |caller: Caller, node: &str| {
            let body = encode(&rpc::FetchDisk { node_id: node.into(), alloc: "a".into() }).unwrap();
            app.clone().layer(Extension(caller)).oneshot(Request::post(rpc::DISK).body(Body::from(body)).unwrap()).await.unwrap().status()
        };
        let own = Keypair::generate().id();
        assert_eq!(fetch(caller(own, Role::Client), &own.to_string()).await, StatusCode::CONFLICT, "another server may know of it");
        assert_eq!(fetch(caller(own, Role::Client), "another").await, StatusCode::FORBIDDEN);
        assert_eq!(fetch(Caller::Anonymous, "another").await, StatusCode::UNAUTHORIZED);
        server.stop().await;
    }

    #[test]
    fn foreign_servers_are_logged_once_up_to_the_limit() {
        let known = ForeignServers::default();
        assert!(known.is_new("0") && !known.is_new("0"));
        assert!((1..MAX_FOREIGN_SERVERS).all(|n| known.is_new(&n.to_string())), "up to the bound");
        assert!(!known.is_new("one past it"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_raft_members_can_fetch_a_ca_key() {
        let dir = tempfile::tempdir().unwrap();
        let key = Keypair::generate();
        let (server, certificate, app) = start_server(dir.path(), &key).await;
        let body = encode(&rpc::AskAuthorityKey { certificate }).unwrap();
        let status = async |caller: Caller| {
            let request = Request::post(rpc::AUTHORITY_KEY).body(Body::from(body.clone())).unwrap();
            app.clone().layer(Extension(caller)).oneshot(request).await.unwrap().status()
        };
        assert_eq!(status(caller(key.id(), Role::Server)).await, StatusCode::OK);
        assert_eq!(status(member(Role::Server)).await, StatusCode::FORBIDDEN, "a server certificate does not imply Raft membership");
        assert_eq!(status(member(Role::Client)).await, StatusCode::FORBIDDEN);
        assert_eq!(status(caller(key.id(), Role::Client)).await, StatusCode::FORBIDDEN);
        assert_eq!(status(Caller::Anonymous).await, StatusCode::UNAUTHORIZED);
        assert_eq!(status(Caller::Trusted).await, StatusCode::FORBIDDEN);
        server.stop().await;
    }
}
