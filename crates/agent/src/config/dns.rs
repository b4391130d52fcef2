//! The `client.dns` block: settings of the node's DNS server.

use super::file::DnsBlock;
use anyhow::{anyhow, bail};
use floe_client::DnsSettings;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const DNS_PORT: u16 = 53;
const CONSUL_DNS_PORT: u16 = 8600;

/// Builds the DNS server's settings; `None` if it is disabled.
pub(super) fn configured(block: &DnsBlock, has_consul: bool) -> anyhow::Result<Option<DnsSettings>> {
    let upstreams = block.upstreams.iter().map(|text| parse_server("upstreams", text, DNS_PORT)).collect::<anyhow::Result<Vec<_>>>()?;
    let consul = match block.consul_address.as_str() {
        "" => has_consul.then_some(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), CONSUL_DNS_PORT)),
        text => Some(parse_server("consul_address", text, CONSUL_DNS_PORT)?),
    };
    let host_address = match block.host_address.as_str() {
        "" => None,
        text => Some(text.parse().ok().filter(IpAddr::is_loopback).ok_or_else(|| {
            anyhow!("client.dns.host_address {text:?} is not a loopback address; use one without a port, such as 127.0.0.153")
        })?),
    };
    if host_address.is_some_and(|own| upstreams.iter().chain(&consul).any(|server| *server == SocketAddr::new(own, DNS_PORT))) {
        bail!("client.dns: the server would forward to its own host_address; name another resolver");
    }
    Ok((block.enabled != Some(false)).then_some(DnsSettings { upstreams, consul, host_address, standby: false }))
}

fn parse_server(key: &str, text: &str, port: u16) -> anyhow::Result<SocketAddr> {
    let parsed = text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, port)));
    parsed.map_err(|_| anyhow!("client.dns.{key}: {text:?} is not an IP address; write it like 10.0.0.2 or 10.0.0.2:{port}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::tests::load;

    #[test]
    fn addresses_get_default_ports_and_errors_name_the_key() {
        let dns = |block: &str| {
            let text = format!("data_dir = \"/a\"\nconsul {{}}\nclient {{\n enabled = true\n servers = [\"s\"]\n dns {{ {block} }}\n}}");
            load(&[("a.hcl", &text)], |_| {}).map(|config| config.dns).map_err(|e| format!("{e:#}"))
        };
        let settings = dns("upstreams = [\"10.0.0.2\", \"[fd00::1]:54\"]").unwrap().unwrap();
        assert_eq!(format!("{:?} {:?}", settings.upstreams, settings.consul), "[10.0.0.2:53, [fd00::1]:54] Some(127.0.0.1:8600)");
        assert_eq!(dns("enabled = false"), Ok(None));
        for (block, message) in [
            ("upstreams = [\"dns.example\"]", "client.dns.upstreams: \"dns.example\" is not an IP address"),
            ("host_address = \"0.0.0.0\"", "is not a loopback address"),
            ("host_address = \"127.0.0.9\"\n upstreams = [\"127.0.0.9\"]", "its own host_address"),
        ] {
            assert!(dns(block).unwrap_err().contains(message), "{block}");
        }
    }
}
