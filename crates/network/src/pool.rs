//! IP address allocation within the subnet.
//!
//! No I/O. The search continues from the last allocated address and wraps around (next fit), so a freed address is reused as late as
//! possible and peers that still cache it do not reach a different allocation.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use crate::config::Subnet;

/// The addresses of one subnet.
#[derive(Debug)]
pub(crate) struct AddressPool {
    subnet: Subnet,
    taken: BTreeSet<u32>,
    /// Addresses that are allocated only on request, or when no other is free.
    pub(crate) reserved: BTreeSet<Ipv4Addr>,
    next: u32,
}

/// Why an address cannot be claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClaimError {
    /// Outside the subnet's allocatable range.
    Outside,
    /// Already allocated.
    Taken,
}

impl AddressPool {
    /// A pool with all addresses free. The network, gateway and broadcast addresses are never allocated.
    pub(crate) fn new(subnet: Subnet) -> Self {
        let next = subnet.gateway().to_bits().saturating_add(1);
        Self { subnet, taken: BTreeSet::new(), reserved: BTreeSet::new(), next }
    }

    /// The number of allocatable addresses.
    pub(crate) fn capacity(&self) -> usize {
        (self.last() - self.first() + 1) as usize
    }

    /// Allocates the next free address; `None` if the pool is exhausted.
    pub(crate) fn allocate(&mut self) -> Option<Ipv4Addr> {
        let mut found = self.advance()?;
        for _ in 0..self.reserved.len() {
            if !self.reserved.contains(&found) {
                break;
            }
            found = self.advance()?;
        }
        self.taken.insert(found.to_bits());
        Some(found)
    }

    fn advance(&mut self) -> Option<Ipv4Addr> {
        let found = self.first_free(self.next, self.last()).or_else(|| self.first_free(self.first(), self.next.saturating_sub(1)))?;
        self.next = found + 1;
        Some(Ipv4Addr::from_bits(found))
    }

    pub(crate) fn is_taken(&self, address: Ipv4Addr) -> bool {
        self.taken.contains(&address.to_bits())
    }

    /// Reserves a specific address, such as that of an attachment known from before a restart. The search continues after it.
    pub(crate) fn claim(&mut self, address: Ipv4Addr) -> Result<(), ClaimError> {
        let bits = address.to_bits();
        if !(self.first()..=self.last()).contains(&bits) {
            return Err(ClaimError::Outside);
        }
        if !self.taken.insert(bits) {
            return Err(ClaimError::Taken);
        }
        self.next = self.next.max(bits + 1);
        Ok(())
    }

    /// Frees an address. One that is not allocated is ignored.
    pub(crate) fn release(&mut self, address: Ipv4Addr) {
        self.taken.remove(&address.to_bits());
    }

    fn first(&self) -> u32 {
        self.subnet.gateway().to_bits() + 1
    }

    fn last(&self) -> u32 {
        self.subnet.broadcast().to_bits() - 1
    }

    /// The first free address in `from..=to`.
    fn first_free(&self, from: u32, to: u32) -> Option<u32> {
        let mut candidate = from;
        for taken in self.taken.range(from..) {
            if *taken != candidate {
                break;
            }
            candidate += 1;
        }
        (candidate <= to).then_some(candidate)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
    use super::*;
    use proptest::prelude::*;

    fn pool(subnet: &str) -> AddressPool {
        AddressPool::new(subnet.parse().unwrap())
    }

    fn ip(text: &str) -> Ipv4Addr {
        text.parse().unwrap()
    }

    #[test]
    fn a_reserved_address_is_allocated_last() {
        let mut pool = AddressPool::new(Subnet::new(Ipv4Addr::new(10, 0, 0, 0), 29));
        pool.reserved = [Ipv4Addr::new(10, 0, 0, 3)].into();
        assert_eq!(std::iter::from_fn(|| pool.allocate()).map(|ip| ip.octets()[3]).collect::<Vec<_>>(), [2, 4, 5, 6, 3]);
    }

    #[test]
    fn the_first_address_follows_the_gateway() {
        assert_eq!(pool("10.0.0.0/24").allocate(), Some(ip("10.0.0.2")));
    }

    #[test]
    fn freed_address_is_reused_last() {
        let mut pool = pool("10.0.0.0/29");
        let first = pool.allocate().unwrap();
        pool.release(first);
        let others: Vec<_> = (0..4).map(|_| pool.allocate().unwrap()).collect();
        assert!(!others.contains(&first));
        assert_eq!(pool.allocate(), Some(first));
    }

    #[test]
    fn pool_is_exhausted_at_capacity() {
        let mut pool = pool("10.0.0.0/29");
        assert_eq!(pool.capacity(), 5);
        for _ in 0..5 {
            pool.allocate().unwrap();
        }
        assert_eq!(pool.allocate(), None);
        pool.release(ip("10.0.0.4"));
        assert_eq!(pool.allocate(), Some(ip("10.0.0.4")));
    }

    #[test]
    fn claims_are_checked() {
        let mut pool = pool("10.0.0.0/29");
        for outside in ["10.0.0.0", "10.0.0.1", "10.0.0.7", "10.0.1.2", "9.255.255.255"] {
            assert_eq!(pool.claim(ip(outside)), Err(ClaimError::Outside), "{outside}");
        }
        pool.claim(ip("10.0.0.6")).unwrap();
        assert_eq!(pool.claim(ip("10.0.0.6")), Err(ClaimError::Taken));
        // The search starts after the claimed address, which is the last one, so it wraps.
        assert_eq!(pool.allocate(), Some(ip("10.0.0.2")));
    }

    proptest! {
        #[test]
        fn no_address_is_allocated_twice(steps in proptest::collection::vec(proptest::option::of(0usize..8), 0..200)) {
            let mut pool = pool("10.0.0.0/28");
            let mut allocated: Vec<Ipv4Addr> = Vec::new();
            for step in steps {
                match step {
                    None => match pool.allocate() {
                        Some(address) => {
                            prop_assert!(!allocated.contains(&address));
                            prop_assert!(address > ip("10.0.0.1") && address < ip("10.0.0.15"));
                            allocated.push(address);
                        }
                        None => prop_assert_eq!(allocated.len(), pool.capacity()),
                    },
                    Some(n) if n < allocated.len() => pool.release(allocated.swap_remove(n)),
                    Some(_) => {}
                }
            }
        }
    }
}
