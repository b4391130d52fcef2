//! A client agent's choice of server.

use crate::world::World;
use axum::{
    Router,
    body::Body,
    http::{Request, StatusCode},
};
use floe_rpc::{Acceptor, Channels, Security, Servers};
use floe_server::{
    Reloads,
    http::{self, AccessControl, Agent},
    listen, serve,
};
use serde_json::json;
use std::sync::Arc;
use tower::ServiceExt;

/// Sends a request to a new client agent that prefers `servers` in their order, and returns the status.
async fn through_client(servers: &[&Router], method: &str, path: &str) -> u16 {
    let mut addresses = Vec::new();
    for router in servers {
        let listener = listen(([127, 0, 0, 1], 0).into(), "a test").await.unwrap();
        addresses.push(listener.address.to_string());
        serve(listener, Router::clone(router), Acceptor::new(Security::Plain));
    }
    let client = http::router(Agent {
        server: None,
        node: Arc::default(),
        servers: Servers::new(Channels::new(Security::Plain), addresses),
        security: Security::Plain,
        config: Arc::new(json!({"Region": "global"}).into()),
        reloads: Reloads::default(),
        access: AccessControl::off(),
        version: "1.2.3",
    });
    client.oneshot(Request::builder().method(method).uri(path).body(Body::empty()).unwrap()).await.unwrap().status().as_u16()
}

#[tokio::test]
async fn only_a_read_moves_on_from_a_stopping_server() {
    let stopping = World::new().await;
    stopping.server.begin_shutdown();
    let [healthy, unavailable] =
        [StatusCode::OK, StatusCode::SERVICE_UNAVAILABLE].map(|status| Router::new().fallback(move || std::future::ready(status)));
    for path in ["/v1/jobs?index=99999", "/v1/health/service/web?index=99999"] {
        assert_eq!(through_client(&[&stopping.router], "GET", path).await, 503, "{path}");
        assert_eq!(through_client(&[&stopping.router, &healthy], "GET", path).await, 200, "{path}");
    }
    assert_eq!(through_client(&[&unavailable, &healthy], "PUT", "/v1/job/web/dispatch").await, 503);
    stopping.stop().await;
}
