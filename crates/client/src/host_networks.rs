//! Finds the node's address in each configured host network.

use crate::interfaces::{self, Address};
use floe_model::{
    Node,
    host_network::{self, BIND_WILDCARD, EXPOSED_ADDRESS, address_attribute},
    node::HostNetworkInfo,
};
use floe_network::Subnet;
use std::{collections::BTreeMap, net::IpAddr};

/// The addresses on which a node publishes ports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostNetworks {
    /// The `host_network` blocks by name.
    pub named: BTreeMap<String, HostNetwork>,
    /// Whether ports that name no host network are mapped on all addresses.
    pub binds_wildcard: bool,
    /// Whether the configuration explicitly sets `bind_wildcard_default_host_network`.
    pub is_wildcard_explicit: bool,
    /// Whether the configuration explicitly sets the default address.
    pub is_address_explicit: bool,
}

/// Selects one address of the node: an IPv4 address, unless a CIDR is IPv6.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostNetwork {
    /// The address must be in one of these ranges, if any are given.
    pub cidrs: Vec<Subnet<IpAddr>>,
    /// The interface that has the address.
    pub interface: HostInterface,
    /// Ports that are never assigned on the address, as in `22,8000-8100`.
    pub reserved_ports: String,
}

/// The interface of a host network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostInterface {
    /// Any interface except floe's bridge.
    Any,
    /// The interface of the default route.
    DefaultRoute,
    /// The interface with this name.
    Named(String),
}

impl HostNetwork {
    /// The first matching address; loopback and link-local addresses come last.
    pub(crate) fn find<'a>(&self, addresses: &'a [Address], bridge: &str) -> Option<&'a Address> {
        let (ipv4_device, ipv6_device) = match &self.interface {
            HostInterface::DefaultRoute => (interfaces::default_interface(), interfaces::uplink()),
            _ => (None, None),
        };
        let is_on_interface = |(a, ip): &(&Address, IpAddr)| match &self.interface {
            HostInterface::Any => a.device != bridge,
            HostInterface::DefaultRoute => Some(&a.device) == if ip.is_ipv4() { ipv4_device.as_ref() } else { ipv6_device.as_ref() },
            HostInterface::Named(name) => a.device == *name,
        };
        let parsed = addresses.iter().filter_map(|a| Some((a, a.ip.parse::<IpAddr>().ok()?))).filter(is_on_interface);
        let matching = parsed.filter(|(_, ip)| (self.cidrs.is_empty() && ip.is_ipv4()) || self.cidrs.iter().any(|cidr| cidr.contains(*ip)));
        matching.min_by_key(|(_, ip)| (ip.is_loopback(), matches!(ip, IpAddr::V4(ip) if ip.is_link_local()))).map(|(address, _)| address)
    }
}

/// Each host network with its current address.
pub(crate) type ResolvedNetworks = Vec<(HostNetworkInfo, Option<String>)>;

impl HostNetworks {
    pub(crate) fn resolve(&self, bridge: &str) -> ResolvedNetworks {
        let addresses = if self.named.is_empty() { Vec::new() } else { interfaces::all_addresses() };
        let resolve = |(name, network): (&String, &HostNetwork)| {
            let found = network.find(&addresses, bridge);
            let interface = match &network.interface {
                HostInterface::Named(name) => name.clone(),
                _ => found.map(|address| address.device.clone()).unwrap_or_default(),
            };
            let cidr = network.cidrs.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            let info = HostNetworkInfo { name: name.clone(), cidr, interface, reserved_ports: network.reserved_ports.clone() };
            (info, found.map(|address| address.ip.clone()))
        };
        self.named.iter().map(resolve).collect()
    }

    pub(crate) fn write_into(&self, resolved: &ResolvedNetworks, node: &mut Node) {
        node.attributes.insert(BIND_WILDCARD.to_owned(), self.binds_wildcard.to_string());
        for (info, address) in resolved {
            node.host_networks.insert(info.name.clone(), info.clone());
            if let Some(address) = address {
                node.attributes.insert(address_attribute(&info.name), address.clone());
            } else {
                node.attributes.remove(&address_attribute(&info.name));
            }
        }
        self.report_exposure(node);
    }

    /// Warns if defaults put ports on a public address while the cluster has a private network. An explicit setting is taken as intended.
    fn report_exposure(&self, node: &mut Node) {
        let Some(address) = host_network::private_address(node).and_then(|_| self.public_address_by_default(node)) else {
            node.attributes.remove(EXPOSED_ADDRESS);
            return;
        };
        if node.attributes.insert(EXPOSED_ADDRESS.to_owned(), address.clone()).is_none() {
            tracing::warn!(
                "the static ports of allocations answer on the public address {address}: {}",
                host_network::private_ports_advice(node)
            );
        }
    }

    fn public_address_by_default(&self, node: &Node) -> Option<String> {
        if !self.is_address_explicit && host_network::has_public_default(node) {
            return host_network::address(node, "").map(str::to_owned);
        }
        let is_ipv6 = host_network::address(node, "").is_some_and(|ip| ip.contains(':'));
        let addresses = if is_ipv6 { interfaces::all_addresses } else { interfaces::ipv4_addresses };
        let mapped = if self.binds_wildcard && !self.is_wildcard_explicit { addresses() } else { Vec::new() };
        mapped.into_iter().map(|address| address.ip).find(|ip| host_network::is_public(ip))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn both_the_cidr_and_the_interface_must_match() {
        let addresses = [("lo", "127.0.0.1"), ("floe", "172.26.64.1"), ("eth0", "203.0.113.1"), ("eth0", "172.16.0.2")]
            .map(|(device, ip)| Address { device: device.to_owned(), ip: ip.to_owned(), prefix_len: 24 });
        let find = |cidr: &str, interface| {
            let network = HostNetwork { cidrs: vec![cidr.parse().unwrap()], interface, reserved_ports: String::new() };
            network.find(&addresses, "floe").map(|address| address.ip.as_str())
        };
        assert_eq!(find("172.16.0.0/12", HostInterface::Any), Some("172.16.0.2"));
        assert_eq!(find("0.0.0.0/0", HostInterface::Any), Some("203.0.113.1"));
        assert_eq!(find("127.0.0.1/32", HostInterface::Any), Some("127.0.0.1"));
        assert_eq!(find("172.16.0.0/12", HostInterface::Named("lo".to_owned())), None);
    }
}
