//! Ingress host names of services, and the variables that store their TLS certificates.

use super::routes::services;
use crate::{Job, VariableKey, ids::DEFAULT_NAMESPACE};

/// Node attribute: the HTTP port of an ingress node.
pub const INGRESS_PORT: &str = "floe.ingress_http_port";
/// Node attribute: its HTTPS port.
pub const INGRESS_HTTPS_PORT: &str = "floe.ingress_https_port";
/// The host name that every ingress node answers with 200 on its HTTP port, for health checks.
pub const PROBE_HOST: &str = "probe.floe";
/// Node attribute: why the node's proxy is not configured.
pub const INGRESS_PROBLEM: &str = "unique.ingress.problem";
/// Node attribute: the hosts for which the node has no certificate.
pub const INGRESS_WAITING: &str = "unique.ingress.without_certificate";
/// Node attribute: the certificates whose renewal is overdue.
pub const INGRESS_EXPIRING: &str = "unique.ingress.expiring";
/// Node attribute: a non-fatal problem of the node's proxy.
pub const INGRESS_WARNING: &str = "unique.ingress.warning";

/// Path prefix of the variables that hold certificates, in the default namespace.
pub const CERTIFICATE_PREFIX: &str = "floe/ingress/";
/// Maximum length of a host name, so that its certificate variable's path fits.
pub const MAX_HOSTNAME_BYTES: usize = crate::variable::MAX_PATH_BYTES - CERTIFICATE_PREFIX.len();

/// Whether `text` is a lowercase DNS name with at least two labels, and not an IP address. A leading `*.` is allowed.
pub fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        let has_only_allowed = label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        // Caddy refuses its whole configuration for one label that it cannot decode.
        let is_decodable = || label.strip_prefix("xn--").is_none_or(|encoded| idna::punycode::decode(encoded).is_some());
        (1..=63).contains(&label.len()) && has_only_allowed && is_decodable() && !label.starts_with('-') && !label.ends_with('-')
    };
    let name = text.strip_prefix("*.").unwrap_or(text);
    let has_top_level = name.rsplit_once('.').is_some_and(|(_, last)| last.starts_with(|c: char| c.is_ascii_lowercase()));
    text.len() <= MAX_HOSTNAME_BYTES && has_top_level && name.split('.').all(is_label)
}

/// Whether a host name is a wildcard, which matches one more label.
pub fn is_wildcard(host: &str) -> bool {
    host.starts_with("*.")
}

/// The wildcard that covers a host name.
pub fn wildcard_of(host: &str) -> Option<String> {
    host.split_once('.').map(|(_, parent)| format!("*.{parent}"))
}

/// The host names that the job claims, each with the name of its service.
pub fn claimed_hostnames(job: &Job) -> impl Iterator<Item = (&str, &str)> {
    services(job).flat_map(|service| service.all_hostnames().map(|host| (host, service.name.as_str())))
}

/// The key of the variable that holds a host's certificate. Dots and asterisks are replaced, because variable paths cannot contain them.
pub fn certificate_key(host: &str) -> VariableKey {
    VariableKey { namespace: DEFAULT_NAMESPACE.into(), path: format!("{CERTIFICATE_PREFIX}{}", host.replace('.', "~").replace('*', "_")) }
}

/// The inverse of [`certificate_key`]: the host name for a variable path in the default namespace.
pub fn certificate_host(path: &str) -> Option<String> {
    Some(path.strip_prefix(CERTIFICATE_PREFIX)?.replace('~', ".").replace('_', "*")).filter(|host| is_hostname(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostnames_exclude_proxy_syntax_and_fit_in_variable_paths() {
        let longest = format!("{}.{}", "a".repeat(63), "b".repeat(MAX_HOSTNAME_BYTES - 64));
        for good in ["shop.example.com", "xn--bcher-kva.example", "app.localhost", "*.a.com", &longest] {
            assert!(is_hostname(good) && crate::variable::check_path(&certificate_key(good).path).is_ok(), "{good}");
        }
        let too_long = format!("{longest}b");
        for bad in [
            "",
            "shop",
            "*.com",
            "*.*.a.com",
            "a*.a.com",
            "{env.HOME}.a.com",
            "a.com {",
            "a.com:443",
            "a..com",
            "a.com.",
            "-a.com",
            "A.com",
            "10.0.0.1",
            "a.com/x",
            &too_long,
        ] {
            assert!(!is_hostname(bad), "{bad}");
        }
    }

    #[test]
    fn internationalized_labels_must_decode() {
        assert!(is_hostname("xn--bcher-kva.xn--p1ai"));
        for bad in ["xn--bcher-kv.example", "www.xn--mnchen-3y.de", "xn---kva.example", "xn--99999a.example", "xn--999999999999a.example"] {
            assert!(!is_hostname(bad), "{bad}");
        }
    }
}
