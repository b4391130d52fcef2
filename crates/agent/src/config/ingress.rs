//! The `client.ingress` block: settings of the node's Caddy ingress proxy.

use super::file::{ClientBlock, IngressBlock};
use anyhow::{bail, ensure};
use floe_client::{IngressSettings, ProxySettings};
use floe_model::{Nanos, service::routes::is_address_range};
use std::path::{Path, PathBuf};

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// Builds the ingress settings; `None` unless this is an ingress node.
pub(super) fn configured(client: &ClientBlock) -> anyhow::Result<Option<IngressSettings>> {
    if client.ingress == IngressBlock::default() {
        return Ok(None);
    }
    let IngressBlock {
        directory,
        spool_directory,
        http_port,
        https_port,
        email,
        acme_directory,
        acme_ca_file,
        renew_interval,
        dns_provider,
        trusted_proxies,
        proxy_protocol,
        reserve_ports,
        request_log,
        count_requests,
        probe_instances,
        error_pages,
    } = client.ingress.clone();
    ensure!(count_requests != Some(false) || request_log != Some(true), "client.ingress.request_log needs count_requests");
    ensure!(Path::new(&directory).is_absolute(), "client.ingress.directory must be the absolute path of Caddy's working directory");
    let spool_directory = Some(PathBuf::from(spool_directory)).filter(|path| !path.as_os_str().is_empty());
    ensure!(spool_directory.as_ref().is_none_or(|path| path.is_absolute()), "client.ingress.spool_directory must be an absolute path");
    ensure!(client.dns.enabled != Some(false), "client.ingress finds instances by DNS; remove client.dns.enabled = false");
    let (http_port, https_port) = (http_port.unwrap_or(80), https_port.unwrap_or(443));
    ensure!(
        http_port != 0 && https_port != 0 && http_port != https_port,
        "client.ingress: http_port and https_port must be two ports from 1 to 65535"
    );
    let acme_directory = if acme_directory.is_empty() { LETS_ENCRYPT.to_owned() } else { acme_directory };
    ensure!(acme_directory.starts_with("https://"), "client.ingress.acme_directory must be an https URL, such as {LETS_ENCRYPT}");
    ensure!(email.is_empty() || email.contains('@'), "client.ingress.email {email:?} is not an email address");
    ensure!(renew_interval.is_none_or(|time| time >= Nanos::from_secs(1)), "client.ingress.renew_interval must be at least 1s");
    let is_module =
        |name: &String| !name.is_empty() && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"_-".contains(&b));
    ensure!(
        dns_provider.is_empty() || dns_provider.get("name").is_some_and(is_module),
        "client.ingress.dns_provider needs the name of one of Caddy's DNS modules, such as name = \"hetzner\""
    );
    for (key, ranges) in [("trusted_proxies", &trusted_proxies), ("proxy_protocol", &proxy_protocol)] {
        if let Some(range) = ranges.iter().find(|range| !is_address_range(range)) {
            bail!("client.ingress.{key}: {range:?} must be an IP address, or a range such as 10.0.0.0/16");
        }
    }
    // If the directory is also a host volume, Caddy runs as a job. That job requests the ports itself, so by default they are not reserved.
    let runs_as_job = client.host_volumes.values().any(|volume| Path::new(&volume.path) == Path::new(&directory));
    let proxy = ProxySettings {
        http_port,
        https_port,
        acme_directory,
        email,
        acme_ca_file,
        renew_interval,
        dns_provider,
        trusted_proxies,
        proxy_protocol,
        has_error_pages: error_pages != Some(false),
    };
    Ok(Some(IngressSettings {
        directory: directory.into(),
        spool_directory,
        reserves_ports: reserve_ports.unwrap_or(!runs_as_job),
        logs_requests: request_log,
        counts_requests: count_requests != Some(false),
        probes_instances: probe_instances != Some(false),
        proxy,
    }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::tests::load;

    #[test]
    fn errors_name_the_key() {
        for (keys, message) in [
            ("ingress { email = \"a@b.test\" }", "client.ingress.directory"),
            ("ingress {\n directory = \"/a\"\n http_port = 443\n }", "two ports"),
            ("ingress {\n directory = \"/a\"\n acme_directory = \"http://a\"\n }", "https URL"),
            ("ingress { directory = \"/a\" }\n dns { enabled = false }", "by DNS"),
            ("ingress {\n directory = \"/a\"\n trusted_proxies = [\"lb\"]\n }", "trusted_proxies: \"lb\""),
            ("ingress {\n directory = \"/a\"\n dns_provider { token = \"x\" }\n }", "dns_provider needs the name"),
            ("ingress {\n directory = \"/a\"\n renew_interval = \"0s\"\n }", "at least 1s"),
            ("service_subnet = \"127.0.0.0/12\"", "service subnet 127.0.0.0/12 is not usable"),
        ] {
            let text = format!("data_dir = \"/a\"\nclient {{\n enabled = true\n servers = [\"s\"]\n {keys}\n}}");
            let error = load(&[("a.hcl", &text)], |_| {}).map(drop).unwrap_err();
            assert!(format!("{error:#}").contains(message), "{keys}: {error:#}");
        }
    }
}
