//! An agent's HTTP API: one dispatch layer that implements the wire conventions, and one handler function per route.
//!
//! Real clients rely on these conventions: PUT and POST are equivalent; JSON keys are case-insensitive; query booleans use Go's spellings;
//! errors are plain text; reads carry `X-Nomad-Index`, `-KnownLeader` and `-LastContact`; a read with `index` blocks until there is newer
//! data; responses are compressed on request. A client agent forwards the requests that it cannot serve to a server.

mod access;
pub(crate) mod acl;
mod act;
mod actions;
mod admission;
mod agent;
mod alloc_stub;
mod allocs;
mod apps;
mod audit;
mod auth_methods;
mod authority;
mod blocking;
mod browser;
pub(crate) mod builds;
mod checks;
mod children;
mod consoles;
mod consul;
mod consul_api;
mod csi;
mod dependencies;
mod deployments;
mod environment;
mod eval_admin;
mod evals;
mod events;
mod exec;
mod failover;
mod files;
mod gc;
mod grant;
mod history;
pub(crate) mod identity;
mod image_details;
mod image_files;
mod job_versions;
mod jobs;
mod json;
mod keyring;
mod list_body;
mod locks;
mod login;
mod logs;
mod metadata;
mod metrics;
mod missing_packages;
mod monitor;
mod multiregion;
mod nodes;
mod nulls;
mod one_time;
mod openapi;
mod operator;
mod packages;
mod page;
mod plan;
mod problems;
pub(crate) mod proxy;
mod region_links;
pub(crate) mod regions;
mod releases;
mod reply;
mod request_id;
mod request_log;
mod roles;
mod rollouts;
mod scaling;
mod scheduler_config;
mod search;
mod service_proxy;
mod services;
mod shared_objects;
mod snapshot;
mod socket;
mod statuses;
mod survival;
pub(crate) mod task_api;
mod tenancy;
mod ui;
mod unsupported;
mod upgrade;
mod uploads;
mod usage;
mod variable_keys;
mod variables;
mod viewer;
mod volume_backups;
mod volume_reports;
pub(crate) mod volumes;
mod waiting;
mod workers;
mod write_namespace;

use crate::{
    core::{Server, ServerError},
    reload::Reloads,
};
pub use access::AccessControl;
use access::{Principal, RequestCredentials, TargetNamespace, required_permission};
use axum::{
    Router,
    body::{Body, Bytes, HttpBody},
    extract::{Request, State},
    http::{HeaderMap, StatusCode, header::ACCEPT_ENCODING},
    response::{IntoResponse, Response},
};
use floe_api::{
    Method, NodeApi, Query, Route, RouteError,
    route::{Permission, ServedBy},
};
use floe_model::{acl::Capability, host_volume::VolumeOperation, phrase::Phrase};
use floe_rpc::{Security, Servers};
use floe_state::{Command, Outcome, acl::AclRefusal, command::Refusal, requests::RequestId};
use grant::Grant;
use http_body_util::BodyExt;
use nulls::Nulls;
use parking_lot::RwLock;
use regions::{RegionCaller, Routed};
use reply::{Failure, Format, Reply};
use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tower::ServiceExt;
use tower_http::compression::{
    Compression, CompressionLevel,
    predicate::{DefaultPredicate, NotForContentType, Predicate},
};

pub use browser::refuse_browsers;
pub use consul_api::ConsulApi;
pub(crate) use environment::execute;
pub use task_api::serve_task;
pub use ui::{install_ui, user_router};
pub use waiting::waiting_router;

/// The parts of an agent that serve requests.
#[derive(Clone)]
pub struct Agent {
    /// The server, if this agent runs one.
    pub server: Option<Server>,
    /// The client node, once it has started.
    pub node: Arc<OnceLock<Arc<dyn NodeApi>>>,
    /// The servers' RPC addresses.
    pub servers: Servers,
    /// Transport security between agents.
    pub security: Security,
    /// The agent's configuration as JSON, without secrets.
    pub config: Arc<RwLock<serde_json::Value>>,
    /// Triggers a configuration reload.
    pub reloads: Reloads,
    /// ACL enforcement settings.
    pub access: AccessControl,
    /// The version of this build.
    pub version: &'static str,
}

/// Builds the router of the HTTP API.
pub fn router(agent: Agent) -> Router {
    Router::new().fallback(|State(agent), request| handle_request(agent, request)).with_state(Arc::new(agent))
}

