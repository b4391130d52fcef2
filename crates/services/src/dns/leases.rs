//! The bridge addresses and names of Compose services. An instance gets its address back when it is replaced, because proxies such as nginx
//! resolve a name only once.

use floe_catalog::Catalog;
use floe_model::{Allocation, Namespace, container::compose::Compose, disconnect::group_of};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

/// How long an address waits for its instance, in seconds.
const RETENTION: u64 = 7 * 24 * 3600;
/// How long a stopped service hides another project's of the same name, in seconds.
const PRECEDENCE: u64 = 120;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Lease {
    namespace: Namespace,
    project: String,
    /// The allocation's name, which its replacements share.
    instance: String,
    /// Its lower-case names in each of its networks.
    networks: BTreeMap<String, BTreeSet<String>>,
    /// When its allocation ended, in Unix seconds.
    released: Option<u64>,
}

impl Lease {
    /// `None` if the allocation is in no Compose network. A console resolves names, but has none.
    pub(super) fn of(alloc: &Allocation) -> Option<Self> {
        let is_console = alloc.job.as_ref()?.is_console();
        let mut networks = BTreeMap::<String, BTreeSet<String>>::new();
        let blocks: Vec<Compose> = group_of(alloc)?.tasks.iter().filter_map(Compose::of).collect();
        let project = blocks.first()?.project.clone();
        for entry in blocks.iter().flat_map(|compose| &compose.names) {
            let (network, name) = entry.split_once('/')?;
            let names = [name.to_ascii_lowercase(), format!("{name}.{network}").to_ascii_lowercase()];
            networks.entry(network.to_owned()).or_default().extend(names.into_iter().filter(|_| !is_console && !name.is_empty()));
        }
        (!networks.is_empty()).then(|| Self {
            namespace: alloc.namespace.clone(),
            project,
            instance: alloc.name.clone(),
            networks,
            released: None,
        })
    }

    fn awaits(&self, namespace: &Namespace, instance: &str) -> bool {
        self.released.is_some() && self.namespace == *namespace && self.instance == instance
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Leases(BTreeMap<Ipv4Addr, Lease>);

impl Leases {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn addresses(&self) -> BTreeSet<Ipv4Addr> {
        self.0.keys().copied().collect()
    }

    pub(super) fn former_address(&self, namespace: &Namespace, instance: &str) -> Option<Ipv4Addr> {
        self.0.iter().find(|(_, lease)| lease.awaits(namespace, instance)).map(|(address, _)| *address)
    }

    /// Records the new user of an address.
    pub(super) fn assign(&mut self, address: Ipv4Addr, new: Option<Lease>) {
        self.0.remove(&address);
        if let Some(new) = new {
            self.0.retain(|_, old| !old.awaits(&new.namespace, &new.instance));
            self.0.insert(address, new);
        }
    }

    pub(super) fn release(&mut self, address: Ipv4Addr, now: u64) {
        let Some(lease) = self.0.get_mut(&address) else { return };
        lease.released.get_or_insert(now);
        let has_names = |lease: &Lease| lease.networks.values().any(|names| !names.is_empty());
        self.0.retain(|_, lease| lease.released.is_none_or(|since| now.saturating_sub(since) < RETENTION && has_names(lease)));
    }

    pub(super) fn contains(&self, address: Ipv4Addr) -> bool {
        self.0.contains_key(&address)
    }

    /// The addresses of a lower-case name in the networks of `source`, on any node. In a spread project, the service address wins even if
    /// the service is on this node, so that a port which it does not declare fails at once, and not after the next move.
    pub(super) fn resolve_in_cluster(&self, catalog: &Catalog, source: Ipv4Addr, name: &str, now: u64) -> Vec<Ipv4Addr> {
        let Some(caller) = self.0.get(&source) else { return Vec::new() };
        let peers = |is_own: bool| {
            catalog.compose_peers(&caller.namespace, |peer| {
                (peer.project == caller.project) == is_own && caller.networks.contains_key(peer.network) && peer.is_named(name)
            })
        };
        [peers(true), self.resolve(source, name, now), peers(false)].into_iter().find(|found| !found.is_empty()).unwrap_or_default()
    }

    /// The addresses of a lower-case name in the networks of `source`. A stopped service keeps its bare names, so that its callers can
    /// start before it after a reboot.
    fn resolve(&self, source: Ipv4Addr, name: &str, now: u64) -> Vec<Ipv4Addr> {
        let Some(caller) = self.0.get(&source) else { return Vec::new() };
        let rank = |lease: &Lease| {
            let has_name = lease.networks.iter().any(|(network, names)| caller.networks.contains_key(network) && names.contains(name));
            let is_usable = lease.namespace == caller.namespace && (lease.released.is_none() || !name.contains('.'));
            (has_name && is_usable).then(|| {
                (
                    lease.released.is_some_and(|since| now.saturating_sub(since) > PRECEDENCE),
                    lease.project != caller.project,
                    lease.released.is_some(),
                )
            })
        };
        let found: Vec<_> = self.0.iter().filter_map(|(address, lease)| Some((rank(lease)?, *address))).collect();
        let best = found.iter().map(|(rank, _)| *rank).min();
        found.into_iter().filter(|(rank, _)| Some(*rank) == best).map(|(_, address)| address).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(last: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, last)
    }

    fn leases(all: &[(&str, &str, &str, &[&str])]) -> Leases {
        let lease = |(namespace, project, name, networks): &(&str, &str, &str, &[&str])| Lease {
            namespace: (*namespace).into(),
            project: (*project).to_owned(),
            instance: format!("{project}-{name}"),
            networks: networks.iter().map(|network| ((*network).to_owned(), [(*name).to_owned()].into())).collect(),
            released: None,
        };
        Leases((0..).map(ip).zip(all.iter().map(lease)).collect())
    }

    #[test]
    fn a_name_stays_in_its_network_and_namespace_and_prefers_its_project() {
        let mut all = leases(&[
            ("default", "shop", "web", &["shop", "proxy"]),
            ("default", "shop", "db", &["shop"]),
            ("default", "blog", "db", &["proxy"]),
            ("staging", "shop", "web", &["shop", "proxy"]),
        ]);
        assert_eq!(
            (all.resolve(ip(2), "web", 0), all.resolve(ip(2), "db", 0), all.resolve(ip(3), "db", 0)),
            (vec![ip(0)], vec![ip(2)], vec![])
        );
        all.release(ip(1), 0);
        assert_eq!(all.resolve(ip(0), "db", 0), [ip(1)], "even while it is stopped");
        assert_eq!(all.resolve(ip(0), "db", PRECEDENCE + 1), [ip(2)]);
        assert_eq!(all.former_address(&"default".into(), "shop-db"), Some(ip(1)));
        all.release(ip(3), RETENTION);
        assert_eq!(all.former_address(&"default".into(), "shop-db"), None);
    }
}
