//! rtnetlink messages for links, addresses and routes.
//!
//! No I/O: builds requests and parses responses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd, BorrowedFd};

use netlink_packet_core::{NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE};
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::link::{
    AfSpecInet6, AfSpecUnspec, In6AddrGenMode, InfoBridge, InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoPortKind, InfoVeth,
    LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteScope};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::{LinkUnspec, RouteMessageBuilder};

use crate::attachment::INTERFACE;
use crate::config::Subnet;

/// Index of the loopback in every network namespace.
pub(crate) const LOOPBACK_INDEX: u32 = 1;
/// The local routing table, which only mirrors the host's addresses.
const TABLE_LOCAL: u32 = 255;

const FEATURE_BRIDGE: &str = "CONFIG_BRIDGE (module bridge)";
const FEATURE_VETH: &str = "CONFIG_VETH (module veth)";

/// A message, with context for errors.
pub(crate) struct Request {
    /// The operation and its object, phrased to follow "cannot".
    pub(crate) operation: String,
    /// The kernel feature that is missing if this message is unsupported.
    pub(crate) feature: Option<&'static str>,
    pub(crate) message: RouteNetlinkMessage,
    pub(crate) flags: u16,
}

impl Request {
    pub(crate) fn new(operation: impl Into<String>, message: RouteNetlinkMessage, flags: u16) -> Self {
        Self { operation: operation.into(), feature: None, message, flags }
    }

    fn needs(self, feature: &'static str) -> Self {
        Self { feature: Some(feature), ..self }
    }
}

/// A link as the kernel reports it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct LinkState {
    pub(crate) index: u32,
    pub(crate) name: String,
    /// The link type, such as `bridge` or `veth`; empty for hardware and loopback.
    pub(crate) kind: String,
    pub(crate) alias: String,
    pub(crate) up: bool,
    /// Index of the bridge that the link is a port of.
    pub(crate) bridge: Option<u32>,
    /// Index of the veth peer, in the peer's namespace.
    pub(crate) peer: Option<u32>,
    pub(crate) mac: Vec<u8>,
    pub(crate) mtu: u32,
    pub(crate) hairpin: bool,
    /// Whether a bridge snoops on multicast group membership.
    pub(crate) multicast_snooping: bool,
}

/// An IPv4 address of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AddressState {
    pub(crate) link: u32,
    pub(crate) address: Ipv4Addr,
    pub(crate) prefix_len: u8,
}

/// An IPv4 route outside the local table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RouteState {
    pub(crate) destination: Subnet,
    pub(crate) gateway: Option<Ipv4Addr>,
    pub(crate) link: Option<u32>,
}

/// Parameters of the veth pair that connects an allocation's namespace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct VethPair<'a> {
    /// Name of the host's end.
    pub(crate) host_interface: &'a str,
    /// Index of the bridge.
    pub(crate) bridge: u32,
    /// The namespace in which the peer is created.
    pub(crate) netns: BorrowedFd<'a>,
    /// MAC address of the peer.
    pub(crate) mac: [u8; 6],
    pub(crate) mtu: Option<u32>,
}

/// Creates the bridge and brings it up, with a fixed MAC address that does not change as ports are added or removed.
pub(crate) fn create_bridge(name: &str, mac: [u8; 6], mtu: Option<u32>) -> Request {
    let mut message = named(name);
    set_bridge_attributes(&mut message, mac, mtu);
    new_link(format!("create the bridge {name}"), message, NLM_F_CREATE | NLM_F_EXCL).needs(FEATURE_BRIDGE)
}

/// Applies the settings of [`create_bridge`] to an existing bridge.
pub(crate) fn configure_bridge(name: &str, mac: [u8; 6], mtu: Option<u32>) -> Request {
    let mut message = named(name);
    set_bridge_attributes(&mut message, mac, mtu);
    new_link(format!("configure the bridge {name}"), message, 0)
}

/// Multicast snooping is disabled: floe runs no querier, so the bridge would flood anyway, and snooping makes the kernel visit every port
/// whenever one comes up.
fn set_bridge_attributes(message: &mut LinkMessage, mac: [u8; 6], mtu: Option<u32>) {
    set_up(message);
    message.attributes.push(LinkAttribute::Address(mac.to_vec()));
    message.attributes.extend(mtu.map(LinkAttribute::Mtu));
    message.attributes.push(LinkAttribute::LinkInfo(vec![
        LinkInfo::Kind(InfoKind::Bridge),
        LinkInfo::Data(InfoData::Bridge(vec![InfoBridge::MulticastSnooping(false)])),
    ]));
}

