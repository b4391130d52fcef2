//! Operator settings for the node's network, and their validation.
//!
//! No I/O: nothing here queries the kernel.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use crate::subnet::Subnet;

/// Maximum length of an interface name (the kernel's `IFNAMSIZ` minus the terminating NUL), in bytes.
pub const MAX_INTERFACE_NAME: usize = 15;
/// Maximum length of the nftables table name, in bytes.
pub const MAX_TABLE_NAME: usize = 32;
/// Allowed prefix lengths of the subnet, which give 65,533 down to 5 allocation addresses.
pub const SUBNET_PREFIX: std::ops::RangeInclusive<u8> = 16..=29;
/// Allowed MTUs, in bytes.
pub const MTU: std::ops::RangeInclusive<u32> = 576..=65_535;
/// The smallest MTU of a link with IPv6.
pub const MIN_IPV6_MTU: u32 = 1_280;

/// Settings of the node's allocation network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkConfig {
    /// Name of the bridge, at most [`MAX_INTERFACE_NAME`] bytes.
    pub bridge: String,
    /// The allocation subnet. Its first address belongs to the bridge, which is the allocations' gateway.
    pub subnet: Subnet,
    /// Makes the bridge dual-stack. An allocation has the same offset in both subnets.
    pub subnet_ipv6: Option<Subnet<Ipv6Addr>>,
    /// Overrides [the default](Self::service_subnet) range of service addresses.
    pub service_subnet: Option<Subnet>,
    /// Whether to block direct traffic between allocations in different namespaces.
    pub isolate: bool,
    /// Name of the nftables table (family `ip`). floe owns everything in it.
    pub table: String,
    /// Directory of the named network namespaces. floe owns everything in it.
    pub netns_dir: PathBuf,
    /// MTU of the bridge and the allocations' interfaces, in bytes. `None` follows the uplinks passed to [`crate::Network::maintain`].
    pub mtu: Option<u32>,
    /// Whether an allocation reaches itself through its own published port.
    pub hairpin: bool,
    /// The network namespace to treat as the host; `None` for that of this process.
    pub host_netns: Option<PathBuf>,
}

impl Default for NetworkConfig {
    fn default() -> Self {
        Self {
            bridge: "floe".into(),
            subnet: Subnet { network: Ipv4Addr::new(172, 26, 64, 0), prefix_len: 20 },
            table: "floe".into(),
            netns_dir: "/run/floe/netns".into(),
            mtu: None,
            subnet_ipv6: None,
            service_subnet: None,
            isolate: false,
            hairpin: true,
            host_netns: None,
        }
    }
}

/// An invalid [`NetworkConfig`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The bridge name is not a valid interface name.
    #[error("bridge name `{0}` is not usable: use 1 to {MAX_INTERFACE_NAME} letters, digits, `-`, `_` or `.`")]
    Bridge(String),
    /// The table name is invalid.
    #[error("table name `{0}` is not usable: use 1 to {MAX_TABLE_NAME} letters, digits, `-` or `_`")]
    Table(String),
    /// The namespace directory is relative or the root.
    #[error("namespace directory `{0}` is not usable: give an absolute path below the root")]
    NetnsDir(PathBuf),
    /// The MTU is out of bounds.
    #[error("mtu {0} is not usable: use {min} to {max} bytes, and at least {MIN_IPV6_MTU} with IPv6", min = MTU.start(), max = MTU.end())]
    Mtu(u32),
    /// The subnet is not in CIDR notation.
    #[error("subnet `{0}` is not a network such as 172.26.64.0/20 or fd00:f10e::/64")]
    SubnetSyntax(String),
    /// The IPv6 subnet cannot hold the allocations.
    #[error("subnet {0} is not usable: use a unique local or global network of /48 to /112 without host bits, such as fd00:f10e::/64")]
    SubnetIpv6(Subnet<Ipv6Addr>),
    /// The service subnet is too small, too large or not unicast.
    #[error("service subnet {0} is not usable: use an unused network of /8 to /16 without host bits, such as 240.0.0.0/12")]
    ServiceSubnet(Subnet),
    /// An IPv6 subnet in place of an IPv4 one, or the reverse.
    #[error("subnet `{0}` is of the wrong address family: IPv4 and IPv6 subnets are set separately")]
    SubnetFamily(String),
    /// The subnet is too small or too large.
    #[error(
        "subnet {0} is not usable: its prefix length must be {min} to {max}",
        min = SUBNET_PREFIX.start(),
        max = SUBNET_PREFIX.end()
    )]
    SubnetSize(Subnet),
    /// The address has host bits set.
    #[error("subnet {given} has host bits set: did you mean {suggested}?")]
    SubnetHostBits {
        /// The configured subnet.
        given: Subnet,
        /// The network that contains it.
        suggested: Subnet,
    },
    /// The subnet is not in a usable unicast range.
    #[error("subnet {0} is not usable: it lies in a loopback, link-local, multicast or reserved range")]
    SubnetRange(Subnet),
}

