//! Derives a query's namespace from its source address.
//!
//! A task on the bridge has its own address. Host-network tasks share one, so each namespace gets a loopback address to
//! send queries to, which nftables turns into the query's source.

use super::Context;
use floe_model::{Namespace, ids::DEFAULT_NAMESPACE};
use floe_network::Subnet;
use std::{
    hash::{DefaultHasher, Hash, Hasher},
    net::{IpAddr, Ipv4Addr},
};

/// The addresses at which one task reaches the node's DNS server.
#[derive(Clone, Copy, Debug)]
pub struct Resolver {
    pub(super) gateway: Ipv4Addr,
    /// The address that the task must query.
    pub(super) address: Ipv4Addr,
}

impl Resolver {
    /// Adds the resolver to a job's name server list if it is empty, and replaces entries that name the node's server.
    pub fn apply_to(self, servers: &mut Vec<String>) {
        if servers.is_empty() {
            servers.push(self.gateway.to_string());
        }
        servers.iter_mut().filter(|server| server.parse() == Ok(self.gateway)).for_each(|server| *server = self.address.to_string());
    }
}

impl Context {
    /// Returns the namespace's resolver address, assigning one if needed. `None` for the default namespace, or if all are taken.
    pub(super) fn assign_resolver(&mut self, subnet: Subnet, namespace: &Namespace) -> Option<Ipv4Addr> {
        if namespace.as_str() == DEFAULT_NAMESPACE {
            return None;
        }
        let mut assigned = self.namespaces.range(IpAddr::V4(subnet.network())..=IpAddr::V4(subnet.broadcast()));
        if let Some((IpAddr::V4(address), _)) = assigned.find(|(_, other)| *other == namespace) {
            return Some(*address);
        }
        // Starting from a hash gives the same address again if the saved assignments are lost.
        let (mut hasher, count) = (DefaultHasher::new(), u64::from(subnet.broadcast().to_bits() - subnet.network().to_bits()) + 1);
        namespace.as_str().hash(&mut hasher);
        let first = hasher.finish() % count;
        let mut candidates = (0..count).filter_map(|step| u32::try_from((first + step) % count).ok()).map(|offset| subnet.nth(offset));
        let free = candidates.find(|address| !self.namespaces.contains_key(&IpAddr::V4(*address)))?;
        self.namespaces.insert(free.into(), namespace.clone());
        Some(free)
    }

    /// Decrements the namespace's allocation count, and frees its resolver address at zero.
    pub(super) fn release(&mut self, namespace: &Namespace) {
        match self.allocations.get_mut(namespace) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.allocations.remove(namespace);
                self.namespaces.retain(|_, other| other != namespace);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn namespaces_never_share_a_resolver_address() {
        let (mut context, subnet) = (Context::default(), "127.154.64.0/30".parse().unwrap());
        let assign = |context: &mut Context, name: &str| context.assign_resolver(subnet, &name.into());
        let first = ["a", "b", "c", "d"].map(|name| assign(&mut context, name).unwrap());
        assert_eq!(BTreeSet::from(first).len(), 4);
        assert_eq!(["c", "e", "default"].map(|name| assign(&mut context, name)), [Some(first[2]), None, None]);
        context.release(&"b".into());
        assert_eq!(assign(&mut context, "e"), Some(first[1]));
    }
}
