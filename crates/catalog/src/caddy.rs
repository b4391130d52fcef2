//! Caddy's JSON configuration on an ingress node.
//!
//! It lists routes and certificates but no instances, which Caddy resolves through SRV records. A service update therefore needs no reload.

mod pages;
mod proxy;
pub mod request_log;
mod route;
mod tls;

pub use tls::{Certificates, can_order};

use crate::ingress::Routes;
use floe_model::{
    Nanos,
    service::ingress::{PROBE_HOST, is_wildcard},
};
use request_log::Logging;
use serde_json::{Value, json};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

/// The admin socket, relative to Caddy's working directory, and the `Host` that it accepts.
pub const ADMIN_SOCKET: &str = "admin.sock";
/// See [`ADMIN_SOCKET`].
pub const ADMIN_HOST: &str = "floe";
/// The oldest supported Caddy. Earlier ones do not retry a request with a body after a failed connection.
pub const OLDEST_SUPPORTED: &str = "2.11.2";
/// A Caddyfile that only [`OLDEST_SUPPORTED`] and later can convert. Used to detect the version, which the admin API does not report.
pub const VERSION_PROBE: &str = "{\n\ttls_resolvers 127.0.0.1\n}\n";
/// Header that marks a forwarded ACME challenge, so that two nodes that disagree about the issuer do not forward it in a loop.
const FORWARDED: &str = "X-Floe-Challenge";

/// Operator-supplied ingress settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The port for redirects and ACME challenges.
    pub http_port: u16,
    /// The port for proxied requests.
    pub https_port: u16,
    /// The URL of the ACME directory.
    pub acme_directory: String,
    /// The ACME account's contact, or empty.
    pub email: String,
    /// A PEM file with the CA of a private ACME server, as Caddy sees it, or empty.
    pub acme_ca_file: String,
    /// How often Caddy checks for certificates that are due for renewal.
    pub renew_interval: Option<Nanos>,
    /// The `name` and the settings of Caddy's module for DNS challenges, or empty.
    pub dns_provider: BTreeMap<String, String>,
    /// The addresses and ranges whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<String>,
    /// The addresses and ranges whose connections may start with a PROXY protocol header.
    pub proxy_protocol: Vec<String>,
    /// Whether ingress's own errors have a page. Without one, Caddy logs their reason.
    pub has_error_pages: bool,
}

/// Capabilities of the running Caddy, which rejects a whole configuration if it has one unknown field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Features {
    /// Whether its version is [`OLDEST_SUPPORTED`] or later.
    pub is_supported: bool,
    /// Whether it includes the module for [`Settings::dns_provider`].
    pub has_dns_provider: bool,
}

/// Everything that the configuration depends on, except certificates.
#[derive(Clone, Copy, Debug)]
pub struct Inputs<'a> {
    /// The operator's settings.
    pub settings: &'a Settings,
    /// The capabilities of the running Caddy.
    pub features: Features,
    /// The node's DNS server.
    pub resolver: SocketAddr,
    /// Caddy's storage, relative to its working directory.
    pub storage: &'a str,
    /// The routes that jobs declare.
    pub routes: &'a Routes,
    /// The HTTP address of the node that orders certificates, unless it is this node.
    pub issuer: Option<&'a str>,
    /// What is logged about each request.
    pub logging: Logging,
    /// Whether the logs go to a directory in memory.
    pub has_spool: bool,
}

impl Inputs<'_> {
    /// The listener wrapper that reads the header of a load balancer, and refuses that of anyone else.
    fn proxy_protocol(&self) -> Option<Value> {
        let as_range = |text: &String| match (text.contains('/'), text.contains(':')) {
            (true, _) => text.clone(),
            (false, is_ipv6) => format!("{text}/{}", if is_ipv6 { 128 } else { 32 }),
        };
        let ranges: Vec<_> = self.settings.proxy_protocol.iter().map(as_range).collect();
        (self.features.is_supported && !ranges.is_empty())
            .then(|| json!({ "wrapper": "proxy_protocol", "allow": ranges, "fallback_policy": "REJECT" }))
    }

    fn trusts_proxies(&self) -> bool {
        self.features.is_supported && !self.settings.trusted_proxies.is_empty()
    }
}