impl NetworkConfig {
    /// Validates everything that does not depend on the kernel.
    ///
    /// # Errors
    /// The first problem found, with advice on fixing it.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if !is_interface_name(&self.bridge) {
            return Err(ConfigError::Bridge(self.bridge.clone()));
        }
        if !is_table_name(&self.table) {
            return Err(ConfigError::Table(self.table.clone()));
        }
        if !self.netns_dir.is_absolute() || self.netns_dir.parent().is_none() {
            return Err(ConfigError::NetnsDir(self.netns_dir.clone()));
        }
        if let Some(mtu) = self.mtu.filter(|mtu| !MTU.contains(mtu) || (self.subnet_ipv6.is_some() && *mtu < MIN_IPV6_MTU)) {
            return Err(ConfigError::Mtu(mtu));
        }
        let is_usable = |subnet: &Subnet<Ipv6Addr>| {
            let is_global = subnet.network.to_bits() >> 125 == 1;
            (is_global || subnet.network.is_unique_local()) && (48..=112).contains(&subnet.prefix_len) && subnet.truncated() == *subnet
        };
        if let Some(subnet) = self.subnet_ipv6.filter(|subnet| !is_usable(subnet)) {
            return Err(ConfigError::SubnetIpv6(subnet));
        }
        let is_unusable = |subnet: &Subnet| {
            let is_special = matches!(subnet.network.octets(), [0 | 127 | 224..=239 | 255, ..] | [169, 254, ..]);
            is_special || !(8..=16).contains(&subnet.prefix_len) || subnet.truncated() != *subnet
        };
        if let Some(subnet) = self.service_subnet.filter(is_unusable) {
            return Err(ConfigError::ServiceSubnet(subnet));
        }
        self.subnet.validate()
    }

    /// The range of service addresses. The default is a /12 in the reserved 240.0.0.0/4, derived from the bridge's subnet so that two
    /// agents on one machine do not collide.
    #[must_use]
    pub fn service_subnet(&self) -> Subnet {
        let block = |subnet: Subnet| i64::from(subnet.network.to_bits() >> 12);
        let index = u32::try_from((block(self.subnet) - block(Self::default().subnet)).rem_euclid(240)).unwrap_or(0);
        self.service_subnet.unwrap_or(Subnet::new(Ipv4Addr::from_bits(0xf000_0000 + (index << 20)), 12))
    }

    /// The range of loopback addresses that serve as per-namespace DNS resolvers. Queries to them are forwarded to the DNS server on the
    /// gateway, with the queried address as their source. The range is derived from the bridge's subnet so that two agents on one machine
    /// do not collide, and lies above the loopback addresses in common use.
    #[must_use]
    pub fn resolver_subnet(&self) -> Subnet {
        Subnet::new(Ipv4Addr::from_bits(0x7f80_0000 | (self.subnet.network.to_bits() & 0x007f_f000)), 20)
    }

    /// The bridge's subnets, IPv4 first.
    #[must_use]
    pub fn subnets(&self) -> Vec<Subnet<IpAddr>> {
        std::iter::once(self.subnet.to_any_family()).chain(self.subnet_ipv6.map(Subnet::to_any_family)).collect()
    }

    /// The IPv6 address of the allocation with this IPv4 address, if the bridge is dual-stack.
    #[must_use]
    pub fn ipv6_of(&self, address: Ipv4Addr) -> Option<Ipv6Addr> {
        Some(self.subnet_ipv6?.nth(address.to_bits() & !self.subnet.mask().to_bits()))
    }

    /// All addresses of the allocation with this IPv4 address.
    #[must_use]
    pub fn addresses_of(&self, address: Ipv4Addr) -> Vec<IpAddr> {
        std::iter::once(address.into()).chain(self.ipv6_of(address).map(IpAddr::V6)).collect()
    }
}

fn is_interface_name(name: &str) -> bool {
    (1..=MAX_INTERFACE_NAME).contains(&name.len())
        && !matches!(name, "." | ".." | "lo" | "all" | "default")
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
}

fn is_table_name(name: &str) -> bool {
    (1..=MAX_TABLE_NAME).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
}

