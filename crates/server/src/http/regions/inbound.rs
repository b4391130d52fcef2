//! Serves a request that another region forwarded.

use super::{RegionCaller, is_agent_local, relay};
use crate::{
    core::federation::PeerRegion,
    http::{Agent, access::Principal, reply::Failure, socket::TUNNEL_HEADER},
    serve::Peer,
};
use axum::{
    extract::Request,
    http::{Extensions, HeaderValue, StatusCode},
    response::Response,
};
use floe_api::{Query, Route, TOKEN_HEADER};
use tower::ServiceExt;

/// Handles a request from an authenticated server of the region `peer`.
pub(crate) async fn serve(agent: Agent, peer: PeerRegion, request: Request) -> Response {
    let (mut parts, body) = request.into_parts();
    // Keep only known headers and extensions: those of this cluster's own agents would grant access.
    let mut extensions = Extensions::new();
    extensions.insert(RegionCaller::new(peer.name, &parts.headers));
    if let Some(address) = parts.extensions.get::<Peer>() {
        extensions.insert(*address);
    }
    let mut headers = relay::request_headers(&parts.headers);
    for name in [TOKEN_HEADER, TUNNEL_HEADER] {
        if let Some(value) = parts.headers.get(name) {
            headers.insert(name, value.clone());
        }
    }
    (parts.headers, parts.extensions) = (headers, extensions);
    let Ok(mut response) = super::super::router(agent).oneshot(Request::from_parts(parts, body)).await;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        // HTTP/2 has no such status.
        *response.status_mut() = StatusCode::OK;
        response.headers_mut().insert(TUNNEL_HEADER, HeaderValue::from_static("true"));
    }
    response
}

/// Refuses what another region may not request, whatever the route's permission.
pub(in crate::http) fn check_inbound(route: &Route, query: &Query, principal: &Principal) -> Result<(), Failure> {
    let reason = if is_agent_local(route, query) {
        "requests about an agent itself are not served to other regions"
    } else if *route == Route::BootstrapAcl && !principal.is_operator() {
        "acl.open_bootstrap does not apply to other regions; call a server of this region"
    } else {
        return Ok(());
    };
    Err(Failure::text(StatusCode::FORBIDDEN, format!("Permission denied: {reason}")))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{
        Reloads,
        core::{Server, ServerConfig},
        http::AccessControl,
    };
    use axum::body::Body;
    use floe_consensus::{Config, Consensus, DataDir, ServerAddress};
    use floe_rpc::{Channels, Security, Servers};
    use std::sync::Arc;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_peer_gets_only_what_this_region_grants() {
        let directory = tempfile::tempdir().unwrap();
        let address = ServerAddress::new("one".to_owned(), "127.0.0.1:4647".to_owned());
        let config = Config::single("one".to_owned().into(), DataDir::open(directory.path()).unwrap(), address);
        let consensus = Consensus::open(config).await.unwrap();
        let config = ServerConfig { region: "hel".to_owned(), authoritative_region: Some("fsn".to_owned()), ..ServerConfig::default() };
        let server = Server::start(config, consensus, None);
        let agent = Agent {
            server: Some(server.clone()),
            node: Arc::default(),
            servers: Servers::new(Channels::new(Security::Plain), Vec::new()),
            security: Security::Plain,
            config: Arc::default(),
            reloads: Reloads::default(),
            access: AccessControl::with_operator("secret-of-root"),
            version: "0",
        };
        let root = ("x-floe-region-caller", "root");
        for (peer, path, (name, value), status, text) in [
            ("fsn", "/v1/jobs?region=hel", root, 200, "[]"),
            ("fsn", "/v1/jobs?region=ash", root, 508, "forwarding loop: region \"fsn\""),
            ("fsn", "/v1/jobs?region=fsn", root, 508, "forwarding loop"),
            ("fsn", "/v1/agent/self", root, 403, "not served to other regions"),
            ("fsn", "/v1/jobs", ("x-floe-region-caller", "acl-disabled"), 403, "region \"hel\" enforces them"),
            ("ash", "/v1/jobs", root, 403, "root of region \"ash\" has no access"),
            ("ash", "/v1/jobs", (TOKEN_HEADER, "secret-of-root"), 403, "ACL token not found"),
            ("ash", "/v1/jobs", ("x-floe-as-node", "true"), 403, "no token was given"),
        ] {
            let request = Request::get(path).header(name, value).body(Body::empty()).unwrap();
            let (parts, body) = serve(agent.clone(), PeerRegion { name: peer.to_owned() }, request).await.into_parts();
            let body = String::from_utf8(axum::body::to_bytes(body, 1 << 20).await.unwrap().into()).unwrap();
            assert!(parts.status == status && body.contains(text), "{peer} {path} {name}: {} {body}", parts.status);
        }
        server.stop().await;
    }
}
