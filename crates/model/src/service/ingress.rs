//! Host names of services, and where their certificates are stored.

use super::needs::of_group;
use crate::{Job, VariableKey, ids::DEFAULT_NAMESPACE};

/// The node attribute of ingress nodes: their HTTP port.
pub const INGRESS_PORT: &str = "floe.ingress_http_port";
/// The node attribute that says why its proxy is not configured.
pub const INGRESS_PROBLEM: &str = "unique.ingress.problem";
/// The node attribute that names the hosts for which it has no certificate.
pub const INGRESS_WAITING: &str = "unique.ingress.without_certificate";

/// The variables with certificates, in the default namespace.
const CERTIFICATES: &str = "floe/ingress/";
/// The longest host name. Its variable's path must fit.
pub const MAX_HOSTNAME_BYTES: usize = crate::variable::MAX_PATH_BYTES - CERTIFICATES.len();

/// Whether this is a DNS name in lower case with at least two labels, and not an IP address.
pub fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        let has_only_allowed = label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        (1..=63).contains(&label.len()) && has_only_allowed && !label.starts_with('-') && !label.ends_with('-')
    };
    let has_top_level = text.rsplit_once('.').is_some_and(|(_, last)| last.starts_with(|c: char| c.is_ascii_lowercase()));
    text.len() <= MAX_HOSTNAME_BYTES && has_top_level && text.split('.').all(is_label)
}

/// Each host name of the job, with the name of its service.
pub fn claims(job: &Job) -> impl Iterator<Item = (&str, &str)> {
    let services = job.task_groups.iter().flat_map(of_group);
    services.flat_map(|service| service.hostnames.iter().map(|host| (host.as_str(), service.name.as_str())))
}

/// The variable with a host's certificate. Paths cannot contain dots.
pub fn certificate_key(host: &str) -> VariableKey {
    VariableKey { namespace: DEFAULT_NAMESPACE.into(), path: format!("{CERTIFICATES}{}", host.replace('.', "~")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_has_no_proxy_syntax_and_fits_a_variable() {
        let longest = format!("{}.{}", "a".repeat(63), "b".repeat(MAX_HOSTNAME_BYTES - 64));
        for good in ["shop.example.com", "xn--bcher-kva.example", "app.localhost", &longest] {
            assert!(is_hostname(good) && crate::variable::check_path(&certificate_key(good).path).is_ok(), "{good}");
        }
        let too_long = format!("{longest}b");
        for bad in [
            "",
            "shop",
            "*.a.com",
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
}
