//! What a DNS name asks for.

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
    /// The instances to which ingress sends the requests of a route.
    Ingress(Vec<&'a str>),
    /// A name that has only subdomains.
    Parent,
    Unknown,
}

/// `None` for a name outside both zones. The labels are in lower case.
pub(crate) fn parse<'a>(labels: &[&'a str]) -> Option<(Zone, Lookup<'a>)> {
    let (last, labels) = labels.split_last()?;
    let zone = [Zone::Floe, Zone::Consul].into_iter().find(|zone| zone.label() == *last)?;
    let lookup = match (zone, labels) {
        (_, [] | ["service" | "addr"]) => Some(Lookup::Parent),
        (_, [hex, "addr"]) => address(hex).map(Lookup::Address),
        (Zone::Floe, [route @ .., "ingress"]) => Some(Lookup::Ingress(route.to_vec())),
        (Zone::Floe, [service @ .., "service"]) => in_floe(service).map(Lookup::Service),
        (Zone::Floe, _) => None,
        (Zone::Consul, _) => in_consul(labels).map(Lookup::Service),
    };
    Some((zone, lookup.unwrap_or(Lookup::Unknown)))
}

/// `NAME[.NAMESPACE]`, or `_NAME._tcp[.NAMESPACE]`.
fn in_floe<'a>(labels: &[&'a str]) -> Option<ServiceName<'a>> {
    let (name, rest) = match labels {
        [name, "_tcp" | "_udp", rest @ ..] => (name.strip_prefix('_')?, rest),
        [name, rest @ ..] => (*name, rest),
        [] => return None,
    };
    (rest.len() <= 1).then(|| ServiceName { name, namespace: rest.first().copied(), ..ServiceName::default() })
}

/// `[TAG.]NAME` or `_NAME._TAG`, then `service`, then `DC`, or `NAMESPACE.ns` and `DC.dc`.
fn in_consul<'a>(labels: &[&'a str]) -> Option<ServiceName<'a>> {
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

/// An address as one label.
pub(crate) fn hex(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
        IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
    }
}

fn address(hex: &str) -> Option<IpAddr> {
    match hex.len() {
        8 => u32::from_str_radix(hex, 16).ok().map(|bits| Ipv4Addr::from_bits(bits).into()),
        32 => u128::from_str_radix(hex, 16).ok().map(|bits| Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}
