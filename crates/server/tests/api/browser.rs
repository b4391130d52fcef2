//! Tests which browser requests may reach the API.

use crate::{
    access::OPERATOR,
    world::{TestResponse, World},
};
use axum::{
    Router,
    body::Body,
    http::{Request, Version},
};
use tower::ServiceExt;

type Headers<'a> = &'a [(&'a str, &'a str)];

const LANGUAGE: (&str, &str) = ("accept-language", "en");
const WEBSOCKET: (&str, &str) = ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");

async fn get(world: &World, host: &str, path: &str, headers: Headers<'_>) -> TestResponse {
    let request = headers.iter().fold(Request::get(path).header("host", host), |request, (name, value)| request.header(*name, *value));
    world.send(request.body(Body::empty()).unwrap()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn without_acls_only_non_browser_clients_and_the_ui_reach_the_api() {
    let world = World::new().await;
    let cases: &[(&str, Headers<'_>, u16)] = &[
        // curl, Node.js and PowerShell, with any host name.
        ("floe.test", &[], 200),
        ("floe.test", &[("accept-language", "*"), ("sec-fetch-mode", "cors")], 200),
        ("floe.test", &[("user-agent", "Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.4.0")], 200),
        // The UI, directly and behind an HTTPS proxy.
        ("127.0.0.1:4646", &[("sec-fetch-site", "none")], 200),
        ("127.0.0.1:4646", &[("sec-fetch-site", "same-origin"), ("origin", "https://floe.test")], 200),
        ("127.0.0.1:4646", &[("origin", "http://127.0.0.1:4646"), WEBSOCKET], 200),
        ("[::1]:4646", &[("origin", "http://[::1]:4646"), WEBSOCKET], 200),
        ("localhost:8000", &[("origin", "http://localhost:8000"), WEBSOCKET], 200),
        ("floe.test", &[("origin", "https://floe.test"), WEBSOCKET], 200),
        // Other sites, including a task's page on another port.
        ("127.0.0.1:4646", &[("sec-fetch-site", "cross-site")], 403),
        ("127.0.0.1:4646", &[("sec-fetch-site", "same-site")], 403),
        ("127.0.0.1:4646", &[("origin", "http://127.0.0.1:8080"), WEBSOCKET], 403),
        ("127.0.0.1:4646", &[("origin", "null")], 403),
        ("127.0.0.1:4646", &[("origin", "http://127.0.0.1:4646.other.test")], 403),
        ("127.0.0.1:4646", &[("origin", "http://x@127.0.0.1:4646")], 403),
        // Host names and addresses for which browsers omit Sec-Fetch-Site.
        ("other.test:4646", &[LANGUAGE, ("user-agent", "curl/8")], 403),
        ("other.test:4646", &[LANGUAGE, ("x-nomad-token", "any")], 403),
        ("other.test:4646", &[("user-agent", "Mozilla/5.0 (X11) Gecko/20100101 Firefox/140.0")], 403),
        ("other.test:4646", &[("origin", "http://other.test:4646"), WEBSOCKET], 403),
        ("other.test:4646", &[("origin", "https://other.test:4646")], 403),
        ("localhost.other.test", &[LANGUAGE], 403),
        ("0.0.0.0:4646", &[LANGUAGE], 403),
    ];
    for (host, headers, status) in cases {
        assert_eq!(get(&world, host, "/v1/jobs", headers).await.status, *status, "{host} {headers:?}");
    }
    assert_eq!(get(&world, "floe.test", "/livez", &[LANGUAGE]).await.status, 200);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn over_plain_http_a_browser_needs_a_valid_token() {
    let world = World::with_acl(OPERATOR).await;
    let request = async |token| get(&world, "floe.test:4646", "/v1/regions", &[LANGUAGE, ("x-nomad-token", token)]).await;
    request("").await.fails_with(403, "a browser needs an ACL token");
    request("wrong").await.fails_with(403, "ACL token not found");
    assert_eq!(request(OPERATOR).await.header("x-content-type-options"), Some("nosniff"));
    assert_eq!(request(OPERATOR).await.status, 200);

    let policy = serde_json::json!({"Name": "anonymous", "Rules": "namespace \"*\" { capabilities = [\"alloc-exec\"] }"});
    let put = Request::put("/v1/acl/policy/anonymous").header("x-nomad-token", OPERATOR).body(Body::from(policy.to_string()));
    assert_eq!(world.send(put.unwrap()).await.status, 200);
    let exec = "/v1/client/allocation/none/exec?command=%5B%22ls%22%5D";
    get(&world, "localhost", exec, &[LANGUAGE]).await.fails_with(400, "requires a websocket");
    get(&world, "floe.test", exec, &[LANGUAGE]).await.fails_with(403, "alloc-exec");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_without_the_ui_explains_how_to_get_it() {
    let world = World::new().await;
    world.get("/ui/jobs").await.fails_with(404, "./dev ui");
    assert_eq!(get(&world, "localhost", "/", &[("accept", "text/html,*/*")]).await.header("location"), Some("/ui/"));
    assert_eq!(get(&world, "localhost", "/?ott=a", &[("accept", "text/html,*/*")]).await.header("location"), Some("/ui/?ott=a"));
    world.stop().await;
}

#[tokio::test]
async fn the_rpc_port_refuses_browsers_but_not_forwarded_requests() {
    let router = floe_server::http::refuse_browsers(Router::new().fallback(|| async { "reached" }));
    for (version, status) in [(Version::HTTP_11, 403), (Version::HTTP_2, 200)] {
        let request = Request::post("/").version(version).header("origin", "http://other.test").body(Body::empty()).unwrap();
        assert_eq!(router.clone().oneshot(request).await.unwrap().status(), status);
    }
}