/// Compresses a response as `accepted` allows. This is not a layer, because axum clones and boxes every layer for every request.
async fn compress(response: Response, accepted: HeaderMap) -> Response {
    // Do not compress `application/octet-stream`, so that a followed log is not held back in the compressor's buffer.
    let is_compressed = DefaultPredicate::new().and(NotForContentType::const_new("application/octet-stream"));
    // The compressor polls a body again after its end, which some streams do not allow.
    let mut request = Request::new(response.map(|body| axum::body::Body::new(body.fuse())));
    // With an async closure, incremental builds crash rustc 1.95.
    let echo = tower::service_fn(|request: Request<Response>| std::future::ready(Ok::<_, Infallible>(request.into_body())));
    *request.headers_mut() = accepted;
    // At the default level, compressing a response takes many times as long as producing it.
    Compression::new(echo).gzip(true).quality(CompressionLevel::Fastest).compress_when(is_compressed).oneshot(request).await.into_response()
}

/// Handles one request. For HEAD, the router sends the headers of the GET response.
async fn handle_request(agent: Arc<Agent>, request: Request) -> Response {
    let (mut record, method, uri) = (audit::Record::new(&agent, &request), request.method().clone(), request.uri().clone());
    let accepted: HeaderMap = request.headers().get_all(ACCEPT_ENCODING).iter().map(|value| (ACCEPT_ENCODING, value.clone())).collect();
    let response = Box::pin(dispatch(agent, request, &mut record)).await.unwrap_or_else(Failure::into_response);
    tracing::debug!(%method, path = uri.path(), status = response.status().as_u16(), "request complete");
    record.finish(response.status());
    if accepted.is_empty() { response } else { Box::pin(compress(response, accepted)).await }
}

/// A parsed request, as handlers see it.
#[derive(Clone)]
pub(crate) struct Ctx {
    pub(crate) agent: Arc<Agent>,
    pub(crate) query: Query,
    pub(crate) body: Bytes,
    /// The caller's idempotency token for this write.
    pub(crate) request_id: Option<RequestId>,
    /// Whether another agent forwarded the request to this one.
    pub(crate) forwarded: bool,
    /// The region that forwarded the request, if any.
    pub(crate) from_region: Option<String>,
    /// Whether the caller has Go's default `User-Agent`. Only `write_namespace` may depend on it.
    is_go_client: bool,
    /// Whether the caller has floe-api's `User-Agent`, or none, like its first releases.
    is_typed_client: bool,
    principal: Principal,
    /// The caller's credentials, kept so that a stream can re-authenticate.
    credentials: RequestCredentials,
    /// The namespace capability that the route requires.
    capability: Option<Capability>,
    namespace: TargetNamespace,
    /// The app whose jobs the request releases.
    app: Option<String>,
    /// When the request arrived. A blocking read's wait counts from then, even if the read is restarted.
    received: tokio::time::Instant,
}