/// Builds the complete configuration.
pub fn config(inputs: &Inputs<'_>, certificates: &Certificates) -> Value {
    let Settings { http_port, https_port, trusted_proxies, .. } = inputs.settings;
    let not_found =
        json!({ "handle": [{ "handler": "vars", "log_skip": true }, route::respond(404, "no service has this host name and path\n")] });
    let mut routes: Vec<_> = inputs.routes.iter().collect();
    routes.sort_by_key(|((host, path), _)| (is_wildcard(host), Reverse(path.len())));
    let proxied = routes.into_iter().map(|(key, route)| route::build(key, route, inputs));
    let names: BTreeSet<&str> = inputs.routes.keys().map(|(host, _)| host.as_str()).collect();
    let http_routes =
        inputs.issuer.map(forward_challenges).into_iter().chain((!names.is_empty()).then(|| redirect_to_https(&names, *https_port)));
    let server = |port: &u16, routes: Vec<Value>| {
        json!({
            "listen": [format!(":{port}")],
            "routes": routes,
            "protocols": ["h1", "h2"],
            "read_header_timeout": "30s",
            "automatic_https": { "disable": true },
        })
    };
    let mut https = server(https_port, proxied.chain([not_found.clone()]).collect());
    set(&mut https, "tls_connection_policies", json!([{}]));
    if inputs.settings.has_error_pages {
        set(&mut https, "errors", pages::errors(inputs.logging));
    }
    // Exclude admin API requests from the log, because the agent polls the admin socket.
    let mut logs = json!({ "default": { "exclude": ["admin.api", request_log::LOGGER] } });
    if inputs.logging != Logging::Nothing {
        set(&mut https, "logs", json!({}));
        set(&mut logs, "requests", request_log::log(inputs.has_spool));
    }
    if inputs.trusts_proxies() {
        set(&mut https, "trusted_proxies", json!({ "source": "static", "ranges": trusted_proxies }));
        // Use strict mode. Otherwise Caddy takes the first address in `X-Forwarded-For`, which the client controls.
        set(&mut https, "trusted_proxies_strict", json!(1));
    }
    let probe = json!({ "match": [{ "host": [PROBE_HOST] }], "handle": [route::respond(200, "ok\n")] });
    let mut http = server(http_port, http_routes.chain([probe, not_found]).collect());
    if inputs.logging != Logging::Nothing {
        set(&mut http, "logs", json!({ "logger_names": { PROBE_HOST: ["probe"] }, "skip_unmapped_hosts": true }));
        set(&mut logs, "probes", request_log::probe_log(inputs.has_spool));
    }
    if let Some(wrapper) = inputs.proxy_protocol() {
        set(&mut http, "listener_wrappers", json!([wrapper]));
        set(&mut https, "listener_wrappers", json!([wrapper, { "wrapper": "tls" }]));
    }
    json!({
        "admin": admin(),
        "logging": { "logs": logs },
        "storage": { "module": "file_system", "root": inputs.storage },
        "apps": {
            "http": { "http_port": http_port, "https_port": https_port, "servers": { "http": http, "https": https } },
            "tls": tls::app(inputs, certificates),
            "pki": { "certificate_authorities": { "local": { "install_trust": false } } },
        },
    })
}

/// A configuration without ports, so that browsers and load balancers take the next address.
pub fn closed(storage: &str) -> Value {
    let logs = json!({ "default": { "exclude": ["admin.api"] } });
    json!({ "admin": admin(), "logging": { "logs": logs }, "storage": { "module": "file_system", "root": storage } })
}

fn admin() -> Value {
    json!({ "listen": format!("unix/{ADMIN_SOCKET}"), "origins": [ADMIN_HOST] })
}

fn set(object: &mut Value, field: &str, value: Value) {
    if let Some(fields) = object.as_object_mut() {
        fields.insert(field.to_owned(), value);
    }
}

fn forward_challenges(issuer: &str) -> Value {
    json!({
        "match": [{ "path": ["/.well-known/acme-challenge/*"], "not": [{ "header": { FORWARDED: ["1"] } }] }],
        "handle": [{ "handler": "reverse_proxy", "upstreams": [{ "dial": issuer }], "headers": { "request": { "set": { FORWARDED: ["1"] } } } }],
    })
}

fn redirect_to_https(hosts: &BTreeSet<&str>, https_port: u16) -> Value {
    let port = if https_port == 443 { String::new() } else { format!(":{https_port}") };
    json!({ "match": [{ "host": hosts }], "handle": [route::redirect_response(308, &format!("https://{{http.request.host}}{port}{{http.request.uri}}"))] })
}
