//! Conntrack entries that must be flushed when an allocation is detached or a port is reassigned.
//!
//! No I/O: builds and parses messages. A UDP entry keeps the translation of its first packet for as long as packets keep arriving. Without
//! a flush, a client that never pauses would keep sending to the old allocation or, if it hit the closed port in between, never reach the
//! new one. TCP connections to a detached allocation get a reset instead of hanging.

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use netlink_packet_core::{DefaultNla, NLA_F_NESTED, NLM_F_DUMP};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily, NetfilterSubsystem};

use crate::attachment::{Port, Protocol};
use crate::attributes::{find, netfilter_attributes, u32_be};
use crate::config::Subnet;
use crate::netlink::Request;
use crate::subnet::{IpFamily, from_octets};

const GET: u8 = 1;
const DELETE: u8 = 2;
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const STATUS: u16 = 3;
const STATUS_SEEN_REPLY: u32 = 1 << 1;
const ID: u16 = 12;
const ZONE: u16 = 18;
const FEATURE: &str = "CONFIG_NF_CT_NETLINK (module nf_conntrack_netlink)";

/// Selects the conntrack entries to flush.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StaleFilter {
    /// All connections from and to a detached allocation.
    Allocation(IpAddr),
    /// Connections that left the subnet for another machine without source NAT.
    Unmasqueraded(Subnet<IpAddr>),
    /// UDP flows from a service address to a backend that was removed. TCP connections are left to finish.
    RemovedBackend { service: Ipv4Addr, backend: SocketAddrV4 },
    /// Connections that were DNATed to an unreachable machine and never got a reply.
    Unreplied(IpAddr),
    /// Flows to a newly published UDP host port that started without DNAT.
    Untranslated {
        /// Port on the host.
        host_port: u16,
        /// The host address that the port is published on; `None` for all.
        host_ip: Option<IpAddr>,
    },
}

impl StaleFilter {
    /// Builds filters for the entries that become stale when these ports are published.
    pub(crate) fn for_published_ports(ports: &[Port]) -> Vec<Self> {
        let udp = ports.iter().filter(|port| port.protocol == Protocol::Udp);
        udp.map(|p| Self::Untranslated { host_port: p.host_port, host_ip: p.host_ip }).collect()
    }

    /// Whether this filter selects `connection`. `local` lists the host's addresses.
    pub(crate) fn matches(&self, connection: &Connection, local: &[IpAddr]) -> bool {
        match *self {
            Self::Allocation(address) => connection.source == address || connection.reply_source == address,
            Self::Unmasqueraded(subnet) => {
                let is_outbound = !subnet.contains(connection.reply_source) && !local.contains(&connection.reply_source);
                is_outbound && subnet.contains(connection.source) && !connection.has_source_nat
            }
            Self::RemovedBackend { service, backend } => {
                let is_backend = connection.reply_source == *backend.ip() && connection.reply_port == backend.port();
                is_backend && connection.destination == service && connection.protocol == Protocol::Udp.number()
            }
            Self::Unreplied(host) => connection.reply_source == host && connection.destination != host && !connection.seen_reply,
            Self::Untranslated { host_port, host_ip } => {
                let is_local = match host_ip {
                    Some(ip) => connection.destination == ip,
                    None => local.contains(&connection.destination),
                };
                is_local
                    && connection.protocol == Protocol::Udp.number()
                    && connection.destination_port == host_port
                    && connection.reply_source == connection.destination
            }
        }
    }
}

/// A conntrack entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Connection {
    pub(crate) source: IpAddr,
    pub(crate) destination: IpAddr,
    pub(crate) destination_port: u16,
    pub(crate) protocol: u8,
    /// The source of the reply tuple. It differs from `destination` after DNAT.
    pub(crate) reply_source: IpAddr,
    reply_port: u16,
    has_source_nat: bool,
    seen_reply: bool,
    /// The raw attributes that identify the entry to the kernel.
    identity: Vec<(u16, Vec<u8>)>,
}

/// Builds a request that dumps the entries of both address families.
pub(crate) fn dump_connections() -> Request {
    request(0, "list the connections", GET, vec![], NLM_F_DUMP)
}