impl Subnet {
    fn validate(self) -> Result<(), ConfigError> {
        if !SUBNET_PREFIX.contains(&self.prefix_len) {
            return Err(ConfigError::SubnetSize(self));
        }
        let network = Ipv4Addr::from_bits(self.network.to_bits() & self.mask().to_bits());
        if network != self.network {
            let suggested = Self { network, ..self };
            return Err(ConfigError::SubnetHostBits { given: self, suggested });
        }
        let first = self.network;
        let unusable = first.octets()[0] == 0 || first.octets()[0] >= 224 || first.is_loopback() || first.is_link_local();
        if unusable { Err(ConfigError::SubnetRange(self)) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
    use super::*;

    fn with_subnet(text: &str) -> Result<(), ConfigError> {
        NetworkConfig { subnet: text.parse()?, ..NetworkConfig::default() }.validate()
    }

    #[test]
    fn the_default_is_valid() {
        NetworkConfig::default().validate().unwrap();
    }

    #[test]
    fn interface_names_are_limited_to_fifteen_bytes() {
        let named = |n: usize| NetworkConfig { bridge: "b".repeat(n), ..Default::default() };
        named(MAX_INTERFACE_NAME).validate().unwrap();
        assert!(matches!(named(MAX_INTERFACE_NAME + 1).validate(), Err(ConfigError::Bridge(_))));
        assert!(matches!(named(0).validate(), Err(ConfigError::Bridge(_))));
    }

    #[test]
    fn unsafe_names_are_refused() {
        for name in ["a/b", "..", "lo", "a b", "é"] {
            let config = NetworkConfig { bridge: name.into(), ..Default::default() };
            assert!(config.validate().is_err(), "{name}");
        }
        let table = |n: usize| NetworkConfig { table: "t".repeat(n), ..Default::default() };
        table(MAX_TABLE_NAME).validate().unwrap();
        assert!(table(MAX_TABLE_NAME + 1).validate().is_err());
        let dir = NetworkConfig { netns_dir: "netns".into(), ..Default::default() };
        assert!(dir.validate().is_err());
    }

    #[test]
    fn subnets_have_bounds() {
        with_subnet("10.0.0.0/16").unwrap();
        with_subnet("10.0.0.0/29").unwrap();
        assert!(matches!(with_subnet("10.0.0.0/15"), Err(ConfigError::SubnetSize(_))));
        assert!(matches!(with_subnet("10.0.0.0/30"), Err(ConfigError::SubnetSize(_))));
        assert!(matches!(with_subnet("127.0.0.0/16"), Err(ConfigError::SubnetRange(_))));
        assert!(matches!(with_subnet("224.0.0.0/16"), Err(ConfigError::SubnetRange(_))));
        assert!(matches!(with_subnet("169.254.0.0/16"), Err(ConfigError::SubnetRange(_))));
        assert!(matches!(with_subnet("fd00::/64"), Err(ConfigError::SubnetFamily(_))));
        assert!(matches!(with_subnet("10.0.0.0/33"), Err(ConfigError::SubnetSyntax(_))));
        assert!(matches!(with_subnet("10.0.0.0"), Err(ConfigError::SubnetSyntax(_))));
    }

    #[test]
    fn host_bits_error_suggests_the_network() {
        let error = with_subnet("172.26.65.7/20").unwrap_err();
        assert_eq!(error.to_string(), "subnet 172.26.65.7/20 has host bits set: did you mean 172.26.64.0/20?");
    }

    #[test]
    fn mtu_has_bounds() {
        let mtu = |mtu| NetworkConfig { mtu: Some(mtu), ..Default::default() }.validate();
        mtu(576).unwrap();
        mtu(65_535).unwrap();
        let subnet_ipv6 = Some("fd00::/64".parse().unwrap());
        assert_eq!(NetworkConfig { mtu: Some(1_279), subnet_ipv6, ..Default::default() }.validate(), Err(ConfigError::Mtu(1_279)));
        assert_eq!(mtu(575), Err(ConfigError::Mtu(575)));
        assert_eq!(mtu(65_536), Err(ConfigError::Mtu(65_536)));
    }

    #[test]
    fn subnet_arithmetic() {
        let subnet: Subnet = "172.26.64.0/20".parse().unwrap();
        assert_eq!(subnet.mask(), Ipv4Addr::new(255, 255, 240, 0));
        assert_eq!(subnet.gateway(), Ipv4Addr::new(172, 26, 64, 1));
        assert_eq!(subnet.broadcast(), Ipv4Addr::new(172, 26, 79, 255));
        assert!(subnet.contains(Ipv4Addr::new(172, 26, 79, 3)));
        assert!(!subnet.contains(Ipv4Addr::new(172, 26, 80, 0)));
        assert!(subnet.overlaps("172.16.0.0/12".parse().unwrap()));
        assert!(subnet.overlaps("172.26.70.0/24".parse().unwrap()));
        assert!(!subnet.overlaps("172.26.80.0/20".parse().unwrap()));
        assert_eq!(Subnet::new(Ipv4Addr::UNSPECIFIED, 0).mask(), Ipv4Addr::UNSPECIFIED);
    }

    #[test]
    fn the_configuration_is_readable_from_json() {
        let config: NetworkConfig = serde_json::from_str(r#"{"subnet":"10.9.0.0/24"}"#).unwrap();
        assert_eq!(config.subnet.to_string(), "10.9.0.0/24");
        assert_eq!(config.bridge, "floe");
        assert!(serde_json::from_str::<NetworkConfig>(r#"{"subnets":"10.9.0.0/24"}"#).is_err());
    }
}
