//! Derives from the state who may connect to whom.

pub mod refusals;

use floe_model::{
    AllocId, Allocation, CLOSED_APPS_SINCE, Node, NodeId,
    disconnect::group_of,
    host_network,
    network_policy::{Callee, Machine, NamespaceKind, Party, Policy, ports_of},
    service::ingress::{INGRESS_HTTPS_PORT, INGRESS_PORT},
};
use floe_state::{State, Table};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

/// The tables that a policy follows from.
pub const TABLES: [Table; 5] = [Table::Allocs, Table::Apps, Table::Namespaces, Table::Nodes, Table::Variables];

/// Builds one policy after another, and reuses the rows whose inputs have not changed.
#[derive(Debug, Default)]
pub struct PolicyBuilder {
    policy: Policy,
    /// The allocation and the node that each callee was derived from.
    sources: BTreeMap<AllocId, (Arc<Allocation>, Arc<Node>)>,
    /// The index of the node table, and whether other machines called a public address then.
    public_traffic: Option<(u64, bool)>,
    machine_sources: Option<MachineSources>,
}

/// The index of the node table, the servers, and the nodes that a policy lists; `None` for all.
type MachineSources = (u64, Vec<(NodeId, IpAddr)>, Option<BTreeSet<NodeId>>);

impl PolicyBuilder {
    /// The policy of `state`. `servers` has the addresses of the Raft members, which need not be nodes.
    pub fn build(&mut self, state: &State, servers: Vec<(NodeId, IpAddr)>) -> &Policy {
        self.policy.is_enforced = state.cluster_version() >= CLOSED_APPS_SINCE;
        let kinds = state.namespaces().map(|spec| (spec.name.clone(), Arc::new(state.namespace_kind(&spec.name))));
        replace_if_changed(&mut self.policy.namespaces, kinds.collect());
        let filled = self.policy.namespaces.keys().filter(|name| state.is_filled_stage(name));
        replace_if_changed(&mut self.policy.filled, filled.cloned().collect());
        self.update_callees(state);
        self.update_machines(state, servers);
        &self.policy
    }

    fn update_callees(&mut self, state: &State) {
        let closed = self.policy.namespaces.iter().filter(|(_, kind)| ***kind != NamespaceKind::Open).map(|(name, _)| name);
        let jobs = closed.flat_map(|name| state.jobs_in(name)).chain(state.compose_jobs().map(|job| &**job));
        let live = jobs.flat_map(|job| state.allocs_of_job(&job.key())).filter(|alloc| !alloc.client_status.is_terminal());
        // A purged job's allocations run until they have stopped.
        let earlier = self.sources.keys().filter_map(|id| state.alloc(id)).filter(|alloc| !alloc.client_status.is_terminal());
        let (mut callees, mut sources) = (BTreeMap::new(), BTreeMap::new());
        for alloc in live.chain(earlier) {
            let (Some(node), Some(kind)) = (state.node(&alloc.node_id), self.policy.kind_of(&alloc.namespace)) else { continue };
            let is_same = self.sources.get(&alloc.id).is_some_and(|own| Arc::ptr_eq(&own.0, alloc) && Arc::ptr_eq(&own.1, node));
            let known = self.policy.callees.get(&alloc.id).filter(|callee| is_same && callee.party.kind == kind).cloned();
            if !callees.contains_key(&alloc.id)
                && let Some(callee) = known.or_else(|| callee(alloc, node, kind).map(Arc::new)).filter(|own| own.party.is_guarded())
            {
                callees.insert(alloc.id.clone(), callee);
                sources.insert(alloc.id.clone(), (alloc.clone(), node.clone()));
            }
        }
        self.sources = sources;
        replace_if_changed(&mut self.policy.callees, callees);
    }

    /// Sending every node's addresses to every node is quadratic, so a cluster that has no use for them gets only the callees' nodes.
    fn update_machines(&mut self, state: &State, servers: Vec<(NodeId, IpAddr)>) {
        let index = state.table_index(Table::Nodes);
        let known = self.public_traffic.filter(|(at, _)| *at == index).map(|(_, is_public)| is_public);
        let has_public_traffic = known.unwrap_or_else(|| state.nodes().any(|node| host_network::has_public_default(node)));
        self.public_traffic = Some((index, has_public_traffic));
        let needs_all = has_public_traffic || self.policy.namespaces.values().any(|kind| **kind == NamespaceKind::Stage);
        let wanted = (!needs_all).then(|| self.policy.callees.values().map(|callee| callee.node.clone()).collect::<BTreeSet<_>>());
        let sources = (index, servers, wanted);
        if self.machine_sources.as_ref() == Some(&sources) {
            return;
        }
        let (_, servers, wanted) = &*self.machine_sources.insert(sources);
        let of_server =
            |(id, address): &(NodeId, IpAddr)| (id.clone(), Machine { addresses: vec![address.to_string()], ..Machine::default() });
        let nodes: Vec<_> =
            wanted.as_ref().map_or_else(|| state.nodes().collect(), |ids| ids.iter().filter_map(|id| state.node(id)).collect());
        let all = servers.iter().map(of_server).chain(nodes.into_iter().map(|node| (node.id.clone(), machine(node))));
        replace_if_changed(&mut self.policy.machines, all.map(|(id, machine)| (id, Arc::new(machine))).collect());
    }
}

/// Keeps the pointer of equal rows, by which the streams skip them.
fn replace_if_changed<T: PartialEq>(old: &mut Arc<T>, new: T) {
    if **old != new {
        *old = Arc::new(new);
    }
}

fn callee(alloc: &Allocation, node: &Node, kind: NamespaceKind) -> Option<Callee> {
    Some(Callee { node: node.id.clone(), party: Party::of(&alloc.namespace, kind, group_of(alloc)?), ports: ports_of(alloc, node) })
}

fn machine(node: &Node) -> Machine {
    let port = |name: &str| node.attributes.get(name).and_then(|port| port.parse().ok());
    Machine {
        addresses: host_network::all_addresses(node).iter().map(IpAddr::to_string).collect(),
        ingress_ports: port(INGRESS_PORT).map(|http| vec![http, port(INGRESS_HTTPS_PORT).unwrap_or(443)]).unwrap_or_default(),
    }
}