/// Builds a request that deletes an entry.
pub(crate) fn delete_connection(connection: &Connection) -> Request {
    let attributes = connection.identity.iter().map(|(kind, value)| {
        let nested = if *kind == TUPLE_REPLY { NLA_F_NESTED } else { 0 };
        DefaultNla::new(kind | nested, value.clone())
    });
    let operation = format!("delete a conntrack entry for {}", connection.destination);
    request(IpFamily::of(connection.source) as u8, operation, DELETE, attributes.collect(), 0)
}

/// Parses an entry from the response to [`dump_connections`]; `None` if it is malformed.
pub(crate) fn parse_connection(payload: &[u8]) -> Option<Connection> {
    let attribute = |attribute_kind| netfilter_attributes(payload).find(|(k, _)| *k == attribute_kind).map(|(_, v)| v);
    let original = tuple(attribute(TUPLE_ORIGINAL)?)?;
    let reply = tuple(attribute(TUPLE_REPLY)?)?;
    // Before the deletion, a client may reuse its port for another backend. That entry has the same original tuple, and can have the
    // same ID, which is a hash of that tuple and the entry's address in memory.
    let identity = [TUPLE_REPLY, ID, ZONE].into_iter().filter_map(|kind| Some((kind, attribute(kind)?.to_vec()))).collect();
    Some(Connection {
        source: original.source,
        destination: original.destination,
        destination_port: original.destination_port,
        protocol: original.protocol,
        reply_source: reply.source,
        reply_port: reply.source_port,
        has_source_nat: reply.destination != original.source,
        seen_reply: attribute(STATUS).and_then(u32_be).is_none_or(|status| status & STATUS_SEEN_REPLY != 0),
        identity,
    })
}

struct Tuple {
    source: IpAddr,
    destination: IpAddr,
    protocol: u8,
    source_port: u16,
    destination_port: u16,
}

fn tuple(bytes: &[u8]) -> Option<Tuple> {
    const IP: u16 = 1;
    const PROTO: u16 = 2;
    const V4_SOURCE: u16 = 1;
    const V4_DESTINATION: u16 = 2;
    const NUMBER: u16 = 1;
    const SOURCE_PORT: u16 = 2;
    const DESTINATION_PORT: u16 = 3;
    let (ip, proto) = (find(bytes, IP)?, find(bytes, PROTO)?);
    // The IPv6 attribute numbers follow the two IPv4 ones.
    let address = |kind: u16| from_octets(find(ip, kind).or_else(|| find(ip, kind + 2))?);
    // ICMP has no ports.
    let port = |kind| find(proto, kind).and_then(|port| port.first_chunk()).map_or(0, |port| u16::from_be_bytes(*port));
    Some(Tuple {
        source: address(V4_SOURCE)?,
        destination: address(V4_DESTINATION)?,
        protocol: *find(proto, NUMBER)?.first()?,
        source_port: port(SOURCE_PORT),
        destination_port: port(DESTINATION_PORT),
    })
}

