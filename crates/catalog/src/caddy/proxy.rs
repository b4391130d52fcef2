//! The handlers that send a request to an instance. A request may be what crashed its instance, so it reaches at most two.
//!
//! | attempt | connection | ends |
//! |---|---|---|
//! | first | pooled | with the first instance that it tries |
//! | second, see [`may_repeat`] | new | once an instance has accepted the connection, or after 5 seconds |
//!
//! One handler that retries only refused connections would not do. When a pooled connection breaks, Go's transport sends the request to the
//! same instance again, and reports only the last error. An instance that the request has crashed then looks as if it had never received it.

use super::{Inputs, route::header_changes, set};
use crate::ingress::{Route, RouteKey, srv_name};
use serde_json::{Value, json};

/// How long a WebSocket outlives the configuration under which it was opened: a year. By default, a reload closes it.
const STREAM_CLOSE_DELAY: &str = "8760h";
/// Caddy's errors for a request that got no connection.
const NOT_CONNECTED: &str = "^(dial |no upstreams available)";
/// Caddy's errors for a request to a dead machine, once the agent has reset its connection.
const MACHINE_LOST: &str = "(connection abort|i/o timeout|no route to host)$";
/// A number of milliseconds from 5,000 up.
const FIVE_SECONDS_OR_MORE: &str = r"^([5-9]\d{3}|\d{5}|.*e\+)";

#[derive(Clone, Copy)]
enum Attempt {
    First,
    Second,
}

pub(super) fn build(key: &RouteKey, route: &Route, inputs: &Inputs<'_>) -> Value {
    let [first, second] = [Attempt::First, Attempt::Second].map(|attempt| handler(attempt, key, route, inputs));
    let give_up = json!({ "handler": "error", "status_code": "{http.error.status_code}", "error": "{http.error.message}" });
    json!({
        "handler": "subroute",
        "routes": [{ "handle": [first] }],
        "errors": { "routes": [{ "match": may_repeat(), "handle": [second] }, { "handle": [give_up] }] },
    })
}

/// The alternative conditions for a second attempt. A request that an instance worked on for long is likely to be what broke it.
fn may_repeat() -> Value {
    let error = |pattern: &str| json!({ "{http.error.message}": { "pattern": pattern } });
    let slow = json!([{ "vars_regexp": { "{http.reverse_proxy.duration_ms}": { "pattern": FIVE_SECONDS_OR_MORE } } }]);
    json!([
        { "vars_regexp": error(NOT_CONNECTED), "not": slow },
        { "method": ["GET"], "not": slow },
        { "method": ["GET"], "vars_regexp": error(MACHINE_LOST) },
    ])
}

fn handler(attempt: Attempt, key: &RouteKey, route: &Route, inputs: &Inputs<'_>) -> Value {
    let (settings, resolver) = (&route.settings, json!({ "addresses": [inputs.resolver.to_string()] }));
    let mut transport = json!({ "protocol": "http", "resolver": resolver, "dial_timeout": "2s" });
    if matches!(settings.protocol.as_str(), "http2" | "grpc") {
        set(&mut transport, "versions", json!(["h2c", "2"]));
    }
    let (load_balancing, max_fails) = match attempt {
        // Too short for a retry. Without any duration, a failed connection would close the request's body.
        Attempt::First => (json!({ "try_duration": "1ns" }), i32::MAX),
        Attempt::Second => {
            set(&mut transport, "keep_alive", json!({ "enabled": false }));
            // Failed connections are retried regardless. This replaces Caddy's default for other errors, which is to retry every GET.
            let had_no_instance = json!({ "vars": { "{http.reverse_proxy.upstream.host}": [""] } });
            (json!({ "try_duration": "5s", "try_interval": "50ms", "retry_match": [had_no_instance] }), 1)
        }
    };
    let mut proxy = json!({
        "handler": "reverse_proxy",
        "dynamic_upstreams": { "source": "srv", "name": srv_name(key, &route.namespace), "refresh": "100ms", "resolver": resolver },
        "transport": transport,
        "load_balancing": load_balancing,
    });
    if !settings.request_headers.is_empty() {
        set(&mut proxy, "headers", json!({ "request": header_changes(&settings.request_headers) }));
    }
    if inputs.features.is_supported {
        set(&mut proxy, "stream_close_delay", json!(STREAM_CLOSE_DELAY));
        // The handlers share their failure counts. Only the second avoids an instance that has just failed: while it exits, it may still
        // accept a connection.
        set(&mut proxy, "health_checks", json!({ "passive": { "fail_duration": "100ms", "max_fails": max_fails } }));
    }
    proxy
}