/// Rare branches are boxed, so that the future that every request allocates and moves stays small.
async fn dispatch(agent: Arc<Agent>, mut request: Request, record: &mut audit::Record) -> Result<Response, Failure> {
    access::strip_internal_headers(&agent, &mut request);
    let method =
        Method::parse(request.method().as_str()).ok_or_else(|| Failure::text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed"))?;
    let uri = request.uri().clone();
    if let Some(response) = health_probe(&agent, uri.path()) {
        return Ok(response);
    }
    let route = parse_route(method, &request)?;
    record.route(&route);
    let required = required_permission(&route);
    let query = Query::parse(&consul::query(&uri));
    let lenient_query = query.clone().unwrap_or_default();
    // Record the namespace only on a server. A client agent forwards requests without reading them, so it cannot know the namespace.
    if let (Some(server), Some(_)) = (&agent.server, &agent.access.audit) {
        record.namespace(&required.namespace(&server.view(), &lenient_query));
    }
    let request = match regions::route_by_query(&agent, request, (&route, &lenient_query), record).await? {
        Routed::Here(request) => request,
        Routed::Answered(response) => return Ok(response),
    };
    let grant = Grant::authenticate(&agent, Grant::origin(&request), route.clone(), lenient_query.clone()).await?;
    let principal = grant.principal.clone();
    record.caller(&agent, &principal);
    let from_region = request.extensions().get::<RegionCaller>().map(|caller| caller.region.clone());
    if from_region.is_some() {
        regions::check_inbound(&route, &lenient_query, &principal)?;
    }
    let connection = request.extensions().get::<Arc<crate::serve::Activity>>().cloned();
    if let (Some(connection), Principal::Operator(_) | Principal::User(_, Some(_)) | Principal::Workload(..)) = (&connection, &principal) {
        connection.authenticate();
    }
    if agent.server.is_none() && !(serves_locally(&agent, &route) && required.is_met_without_state(&principal, &request)) {
        if request.headers().contains_key(proxy::FORWARDED) {
            // Refuse an already forwarded request, because forwarding it again could loop forever.
            let message = format!("this agent does not serve {} {} (yet)", request.method(), uri.path());
            return Err(Failure::text(StatusCode::SERVICE_UNAVAILABLE, message));
        }
        access::check_forwardable(&principal, &route, &request)?;
        let server_checks_token = required.permission != Permission::Public && access::request_token(request.headers()).is_some();
        let response = Box::pin(proxy::to_server(&agent, request, &principal, &route)).await?;
        if let Some(connection) = connection.filter(|_| server_checks_token && response.status().is_success()) {
            connection.authenticate();
        }
        return Ok(response);
    }
    if let Route::ExecAllocation(id) = route {
        // Hand off before reading the body, which streams for as long as the command runs.
        return Box::pin(exec::handle(Agent::clone(&agent), request, id, grant, record.fork())).await;
    }
    let query = query.map_err(Failure::bad)?;
    let token = request_id::token(&query, &request);
    let mut namespace = TargetNamespace::default();
    if let Some(server) = &agent.server {
        let mut view = server.view();
        // Retry a missing object with a linearizable read, so that a lagging follower does not assume that a newly created object is in the
        // default namespace.
        if (!principal.is_operator() || token.is_some()) && required.lacks_object(&view) {
            view = Box::pin(blocking::linearizable(server)).await?;
        }
        namespace = required.namespace(&view, &query);
        record.namespace(&namespace);
        grant.authorize(&view)?;
    }
    if let Route::ProxyService(name) = &route {
        return Box::pin(service_proxy::handle(&agent, request, (name, &query), grant, record)).await;
    }
    if let Route::RunAction(id) = route {
        return Box::pin(actions::run(Agent::clone(&agent), request, id, grant)).await;
    }
    let capability = required.capability().filter(|_| !grant.is_implicit());
    if query.get("filter").is_some_and(|f| !f.is_empty()) && !route.is_list() {
        return Err(Failure::bad(format!("query parameter filter: {} {} does not return a filterable list", request.method(), uri.path())));
    }
    let credentials = RequestCredentials::from_request(&request);
    let forwarded = request.headers().contains_key(proxy::FORWARDED);
    let nulls = Nulls::for_request(request.headers(), &route);
    let (parts, body) = request.into_parts();
    let body = read_body(body, route.max_body()).await?;
    record.body(&route, &body);
    let request_id =
        token.map(|token| request_id::build(token, &route, &format!("{} {}\n", parts.method, parts.uri), &body)).transpose()?;
    let received = tokio::time::Instant::now();
    let is_go_client = nulls == Nulls::All;
    let ctx = Ctx {
        agent,
        query,
        credentials,
        body,
        request_id,
        forwarded,
        from_region,
        is_go_client,
        is_typed_client: nulls::is_typed_client(&parts.headers),
        principal,
        capability,
        namespace,
        app: None,
        received,
    };
    if let Some(response) = regions::route_by_content(&ctx, &route, &parts, record).await? {
        return Ok(response);
    }
    respond(ctx, route, grant, nulls).await
}

fn parse_route(method: Method, request: &Request) -> Result<Route, Failure> {
    let uri = request.uri();
    let route = Route::parse(method, uri.path()).map_err(|error| match error {
        RouteError::NotFound => Failure::text(StatusCode::NOT_FOUND, format!("{}: {}", Phrase::NoSuchRoute, uri.path())),
        RouteError::MethodNotAllowed => {
            Failure::text(StatusCode::METHOD_NOT_ALLOWED, format!("method {} not allowed on {}", request.method(), uri.path()))
        }
        RouteError::NotSupportedYet => {
            Failure::text(StatusCode::NOT_IMPLEMENTED, unsupported::message(request.method().as_str(), uri.path()))
        }
    })?;
    csi::refine_route(route, request)
}

/// Runs the handler. The result of a read is sent only if the caller's permissions did not change meanwhile; otherwise the read starts over.
async fn respond(mut ctx: Ctx, route: Route, mut grant: Grant, nulls: Nulls) -> Result<Response, Failure> {
    let format = Format { nulls, is_pretty: ctx.query.flag("pretty").map_err(Failure::bad)? };
    let is_read = route.spec().method == Method::Get || route.spec().options.blocking;
    let may_block = route.spec().options.blocking && ctx.query.get("index").is_some();
    // Recheck permissions, because the body may have taken up to a minute to arrive.
    grant.refresh().await?;
    loop {
        ctx.principal = grant.principal.clone();
        let reply = tokio::select! {
            biased;
            reply = call_handler(&ctx, route.clone()) => reply,
            changed = grant.changed(), if may_block => {
                changed?;
                continue;
            }
        };
        if !is_read {
            return Ok(reply?.into_response(format));
        }
        if !grant.refresh().await? {
            return Ok(grant.end_on_revocation(reply?.into_response(format)));
        }
    }
}

/// Serves the plain-text health probes for load balancers. Returns `None` for other paths.
fn health_probe(agent: &Agent, path: &str) -> Option<Response> {
    match path {
        "/livez" => Some("ok\n".into_response()),
        "/healthz" | "/readyz" => {
            let health = agent::health(agent);
            let unhealthy = [health.client, health.server].into_iter().flatten().find(|part| !part.ok).map(|part| part.message);
            let missed = agent.server.as_ref().filter(|_| path == "/readyz").map_or(0, |server| server.consensus().missed_entries());
            Some(match unhealthy.or_else(|| (missed > 0).then(|| format!("catching up with the leader; entries left: {missed}"))) {
                None => "ok\n".into_response(),
                Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready\n{reason}\n")).into_response(),
            })
        }
        _ => None,
    }
}

/// Whether a client agent serves this route itself.
fn serves_locally(agent: &Agent, route: &Route) -> bool {
    route.spec().served_by == ServedBy::Agent || route.is_of_node() && agent.node.get().is_some()
}

/// How long a client may take to send a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads a request body. A body whose declared length is too large is refused without being read.
async fn read_body(body: Body, limit: usize) -> Result<Bytes, Failure> {
    let too_large = || Failure::text(StatusCode::PAYLOAD_TOO_LARGE, format!("the body is larger than the limit of {limit} bytes"));
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    if body.size_hint().lower() > limit as u64 {
        return Err(too_large());
    }
    let read = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, limit));
    let timed_out = |_| Failure::text(StatusCode::REQUEST_TIMEOUT, format!("the body took longer than {} s", BODY_TIMEOUT.as_secs()));
    read.await.map_err(timed_out)?.map_err(|error| {
        if std::error::Error::source(&error).is_some_and(|s| s.to_string().contains("length limit")) {
            too_large()
        } else {
            Failure::text(StatusCode::BAD_REQUEST, format!("read the body: {error}"))
        }
    })
}

