//! Caddy's TLS configuration: certificates and issuance policies.

use super::{Features, Inputs, Settings, set};
use floe_model::service::ingress::is_wildcard;
use serde_json::{Value, json};

/// No public CA issues certificates for these suffixes, so Caddy's internal CA does.
const PRIVATE_SUFFIXES: [&str; 4] = [".localhost", ".local", ".internal", ".home.arpa"];

/// Caddy's two lists of certificates.
///
/// Caddy's cache has one entry for each chain, and outlives a reload. So a chain that is in both lists is never renewed, and a chain that
/// moves from one list to the other is dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificates {
    /// Host names whose certificates Caddy orders, renews and serves from its own storage.
    pub managed: Vec<String>,
    /// Certificate chains and keys that Caddy serves but does not manage.
    pub loaded: Vec<(String, String)>,
}

fn is_private(host: &str) -> bool {
    PRIVATE_SUFFIXES.iter().any(|suffix| host.ends_with(suffix))
}

/// Whether Caddy can order a certificate for the host name. A public CA issues a wildcard only after a DNS challenge.
pub fn can_order(host: &str, features: Features) -> bool {
    !is_wildcard(host) || is_private(host) || features.has_dns_provider
}

pub(super) fn app(inputs: &Inputs<'_>, certificates: &Certificates) -> Value {
    let Settings { http_port, acme_directory, email, acme_ca_file, renew_interval, dns_provider, .. } = inputs.settings;
    let roots: Vec<_> = Some(acme_ca_file).filter(|file| !file.is_empty()).into_iter().collect();
    let acme = |challenges: Value| json!({ "module": "acme", "ca": acme_directory, "email": email, "trusted_roots_pem_files": roots, "challenges": challenges });
    // Disable the TLS-ALPN challenge, which cannot be forwarded from another node.
    let by_http = acme(json!({ "http": { "alternate_port": http_port }, "tls-alpn": { "disabled": true } }));
    let (private, public): (Vec<_>, Vec<_>) = certificates.managed.iter().partition(|host| is_private(host));
    let (wildcards, exact): (Vec<_>, Vec<_>) = public.into_iter().partition(|host| is_wildcard(host) && inputs.features.has_dns_provider);
    // List exact names before wildcards: the first matching policy applies, and a wildcard also matches the names that it covers.
    let named = [
        (private, json!({ "module": "internal" })),
        (exact, by_http.clone()),
        (wildcards, acme(json!({ "dns": { "provider": dns_provider } }))),
    ];
    let named =
        named.into_iter().filter(|(hosts, _)| !hosts.is_empty()).map(|(hosts, issuer)| json!({ "subjects": hosts, "issuers": [issuer] }));
    // End with a catch-all policy. Otherwise Caddy would add one for its default CAs.
    let mut automation = json!({ "policies": named.chain([json!({ "issuers": [by_http] })]).collect::<Vec<_>>() });
    if let Some(interval) = renew_interval {
        set(&mut automation, "renew_interval", json!(interval.0));
    }
    let loaded: Vec<_> = certificates.loaded.iter().map(|(chain, key)| json!({ "certificate": chain, "key": key })).collect();
    json!({ "certificates": { "automate": certificates.managed, "load_pem": loaded }, "automation": automation })
}
