//! Lists the host's network addresses, and picks the one at which the node's ports are reachable.

use nix::ifaddrs::getifaddrs;
use std::{fs, net::IpAddr};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) device: String,
    pub(crate) ip: String,
    pub(crate) prefix_len: u32,
}

/// Picks the configured address, else that of the default route's interface, else the first non-loopback address, else loopback.
/// The tasks' own `bridge` is chosen only if its address is the configured one.
pub(crate) fn address(configured: Option<IpAddr>, bridge: &str) -> Address {
    choose(&ipv4_addresses(), default_interface().as_deref(), configured, bridge)
}

fn choose(all: &[Address], default: Option<&str>, configured: Option<IpAddr>, bridge: &str) -> Address {
    let found = match configured {
        Some(ip) => all.iter().find(|a| a.ip == ip.to_string()).cloned(),
        None => all
            .iter()
            .find(|a| Some(a.device.as_str()) == default)
            .or_else(|| all.iter().find(|a| a.device != "lo" && a.device != bridge))
            .or_else(|| all.first())
            .cloned(),
    };
    found.unwrap_or_else(|| Address {
        device: String::new(),
        ip: configured.map_or_else(|| "127.0.0.1".to_owned(), |ip| ip.to_string()),
        prefix_len: 32,
    })
}

/// The IPv6 addresses that ports can be published on.
pub(crate) fn ipv6_addresses() -> Vec<Address> {
    let all = getifaddrs().into_iter().flatten();
    all.filter_map(|i| {
        let ip = Some(i.address?.as_sockaddr_in6()?.ip()).filter(|ip| !ip.is_unicast_link_local())?;
        let prefix_len = i.netmask?.as_sockaddr_in6()?.ip().to_bits().count_ones();
        Some(Address { device: i.interface_name, ip: ip.to_string(), prefix_len })
    })
    .collect()
}

/// The IPv4 addresses.
pub(crate) fn ipv4_addresses() -> Vec<Address> {
    let Ok(all) = getifaddrs() else { return Vec::new() };
    all.filter_map(|i| {
        let ip = i.address?.as_sockaddr_in()?.ip();
        let mask = i.netmask.and_then(|m| Some(m.as_sockaddr_in()?.ip()));
        Some(Address { device: i.interface_name, ip: ip.to_string(), prefix_len: mask.map_or(32, |m| u32::from(m).count_ones()) })
    })
    .collect()
}

/// The interface of the default route.
pub fn default_interface() -> Option<String> {
    default_device(&fs::read_to_string("/proc/self/net/route").unwrap_or_default())
}

/// Parses the default route's interface from `/proc/net/route`.
fn default_device(routes: &str) -> Option<String> {
    routes.lines().skip(1).find_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        let (device, destination, mask) = (fields.next()?, fields.next()?, fields.nth(5)?);
        (destination == "00000000" && mask == "00000000").then(|| device.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_route_is_found() {
        let routes = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                      eth1\t0001A8C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
                      eth0\t00000000\t0101A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0\n";
        assert_eq!(default_device(routes), Some("eth0".to_owned()));
        assert_eq!(default_device(""), None);
    }

    #[test]
    fn configured_address_is_advertised_even_if_not_local() {
        let configured = "192.0.2.77".parse().ok();
        assert_eq!(address(configured, "floe").ip, "192.0.2.77");
    }

    #[test]
    fn the_bridge_is_not_the_address_of_an_offline_node() {
        let all = [("lo", "127.0.0.1"), ("floe", "172.26.64.1")];
        let all = all.map(|(device, ip)| Address { device: device.to_owned(), ip: ip.to_owned(), prefix_len: 8 });
        assert_eq!(choose(&all, None, None, "floe").ip, "127.0.0.1");
    }
}
