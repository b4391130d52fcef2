//! The port maps that an allocation should have on this node.

use crate::{config::ClientConfig, interfaces};
use floe_model::{Allocation, Node, host_network, network::DEFAULT_HOST_NETWORK};
use floe_network::{Attachment, PortMap, Protocol};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// One map per mapped port and protocol, on the address of the port's host network or on all addresses.
pub(crate) fn port_maps(alloc: &Allocation, node: &Node) -> Result<Vec<PortMap>, String> {
    let mut maps = Vec::new();
    for (port, protocols) in floe_model::container_network::mapped_protocols(alloc) {
        let (Ok(host_port), Ok(to)) = (u16::try_from(port.value), u16::try_from(port.to.max(0))) else { continue };
        let container_port = if to == 0 { host_port } else { to };
        let parse = |ip: &str| ip.parse().map_err(|_| format!("cannot map port {:?}: {ip:?} is not an IP address", port.label));
        let host_ip = host_network::mapped_address(alloc, node, port).map(parse).transpose()?;
        maps.extend(protocols.iter().map(|name| if *name == "udp" { Protocol::Udp } else { Protocol::Tcp }).map(|protocol| PortMap {
            host_ip,
            host_port,
            container_port,
            protocol,
        }));
    }
    Ok(maps)
}

/// Restricts stored wildcard port maps to the default address, if the configuration no longer allows wildcards. This runs before the
/// nftables table is written, so that a restart does not briefly expose the ports on all addresses.
pub(crate) fn restrict_wildcards(mut stored: Vec<Attachment>, config: &ClientConfig) -> Vec<Attachment> {
    if config.host_networks.binds_wildcard {
        return stored;
    }
    let ip = default_address(config).unwrap_or(Ipv4Addr::LOCALHOST.into());
    for map in stored.iter_mut().flat_map(|attachment| &mut attachment.ports) {
        map.host_ip.get_or_insert(ip);
    }
    stored
}

/// The address of ports that name no host network, if ports can be mapped on it.
pub(super) fn default_address(config: &ClientConfig) -> Option<IpAddr> {
    let address = match config.host_networks.named.get(DEFAULT_HOST_NETWORK) {
        Some(default) => default.find(&interfaces::all_addresses(), &config.network.bridge)?.clone(),
        None => interfaces::address(config.advertise_ip, &config.network.bridge),
    };
    address.ip.parse::<IpAddr>().ok().filter(|ip| *ip != Ipv6Addr::LOCALHOST)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::network::PortMapping;

    #[test]
    fn maps_both_protocols_and_never_falls_back_to_wildcard() {
        let maps = |to, node: &Node| {
            let mut alloc = Allocation::default();
            alloc.allocated_resources.shared.ports = vec![PortMapping { value: 20_000, to, ..PortMapping::default() }];
            port_maps(&alloc, node).map(|maps| maps.iter().map(|map| (map.host_ip, map.container_port)).collect::<Vec<_>>())
        };
        let mut node = Node::default();
        for (to, inside) in [(80, 80), (0, 20_000), (-1, 20_000)] {
            assert_eq!(maps(to, &node).unwrap(), [(None, inside); 2]);
        }
        node.attributes.insert(host_network::BIND_WILDCARD.to_owned(), "false".to_owned());
        assert!(maps(80, &node).is_err());
    }
}
