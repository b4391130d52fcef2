//! Forwarding between regions.
//!
//! ```text
//! user ──▶ (client agent ──▶) origin server ──HTTP/2 on the federation port──▶ target server
//! ```
//!
//! The origin chooses the region and decides which credentials may leave ([`caller`]). The target authenticates and authorizes the request
//! like any other, and never forwards it to a third region ([`inbound`]).

mod caller;
mod inbound;
pub(super) mod listener;
pub(super) mod members;
mod relay;
mod tunnel;

use super::{
    Agent, Ctx,
    access::{RequestCredentials, request_token},
    audit::Record,
    reply::Failure,
    shared_objects,
};
use crate::{
    core::{Server, federation::replication},
    serve::Activity,
};
use axum::{
    body::{Body, Bytes},
    extract::Request,
    http::{HeaderMap, Method, StatusCode, Uri, header, request::Parts},
    response::{IntoResponse, Response},
};
pub(super) use caller::RegionCaller;
use floe_api::{
    Query, Route,
    route::{Permission, ServedBy},
};
use floe_model::{Job, JobKey, wire};
pub(super) use inbound::check_inbound;
pub(crate) use inbound::serve;
use relay::{Outbound, Payload};
use serde_json::Value;
use std::sync::Arc;

/// Names the region that a refused request belongs to. It comes with status 421.
const HOME_HEADER: &str = "x-floe-home-region";

wire! {
    /// The fields of a register, plan or validate request that select its region.
    struct JobRequest {
        "Region" region: String,
        "Job" job: Option<JobRegions>,
    }

    struct JobRegions {
        "Region" region: String,
        "Multiregion" multiregion: Option<Value>,
    }
}

/// The result of [`route_by_query`].
pub(super) enum Routed {
    /// This region serves the request.
    Here(Request),
    /// Another region has responded.
    Answered(Response),
}

fn requested_region(query: &Query) -> Option<&str> {
    query.get("region").filter(|region| !region.is_empty())
}

/// Whether the request is about the agent that receives it, whatever region it names.
fn is_agent_local(route: &Route, query: &Query) -> bool {
    match route.spec().served_by {
        ServedBy::Agent => true,
        ServedBy::Node => query.get("node_id").is_none_or(str::is_empty),
        ServedBy::Server | ServedBy::Owner => *route == Route::Regions,
    }
}

fn submits_job(route: &Route) -> bool {
    matches!(route, Route::RegisterJob | Route::UpdateJob(_) | Route::PlanJob(_) | Route::ValidateJob)
}

/// Decodes the regions that a job request names. The handler reports a malformed body.
fn job_request(route: &Route, body: &[u8]) -> JobRequest {
    submits_job(route).then(|| wire::from_slice(body).ok()).flatten().map(|decoded| decoded.value).unwrap_or_default()
}

/// Whether the request acts on all regions of a multiregion job. The server that receives it from the user contacts each region.
fn spans_regions(server: &Server, route: &Route, query: &Query, body: &[u8]) -> bool {
    match route {
        Route::DeleteJob(id) if query.flag("global") == Ok(true) => {
            // A job of the same name in a region that this copy does not list is another job, and so is each region's periodic run.
            let is_same = |job: &Arc<Job>| job.parent_id.is_empty() && job.regions().any(|listed| Some(listed) == requested_region(query));
            server.view().job(&JobKey::new(query.namespace().as_str(), id.as_str())).is_some_and(is_same)
        }
        _ => job_request(route, body).job.is_some_and(|job| job.multiregion.is_some()),
    }
}

/// Returns the path and query, with `region` as the only value of that parameter.
fn with_region(uri: &Uri, region: &str) -> String {
    let is_other = |pair: &&str| !pair.is_empty() && Query::parse(pair).is_ok_and(|pair| pair.get("region").is_none());
    let others: String = uri.query().unwrap_or_default().split('&').filter(is_other).flat_map(|pair| [pair, "&"]).collect();
    format!("{}?{others}region={}", uri.path(), floe_api::client::escape(region))
}

fn forwarding_loop(server: &Server, from: &str, to: &str) -> Failure {
    let own = &server.config().region;
    let message = format!("forwarding loop: region {from:?} forwarded this request to region {own:?}, which does not forward it to {to:?}");
    Failure::text(StatusCode::LOOP_DETECTED, message)
}