fn request(family: u8, operation: impl Into<String>, message_type: u8, attributes: Vec<DefaultNla>, flags: u16) -> Request {
    let subsys = NetfilterSubsystem::Conntrack;
    let inner = NetfilterMessageInner::Other { subsys, message_type, attributes };
    let header = NetfilterHeader::new(NetfilterProtoFamily::from(family), 0, 0);
    Request::new(operation, NetfilterMessage::new(header, inner), flags).needs(FEATURE)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, clippy::cast_possible_truncation)]
    use super::*;
    use crate::attributes::frames;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 9));
    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const ALLOCATION: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(172, 26, 64, 2));

    fn connection(source: IpAddr, destination: IpAddr, reply_source: IpAddr) -> Connection {
        let (destination_port, protocol) = (53, 17);
        Connection {
            source,
            destination,
            destination_port,
            protocol,
            reply_source,
            reply_port: destination_port,
            has_source_nat: false,
            seen_reply: false,
            identity: vec![],
        }
    }

    fn nested(kind: u16, parts: &[Vec<u8>]) -> Vec<u8> {
        let value = parts.concat();
        let mut bytes = ((value.len() + 4) as u16).to_ne_bytes().to_vec();
        bytes.extend(kind.to_ne_bytes());
        bytes.extend(value);
        bytes.resize(bytes.len().next_multiple_of(4), 0);
        bytes
    }

    fn tuple_of(kind: u16, source: IpAddr, destination: IpAddr) -> Vec<u8> {
        let leaf = |kind, value: &[u8]| nested(kind, &[value.to_vec()]);
        let ip = nested(1 | NLA_F_NESTED, &[leaf(1, &crate::subnet::octets(source)), leaf(2, &crate::subnet::octets(destination))]);
        let proto = nested(2 | NLA_F_NESTED, &[leaf(1, &[17]), leaf(2, &[0x80, 0]), leaf(3, &[0, 53])]);
        nested(kind | NLA_F_NESTED, &[ip, proto])
    }

    #[test]
    fn parsed_connection_is_deleted_by_its_identity() {
        let mut payload = vec![2, 0, 0, 0];
        payload.extend(tuple_of(TUPLE_ORIGINAL, CLIENT, HOST));
        payload.extend(tuple_of(TUPLE_REPLY, ALLOCATION, CLIENT));
        payload.extend(nested(ID, &[vec![1, 2, 3, 4]]));
        let parsed = parse_connection(&payload).unwrap();
        assert_eq!((parsed.source, parsed.destination, parsed.reply_source), (CLIENT, HOST, ALLOCATION));
        assert_eq!((parsed.protocol, parsed.destination_port), (17, 53));
        let delete = delete_connection(&parsed);
        let frame = frames(delete.bytes()).next().unwrap();
        assert_eq!(frame.kind, 0x102);
        let reply = netfilter_attributes(frame.payload).next().unwrap();
        assert_eq!(reply.0, TUPLE_REPLY);
        assert_eq!(tuple(reply.1).unwrap().source, ALLOCATION, "it must not match a later connection to another backend");
        assert_eq!(netfilter_attributes(frame.payload).nth(1).unwrap(), (ID, &[1, 2, 3, 4][..]));
    }

    #[test]
    fn garbage_does_not_parse() {
        assert_eq!(parse_connection(&[]), None);
        assert_eq!(parse_connection(&[0xff; 80]), None);
    }

    #[test]
    fn all_connections_of_a_detached_allocation_are_stale() {
        let stale = StaleFilter::Allocation(ALLOCATION);
        assert!(stale.matches(&connection(CLIENT, HOST, ALLOCATION), &[]));
        assert!(stale.matches(&connection(ALLOCATION, CLIENT, CLIENT), &[]));
        assert!(!stale.matches(&connection(CLIENT, HOST, HOST), &[]));
    }

    #[test]
    fn only_untranslated_packets_to_this_host_are_stale_when_a_port_is_published() {
        let all = StaleFilter::Untranslated { host_port: 53, host_ip: None };
        assert!(all.matches(&connection(CLIENT, HOST, HOST), &[HOST]));
        // Already translated, to this allocation or another.
        assert!(!all.matches(&connection(CLIENT, HOST, ALLOCATION), &[HOST]));
        // Forwarded traffic, such as a DNS query that passes through this host.
        assert!(!all.matches(&connection(ALLOCATION, CLIENT, CLIENT), &[HOST]));
        let other_port = Connection { destination_port: 54, ..connection(CLIENT, HOST, HOST) };
        assert!(!all.matches(&other_port, &[HOST]));
        let tcp = Connection { protocol: 6, ..connection(CLIENT, HOST, HOST) };
        assert!(!all.matches(&tcp, &[HOST]));
        let one = StaleFilter::Untranslated { host_port: 53, host_ip: Some(IpAddr::from([127, 0, 0, 1])) };
        assert!(!one.matches(&connection(CLIENT, HOST, HOST), &[HOST]));
    }

    #[test]
    fn publishing_tcp_makes_nothing_stale() {
        let port = |protocol| Port { protocol, host_port: 53, host_ip: None, container_port: 53 };
        assert!(StaleFilter::for_published_ports(&[port(Protocol::Tcp)]).is_empty());
        assert_eq!(StaleFilter::for_published_ports(&[port(Protocol::Udp)]).len(), 1);
    }
}
