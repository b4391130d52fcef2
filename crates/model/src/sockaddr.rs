//! The common go-sockaddr templates of agent configurations and task templates, such as `{{ GetPrivateIP }}`.

use std::net::IpAddr;

/// Selects the first address that passes all filters: IPv4 before IPv6, and the default route's interface first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector(Vec<(Filter, bool)>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Filter {
    Private,
    Loopback,
    DefaultRoute,
    Ipv4,
    /// An address and a prefix length.
    Network(IpAddr, u32),
    /// A regular expression.
    Name(String),
}

impl Selector {
    /// Parses the text between the braces; `None` if it is not supported.
    pub fn parse(template: &str) -> Option<Self> {
        let mut stages = template.split('|').map(str::trim);
        let mut filters = match stages.next()? {
            "GetPrivateIP" | "GetPrivateInterfaces" => vec![(Filter::Private, true)],
            "GetPublicIP" | "GetPublicInterfaces" => vec![(Filter::Private, false), (Filter::Loopback, false)],
            "GetDefaultInterfaces" => vec![(Filter::DefaultRoute, true)],
            "GetAllInterfaces" => Vec::new(),
            _ => return None,
        };
        for stage in stages {
            match *stage.split_whitespace().map(|word| word.trim_matches(['"', '`'])).collect::<Vec<_>>() {
                [verb @ ("include" | "exclude"), kind, value] => {
                    let (filter, wanted) = match (kind, value.to_ascii_lowercase().as_str()) {
                        ("network", _) => (parse_network(value)?, true),
                        ("name", _) => (Filter::Name(regex::Regex::new(value).ok()?.to_string()), true),
                        ("type", family @ ("ipv4" | "ipv6")) => (Filter::Ipv4, family == "ipv4"),
                        _ => return None,
                    };
                    filters.push((filter, wanted == (verb == "include")));
                }
                ["attr", "address"] | ["limit", "1"] | ["sort", "default"] => {}
                _ => return None,
            }
        }
        Some(Self(filters))
    }

    /// Selects among interface names and their addresses. `default_route` is the interface of the default route.
    pub fn select<'a>(&self, addresses: &'a [(String, IpAddr)], default_route: Option<&str>) -> Option<&'a (String, IpAddr)> {
        let passes = |filter: &Filter, name: &str, ip: IpAddr| match filter {
            Filter::Private => is_private(ip),
            Filter::Loopback => ip.is_loopback(),
            Filter::DefaultRoute => Some(name) == default_route,
            Filter::Ipv4 => ip.is_ipv4(),
            Filter::Network(network, bits) => is_in_network(ip, *network, *bits),
            Filter::Name(pattern) => regex::Regex::new(pattern).is_ok_and(|pattern| pattern.is_match(name)),
        };
        let matching = addresses
            .iter()
            .filter(|(name, ip)| !is_link_local(*ip) && self.0.iter().all(|(filter, wanted)| passes(filter, name, *ip) == *wanted));
        matching.min_by_key(|(name, ip)| (ip.is_ipv6(), Some(name.as_str()) != default_route))
    }
}

fn parse_network(text: &str) -> Option<Filter> {
    let (address, bits) = text.split_once('/')?;
    let (address, bits): (IpAddr, u32) = (address.parse().ok()?, bits.parse().ok()?);
    (bits <= if address.is_ipv4() { 32 } else { 128 }).then_some(Filter::Network(address, bits))
}

/// Whether `ip` has the family and the first `bits` bits of `network`.
pub fn is_in_network(ip: IpAddr, network: IpAddr, bits: u32) -> bool {
    let to_bits = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => u128::from(u32::from(ip)) << 96,
        IpAddr::V6(ip) => u128::from(ip),
    };
    ip.is_ipv4() == network.is_ipv4() && (to_bits(ip) ^ to_bits(network)).leading_zeros() >= bits
}

fn is_private(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_private() || ip.is_documentation() || matches!(ip.octets(), [100, 64..128, ..]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn templates_select_one_address() {
        let all = [("lo", "127.0.0.1"), ("wg0", "100.64.0.2"), ("eth0", "fd00::2"), ("eth0", "10.0.0.2"), ("wan", "1.2.3.4")];
        let all = all.map(|(name, ip)| (name.to_owned(), ip.parse().unwrap()));
        for (template, expected) in [
            ("GetPrivateIP", "10.0.0.2"),
            ("GetPublicIP", "1.2.3.4"),
            (r#"GetPrivateInterfaces | include "network" "100.64.0.0/10" | attr "address""#, "100.64.0.2"),
            (r#"GetAllInterfaces | include "name" "^eth" | exclude "type" "IPv4" | attr "address""#, "fd00::2"),
        ] {
            assert_eq!(Selector::parse(template).unwrap().select(&all, Some("eth0")).unwrap().1.to_string(), expected);
        }
    }
}
