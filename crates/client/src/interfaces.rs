//! Lists the host's network addresses, and picks the one at which the node's ports are reachable.

use nix::ifaddrs::getifaddrs;
use std::{
    fs,
    io::ErrorKind,
    net::{IpAddr, UdpSocket},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) device: String,
    pub(crate) ip: String,
    pub(crate) prefix_len: u32,
}

/// Picks the configured address, else the IPv4 address of the default route's interface, else the first non-loopback one, else the IPv6
/// address of the IPv6 default route's interface, else loopback. The tasks' own `bridge` is chosen only if its address is the configured one.
pub(crate) fn address(configured: Option<IpAddr>, bridge: &str) -> Address {
    let (mut candidates, ipv6_uplink) = (ipv4_addresses(), default_ipv6_interface());
    candidates.extend(ipv6_addresses().into_iter().filter(|a| configured.is_some() || Some(&a.device) == ipv6_uplink.as_ref()));
    choose(&candidates, default_interface().as_deref(), configured, bridge)
}

/// Whether a task could not bind `ip`. Unlike a list of addresses, this also covers an IPv6 address that is still tentative.
pub(crate) fn is_missing(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// The IPv4 addresses, followed by the IPv6 addresses.
pub(crate) fn all_addresses() -> Vec<Address> {
    [ipv4_addresses(), ipv6_addresses()].concat()
}

/// The addresses at which other machines may reach the node, with spaces between them.
pub(crate) fn reachable_addresses(bridge: &str) -> String {
    let is_reachable = |own: &Address| own.device != bridge && own.ip.parse().is_ok_and(|ip: IpAddr| !ip.is_loopback());
    all_addresses().into_iter().filter(is_reachable).map(|own| own.ip).collect::<Vec<_>>().join(" ")
}

fn choose(all: &[Address], default: Option<&str>, configured: Option<IpAddr>, bridge: &str) -> Address {
    let found = match configured {
        Some(ip) => all.iter().find(|a| a.ip == ip.to_string()).cloned(),
        None => all
            .iter()
            .find(|a| Some(a.device.as_str()) == default && !a.ip.contains(':'))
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

/// The interface of the IPv4 default route.
pub fn default_interface() -> Option<String> {
    default_device(&fs::read_to_string("/proc/self/net/route").unwrap_or_default())
}

/// The interface of the IPv4 default route, else that of the IPv6 one.
pub(crate) fn uplink() -> Option<String> {
    default_interface().or_else(default_ipv6_interface)
}

fn default_ipv6_interface() -> Option<String> {
    let routes = fs::read_to_string("/proc/self/net/ipv6_route").ok()?;
    let defaults = routes.lines().filter_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        let (prefix_len, metric, device) = (fields.nth(1)?, fields.nth(3)?, fields.nth(3)?);
        // Routes that reject packets are listed on the loopback interface.
        (prefix_len == "00" && device != "lo").then_some((u32::from_str_radix(metric, 16).ok()?, device))
    });
    defaults.min().map(|(_, device)| device.to_owned())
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
