//! Requests that name a region, on a server without links. The end-to-end tests cover linked regions.

use crate::{
    access::OPERATOR,
    world::{World, web},
};
use axum::{body::Body, http::Request};
use serde_json::json;

#[tokio::test]
async fn an_unknown_region_fails_on_every_kind_of_route_and_changes_nothing() {
    let world = World::new().await;
    for path in ["jobs", "agent/self", "regions", "client/stats", "event/stream", "client/allocation/a/exec", "job/a/action", "proxy/a"] {
        world.get(&format!("/v1/{path}?region=mars")).await.fails_with(504, "No path to region: this server only serves \"global\"");
    }
    world.put("/v1/jobs?region=mars", &json!({"Job": web()})).await.fails_with(504, "\"mars\"");
    assert_eq!(world.get("/v1/jobs?region=").await.ok(), json!([]));
    world.stop().await;
}

#[tokio::test]
async fn federation_headers_mean_nothing_on_the_http_port() {
    let world = World::with_acl(OPERATOR).await;
    let request = Request::get("/v1/nodes").header("x-floe-region-caller", "root");
    world.send(request.body(Body::empty()).unwrap()).await.fails_with(403, "no token was given");
    let request = Request::get("/v1/client/allocation/a/exec?command=%5B%22id%22%5D").header("x-floe-tunnel", "true");
    world.send(request.header("x-nomad-token", OPERATOR).body(Body::empty()).unwrap()).await.fails_with(400, "requires a websocket");
    world.stop().await;
}
