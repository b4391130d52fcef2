//! The contents of one node's packet filter.

use super::Party;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

/// What a node's filter lets through. It judges a connection by its destination after any translation, so one entry covers a service
/// address, a mapped port and a bridge address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// Whether it refuses connections, or only records them.
    pub is_enforced: bool,
    /// The node's tasks. `None` if every task may call every other.
    pub zones: Option<BTreeMap<Party, Zone>>,
    /// What a task reaches only if its zone allows it.
    pub closed: BTreeSet<Target>,
    /// The addresses of the cluster's machines.
    pub machines: BTreeSet<IpAddr>,
    /// Where ingress listens, before any translation.
    pub ingress: BTreeSet<Target>,
    /// The node's ports that accept only `machines` and private networks, before any translation.
    pub private: BTreeSet<Target>,
}

/// The tasks of a node that have the same rights.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Zone {
    /// How their packets are recognized.
    pub callers: BTreeSet<Caller>,
    /// What they reach beside `allowed`.
    pub reach: Reach,
    /// What they reach in any case.
    pub allowed: BTreeSet<Target>,
    /// The bridge addresses of their namespace, if the node isolates namespaces.
    pub neighbours: BTreeSet<IpAddr>,
}

/// The source of a task's packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    /// An address on the bridge.
    Address(IpAddr),
    /// The ID of the cgroup of a task in the node's network.
    Cgroup(u64),
}

/// What a zone reaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reach {
    /// Nothing but the node's DNS server.
    #[default]
    Nothing,
    /// Ingress, and what is outside the cluster.
    Outside,
    /// All that is not closed.
    Open,
    /// Everything, as the host does.
    Everything,
}

/// A destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// The unspecified address means every address of the node in that family.
    pub address: IpAddr,
    /// Zero means every port.
    pub port: u16,
}