/// Forwards a request whose `region` parameter names another region. This runs before authentication, because the token may be one that
/// only the target knows. A client agent leaves the decision to a server.
pub(super) async fn route_by_query(
    agent: &Agent,
    request: Request,
    (route, query): (&Route, &Query),
    record: &mut Record,
) -> Result<Routed, Failure> {
    let Some(region) = requested_region(query) else { return Ok(Routed::Here(request)) };
    let Some(server) = &agent.server else {
        if let Some(own) = client_region(agent).filter(|own| own != region && is_agent_local(route, query)) {
            check_local_request(route, &own, region)?;
        }
        return Ok(Routed::Here(request));
    };
    let own = &server.config().region;
    if region == own {
        return Ok(Routed::Here(request));
    }
    if let Some(caller) = request.extensions().get::<RegionCaller>() {
        return Err(forwarding_loop(server, &caller.region, region));
    }
    if server.view().region_link(region).is_none() {
        return Err(relay::unknown_region(server, region));
    }
    if !is_agent_local(route, query) {
        return Box::pin(forward(Origin { agent, server, route, query }, region, request, record)).await;
    }
    check_local_request(route, own, region).map(|()| Routed::Here(request))
}

/// The region in a client agent's configuration. The default name says nothing, because a client may omit the setting.
fn client_region(agent: &Agent) -> Option<String> {
    let config = agent.config.read();
    config.get("Region")?.as_str().filter(|region| *region != floe_model::ids::DEFAULT_REGION).map(str::to_owned)
}

/// Refuses a change to this agent that names another region.
fn check_local_request(route: &Route, own: &str, region: &str) -> Result<(), Failure> {
    if route.spec().method == floe_api::Method::Get {
        return Ok(());
    }
    Err(Failure::bad(format!("this request would change the agent that receives it, which is in region {own:?}, not {region:?}")))
}

/// A request on the server that forwards it.
#[derive(Clone, Copy)]
struct Origin<'r> {
    agent: &'r Agent,
    server: &'r Server,
    route: &'r Route,
    query: &'r Query,
}

async fn forward(origin: Origin<'_>, region: &str, request: Request, record: &mut Record) -> Result<Routed, Failure> {
    let Origin { server, route, query, .. } = origin;
    if route.spec().options.websocket && request.headers().contains_key(header::UPGRADE) {
        return tunnel::open(origin, region, request, record).await.map(Routed::Answered);
    }
    let credentials = RequestCredentials::from_request(&request);
    let (mut parts, body) = request.into_parts();
    if route.max_body() > floe_api::MAX_JOB_BODY_BYTES {
        // Stream snapshots and uploads, so that an unauthenticated caller cannot make this server buffer them.
        return origin.send(region, (&parts, &credentials), Payload::Streamed(body), record).await.map(Routed::Answered);
    }
    let body = super::read_body(body, route.max_body()).await?;
    if spans_regions(server, route, query, &body) {
        return Ok(Routed::Here(Request::from_parts(parts, Body::from(body))));
    }
    record.body(route, &body);
    let response = origin.send(region, (&parts, &credentials), Payload::Buffered(body.clone()), record).await?;
    // The target refuses writes of shared objects without applying them. Only the configured authoritative region gets a second attempt, so
    // that a peer cannot choose where the caller's token goes.
    let is_home = |home: &&str| {
        response.status() == StatusCode::MISDIRECTED_REQUEST && response.headers().get(HOME_HEADER).is_some_and(|named| named == home)
    };
    let Some(home) = server.config().authoritative_region.as_deref().filter(|home| *home != region).filter(is_home) else {
        return Ok(Routed::Answered(response));
    };
    if home != server.config().region {
        let response = origin.send(home, (&parts, &credentials), Payload::Buffered(body), record).await?;
        wait_for_replica(server, (response.status(), response.headers())).await;
        return Ok(Routed::Answered(response));
    }
    record.target_region(None);
    parts.uri = with_region(&parts.uri, home).parse().map_err(Failure::bad)?;
    Ok(Routed::Here(Request::from_parts(parts, Body::from(body))))
}

impl Origin<'_> {
    /// Sends the request to `region` once, with the credentials that are valid there.
    async fn send(
        self,
        region: &str,
        (parts, credentials): (&Parts, &RequestCredentials),
        payload: Payload,
        record: &mut Record,
    ) -> Result<Response, Failure> {
        record.target_region(Some(region));
        let mut headers = relay::request_headers(&parts.headers);
        let is_public = self.route.spec().permission == Permission::Public;
        let connection = parts.extensions.get::<Arc<Activity>>().filter(|_| !is_public && request_token(&parts.headers).is_some());
        if !is_public {
            let principal = caller::identify(self.agent, self.server, credentials).await;
            record.caller(self.agent, &principal);
            if let Some(connection) = connection.filter(|_| principal.is_operator() || principal.token().is_some()) {
                connection.authenticate();
            }
            headers.extend(caller::headers(self.agent, self.server, (credentials, &principal), region)?);
        }
        // This server's router drops the body of the response to a HEAD request.
        let method = if parts.method == Method::HEAD { Method::GET } else { parts.method.clone() };
        let outbound = Outbound { method, path_and_query: with_region(&parts.uri, region), headers, payload };
        let response = outbound.send(self.server, region).await?;
        if let Some(connection) = connection.filter(|_| response.status().is_success()) {
            connection.authenticate();
        }
        Ok(response)
    }
}

