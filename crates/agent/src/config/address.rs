//! Resolves configured addresses of this machine, given literally, by network or by interface.
//!
//! | Form | Resolves to |
//! |---|---|
//! | `10.0.1.2`, `fd00::2` | that address |
//! | `10.0.0.0/16` | this machine's address in the network |
//! | `{{ GetInterfaceIP "enp7s0" }}` | the interface's address, preferring IPv4 (Nomad's syntax) |
//! | `{{ GetPrivateIP }}` and similar | the first match of a [`Selector`] |
//!
//! No match and several matches are both errors: an arbitrarily chosen address might be unreachable.

use anyhow::{Context, anyhow, bail};
use floe_model::sockaddr::{Selector, is_in_network};
use nix::ifaddrs::getifaddrs;
use std::net::IpAddr;

/// A parsed address setting.
#[derive(Clone, Debug, PartialEq, Eq)]
enum AddressSpec {
    Ip(IpAddr),
    Network { address: IpAddr, bits: u32 },
    Interface(String),
    Template(Selector),
}

/// The machine whose interfaces addresses are resolved against.
pub(super) enum Machine {
    /// This machine, with its current interfaces.
    Local,
    /// Another machine, for validation only. Every lookup resolves to [`PLACEHOLDER_IP`].
    Other,
}

/// An address reserved for documentation (RFC 5737).
const PLACEHOLDER_IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

impl Machine {
    /// Resolves the address in `text`. `option` names the setting in errors.
    pub(super) fn address(&self, option: &str, text: &str) -> anyhow::Result<IpAddr> {
        let spec = parse(text).with_context(|| format!("{option} {text:?}"))?;
        match (spec, self) {
            (AddressSpec::Ip(ip), _) => Ok(ip),
            (_, Machine::Other) => Ok(PLACEHOLDER_IP),
            (spec, Machine::Local) => {
                let all = interfaces().with_context(|| format!("{option} {text:?}"))?;
                find(&spec, &all).map_err(|reason| anyhow!("{option} {text:?}: {reason}"))
            }
        }
    }
}

/// Whether `text` is a network or a template rather than a literal address.
pub(super) fn needs_lookup(text: &str) -> bool {
    text.contains('/') || text.contains("{{")
}

fn parse(text: &str) -> anyhow::Result<AddressSpec> {
    if let Ok(ip) = text.parse() {
        return Ok(AddressSpec::Ip(ip));
    }
    if let Some(selector) = text.trim().strip_prefix("{{").and_then(|t| Selector::parse(t.strip_suffix("}}")?)) {
        return Ok(AddressSpec::Template(selector));
    }
    if let Some((address, bits)) = text.split_once('/').filter(|_| !text.contains("{{")) {
        let (address, bits): (IpAddr, u32) =
            (address.parse().context("is not a CIDR network: write ADDRESS/BITS")?, bits.parse().context("is not a CIDR network")?);
        if bits > bit_width(address) {
            bail!("is not a CIDR network: {address} has {} bits", bit_width(address));
        }
        return Ok(AddressSpec::Network { address, bits });
    }
    if let Some(inner) = text.trim().strip_prefix("{{").and_then(|t| t.strip_suffix("}}")) {
        let name =
            inner.trim().strip_prefix("GetInterfaceIP").map(str::trim).and_then(|t| t.strip_prefix(['"', '`'])?.strip_suffix(['"', '`']));
        return match name {
            Some(name) if !name.is_empty() && !name.contains('"') => Ok(AddressSpec::Interface(name.to_owned())),
            _ => {
                bail!("not supported yet: {}; write an address, a network (10.0.0.0/16), or {{{{ GetInterfaceIP \"NAME\" }}}}", text.trim())
            }
        };
    }
    bail!("is not an IP address, nor a network (10.0.0.0/16), nor {{{{ GetInterfaceIP \"NAME\" }}}}")
}

