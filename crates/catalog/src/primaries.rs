//! Follows the primaries of services with a role check, and finds the connections that lead to a former one.

use crate::Catalog;
use floe_model::service::feed::{Instance, InstanceKey};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
};

fn primary_since(instance: &Instance) -> Option<u64> {
    instance.routing.as_ref()?.primary_since
}

/// Of the instances that claim to be the primary, keeps the one that became it last. The node of an earlier one is cut off, or has not
/// reported the change yet.
pub fn keep_latest(instances: &mut Vec<&Instance>) {
    let latest = instances.iter().filter_map(|instance| primary_since(instance)).max();
    instances.retain(|instance| primary_since(instance).is_none_or(|since| Some(since) == latest));
}

/// The last primary of each service address, with the addresses that lead to it.
#[derive(Debug, Default)]
pub struct Primaries(BTreeMap<Ipv4Addr, (InstanceKey, BTreeSet<SocketAddr>)>);

impl Primaries {
    /// Takes in a change of these service addresses, and returns the destinations of the connections to reset.
    ///
    /// Connections stay until there is another primary. One whose agent is only away goes on serving them.
    pub fn update(&mut self, catalog: &Catalog, changed: impl IntoIterator<Item = Ipv4Addr>) -> BTreeSet<SocketAddr> {
        let mut stale = BTreeSet::new();
        for address in changed {
            let instances = catalog.instances_at(address).filter(|instance| primary_since(instance).is_some());
            let Some(primary) = instances.max_by_key(|instance| primary_since(instance)) else { continue };
            let Some(routing) = primary.routing.as_deref() else { continue };
            let direct = routing.address.parse().ok().map(|host| SocketAddr::new(host, routing.port));
            let destinations = direct.into_iter().chain([SocketAddr::from((address, routing.service_port))]).collect();
            let former = self.0.insert(address, (primary.key.clone(), destinations));
            let is_same_service = |key: &InstanceKey| (&key.namespace, &key.name) == (&primary.key.namespace, &primary.key.name);
            stale.extend(former.filter(|(key, _)| is_same_service(key) && *key != primary.key).into_iter().flat_map(|(_, old)| old));
        }
        stale
    }
}
