//! What every node must know of the cluster to filter its tasks' connections, and the updates that carry it.

use super::{NamespaceKind, Party, Port};
use crate::{AllocId, Namespace, NodeId};
use std::{collections::BTreeMap, sync::Arc};

/// How many rows of a table one update has at most.
const MAX_ROWS: usize = 500;

wire! {
    /// A live allocation that not everyone may call.
    pub struct Callee {
        "Node" node: NodeId,
        "Party" party: Party,
        "Ports" ports: Vec<Port>,
    }

    /// A node or a server.
    pub struct Machine {
        "Addresses" addresses: Vec<String>,
        /// Empty unless it is an ingress node.
        "IngressPorts" ingress_ports: Vec<u16>,
    }

    /// The rows of a [`Policy`] that have changed. A row without a value is deleted.
    pub struct PolicyUpdate {
        /// Whether it applies to an empty policy.
        "Reset" reset: bool,
        "Enforced" is_enforced: bool,
        "Namespaces" namespaces: Vec<(Namespace, Option<NamespaceKind>)>,
        /// The whole list, if it has changed.
        "Filled" filled: Option<Vec<Namespace>>,
        "Callees" callees: Vec<(AllocId, Option<Callee>)>,
        "Machines" machines: Vec<(NodeId, Option<Machine>)>,
    }
}

type SharedRows<K, V> = Arc<BTreeMap<K, Arc<V>>>;

/// Clones share their rows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy {
    /// Whether nodes refuse connections, or only report them.
    pub is_enforced: bool,
    /// All namespaces, so that a node can tell an open one from one that it has not heard of.
    pub namespaces: SharedRows<Namespace, NamespaceKind>,
    /// The stages that have production's data.
    pub filled: Arc<Vec<Namespace>>,
    /// The allocations that are [guarded](Party::is_guarded).
    pub callees: SharedRows<AllocId, Callee>,
    /// The machines whose addresses a filter needs.
    pub machines: SharedRows<NodeId, Machine>,
}

impl Policy {
    /// `None` for an unknown namespace.
    pub fn kind_of(&self, namespace: &Namespace) -> Option<NamespaceKind> {
        self.namespaces.get(namespace).map(|kind| **kind)
    }

    /// Whether the namespace is a stage, and is kept from the others already.
    pub fn confines(&self, namespace: &Namespace) -> bool {
        self.is_enforced && self.kind_of(namespace) == Some(NamespaceKind::Stage)
    }

    /// The updates that turn `old` into this policy. Without `old`, they replace any policy.
    pub fn updates_since(&self, old: Option<&Self>) -> Vec<PolicyUpdate> {
        let (empty, mut updates) = (Self::default(), Vec::new());
        let base = old.unwrap_or(&empty);
        let mut namespaces = changes(&base.namespaces, &self.namespaces).into_iter();
        let mut callees = changes(&base.callees, &self.callees).into_iter();
        let mut machines = changes(&base.machines, &self.machines).into_iter();
        let mut filled = (base.filled != self.filled).then(|| self.filled.to_vec());
        let is_changed = filled.is_some() || old.is_none_or(|old| old.is_enforced != self.is_enforced);
        while namespaces.len() + callees.len() + machines.len() > 0 || (is_changed && updates.is_empty()) {
            updates.push(PolicyUpdate {
                reset: old.is_none() && updates.is_empty(),
                is_enforced: self.is_enforced,
                namespaces: namespaces.by_ref().take(MAX_ROWS).collect(),
                filled: filled.take(),
                callees: callees.by_ref().take(MAX_ROWS).collect(),
                machines: machines.by_ref().take(MAX_ROWS).collect(),
            });
        }
        updates
    }

    /// Applies one update.
    pub fn apply(&mut self, update: PolicyUpdate) {
        if update.reset {
            *self = Self::default();
        }
        self.is_enforced = update.is_enforced;
        if let Some(filled) = update.filled {
            self.filled = Arc::new(filled);
        }
        change(&mut self.namespaces, update.namespaces);
        change(&mut self.callees, update.callees);
        change(&mut self.machines, update.machines);
    }
}

fn changes<K: Ord + Clone, V: Clone + PartialEq>(old: &SharedRows<K, V>, new: &SharedRows<K, V>) -> Vec<(K, Option<V>)> {
    if Arc::ptr_eq(old, new) {
        return Vec::new();
    }
    let written = new.iter().filter(|(key, row)| old.get(key).is_none_or(|before| !Arc::ptr_eq(before, row) && before != *row));
    let deleted = old.keys().filter(|key| !new.contains_key(key)).map(|key| (key.clone(), None));
    written.map(|(key, row)| (key.clone(), Some(V::clone(row)))).chain(deleted).collect()
}

fn change<K: Ord + Clone, V>(rows: &mut SharedRows<K, V>, changes: Vec<(K, Option<V>)>) {
    for (key, row) in changes {
        match row {
            Some(row) => Arc::make_mut(rows).insert(key, Arc::new(row)),
            None => Arc::make_mut(rows).remove(&key),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(names: std::ops::Range<usize>, kind: NamespaceKind, is_enforced: bool) -> Policy {
        let namespaces = Arc::new(names.map(|number| (Namespace::new(number.to_string()), Arc::new(kind))).collect());
        Policy { is_enforced, namespaces, ..Policy::default() }
    }

    #[test]
    fn updates_lead_from_any_policy_to_any_other() {
        let all = [
            Policy::default(),
            policy(0..0, NamespaceKind::Open, true),
            policy(0..3, NamespaceKind::Open, true),
            Policy { filled: Arc::new(vec!["1".into()]), ..policy(0..3, NamespaceKind::Open, true) },
            policy(2..2 * MAX_ROWS + 9, NamespaceKind::Stage, false),
        ];
        for (old, new) in all.iter().flat_map(|old| all.iter().map(move |new| (old, new))) {
            for known in [Some(old), None] {
                let (mut copy, updates) = (old.clone(), new.updates_since(known));
                assert_eq!(updates.is_empty(), known == Some(new));
                updates.into_iter().for_each(|update| copy.apply(update));
                assert_eq!(copy, *new);
            }
        }
    }
}