/// Forwards an authorized request that belongs to another region without naming it in the query: a job with a `region`, or a write of an
/// object that replicates from the authoritative region. Returns `None` if this region serves it.
pub(super) async fn route_by_content(ctx: &Ctx, route: &Route, parts: &Parts, record: &mut Record) -> Result<Option<Response>, Failure> {
    let Some(server) = &ctx.agent.server else { return Ok(None) };
    let home = shared_objects::home_region(server, route, &ctx.principal, &ctx.query, &ctx.body);
    let is_shared = home.is_some();
    let Some(region) = home.or_else(|| job_region(ctx, server, route)) else { return Ok(None) };
    if ctx.from_region.is_some() {
        let own = &server.config().region;
        let message = format!("region {own:?} leaves this change to its authoritative region {region:?}: use -region {region}");
        return Ok(Some(([(HOME_HEADER, region)], Failure::text(StatusCode::MISDIRECTED_REQUEST, message)).into_response()));
    }
    let origin = Origin { agent: &ctx.agent, server, route, query: &ctx.query };
    let response = Box::pin(origin.send(&region, (parts, &ctx.credentials), Payload::Buffered(ctx.body.clone()), record)).await?;
    if is_shared {
        wait_for_replica(server, (response.status(), response.headers())).await;
    }
    Ok(Some(response))
}

/// Waits briefly until a write in the authoritative region has replicated to this one, so that the caller can read it here.
async fn wait_for_replica(server: &Server, (status, headers): (StatusCode, &HeaderMap)) {
    let index = headers.get(floe_api::INDEX_HEADER).and_then(|index| index.to_str().ok()?.parse().ok());
    if let Some(index) = index.filter(|_| status.is_success()) {
        replication::catch_up(server, index).await;
    }
}

/// The linked region that a submitted job names. Admission refuses any other region.
fn job_region(ctx: &Ctx, server: &Server, route: &Route) -> Option<String> {
    if !submits_job(route) || requested_region(&ctx.query).is_some() {
        return None;
    }
    let state = server.view();
    state.region_links().next()?;
    let request = job_request(route, &ctx.body);
    let job = request.job.filter(|job| job.multiregion.is_none())?;
    let region = if request.region.is_empty() { job.region } else { request.region };
    // As in Nomad, a job for "global" runs in the region that receives it.
    (region != floe_model::ids::DEFAULT_REGION && state.region_link(&region).is_some()).then_some(region)
}

impl Ctx {
    /// Sends a request to another region with this caller's credentials. Any response of that region is `Ok`, whatever its status.
    pub(crate) async fn in_region(&self, region: &str, method: Method, path_and_query: &str, body: Bytes) -> Result<Response, Failure> {
        let server = self.server()?;
        if let Some(from) = &self.from_region {
            return Err(forwarding_loop(server, from, region));
        }
        if server.view().region_link(region).is_none() {
            return Err(relay::unknown_region(server, region));
        }
        let headers: HeaderMap = caller::headers(&self.agent, server, (&self.credentials, &self.principal), region)?;
        let path_and_query = with_region(&path_and_query.parse().map_err(Failure::bad)?, region);
        Outbound { method, path_and_query, headers, payload: Payload::Buffered(body) }.send(server, region).await
    }

    /// As in Nomad, the request's `region` parameter overrides the job's. Returns a warning if it does.
    pub(super) fn override_job_region(&self, job: &mut Job) -> Option<String> {
        let (server, requested) = (self.agent.server.as_ref()?, requested_region(&self.query)?);
        let is_elsewhere = job.region != floe_model::ids::DEFAULT_REGION && server.view().region_link(&job.region).is_some();
        (is_elsewhere && job.multiregion.is_none()).then(|| {
            let named = std::mem::replace(&mut job.region, server.config().region.clone());
            format!("the job names region {named:?}, but it runs in region {requested:?}, which the request names")
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_region_parameter_is_replaced_and_others_are_kept() {
        let rewrite = |uri: &str| with_region(&uri.parse().unwrap(), "hel");
        assert_eq!(rewrite("/v1/jobs"), "/v1/jobs?region=hel");
        assert_eq!(rewrite("/v1/x%2Fy?topic=a&region=fsn&topic=b+c&regio%6E=ash&stale"), "/v1/x%2Fy?topic=a&topic=b+c&stale&region=hel");
    }
}
