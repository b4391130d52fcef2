//! Translates a job's route into Caddy handlers: allow-list, response headers, redirects, authentication and proxy, in that order.
//!
//! Caddy expands `{...}` in most strings, and has placeholders for files and the environment. Text from jobs is escaped with
//! [`escape_braces`].

use super::{Inputs, pages, proxy, set};
use crate::ingress::{Route, RouteKey};
use floe_model::{
    StringMap,
    service::routes::{ROOT, Redirect},
};
use serde_json::{Map, Value, json};

/// A `.` or `..` segment of a decoded path. Some servers also end a segment at a backslash or a semicolon.
const DOT_SEGMENT: &str = r"[/\\]\.\.?([/\\;]|$)";

pub(super) fn escape_braces(text: &str) -> String {
    text.replace('{', "\\{").replace('}', "\\}")
}

pub(super) fn respond(status: u16, body: &str) -> Value {
    json!({ "handler": "static_response", "status_code": status, "body": body })
}

pub(super) fn redirect_response(status: i64, location: &str) -> Value {
    json!({ "handler": "static_response", "status_code": status, "headers": { "Location": [location] } })
}

fn strip(prefix: &str) -> Value {
    json!({ "handler": "rewrite", "strip_path_prefix": escape_braces(prefix) })
}

pub(super) fn build(key: &RouteKey, route: &Route, inputs: &Inputs<'_>) -> Value {
    let ((host, path), settings) = (key, &route.settings);
    let mut steps = Vec::new();
    // Reject dot segments if the host has path routes. Caddy matches the cleaned path but forwards the raw one, in which a service could
    // see the prefix of another route.
    if inputs.routes.range((host.clone(), String::new())..).take_while(|((other, _), _)| other == host).any(|((_, path), _)| path != ROOT) {
        let dots = json!({ "vars_regexp": { "{http.request.uri.path}": { "pattern": DOT_SEGMENT } } });
        steps.push(json!({ "match": [dots], "handle": [respond(400, "the path has a . or .. segment\n")] }));
    }
    if !settings.allow.is_empty() {
        let address = if inputs.trusts_proxies() { "client_ip" } else { "remote_ip" };
        let others = json!({ "not": [{ address: { "ranges": settings.allow } }] });
        steps.push(json!({ "match": [others], "handle": [respond(403, "this address is not allowed\n")] }));
    }
    if !settings.response_headers.is_empty() {
        let mut changes = header_changes(&settings.response_headers);
        set(&mut changes, "deferred", json!(true));
        steps.push(json!({ "handle": [{ "handler": "headers", "response": changes }] }));
    }
    steps.extend(settings.redirects.iter().filter(|rule| rule.host.is_empty() || rule.host == *host).flat_map(redirect));
    let auth = (!settings.basic_auth.is_empty()).then(|| basic_auth(host, &settings.basic_auth));
    let rewrite = (settings.strip_path && path != ROOT).then(|| strip(path));
    let encode = || json!({ "handler": "encode", "encodings": { "zstd": {}, "gzip": {} }, "prefer": ["zstd", "gzip"] });
    let last = if settings.maintenance { pages::maintenance(settings, inputs.logging) } else { vec![proxy::build(key, route, inputs)] };
    steps.push(json!({ "handle": auth.into_iter().chain(rewrite).chain(settings.compress.then(encode)).chain(last).collect::<Vec<_>>() }));
    let mut matcher = json!({ "host": [host] });
    if path != ROOT {
        set(&mut matcher, "path", json!(["", "/*", ";*"].map(|rest| escape_braces(path) + rest)));
    }
    let mut handlers = inputs.logging.fields(host, route);
    handlers.push(json!({ "handler": "subroute", "routes": steps }));
    json!({ "match": [matcher], "handle": handlers, "terminal": true })
}

pub(super) fn header_changes(headers: &StringMap) -> Value {
    let (removed, kept): (Vec<_>, Vec<_>) = headers.iter().partition(|(_, value)| value.is_empty());
    let values: Map<_, _> = kept.into_iter().map(|(name, value)| (escape_braces(name), json!([escape_braces(value)]))).collect();
    json!({ "set": values, "delete": removed.into_iter().map(|(name, _)| escape_braces(name)).collect::<Vec<_>>() })
}

/// Redirects the path and, unless `exact`, its subpaths. The remainder always follows a host and a slash, so a request cannot choose the
/// host.
fn redirect(Redirect { host: _, path, exact, to, status }: &Redirect) -> impl Iterator<Item = Value> {
    let to = format!("{}{}", if to.starts_with('/') { "https://{http.request.hostport}" } else { "" }, escape_braces(to));
    let prefix = format!("{}/", path.trim_end_matches('/'));
    let exact_rule = redirect_response(*status, &format!("{to}{{http.request.uri.prefixed_query}}"));
    let subpath_rule = redirect_response(*status, &format!("{}/{{http.request.uri}}", to.trim_end_matches('/')));
    let exact_rule = json!({ "match": [{ "path": [escape_braces(path), escape_braces(&prefix)] }], "handle": [exact_rule] });
    let subpath_rule = json!({ "match": [{ "path": [format!("{}*", escape_braces(&prefix))] }], "handle": [strip(&prefix), subpath_rule] });
    [exact_rule].into_iter().chain((!exact).then_some(subpath_rule))
}

fn basic_auth(realm: &str, users: &StringMap) -> Value {
    let accounts: Vec<_> =
        users.iter().map(|(user, hash)| json!({ "username": escape_braces(user), "password": escape_braces(hash) })).collect();
    let basic = json!({ "accounts": accounts, "realm": realm, "hash": { "algorithm": "bcrypt" }, "hash_cache": {} });
    json!({ "handler": "authentication", "providers": { "http_basic": basic } })
}
