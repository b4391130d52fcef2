//! `client.host_network` and `client.bind_wildcard_default_host_network`.

use super::file::{ClientBlock, HostNetworkBlock};
use anyhow::{Context, anyhow, bail};
use floe_client::{HostInterface, HostNetwork, HostNetworks};
use floe_model::{network::DEFAULT_HOST_NETWORK, node::parse_port_list};
use floe_network::{Subnet, config::MAX_INTERFACE_NAME};
use std::net::IpAddr;

const MAX_NAME_BYTES: usize = 128;
/// Nomad address templates that select the default route's interface, with whitespace removed.
const DEFAULT_ROUTE_TEMPLATES: [&str; 2] = [r#"{{GetDefaultInterfaces|attr"name"}}"#, r#"{{GetDefaultInterfaces|limit1|attr"name"}}"#];

pub(super) fn configured(client: &ClientBlock) -> anyhow::Result<HostNetworks> {
    let entry = |(name, block): (&String, &HostNetworkBlock)| {
        host_network(name, block).map(|network| (name.clone(), network)).with_context(|| format!("client.host_network {name:?}"))
    };
    Ok(HostNetworks {
        named: client.host_networks.iter().map(entry).collect::<anyhow::Result<_>>()?,
        // As in Nomad, bind the wildcard address only if there are no named networks: it would occupy the port on their addresses too.
        binds_wildcard: client.bind_wildcard_default_host_network.unwrap_or(true) && client.host_networks.is_empty(),
        is_wildcard_explicit: client.bind_wildcard_default_host_network.is_some(),
        is_address_explicit: !client.advertise_ip.is_empty() || client.host_networks.contains_key(DEFAULT_HOST_NETWORK),
    })
}

fn host_network(name: &str, block: &HostNetworkBlock) -> anyhow::Result<HostNetwork> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.chars().any(char::is_control) {
        bail!("the name must have 1 to {MAX_NAME_BYTES} bytes and no control characters");
    }
    let cidrs = block.cidr.split(',').map(str::trim).filter(|text| !text.is_empty()).map(cidr).collect::<anyhow::Result<Vec<_>>>()?;
    if cidrs.is_empty() && block.interface.is_empty() {
        bail!("set cidr, interface or both to select an address");
    }
    parse_port_list(&block.reserved_ports).map_err(|reason| anyhow!("reserved_ports: {reason}"))?;
    Ok(HostNetwork { cidrs, interface: interface(&block.interface)?, reserved_ports: block.reserved_ports.clone() })
}

fn cidr(text: &str) -> anyhow::Result<Subnet<IpAddr>> {
    text.parse::<Subnet<IpAddr>>().map(Subnet::truncated).map_err(|_| anyhow!("cidr {text:?} is not a network; write it like 10.0.0.0/16"))
}

fn interface(text: &str) -> anyhow::Result<HostInterface> {
    if DEFAULT_ROUTE_TEMPLATES.contains(&text.split_whitespace().collect::<String>().as_str()) {
        return Ok(HostInterface::DefaultRoute);
    }
    if text.contains("{{") {
        bail!("not supported yet: interface template {text:?}; use a name, a cidr, or {{{{ GetDefaultInterfaces | attr \"name\" }}}}");
    }
    if text.len() > MAX_INTERFACE_NAME || text.contains(|c: char| c == '/' || c.is_whitespace() || c.is_control()) {
        bail!("interface {text:?} is not an interface name; `ip link` lists them");
    }
    Ok(if text.is_empty() { HostInterface::Any } else { HostInterface::Named(text.to_owned()) })
}