fn bit_width(address: IpAddr) -> u32 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Finds the one interface address that matches `spec`, or explains why there is none or more than one.
fn find(spec: &AddressSpec, all: &[(String, IpAddr)]) -> Result<IpAddr, String> {
    let mut found: Vec<IpAddr> = match spec {
        AddressSpec::Ip(ip) => vec![*ip],
        AddressSpec::Template(selector) => {
            selector.select(all, floe_client::default_interface().as_deref()).map(|(_, ip)| *ip).into_iter().collect()
        }
        AddressSpec::Network { address, bits } => all.iter().map(|(_, ip)| *ip).filter(|ip| is_in_network(*ip, *address, *bits)).collect(),
        AddressSpec::Interface(name) => {
            if !all.iter().any(|(interface, _)| interface == name) {
                let mut names: Vec<&str> = all.iter().map(|(interface, _)| interface.as_str()).collect();
                names.dedup();
                return Err(format!("this machine has no interface {name:?} with an address; it has {}", names.join(", ")));
            }
            let ips: Vec<IpAddr> =
                all.iter().filter(|(interface, ip)| interface == name && !is_link_local(*ip)).map(|(_, ip)| *ip).collect();
            let v4: Vec<IpAddr> = ips.iter().copied().filter(IpAddr::is_ipv4).collect();
            if v4.is_empty() { ips } else { v4 }
        }
    };
    found.sort_unstable();
    found.dedup();
    match found.as_slice() {
        [one] => Ok(*one),
        [] => {
            let available = all.iter().map(|(name, ip)| format!("{ip} ({name})")).collect::<Vec<_>>().join(", ");
            Err(format!("this machine has no such address; it has {available}"))
        }
        several => {
            let names = several.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            Err(format!("this machine has several matching addresses: {names}; specify one"))
        }
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

fn interfaces() -> anyhow::Result<Vec<(String, IpAddr)>> {
    let all = getifaddrs().context("list network interfaces")?;
    let address = |address: &nix::sys::socket::SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|a| IpAddr::V4(a.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|a| IpAddr::V6(a.ip())))
    };
    Ok(all.filter_map(|i| Some((i.interface_name, address(&i.address?)?))).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn test_interfaces() -> Vec<(String, IpAddr)> {
        [
            ("lo", "127.0.0.1"),
            ("eth0", "192.0.2.7"),
            ("eth0", "fe80::1"),
            ("eth0", "2001:db8::7"),
            ("enp7s0", "10.0.1.2"),
            ("wg0", "fd00::2"),
        ]
        .into_iter()
        .chain([("two", "10.9.0.1"), ("two", "10.9.0.2"), ("ll", "fe80::2")])
        .map(|(name, ip)| (name.to_owned(), ip.parse().unwrap()))
        .collect()
    }

    fn resolve(text: &str) -> Result<String, String> {
        find(&parse(text).map_err(|e| format!("{e:#}"))?, &test_interfaces()).map(|ip| ip.to_string())
    }

    #[test]
    fn resolves_by_network_and_interface() {
        for (text, ip) in [
            ("10.0.0.0/16", "10.0.1.2"),
            ("10.0.1.2/32", "10.0.1.2"),
            ("192.0.0.0/8", "192.0.2.7"),
            ("fd00::/8", "fd00::2"),
            ("{{ GetInterfaceIP \"enp7s0\" }}", "10.0.1.2"),
            ("{{GetInterfaceIP  \"eth0\"}}", "192.0.2.7"),
            ("{{ GetInterfaceIP \"wg0\" }}", "fd00::2"),
            ("203.0.113.1", "203.0.113.1"),
        ] {
            assert_eq!(resolve(text).as_deref(), Ok(ip), "{text}");
        }
    }

    #[test]
    fn missing_or_ambiguous_addresses_are_errors() {
        for (text, expected) in [
            ("10.8.0.0/16", "no such address; it has 127.0.0.1 (lo)"),
            ("10.9.0.0/24", "several matching addresses: 10.9.0.1, 10.9.0.2"),
            ("0.0.0.0/0", "several"),
            ("{{ GetInterfaceIP \"two\" }}", "several"),
            ("{{ GetInterfaceIP \"ll\" }}", "no such address"),
            ("{{ GetInterfaceIP \"eth9\" }}", "no interface \"eth9\" with an address; it has lo, eth0, enp7s0, wg0, two, ll"),
            ("{{ GetPrivateIPs }}", "not supported yet: {{ GetPrivateIPs }}"),
            ("{{ GetInterfaceIP }}", "not supported yet"),
            ("10.0.0.0/33", "has 32 bits"),
            ("10.0.0/8", "is not a CIDR network"),
            ("here", "is not an IP address"),
        ] {
            let error = resolve(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn only_the_local_machine_is_inspected() {
        let resolve_on = |machine: Machine, text: &str| machine.address("bind_addr", text);
        assert_eq!(resolve_on(Machine::Local, "127.0.0.0/8").unwrap().to_string(), "127.0.0.1");
        assert_eq!(resolve_on(Machine::Other, "10.77.0.0/16").unwrap(), PLACEHOLDER_IP);
        let error = format!("{:#}", resolve_on(Machine::Other, "nonsense").unwrap_err());
        assert!(error.starts_with("bind_addr \"nonsense\": is not an IP address"), "{error}");
    }
}
