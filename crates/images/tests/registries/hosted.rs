//! Behaviour of hosted registries: pull limits, expiring passwords, token services and pull-through caches.

use super::*;
use std::os::unix::fs::PermissionsExt;

fn error(status: u16, message: &str) -> Response {
    Response { body: serde_json::json!({ "errors": [{ "message": message }] }).to_string().into(), ..Response::status(status) }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unchanged_latest_image_costs_one_head_request() {
    let (registry, node) = (Registry::start(), Node::new(Settings::default()));
    registry.push("web", "latest", &image());
    node.pull(&registry.name("web"), "one").await.unwrap();
    registry.clear_log();
    assert_eq!(node.pull(&registry.name("web"), "two").await.unwrap().warning, None);
    assert_eq!(registry.requests("").iter().map(|request| request.is_head).collect::<Vec<_>>(), [true]);
    // Without a digest from HEAD, updates are still found.
    for status in [200, 404, 405, 501] {
        registry.rule(move |request, _| request.is_head.then(|| Response::status(status)));
        let digest = registry.push("web", "latest", &Image::new(vec![layer(&[("status", &status.to_string())])]));
        assert_eq!(node.pull(&registry.name("web"), "two").await.unwrap().digest, digest);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exhausted_pull_limit_is_explained_and_not_retried() {
    let (registry, node) = (Registry::start(), Node::new(Settings::default()));
    registry.rule(|_, _| Some(error(429, "You have reached your\npull rate limit").header("ratelimit-remaining", "0;w=21600")));
    let failure = node.pull_error(&registry.name("web")).await;
    let message = failure.to_string();
    assert!(message.contains("your pull rate limit") && message.contains("use a mirror") && !failure.is_fatal(), "{message}");
    assert_eq!(registry.requests("").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_password_falls_back_to_the_cache_until_its_file_is_renewed() {
    let (registry, file) = (Registry::start(), tempfile::NamedTempFile::new().unwrap());
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(&file, "secret\n").unwrap();
    let require = |header: &'static str| {
        let denied = error(401, "secret has expired").header("www-authenticate", "Basic realm=\"it\"");
        registry.rule(move |request, _| (request.authorization.as_deref() != Some(header)).then(|| denied.clone()));
    };
    let settings =
        RegistrySettings { credentials: test_credentials(), password_file: Some(file.path().to_owned()), ..RegistrySettings::default() };
    let node = Node::new(Settings { registries: [(registry.address.to_string(), settings)].into(), ..Settings::default() });
    registry.push("web", "latest", &image());
    require(BASIC);
    node.pull(&registry.name("web"), "one").await.unwrap();
    require("Basic bWU6bmV3");
    let warning = node.pull(&registry.name("web"), "one").await.unwrap().warning.unwrap();
    assert!(warning.contains("*** has expired"), "{warning}");
    fs::write(&file, "new\n").unwrap();
    assert_eq!(node.pull(&registry.name("web"), "one").await.unwrap().warning, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_may_have_a_prefix_relative_redirects_and_a_busy_token_service() {
    let (origin, mirror, tokens) = (Registry::start(), Registry::start(), Registry::start());
    let digest = mirror.push("cache/hub/web", "moved", &image());
    let challenge = format!("Bearer realm=\"http://{}/token\"", tokens.address);
    mirror.rule(move |request, _| match request.authorization {
        None => Some(Response::status(401).header("www-authenticate", challenge.clone())),
        Some(_) => request.path.ends_with("/v1").then(|| Response::status(307).header("location", "../manifests/moved")),
    });
    tokens.put("/token", r#"{"token":"good"}"#);
    tokens.rule(|_, attempt| (attempt < 2).then(|| Response::status(503)));
    let settings = RegistrySettings { mirrors: vec![format!("http://{}/cache/hub/", mirror.address)], ..RegistrySettings::default() };
    let node = Node::new(Settings { registries: [(origin.address.to_string(), settings)].into(), ..Settings::default() });
    assert_eq!(node.pull(&origin.name("web:v1"), "one").await.unwrap().digest, digest);
    assert!(tokens.requests("scope=repository:cache/hub/web:pull")[2].user_agent.as_ref().unwrap().starts_with("floe/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_is_redirected_to_gets_its_own_token_and_no_credentials() {
    let (front, back, tokens) = (Registry::start(), Registry::start(), Registry::start());
    let (digest, back_address) = (back.push("team/web", "v1", &image()), back.address);
    front.rule(move |request, _| {
        let target = format!("http://{back_address}{}", request.path.replace("/web/", "/team/web/"));
        Some(match request.authorization.as_deref() {
            Some(BASIC) => Response::status(307).header("location", target),
            _ => Response::status(401).header("www-authenticate", "Basic"),
        })
    });
    let challenge = Response::status(401).header("www-authenticate", format!("Bearer realm=\"http://{}/token\"", tokens.address));
    back.rule(move |request, _| (request.authorization.as_deref() != Some("Bearer good")).then(|| challenge.clone()));
    let settings = RegistrySettings { credentials: test_credentials(), ..RegistrySettings::default() };
    let node = Node::new(Settings { registries: [(front.address.to_string(), settings)].into(), ..Settings::default() });
    tokens.put("/token", r#"{"token":"good"}"#);
    assert_eq!(node.pull(&front.name("web:v1"), "one").await.unwrap().digest, digest);
    assert_eq!(tokens.requests("scope=repository:team/web:pull").len(), 1);

    tokens.put("/token", r#"{"token":"insufficient"}"#);
    let message = node.pull_error(&front.name("web:v2")).await.to_string();
    assert!(message.contains(&format!("{back_address}, which refuses an anonymous pull")), "{message}");
    assert!([back.requests(""), tokens.requests("")].concat().iter().all(|request| request.authorization.as_deref() != Some(BASIC)));
}
