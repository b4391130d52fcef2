//! The network defaults of a node whose address is IPv6.
//!
//! A node with an IPv4 address gets none of them, even without an IPv4 default route: its DHCP lease may only be late.

use super::port_maps::default_address;
use crate::{config::ClientConfig, host_networks::HostInterface, interfaces};
use floe_model::{Allocation, host_network, network::DEFAULT_HOST_NETWORK};
use floe_network::{NetworkConfig, Subnet, config::MIN_IPV6_MTU};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

/// The first 32 bits of the bridge's default subnet, a unique local prefix.
const SUBNET_PREFIX: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xf10e, 0, 0, 0, 0, 0, 0);

/// Gives the bridge an IPv6 subnet, and lets the host networks of the default route use IPv6. `live` are the allocations to resume.
pub(crate) fn apply_defaults<'a>(config: &mut ClientConfig, live: impl Iterator<Item = &'a Allocation>) {
    if !config.ipv6_defaults || !has_ipv6_address(config) {
        return;
    }
    if config.network.subnet_ipv6.is_none() {
        config.network.subnet_ipv6 = default_subnet(&config.network);
    }
    // Allocations that had an IPv4 address wait for it, instead of moving to IPv6.
    let used_with_ipv4: BTreeSet<String> = live.flat_map(ipv4_networks).collect();
    let addresses = interfaces::ipv4_addresses();
    for (_, network) in config.host_networks.named.iter_mut().filter(|(name, _)| !used_with_ipv4.contains(*name)) {
        let is_default_route = network.interface == HostInterface::DefaultRoute && network.cidrs.is_empty();
        if is_default_route && network.find(&addresses, &config.network.bridge).is_none() {
            network.cidrs = vec![Subnet::new(Ipv4Addr::UNSPECIFIED.into(), 0), Subnet::new(Ipv6Addr::UNSPECIFIED.into(), 0)];
        }
    }
}

fn has_ipv6_address(config: &ClientConfig) -> bool {
    // The address of the default host network may be late.
    let by_cidr = || Some(config.host_networks.named.get(DEFAULT_HOST_NETWORK)?.cidrs.first()?.network());
    let advertised = || interfaces::address(config.advertise_ip, &config.network.bridge).ip.parse::<IpAddr>().ok();
    default_address(config).or_else(by_cidr).or_else(advertised).is_some_and(|ip| ip.is_ipv6() && !ip.is_loopback())
}

/// The subnet contains the bridge's IPv4 network, so that the bridges of one machine get different ones.
fn default_subnet(network: &NetworkConfig) -> Option<Subnet<Ipv6Addr>> {
    if network.mtu.is_some_and(|mtu| mtu < MIN_IPV6_MTU) {
        tracing::warn!("ports cannot be mapped on the node's IPv6 address; raise client.bridge_network_mtu to {MIN_IPV6_MTU}");
        return None;
    }
    Some(Subnet::new(Ipv6Addr::from_bits(SUBNET_PREFIX.to_bits() | (u128::from(network.subnet.network().to_bits()) << 64)), 64))
}

/// The host networks in which the allocation has a port on an IPv4 address.
fn ipv4_networks(alloc: &Allocation) -> impl Iterator<Item = String> {
    let ports = alloc.allocated_resources.shared.ports.iter();
    ports.filter(|port| port.host_ip.parse::<Ipv4Addr>().is_ok()).map(move |port| host_network::name_of(alloc, port))
}
