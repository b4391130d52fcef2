//! Derives a node's packet filter from the cluster's policy and the node's allocations.

use floe_model::{
    AllocId, NodeId,
    network_policy::{Caller, Filter, NamespaceKind, Party, Policy, Port, Reach, Target, Zone},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

/// The addresses that stand for all of the node's own.
const LOCAL: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)];
/// Where clouds serve a machine's user data. That belongs to the cluster, not to the outside.
const METADATA: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254));
/// Every task on the bridge receives what is sent to these, without having joined a group.
const ALL_HOSTS: [IpAddr; 3] =
    [IpAddr::V4(Ipv4Addr::BROADCAST), IpAddr::V4(Ipv4Addr::new(224, 0, 0, 1)), IpAddr::V6(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1))];

/// The node whose filter it is.
#[derive(Clone, Debug)]
pub struct Local {
    /// Its ID.
    pub id: NodeId,
    /// The broadcast address of its bridge.
    pub broadcast: Ipv4Addr,
    /// Whether open namespaces must not call each other's bridge addresses either.
    pub isolates_namespaces: bool,
    /// Whether its operator has asked for ports on all addresses, which are then public.
    pub publishes_all_ports: bool,
}

/// An allocation on the node.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Its rights.
    pub party: Party,
    /// Whether it does floe's own work, and so counts as the host.
    pub is_trusted: bool,
    /// Its addresses on the bridge.
    pub addresses: Vec<IpAddr>,
    /// Its ports.
    pub ports: Vec<Port>,
    /// The cgroups of its processes in the node's network, by name, each with its ID once that is known.
    pub cgroups: BTreeMap<String, Option<u64>>,
}

/// Whether some task may not call another. Otherwise the filter need not tell tasks apart, and costs them nothing.
pub fn has_zones(policy: &Policy, local: &Local, members: &BTreeMap<AllocId, Member>) -> bool {
    local.isolates_namespaces
        || !policy.callees.is_empty()
        || policy.namespaces.values().any(|kind| **kind != NamespaceKind::Open)
        || members.values().any(|member| member.party.is_guarded())
}

/// The node's filter.
pub fn plan(policy: &Policy, local: &Local, members: &BTreeMap<AllocId, Member>) -> Filter {
    let addresses_of = |node: &NodeId| -> Vec<IpAddr> {
        let listed = policy.machines.get(node).into_iter().flat_map(|machine| &machine.addresses);
        listed.filter_map(|address| address.parse().ok()).chain(LOCAL.into_iter().filter(|_| *node == local.id)).collect()
    };
    let private = members.values().flat_map(|member| &member.ports).filter(|port| port.is_private && !local.publishes_all_ports);
    let mut filter = Filter {
        is_enforced: policy.is_enforced,
        machines: policy.machines.keys().flat_map(addresses_of).filter(|address| !address.is_unspecified()).chain([METADATA]).collect(),
        private: private.flat_map(|port| on_node(port, &LOCAL)).collect(),
        ..Filter::default()
    };
    if !has_zones(policy, local, members) {
        return filter;
    }
    for (node, machine) in policy.machines.iter().filter(|(_, machine)| !machine.ingress_ports.is_empty()) {
        filter.ingress.extend(machine.ingress_ports.iter().flat_map(|port| targets(&addresses_of(node), *port)));
    }

    let mut guarded: Vec<(&Party, Option<&Port>, Vec<Target>)> = Vec::new();
    for member in members.values().filter(|member| member.party.is_guarded() && !member.addresses.is_empty()) {
        guarded.push((&member.party, None, targets(&member.addresses, 0)));
        filter.closed.extend(targets(&ALL_HOSTS, 0).into_iter().chain(targets(&[local.broadcast.into()], 0)));
    }
    for (alloc, callee) in policy.callees.iter() {
        let (addresses, on_bridge) = (addresses_of(&callee.node), members.get(alloc).map(|member| member.addresses.as_slice()));
        for port in &callee.ports {
            // This node translates its own mapped ports before it judges them. Another node's loopback is not this one's.
            let is_local = callee.node == local.id;
            let mut all =
                if is_local && port.inner > 0 { targets(on_bridge.unwrap_or_default(), port.inner) } else { on_node(port, &addresses) };
            all.retain(|target| is_local || !target.address.is_loopback() || addresses_of(&local.id).contains(&target.address));
            guarded.push((&callee.party, Some(port), all));
        }
    }
    filter.closed.extend(guarded.iter().flat_map(|(.., targets)| targets));

    let mut zones = zones_of(local, members);
    for (party, zone) in zones.iter_mut().filter(|(_, zone)| zone.reach != Reach::Everything) {
        let permitted = guarded.iter().filter(|(callee, port, _)| party.may_call(callee, *port));
        zone.allowed = permitted.flat_map(|(.., targets)| targets).copied().collect();
    }
    Filter { zones: Some(zones), ..filter }
}