/// Creates a veth pair, with the host end in the bridge and the peer as `eth0` in the namespace, both down. Creating the peer there is four
/// times as fast as moving it.
pub(crate) fn create_pair(pair: &VethPair<'_>) -> Request {
    let mut peer = named(INTERFACE);
    peer.attributes.push(LinkAttribute::NetNsFd(pair.netns.as_raw_fd()));
    peer.attributes.push(LinkAttribute::Address(pair.mac.to_vec()));
    peer.attributes.extend(pair.mtu.map(LinkAttribute::Mtu));
    let mut message = named(pair.host_interface);
    message
        .attributes
        .push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Veth), LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(peer)))]));
    message.attributes.push(LinkAttribute::Controller(pair.bridge));
    message.attributes.extend(pair.mtu.map(LinkAttribute::Mtu));
    let operation = format!("create the link {}", pair.host_interface);
    new_link(operation, message, NLM_F_CREATE | NLM_F_EXCL).needs(FEATURE_VETH)
}

/// Attaches a link to the bridge. Idempotent.
pub(crate) fn enslave(name: &str, bridge: u32) -> Request {
    let message = LinkUnspec::new_with_name(name).controller(bridge).build();
    new_link(format!("put the link {name} into the bridge"), message, 0)
}

/// Passes the packets between the bridge's ports through the IP hooks of netfilter.
pub(crate) fn enable_bridge_netfilter(name: &str) -> Request {
    let mut message = named(name);
    let options = InfoData::Bridge(vec![InfoBridge::NfCallIpTables(true), InfoBridge::NfCallIp6Tables(true)]);
    message.attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Bridge), LinkInfo::Data(options)]));
    new_link(format!("turn on filtering for the bridge {name}"), message, 0)
}

/// Sets the MTU of a link.
pub(crate) fn set_mtu(name: &str, mtu: u32) -> Request {
    let message = LinkUnspec::new_with_name(name).mtu(mtu).build();
    new_link(format!("set the MTU of the link {name} to {mtu}"), message, 0)
}

/// Brings a link up by its name.
pub(crate) fn bring_up_by_name(name: &str) -> Request {
    let message = LinkUnspec::new_with_name(name).up().build();
    new_link(format!("bring up the link {name}"), message, 0)
}

/// Sets a bridge port's alias, which marks it as floe's, and its hairpin mode.
pub(crate) fn configure_port(name: &str, alias: &str, hairpin: bool) -> Request {
    let mut message = named(name);
    message.attributes.push(LinkAttribute::IfAlias(alias.into()));
    message.attributes.push(LinkAttribute::LinkInfo(vec![
        LinkInfo::PortKind(InfoPortKind::Bridge),
        LinkInfo::PortData(InfoPortData::BridgePort(vec![InfoBridgePort::HairpinMode(hairpin)])),
    ]));
    new_link(format!("configure the bridge port {name}"), message, 0)
}

/// Stops a link from generating IPv6 addresses when it comes up. Each such address is announced on every bridge port, so the cost per
/// allocation would grow with their number.
pub(crate) fn disable_ipv6_autoconf(name: &str) -> Request {
    let mut message = named(name);
    let mode = AfSpecInet6::AddrGenMode(In6AddrGenMode::None);
    message.attributes.push(LinkAttribute::AfSpecUnspec(vec![AfSpecUnspec::Inet6(vec![mode])]));
    new_link(format!("keep the link {name} from IPv6 announcements"), message, 0)
}

/// Brings a link up.
pub(crate) fn bring_up(index: u32) -> Request {
    let message = LinkUnspec::new_with_index(index).up().build();
    new_link(format!("bring up the link with index {index}"), message, 0)
}

/// Deletes a link. Deleting one end of a veth pair deletes both.
pub(crate) fn delete_link(name: &str) -> Request {
    Request::new(format!("delete the link {name}"), RouteNetlinkMessage::DelLink(named(name)), 0)
}

/// Adds an address to a link. Idempotent.
pub(crate) fn add_address(index: u32, address: Ipv4Addr, prefix_len: u8) -> Request {
    let message = address_message(index, address, prefix_len);
    Request::new(format!("add the address {address}/{prefix_len}"), RouteNetlinkMessage::NewAddress(message), NLM_F_CREATE | NLM_F_REPLACE)
}