async fn call_handler(ctx: &Ctx, route: Route) -> Result<Reply, Failure> {
    floe_api::call_handler!(ctx, route)
}

/// Fallback handler for WebSocket routes, which `dispatch` normally handles before it reads a body.
fn websocket_only(_: &Ctx, _id: String) -> Result<Reply, Failure> {
    Err(Failure::bad("exec requires a websocket"))
}

impl Ctx {
    /// Proposes a command; at most once, if the caller sent an idempotency token.
    pub(crate) async fn write(&self, command: Command) -> Result<(u64, Outcome), Failure> {
        Ok(self.server()?.propose(self.deduplicate(command)).await?)
    }

    /// Proposes a deletion. A missing job or policy is not an error, and yields no outcome.
    async fn delete(&self, command: Command) -> Result<(u64, Option<Outcome>), Failure> {
        let server = self.server()?;
        match server.propose(self.deduplicate(command)).await {
            Ok((index, outcome)) => Ok((index, Some(outcome))),
            Err(ServerError::Refused(Refusal::JobNotFound(_) | Refusal::Acl(AclRefusal::PolicyNotFound(_)))) => {
                Ok((server.view().index(), None))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the server. Handlers that need it never run on a client agent, because `dispatch` forwards their requests.
    pub(crate) fn server(&self) -> Result<&Server, Failure> {
        self.agent.server.as_ref().ok_or_else(|| Failure::text(StatusCode::NOT_FOUND, "this agent is not a server"))
    }
}
