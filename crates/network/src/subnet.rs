//! Networks of either address family.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::config::ConfigError;

/// [`Ipv4Addr`], [`Ipv6Addr`], or [`IpAddr`] for either.
pub trait Address: Copy + Eq + fmt::Display + FromStr + Into<IpAddr> {
    /// Builds an address of the same family from the low bits of `bits`.
    #[must_use]
    fn with_bits(self, bits: u128) -> Self;
}

impl Address for Ipv4Addr {
    fn with_bits(self, bits: u128) -> Self {
        let [.., a, b, c, d] = bits.to_be_bytes();
        Self::new(a, b, c, d)
    }
}

impl Address for Ipv6Addr {
    fn with_bits(self, bits: u128) -> Self {
        Self::from_bits(bits)
    }
}

impl Address for IpAddr {
    fn with_bits(self, bits: u128) -> Self {
        match self {
            Self::V4(address) => address.with_bits(bits).into(),
            Self::V6(address) => address.with_bits(bits).into(),
        }
    }
}

fn bits(address: impl Address) -> u128 {
    match address.into() {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// The address in network byte order.
pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// The address with these 4 or 16 bytes.
pub(crate) fn from_octets(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// An address family, with netfilter's number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IpFamily {
    V4 = 2,
    V6 = 10,
}

impl IpFamily {
    pub(crate) const BOTH: [Self; 2] = [Self::V4, Self::V6];

    pub(crate) fn of(address: impl Address) -> Self {
        if matches!(address.into(), IpAddr::V4(_)) { Self::V4 } else { Self::V6 }
    }

    /// Returns `v4` or `v6`, depending on the family.
    pub(crate) fn pick<T>(self, v4: T, v6: T) -> T {
        if self == Self::V4 { v4 } else { v6 }
    }
}

/// A network such as `172.26.64.0/20` or `fd00:f10e::/64`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String", bound = "A: Address")]
pub struct Subnet<A = Ipv4Addr> {
    pub(crate) network: A,
    pub(crate) prefix_len: u8,
}

impl<A: Address> Subnet<A> {
    /// A network from its address and prefix length.
    #[must_use]
    pub fn new(network: A, prefix_len: u8) -> Self {
        Self { network, prefix_len: prefix_len.min(IpFamily::of(network).pick(32, 128)) }
    }

    /// The network's address.
    #[must_use]
    pub fn network(self) -> A {
        self.network
    }

    /// Number of leading bits that all its addresses share.
    #[must_use]
    pub fn prefix_len(self) -> u8 {
        self.prefix_len
    }

    pub(crate) fn family(self) -> IpFamily {
        IpFamily::of(self.network)
    }

    /// Converts to a family-independent subnet.
    #[must_use]
    pub fn to_any_family(self) -> Subnet<IpAddr> {
        Subnet { network: self.network.into(), prefix_len: self.prefix_len }
    }

    /// The bits that all addresses share, as a mask.
    #[must_use]
    pub fn mask(self) -> A {
        let host_bits = self.family().pick(32, 128) - u32::from(self.prefix_len);
        self.network.with_bits(u128::MAX.checked_shl(host_bits).unwrap_or(0))
    }

    /// The network without host bits.
    #[must_use]
    pub fn truncated(self) -> Self {
        Self { network: self.network.with_bits(bits(self.network) & bits(self.mask())), ..self }
    }

    /// The address `offset` positions after the network address.
    #[must_use]
    pub fn nth(self, offset: u32) -> A {
        self.network.with_bits(bits(self.network).saturating_add(offset.into()))
    }

    /// The first usable address: the bridge's.
    #[must_use]
    pub fn gateway(self) -> A {
        self.nth(1)
    }

    /// The last address of the network.
    #[must_use]
    pub fn broadcast(self) -> A {
        self.network.with_bits(bits(self.network) | !bits(self.mask()))
    }

    /// Whether `address` lies in the network.
    #[must_use]
    pub fn contains(self, address: A) -> bool {
        IpFamily::of(address) == self.family() && (bits(address) ^ bits(self.network)) & bits(self.mask()) == 0
    }

    /// Whether the two networks share an address.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.network) || other.contains(self.network)
    }
}

impl<A: Address> fmt::Display for Subnet<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.network, self.prefix_len)
    }
}

impl<A: Address> FromStr for Subnet<A> {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let syntax = || ConfigError::SubnetSyntax(text.to_owned());
        let (address, prefix) = text.split_once('/').filter(|(address, _)| address.parse::<IpAddr>().is_ok()).ok_or_else(syntax)?;
        let network: A = address.parse().map_err(|_| ConfigError::SubnetFamily(text.to_owned()))?;
        let prefix_len: u8 = prefix.parse().map_err(|_| syntax())?;
        Some(Self::new(network, prefix_len)).filter(|subnet| subnet.prefix_len == prefix_len).ok_or_else(syntax)
    }
}

impl<A: Address> TryFrom<String> for Subnet<A> {
    type Error = ConfigError;

    fn try_from(text: String) -> Result<Self, ConfigError> {
        text.parse()
    }
}

impl<A: Address> From<Subnet<A>> for String {
    fn from(subnet: Subnet<A>) -> Self {
        subnet.to_string()
    }
}
