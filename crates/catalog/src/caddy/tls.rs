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
    let by_dns = acme(json!({ "dns": { "provider": dns_provider } }));
    // Caddy tries issuers in order. HTTP fails for a name that the CA cannot reach, and DNS for one outside the provider's zones.
    let by_either = if inputs.features.has_dns_provider { json!([by_http, by_dns]) } else { json!([by_http]) };
    let (private, public): (Vec<_>, Vec<_>) = certificates.managed.iter().partition(|host| is_private(host));
    let (wildcards, exact): (Vec<_>, Vec<_>) = public.into_iter().partition(|host| is_wildcard(host) && inputs.features.has_dns_provider);
    // List exact names before wildcards: the first matching policy applies, and a wildcard also matches the names that it covers.
    let named = [(private, json!([{ "module": "internal" }])), (exact, by_either), (wildcards, json!([by_dns]))];
    let named =
        named.into_iter().filter(|(hosts, _)| !hosts.is_empty()).map(|(hosts, issuers)| json!({ "subjects": hosts, "issuers": issuers }));
    // End with a catch-all policy. Otherwise Caddy would add one for its default CAs.
    let mut automation = json!({ "policies": named.chain([json!({ "issuers": [by_http] })]).collect::<Vec<_>>() });
    if let Some(interval) = renew_interval {
        set(&mut automation, "renew_interval", json!(interval.0));
    }
    let loaded: Vec<_> = certificates.loaded.iter().map(|(chain, key)| json!({ "certificate": chain, "key": key })).collect();
    json!({ "certificates": { "automate": certificates.managed, "load_pem": loaded }, "automation": automation })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use crate::ingress::Routes;

    #[test]
    fn exact_names_fall_back_to_the_dns_challenge_if_caddy_has_the_provider() {
        let settings = Settings {
            http_port: 80,
            https_port: 443,
            acme_directory: "https://ca.test".to_owned(),
            email: String::new(),
            acme_ca_file: String::new(),
            renew_interval: None,
            dns_provider: [("name".to_owned(), "hetzner".to_owned())].into(),
            trusted_proxies: Vec::new(),
            proxy_protocol: Vec::new(),
            has_error_pages: true,
        };
        for (host, has_dns_provider, expected) in [("a.test", true, "http dns"), ("a.test", false, "http"), ("*.a.test", true, "dns")] {
            let (features, resolver) = (Features { is_supported: true, has_dns_provider }, ([127, 0, 0, 1], 53).into());
            let inputs = Inputs {
                has_spool: false,
                settings: &settings,
                features,
                resolver,
                storage: "",
                routes: &Routes::new(),
                issuer: None,
                logging: Default::default(),
            };
            let app = app(&inputs, &Certificates { managed: vec![host.to_owned()], loaded: Vec::new() });
            let challenge = |issuer: &Value| ["http", "dns"].into_iter().find(|kind| issuer["challenges"][kind].is_object()).unwrap();
            let challenges: Vec<_> = app["automation"]["policies"][0]["issuers"].as_array().unwrap().iter().map(challenge).collect();
            assert_eq!(challenges.join(" "), expected, "{host}");
        }
    }
}