/// Removes an address from a link.
pub(crate) fn delete_address(state: &AddressState) -> Request {
    let message = address_message(state.link, state.address, state.prefix_len);
    Request::new(format!("delete the address {}/{}", state.address, state.prefix_len), RouteNetlinkMessage::DelAddress(message), 0)
}

/// Adds or replaces the default route.
pub(crate) fn add_default_route(gateway: impl Into<IpAddr>) -> Request {
    let gateway: IpAddr = gateway.into();
    let message = match gateway {
        IpAddr::V4(ip) => RouteMessageBuilder::<Ipv4Addr>::new().gateway(ip).build(),
        IpAddr::V6(ip) => RouteMessageBuilder::<Ipv6Addr>::new().gateway(ip).build(),
    };
    Request::new(format!("add the default route by {gateway}"), RouteNetlinkMessage::NewRoute(message), NLM_F_CREATE | NLM_F_REPLACE)
}

/// Adds or replaces the route of a subnet to a link.
pub(crate) fn add_link_route(subnet: Subnet, link: u32, source: Ipv4Addr) -> Request {
    let route = RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(subnet.network(), subnet.prefix_len());
    let message = route.output_interface(link).pref_source(source).scope(RouteScope::Link).build();
    Request::new(format!("add the route to {subnet}"), RouteNetlinkMessage::NewRoute(message), NLM_F_CREATE | NLM_F_REPLACE)
}

/// Requests one link.
pub(crate) fn get_link(name: &str) -> Request {
    Request::new(format!("find the link {name}"), RouteNetlinkMessage::GetLink(named(name)), 0)
}

/// Dumps all links.
pub(crate) fn dump_links() -> Request {
    let message = RouteNetlinkMessage::GetLink(LinkMessage::default());
    Request::new("list the links", message, NLM_F_DUMP)
}

/// Dumps all IPv4 addresses.
pub(crate) fn dump_addresses() -> Request {
    let mut message = AddressMessage::default();
    message.header.family = AddressFamily::Inet;
    Request::new("list the addresses", RouteNetlinkMessage::GetAddress(message), NLM_F_DUMP)
}

/// Dumps all IPv4 routes.
pub(crate) fn dump_routes() -> Request {
    let mut message = RouteMessage::default();
    message.header.address_family = AddressFamily::Inet;
    Request::new("list the routes", RouteNetlinkMessage::GetRoute(message), NLM_F_DUMP)
}

/// Parses a link message; `None` for any other message.
pub(crate) fn parse_link(message: RouteNetlinkMessage) -> Option<LinkState> {
    let RouteNetlinkMessage::NewLink(message) = message else { return None };
    let mut link = LinkState { index: message.header.index, up: message.header.flags.contains(LinkFlags::Up), ..LinkState::default() };
    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => link.name = name,
            LinkAttribute::IfAlias(alias) => link.alias = alias,
            LinkAttribute::Controller(index) => link.bridge = Some(index),
            LinkAttribute::Link(index) => link.peer = Some(index),
            LinkAttribute::Address(mac) => link.mac = mac,
            LinkAttribute::Mtu(mtu) => link.mtu = mtu,
            LinkAttribute::LinkInfo(infos) => infos.into_iter().for_each(|i| read_info(&mut link, i)),
            _ => {}
        }
    }
    Some(link)
}

fn read_info(link: &mut LinkState, info: LinkInfo) {
    match info {
        LinkInfo::Kind(kind) => link.kind = kind.to_string(),
        LinkInfo::Data(InfoData::Bridge(bridge)) => {
            link.multicast_snooping = bridge.contains(&InfoBridge::MulticastSnooping(true));
        }
        LinkInfo::PortData(InfoPortData::BridgePort(port)) => {
            link.hairpin = port.contains(&InfoBridgePort::HairpinMode(true));
        }
        _ => {}
    }
}

/// Parses an IPv4 address message; `None` for any other message.
pub(crate) fn parse_address(message: RouteNetlinkMessage) -> Option<AddressState> {
    let RouteNetlinkMessage::NewAddress(message) = message else { return None };
    let (link, prefix_len) = (message.header.index, message.header.prefix_len);
    let find_address = |local: bool| {
        message.attributes.iter().find_map(|attribute| match attribute {
            AddressAttribute::Local(IpAddr::V4(address)) if local => Some(*address),
            AddressAttribute::Address(IpAddr::V4(address)) if !local => Some(*address),
            _ => None,
        })
    };
    let address = find_address(true).or_else(|| find_address(false))?;
    Some(AddressState { link, address, prefix_len })
}

