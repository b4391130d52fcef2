//! Caddy's JSON configuration on an ingress node.
//!
//! It names host names and certificates, but no instance: Caddy looks those up by SRV records. So an update of a service reloads nothing.

use crate::name;
use floe_model::service::ingress::is_hostname;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
};

/// The admin socket, relative to Caddy's working directory, and the `Host` that it accepts.
pub const ADMIN_SOCKET: &str = "admin.sock";
/// See [`ADMIN_SOCKET`].
pub const ADMIN_HOST: &str = "floe";
/// Marks a forwarded challenge, so that two nodes that disagree about the issuer do not loop.
const FORWARDED: &str = "X-Floe-Challenge";
/// No public CA issues for these, so Caddy's own does.
const PRIVATE_SUFFIXES: [&str; 4] = [".localhost", ".local", ".internal", ".home.arpa"];

/// What the operator sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// For redirects and ACME challenges.
    pub http_port: u16,
    /// For requests.
    pub https_port: u16,
    /// The URL of the ACME directory.
    pub acme_directory: String,
    /// The ACME account's contact, or empty.
    pub email: String,
    /// A PEM file with the CA of a private ACME server, as Caddy sees it, or empty.
    pub acme_ca_file: String,
}

/// Everything that the configuration depends on.
#[derive(Debug)]
pub struct Inputs<'a> {
    /// The operator's part.
    pub settings: &'a Settings,
    /// The node's DNS server.
    pub resolver: SocketAddr,
    /// Caddy's storage, relative to its working directory.
    pub storage: &'a str,
    /// Host names and the addresses of their services.
    pub hosts: BTreeMap<&'a str, Ipv4Addr>,
    /// The cluster's certificate chains and keys.
    pub certificates: Vec<(&'a str, &'a str)>,
    /// The host names for which this node orders and renews certificates.
    pub to_order: Vec<&'a str>,
    /// The HTTP port of the node that orders certificates, if that is another one.
    pub issuer: Option<&'a str>,
}

/// The whole configuration.
pub fn config(inputs: &Inputs<'_>) -> Value {
    let Settings { http_port, https_port, .. } = inputs.settings;
    // Caddy expands placeholders in host names.
    let hosts: Vec<_> = inputs.hosts.iter().filter(|(host, _)| is_hostname(host)).collect();
    let not_found = json!({ "handle": [{ "handler": "static_response", "status_code": 404, "body": "no service has this host name\n" }] });
    let proxied = hosts.iter().map(|(host, address)| proxy(host, **address, inputs.resolver));
    let names: Vec<&str> = hosts.iter().map(|(host, _)| **host).collect();
    let plain = inputs.issuer.map(forward_challenges).into_iter().chain((!names.is_empty()).then(|| redirect(&names, *https_port)));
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
    https.as_object_mut().and_then(|fields| fields.insert("tls_connection_policies".to_owned(), json!([{}])));
    let http = server(http_port, plain.chain([not_found]).collect());
    json!({
        "admin": { "listen": format!("unix/{ADMIN_SOCKET}"), "origins": [ADMIN_HOST] },
        // The agent polls the admin socket.
        "logging": { "logs": { "default": { "exclude": ["admin.api"] } } },
        "storage": { "module": "file_system", "root": inputs.storage },
        "apps": {
            "http": { "http_port": http_port, "https_port": https_port, "servers": { "http": http, "https": https } },
            "tls": tls(inputs),
            "pki": { "certificate_authorities": { "local": { "install_trust": false } } },
        },
    })
}

fn proxy(host: &str, service: Ipv4Addr, resolver: SocketAddr) -> Value {
    let (name, resolver) = (format!("{}.ingress.floe.", name::hex(service.into())), json!({ "addresses": [resolver.to_string()] }));
    json!({
        "match": [{ "host": [host] }],
        "handle": [{
            "handler": "reverse_proxy",
            "dynamic_upstreams": { "source": "srv", "name": name, "refresh": "100ms", "resolver": resolver },
            "transport": { "protocol": "http", "resolver": resolver, "dial_timeout": "2s" },
            "load_balancing": { "try_duration": "5s", "try_interval": "50ms" },
        }],
    })
}

fn forward_challenges(issuer: &str) -> Value {
    json!({
        "match": [{ "path": ["/.well-known/acme-challenge/*"], "not": [{ "header": { FORWARDED: ["1"] } }] }],
        "handle": [{ "handler": "reverse_proxy", "upstreams": [{ "dial": issuer }], "headers": { "request": { "set": { FORWARDED: ["1"] } } } }],
    })
}

fn redirect(hosts: &[&str], https_port: u16) -> Value {
    let port = if https_port == 443 { String::new() } else { format!(":{https_port}") };
    let location = format!("https://{{http.request.host}}{port}{{http.request.uri}}");
    json!({ "match": [{ "host": hosts }], "handle": [{ "handler": "static_response", "status_code": 308, "headers": { "Location": [location] } }] })
}

fn tls(inputs: &Inputs<'_>) -> Value {
    let Settings { http_port, acme_directory, email, acme_ca_file, .. } = inputs.settings;
    let to_order: Vec<&str> = inputs.to_order.iter().copied().filter(|host| is_hostname(host)).collect();
    let private: Vec<_> = to_order.iter().filter(|host| PRIVATE_SUFFIXES.iter().any(|suffix| host.ends_with(suffix))).collect();
    let roots: Vec<_> = Some(acme_ca_file).filter(|file| !file.is_empty()).into_iter().collect();
    // Only an HTTP challenge can be forwarded from another node.
    let challenges = json!({ "http": { "alternate_port": http_port }, "tls-alpn": { "disabled": true } });
    let acme =
        json!({ "module": "acme", "ca": acme_directory, "email": email, "trusted_roots_pem_files": roots, "challenges": challenges });
    let internal = (!private.is_empty()).then(|| json!({ "subjects": private, "issuers": [{ "module": "internal" }] }));
    let policies: Vec<_> = internal.into_iter().chain([json!({ "issuers": [acme] })]).collect();
    let loaded: Vec<_> = inputs.certificates.iter().map(|(chain, key)| json!({ "certificate": chain, "key": key })).collect();
    json!({ "certificates": { "automate": to_order, "load_pem": loaded }, "automation": { "policies": policies } })
}
