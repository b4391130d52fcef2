//! Who may connect to an allocation. The caller's node enforces it, because other nodes see only that node's address.

mod feed;
mod filter;
mod ports;

pub use feed::{Callee, Machine, Policy, PolicyUpdate};
pub use filter::{Caller, Filter, Reach, Target, Zone};
pub use ports::{PUBLIC_NETWORK, Port, allowed_callers, is_private, ports_of};

use crate::{Namespace, Node, TaskGroup, container::compose::Compose};

/// The key of a service's `meta` that lists the namespaces which may call it, with commas between them.
pub const ALLOW_FROM_KEY: &str = "floe_allow_from";
/// In that list, every namespace that is not a stage.
pub const EVERYONE: &str = "*";
/// The key of a group's `meta` that marks a Compose service whose networks are all internal.
pub const INTERNAL_KEY: &str = "floe_internal";
/// Node attribute: the addresses at which other machines may reach the node, with spaces between them.
pub const ADDRESSES_ATTRIBUTE: &str = "unique.network.addresses";
/// Node attribute: present while the node keeps public sources from the ports that jobs have not published.
pub const PRIVATE_PORTS_ATTRIBUTE: &str = "network.private_ports";
/// Node attribute: the node's recent [`Refused`] connections, as a JSON list.
pub const REFUSED_ATTRIBUTE: &str = "unique.network.refused";

string_enum! {
    /// What a namespace is for.
    pub enum NamespaceKind { Open = "open", App = "app", Stage = "stage" }
}

wire! {
    /// The allocations that have the same rights.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct Party {
        "Namespace" namespace: Namespace,
        "Kind" kind: NamespaceKind,
        /// The networks of a Compose service.
        "Networks" networks: Vec<String>,
        /// Whether all of them are internal.
        "Internal" is_internal: bool,
    }

    /// A connection that a node has refused, or would refuse once the upgrade is final.
    #[derive(Eq, PartialOrd, Ord)]
    pub struct Refused {
        /// Empty for a machine outside the cluster.
        "From" from: Namespace,
        /// The destination, after any translation on that node.
        "Address" address: String,
        "Port" port: u16,
    }
}

impl Refused {
    /// The connections that a node reports.
    pub fn on(node: &Node) -> Vec<Self> {
        node.attributes.get(REFUSED_ATTRIBUTE).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }
}

impl Party {
    /// The party of a group's allocations.
    pub fn of(namespace: &Namespace, kind: NamespaceKind, group: &TaskGroup) -> Self {
        let names = group.tasks.iter().filter_map(Compose::of).flat_map(|compose| compose.names);
        let mut networks: Vec<String> = names.filter_map(|name| Some(name.split_once('/')?.0.to_owned())).collect();
        networks.sort();
        networks.dedup();
        let is_internal = !networks.is_empty() && group.meta.contains_key(INTERNAL_KEY);
        Self { namespace: namespace.clone(), kind, networks, is_internal }
    }

    /// Whether a caller that is neither a stage nor internal may be refused.
    pub fn is_guarded(&self) -> bool {
        self.kind != NamespaceKind::Open || !self.networks.is_empty()
    }

    /// Whether its tasks may connect to a port of `callee`. Without a port, to any that listens on the callee's bridge address.
    pub fn may_call(&self, callee: &Party, port: Option<&Port>) -> bool {
        let is_own = self.namespace == callee.namespace;
        let is_compose = |party: &Party| !party.networks.is_empty();
        if is_own && self.networks.iter().any(|network| callee.networks.contains(network)) {
            return true;
        }
        // A stage has production's file, so no key in a file can give it a way out.
        if self.is_internal || (self.kind == NamespaceKind::Stage && !is_own) {
            return false;
        }
        if port.is_some_and(|port| port.admits(&self.namespace)) {
            return true;
        }
        if !is_own && callee.kind != NamespaceKind::Open {
            return false;
        }
        // As under Docker, services without a common network reach only each other's published ports. Other jobs have no networks.
        let is_separated = is_compose(callee) && (is_compose(self) || (callee.is_internal && !is_own));
        !is_separated || port.is_some_and(|port| port.is_offered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `NAMESPACE` or `NAMESPACE/NETWORK,NETWORK`, with `!` at the end if they are internal. The namespace's first letter tells its kind.
    fn party(text: &str) -> Party {
        let (name, networks) = text.trim_end_matches('!').split_once('/').unwrap_or((text, ""));
        let kind = match name.as_bytes().first() {
            Some(b'a') => NamespaceKind::App,
            Some(b's') => NamespaceKind::Stage,
            _ => NamespaceKind::Open,
        };
        let networks = networks.split_terminator(',').map(str::to_owned).collect();
        Party { namespace: name.into(), kind, networks, is_internal: text.ends_with('!') }
    }

    #[test]
    fn who_may_call_whom() {
        let offered = Port { is_offered: true, ..Port::default() };
        let allowing = Port { allow_from: ["a2", "s1"].map(str::to_owned).into(), ..offered.clone() };
        let public = Port { allow_from: vec![EVERYONE.to_owned()], ..offered.clone() };
        // The columns: the bridge address, a mapped port, one that allows a2 and s1, and one that allows all.
        for (caller, callee, expected) in [
            ("o1", "o2", "yyyy"),
            ("a1", "o1", "yyyy"),
            ("a1", "a1", "yyyy"),
            ("s1", "s1", "yyyy"),
            ("o1", "a1", "nnny"),
            ("a2", "a1", "nnyy"),
            ("a1", "s1", "nnny"),
            ("s1", "a1", "nnnn"),
            ("s1", "o1", "nnnn"),
            ("s1", "s2", "nnnn"),
            ("a1/front,back", "a1/back!", "yyyy"),
            ("a1/back!", "a1/front,back", "yyyy"),
            ("a1/front", "a1/back!", "nyyy"),
            ("a1/back!", "a1/front", "nnnn"),
            ("a1/back!", "o1", "nnnn"),
            ("a2/back", "a1/back", "nnyy"),
            ("a1", "a1/back!", "yyyy"),
            ("o1", "o2/front", "yyyy"),
            ("o1", "o2/back!", "nyyy"),
            ("o1/front", "o1/other", "nyyy"),
        ] {
            let ports = [None, Some(&offered), Some(&allowing), Some(&public)];
            let found: String = ports.iter().map(|port| if party(caller).may_call(&party(callee), *port) { 'y' } else { 'n' }).collect();
            assert_eq!(found, expected, "{caller} to {callee}");
        }
    }
}