/// Parses an IPv4 route message; `None` for any other message, and for routes in the local table.
pub(crate) fn parse_route(message: RouteNetlinkMessage) -> Option<RouteState> {
    let RouteNetlinkMessage::NewRoute(message) = message else { return None };
    if message.header.address_family != AddressFamily::Inet {
        return None;
    }
    let mut table = u32::from(message.header.table);
    let mut network = Ipv4Addr::UNSPECIFIED;
    let (mut gateway, mut link) = (None, None);
    for attribute in message.attributes {
        match attribute {
            RouteAttribute::Table(number) => table = number,
            RouteAttribute::Destination(RouteAddress::Inet(address)) => network = address,
            RouteAttribute::Gateway(RouteAddress::Inet(address)) => gateway = Some(address),
            RouteAttribute::Oif(index) => link = Some(index),
            _ => {}
        }
    }
    let destination = Subnet::new(network, message.header.destination_prefix_length);
    (table != TABLE_LOCAL).then_some(RouteState { destination, gateway, link })
}

fn named(name: &str) -> LinkMessage {
    LinkUnspec::new_with_name(name).build()
}

fn set_up(message: &mut LinkMessage) {
    message.header.flags |= LinkFlags::Up;
    message.header.change_mask |= LinkFlags::Up;
}

fn new_link(operation: String, message: LinkMessage, flags: u16) -> Request {
    Request::new(operation, RouteNetlinkMessage::NewLink(message), flags)
}

fn address_message(index: u32, address: Ipv4Addr, prefix_len: u8) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = AddressFamily::Inet;
    message.header.index = index;
    message.header.prefix_len = prefix_len;
    message.attributes.push(AddressAttribute::Local(address.into()));
    message.attributes.push(AddressAttribute::Address(address.into()));
    if prefix_len < 31 {
        let broadcast = Subnet::new(address, prefix_len).broadcast();
        message.attributes.push(AddressAttribute::Broadcast(broadcast));
    }
    message
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
    use super::*;
    use std::os::fd::AsFd;

    fn parse_back<T>(request: &Request, parse: impl Fn(RouteNetlinkMessage) -> Option<T>) -> Option<T> {
        parse(request.message.clone())
    }

    #[test]
    fn the_bridge_is_created_up_with_a_fixed_address() {
        let mac = [2, 0xf1, 10, 0, 0, 1];
        let link = parse_back(&create_bridge("floe", mac, Some(1400)), parse_link).unwrap();
        assert_eq!((link.name.as_str(), link.kind.as_str()), ("floe", "bridge"));
        assert!(link.up);
        assert_eq!(link.mac, mac);
        assert_eq!(link.mtu, 1400);
    }

    #[test]
    fn a_pair_is_created_in_the_bridge() {
        let file = std::fs::File::open("/dev/null").unwrap();
        let pair = VethPair { host_interface: "fl0", bridge: 7, netns: file.as_fd(), mac: [2, 0xf1, 10, 0, 0, 2], mtu: None };
        let link = parse_back(&create_pair(&pair), parse_link).unwrap();
        assert_eq!((link.kind.as_str(), link.bridge, link.up), ("veth", Some(7), false));
        let port = parse_back(&configure_port("fl0", "floe/floe/a", true), parse_link).unwrap();
        assert!(port.hairpin);
        assert_eq!(port.alias, "floe/floe/a");
    }

    #[test]
    fn addresses_and_routes_are_read_back() {
        let address = Ipv4Addr::new(10, 0, 0, 2);
        let state = parse_back(&add_address(3, address, 24), parse_address).unwrap();
        assert_eq!(state, AddressState { link: 3, address, prefix_len: 24 });
        let route = parse_back(&add_default_route(address), parse_route).unwrap();
        assert_eq!(route.destination, Subnet::new(Ipv4Addr::UNSPECIFIED, 0));
        assert_eq!(route.gateway, Some(address));
    }

    #[test]
    fn other_message_types_do_not_parse() {
        assert!(parse_back(&add_default_route(Ipv4Addr::LOCALHOST), parse_link).is_none());
    }
}
