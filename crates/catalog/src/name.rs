//! Parses DNS names into catalog lookups.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A top-level domain that the node serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Zone {
    Floe,
    Consul,
}

impl Zone {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Zone::Floe => "floe",
            Zone::Consul => "consul",
        }
    }
}

/// A selection of a service's instances.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ServiceName<'a> {
    pub(crate) name: &'a str,
    pub(crate) namespace: Option<&'a str>,
    pub(crate) datacenter: Option<&'a str>,
    pub(crate) tag: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lookup<'a> {
    Service(ServiceName<'a>),
    /// The target of an SRV record.
    Address(IpAddr),
    /// The backend instances of an ingress route.
    Ingress(Vec<&'a str>),
    /// A name that has only subdomains.
    Parent {
        namespace: Option<&'a str>,
        datacenter: Option<&'a str>,
    },
    /// The zone's own name.
    Apex,
    /// The target of the zone's NS record.
    Server,
    Unknown,
}

/// `None` for a name outside both zones. The labels are in lower case.
pub(crate) fn parse<'a>(labels: &[&'a str]) -> Option<(Zone, Lookup<'a>)> {
    let (last, labels) = labels.split_last()?;
    let zone = [Zone::Floe, Zone::Consul].into_iter().find(|zone| zone.label() == *last)?;
    let lookup = match (zone, labels) {
        (_, []) => Some(Lookup::Apex),
        (_, ["ns"]) => Some(Lookup::Server),
        (_, [hex, "addr"]) => parse_hex(hex).map(Lookup::Address),
        (Zone::Floe, [route @ .., "ingress"]) => Some(Lookup::Ingress(route.to_vec())),
        (Zone::Floe, [service @ .., "service"]) => parse_floe(service).map(Lookup::Service),
        (Zone::Floe, _) => None,
        (Zone::Consul, _) => parse_consul(labels).map(Lookup::Service),
    };
    Some((zone, parent(zone, labels).or(lookup).unwrap_or(Lookup::Unknown)))
}

/// Recognizes the empty non-terminals between a zone and its services. These must not return NXDOMAIN, which a caching resolver applies to
/// the whole subtree (RFC 8020).
fn parent<'a>(zone: Zone, labels: &[&'a str]) -> Option<Lookup<'a>> {
    let scope = match labels {
        [protocol, "service", scope @ ..] if protocol.starts_with('_') => scope,
        ["service", scope @ ..] if !scope.contains(&"service") => scope,
        all => all,
    };
    let (namespace, datacenter) = match (zone, scope) {
        _ if labels.is_empty() || labels == ["ns"] => return None,
        (_, [] | ["addr"]) | (Zone::Floe, ["ingress"]) | (Zone::Consul, ["dc"]) => (None, None),
        (Zone::Floe, ["_tcp" | "_udp", namespace, "service"]) => (Some(*namespace), None),
        (Zone::Floe, _) => return None,
        (Zone::Consul, [dc] | [dc, "dc"] | ["ns", dc, "dc"]) => (None, Some(*dc)),
        (Zone::Consul, [namespace, "ns"]) => (Some(*namespace), None),
        (Zone::Consul, [namespace, "ns", dc, "dc"]) => (Some(*namespace), Some(*dc)),
        (Zone::Consul, _) => return None,
    };
    Some(Lookup::Parent { namespace, datacenter })
}

/// Parses a reverse-lookup name under `in-addr.arpa` or `ip6.arpa`.
pub(crate) fn parse_reverse(labels: &[&str]) -> Option<IpAddr> {
    match labels {
        [d, c, b, a, "in-addr", "arpa"] => format!("{a}.{b}.{c}.{d}").parse::<Ipv4Addr>().ok().map(IpAddr::V4),
        [digits @ .., "ip6", "arpa"] if digits.len() == 32 => parse_hex(&digits.iter().rev().copied().collect::<String>()),
        _ => None,
    }
}

/// `NAME[.NAMESPACE]`, or `_NAME._tcp[.NAMESPACE]`.
fn parse_floe<'a>(labels: &[&'a str]) -> Option<ServiceName<'a>> {
    let (name, rest) = match labels {
        [name, "_tcp" | "_udp", rest @ ..] => (name.strip_prefix('_')?, rest),
        [name, rest @ ..] => (*name, rest),
        [] => return None,
    };
    (rest.len() <= 1).then(|| ServiceName { name, namespace: rest.first().copied(), ..ServiceName::default() })
}

/// `[TAG.]NAME` or `_NAME._TAG`, then `service`, then `DC`, or `NAMESPACE.ns` and `DC.dc`.
fn parse_consul<'a>(labels: &[&'a str]) -> Option<ServiceName<'a>> {
    let (service, namespace, datacenter) = match labels {
        [service @ .., "service"] => (service, None, None),
        [service @ .., "service", dc] | [service @ .., "service", dc, "dc"] => (service, None, Some(*dc)),
        [service @ .., "service", ns, "ns"] => (service, Some(*ns), None),
        [service @ .., "service", ns, "ns", dc, "dc"] => (service, Some(*ns), Some(*dc)),
        _ => return None,
    };
    let (name, tag) = match service {
        [name, "_tcp" | "_udp"] => (name.strip_prefix('_')?, None),
        [name, tag] if name.starts_with('_') && tag.starts_with('_') => (name.strip_prefix('_')?, tag.strip_prefix('_').map(str::to_owned)),
        [name] => (*name, None),
        [tag @ .., name] => (*name, Some(tag.join("."))),
        [] => return None,
    };
    Some(ServiceName { name, namespace, datacenter, tag })
}

/// Encodes an address as a single label.
pub(crate) fn hex(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    }
}

pub(crate) fn parse_hex(hex: &str) -> Option<IpAddr> {
    match hex.len() {
        8 => u32::from_str_radix(hex, 16).ok().map(|bits| Ipv4Addr::from_bits(bits).into()),
        32 => u128::from_str_radix(hex, 16).ok().map(|bits| Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}
