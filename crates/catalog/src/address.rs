//! Service addresses. Each is derived from the service name, so it is stable across restarts and across nodes with the same range.

use crate::ServiceKey;
use std::net::Ipv4Addr;

/// The pool from which a node allocates service addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    first: u32,
    count: u32,
}

impl AddressRange {
    /// Creates a range from a subnet, excluding the network and broadcast addresses.
    pub fn new(network: Ipv4Addr, prefix_len: u8) -> Self {
        Self { first: network.to_bits().saturating_add(1), count: u32::MAX.checked_shr(prefix_len.into()).unwrap_or(0).saturating_sub(1) }
    }

    pub(crate) fn contains(self, address: Ipv4Addr) -> bool {
        address.to_bits().wrapping_sub(self.first) < self.count
    }

    /// The service's preferred address, then the fallbacks for collisions. Changing the hash would change every service's address.
    pub(crate) fn candidates(self, (name, namespace): &ServiceKey) -> impl Iterator<Item = Ipv4Addr> + use<> {
        let fnv = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = name.bytes().chain(*b".").chain(namespace.as_str().bytes()).fold(0xcbf2_9ce4_8422_2325, fnv) >> 16;
        let count = u64::from(self.count);
        (0..count)
            .filter_map(move |step| u32::try_from((hash + step) % count).ok())
            .map(move |offset| Ipv4Addr::from_bits(self.first + offset))
    }
}