fn zones_of(local: &Local, members: &BTreeMap<AllocId, Member>) -> BTreeMap<Party, Zone> {
    let (mut zones, mut by_namespace) = (BTreeMap::<Party, Zone>::new(), BTreeMap::<_, BTreeSet<IpAddr>>::new());
    for member in members.values().filter(|_| local.isolates_namespaces) {
        by_namespace.entry(&member.party.namespace).or_default().extend(&member.addresses);
    }
    for member in members.values() {
        let (party, reach) = match member.party.kind {
            // No other party is internal without a network, so it gets a zone of its own.
            _ if member.is_trusted => (Party { is_internal: true, networks: Vec::new(), ..member.party.clone() }, Reach::Everything),
            _ if member.party.is_internal => (member.party.clone(), Reach::Nothing),
            NamespaceKind::Stage => (member.party.clone(), Reach::Outside),
            _ => (member.party.clone(), Reach::Open),
        };
        let neighbours = || by_namespace.get(&member.party.namespace).cloned().unwrap_or_default();
        let callers = &mut zones.entry(party).or_insert_with(|| Zone { reach, neighbours: neighbours(), ..Zone::default() }).callers;
        callers.extend(member.addresses.iter().copied().map(Caller::Address));
        callers.extend(member.cgroups.values().flatten().copied().map(Caller::Cgroup));
    }
    zones
}

fn targets(addresses: &[IpAddr], port: u16) -> Vec<Target> {
    addresses.iter().map(|address| Target { address: *address, port }).collect()
}

/// A port on a node that has the addresses `all`.
fn on_node(port: &Port, all: &[IpAddr]) -> Vec<Target> {
    match port.address.parse() {
        _ if port.host == 0 => Vec::new(),
        Ok(address) => targets(&[address], port.host),
        Err(_) => targets(all, port.host),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::network_policy::{Callee, Machine, PolicyUpdate};

    fn party(namespace: &str, kind: NamespaceKind) -> Party {
        Party { namespace: namespace.into(), kind, ..Party::default() }
    }

    fn local() -> Local {
        Local { id: "here".into(), broadcast: Ipv4Addr::new(172, 26, 79, 255), isolates_namespaces: false, publishes_all_ports: false }
    }

    #[test]
    fn open_namespaces_alone_need_no_zones() {
        let port = Port { host: 20_000, inner: 80, is_private: true, ..Port::default() };
        let members = BTreeMap::from([("a".into(), Member { ports: vec![port], ..Member::default() })]);
        let filter = plan(&Policy::default(), &local(), &members);
        assert_eq!((filter.zones, filter.private), (None, targets(&LOCAL, 20_000).into_iter().collect()));
        assert!(plan(&Policy::default(), &Local { publishes_all_ports: true, ..local() }, &members).private.is_empty());
    }

    #[test]
    fn a_port_on_another_node_is_closed_on_each_address_to_all_but_its_app_and_ingress() {
        let shop = party("shop", NamespaceKind::App);
        let ports = vec![Port { host: 20_000, inner: 5432, ..Port::default() }];
        let machine = Machine { addresses: ["10.0.0.2", "2001:db8::2"].map(str::to_owned).into(), ..Machine::default() };
        let mut policy = Policy::default();
        policy.apply(PolicyUpdate {
            callees: vec![("db".into(), Some(Callee { node: "there".into(), party: shop.clone(), ports }))],
            machines: vec![("there".into(), Some(machine))],
            ..PolicyUpdate::default()
        });
        let member = |party, is_trusted| Member { party, is_trusted, ..Member::default() };
        let (open, stage) = (party("default", NamespaceKind::Open), party("shop--qa", NamespaceKind::Stage));
        let members = [member(shop, false), member(open.clone(), false), member(open, true), member(stage, false)];
        let filter = plan(&policy, &local(), &["a", "b", "c", "d"].map(AllocId::from).into_iter().zip(members).collect());
        assert_eq!(Vec::from_iter(filter.closed), targets(&["10.0.0.2", "2001:db8::2"].map(|ip| ip.parse().unwrap()), 20_000));
        let zones: Vec<_> = filter.zones.unwrap().into_values().map(|zone| (zone.reach, zone.allowed.len())).collect();
        assert_eq!(zones, [(Reach::Open, 0), (Reach::Everything, 0), (Reach::Open, 2), (Reach::Outside, 0)]);
        assert!(filter.machines.contains(&METADATA));
    }
}
