//! IPv6 addresses, routes and sysctls of a dual-stack bridge. They are derived from the IPv4 addresses, so none of them is stored.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_REPLACE};
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::attachment::Link;
use crate::config::{NetworkConfig, Subnet};
use crate::error::{KernelError, OpenError};
use crate::host::set_net_sysctl;
use crate::kernel::find_link;
use crate::route_channel::RouteChannel;
use crate::rtnl::{self, Request};

/// Checks the IPv6 subnet for overlaps with the host's routes, and assigns the bridge's addresses.
pub(crate) fn configure_bridge(channel: &mut RouteChannel, config: &NetworkConfig) -> Result<(), OpenError> {
    let Some(subnet) = config.subnet_ipv6 else { return Ok(()) };
    let bridge = find_link(channel, &config.bridge)?.map_or(0, |link| link.index);
    let mut dump = RouteMessage::default();
    dump.header.address_family = AddressFamily::Inet6;
    let routes = channel.query(&Request::new("list the IPv6 routes", RouteNetlinkMessage::GetRoute(dump), NLM_F_DUMP), |message| {
        let RouteNetlinkMessage::NewRoute(route) = message else { return None };
        let is_foreign = !route.attributes.contains(&RouteAttribute::Oif(bridge));
        route.attributes.iter().find_map(|attribute| match attribute {
            RouteAttribute::Destination(RouteAddress::Inet6(to)) if is_foreign => {
                Some(Subnet::new(*to, route.header.destination_prefix_length))
            }
            _ => None,
        })
    })?;
    // Ignore routes with a shorter prefix: they are delegated prefixes or aggregates, from which subnets are meant to be taken.
    if let Some(other) = routes.iter().find(|route| route.overlaps(subnet) && route.prefix_len() >= subnet.prefix_len().min(64)) {
        return Err(OpenError::Overlap { subnet: subnet.to_any_family(), other: format!("the route to {other}") });
    }
    set_net_sysctl(&format!("ipv6/conf/{}/disable_ipv6", config.bridge), "0")?;
    set_net_sysctl(&format!("ipv6/conf/{}/accept_ra", config.bridge), "0")?;
    Ok(channel.call(&add_addresses(config, bridge, config.subnet.gateway()))?)
}

/// Assigns the addresses and default route of an allocation's interface. Idempotent.
pub(crate) fn configure_link(channel: &mut RouteChannel, config: &NetworkConfig, link: &Link) -> Result<(), KernelError> {
    let Some(subnet) = config.subnet_ipv6 else { return Ok(()) };
    let index = find_link(channel, &link.interface)?.map_or(0, |link| link.index);
    let mut requests = add_addresses(config, index, link.address);
    requests.push(rtnl::add_default_route(subnet.gateway()));
    channel.call(&requests)
}

/// Builds requests that add an address in the subnet and a link-local one for neighbour discovery. Both are unique, so they skip duplicate
/// address detection.
fn add_addresses(config: &NetworkConfig, index: u32, ipv4: Ipv4Addr) -> Vec<Request> {
    let link_local = Subnet::new(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 64).nth(ipv4.to_bits());
    let routed = config.ipv6_of(ipv4).zip(config.subnet_ipv6.map(Subnet::prefix_len));
    let add = |(address, prefix_len): (Ipv6Addr, u8)| {
        let mut message = AddressMessage::default();
        message.header.family = AddressFamily::Inet6;
        message.header.index = index;
        message.header.prefix_len = prefix_len;
        message.attributes = vec![AddressAttribute::Address(address.into()), AddressAttribute::Flags(AddressFlags::Nodad)];
        Request::new(
            format!("add the address {address}/{prefix_len}"),
            RouteNetlinkMessage::NewAddress(message),
            NLM_F_CREATE | NLM_F_REPLACE,
        )
    };
    routed.into_iter().chain([(link_local, 64)]).map(add).collect()
}

/// The IPv6 addresses of a namespace.
pub(crate) fn addresses(channel: &mut RouteChannel) -> Result<Vec<IpAddr>, KernelError> {
    let mut dump = AddressMessage::default();
    dump.header.family = AddressFamily::Inet6;
    channel.query(&Request::new("list the IPv6 addresses", RouteNetlinkMessage::GetAddress(dump), NLM_F_DUMP), |message| {
        let RouteNetlinkMessage::NewAddress(message) = message else { return None };
        message.attributes.iter().find_map(|attribute| if let AddressAttribute::Address(ip) = attribute { Some(*ip) } else { None })
    })
}

/// Enables forwarding. First sets `accept_ra` to 2 on interfaces that accept router advertisements, because forwarding would otherwise make
/// them ignore those, and the host would lose its default route.
pub(crate) fn enable_forwarding() -> Result<(), KernelError> {
    let is_one = |name: &str| std::fs::read_to_string(format!("/proc/sys/net/{name}")).is_ok_and(|value| value.trim() == "1");
    if is_one("ipv6/conf/all/forwarding") {
        return Ok(());
    }
    for entry in std::fs::read_dir("/proc/sys/net/ipv6/conf").into_iter().flatten().flatten() {
        let dir = format!("ipv6/conf/{}", entry.file_name().display());
        if entry.file_name() != "default" && is_one(&format!("{dir}/accept_ra")) && !is_one(&format!("{dir}/forwarding")) {
            set_net_sysctl(&format!("{dir}/accept_ra"), "2")?;
        }
    }
    set_net_sysctl("ipv6/conf/all/forwarding", "1").map(drop)
}
