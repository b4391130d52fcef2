//! Serves the web UI under `/ui/`, from a bundle that the binary embeds.

use super::{Agent, browser};
use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};
use tower_http::compression::CompressionLayer;

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
    form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";
const NOT_BUILT: &str = "This floe binary was built without the web UI.\n\n\
    In the source tree, run `./dev ui` (or `npm ci && npm run build` in ui/), then build floe again.\n";

static BUNDLE: OnceLock<&'static str> = OnceLock::new();

/// Sets the UI's files for this process: a JSON object from path to content. The binary passes them in, so that a changed UI
/// recompiles no library.
pub fn install_ui(bundle: &'static str) {
    let _ = BUNDLE.set(bundle);
}

/// Parses the bundle on first use, so that an agent whose UI is never opened does not load it.
fn files() -> &'static BTreeMap<String, String> {
    static FILES: OnceLock<BTreeMap<String, String>> = OnceLock::new();
    FILES.get_or_init(|| BUNDLE.get().and_then(|bundle| serde_json::from_str(bundle).ok()).unwrap_or_default())
}

/// The service on the HTTP port: the API, protected from other sites, and the UI.
pub fn user_router(agent: Agent, has_ui: bool) -> Router {
    // One handler instead of middleware, because axum clones and boxes every layer for every request.
    let handle = move |State(agent), request: Request| async move {
        match redirect_root(&request).filter(|_| has_ui) {
            Some(redirect) => redirect.into_response(),
            None => browser::guard(agent, request).await,
        }
    };
    let api = Router::new().fallback(handle).with_state(Arc::new(agent));
    if !has_ui {
        return api;
    }
    let page = get(|request: Request| async move { respond(files(), request.uri().path()) });
    Router::new()
        .route("/ui", get(|| async { Redirect::temporary("/ui/") }))
        .route("/ui/", page.clone())
        .route("/ui/{*path}", page)
        .layer(CompressionLayer::new().gzip(true))
        .merge(api)
}

fn redirect_root(request: &Request) -> Option<Redirect> {
    let wants_page = || request.headers().get(header::ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"));
    (request.uri().path() == "/" && request.method() == Method::GET && wants_page()).then(|| {
        // Keep the query string, because `nomad ui -authenticate` opens `/?ott=SECRET`.
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        Redirect::temporary(&format!("/ui/{query}"))
    })
}

fn respond(files: &'static BTreeMap<String, String>, path: &str) -> Response {
    let path = path.trim_start_matches("/ui/");
    // Asset names contain a hash of their content. Any other path is a page of the application.
    let is_asset = path.starts_with("assets/");
    let name = if is_asset || files.contains_key(path) { path } else { "index.html" };
    let Some(content) = files.get(name) else {
        return (StatusCode::NOT_FOUND, if files.is_empty() { NOT_BUILT } else { "no such file; reload the page\n" }).into_response();
    };
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let mut response = content.as_str().into_response();
    for (name, value) in [
        ("content-type", content_type),
        ("cache-control", if is_asset { "max-age=31536000, immutable" } else { "no-cache" }),
        ("content-security-policy", CONTENT_SECURITY_POLICY),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
