//! The state's content: the rows created by users and the scheduler, which a restore replaces.
//!
//! The rest describes the cluster itself rather than its workload: the applied index, the cluster version, join tokens, CAs and root keys.
//! A backup includes some of that too, for bootstrapping a new cluster from it. States with the same content have the same content digest,
//! regardless of their cluster or history.

use crate::{
    Digest, State,
    declare::{AnyTable, Backup},
    tables::DECLARATIONS,
};
use std::collections::BTreeMap;

/// A table's row count and size.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableSize {
    /// The table name.
    pub name: &'static str,
    /// The number of rows.
    pub rows: u64,
    /// The size in bytes with each row encoded separately as MessagePack, so a shared job counts once per allocation.
    pub bytes: u64,
}

impl State {
    /// A copy with only the content. All cluster-specific fields have their default values.
    #[must_use]
    pub fn content(&self) -> State {
        State::default().with(|state| state.derived = self.derived.clone()).with_tables_of(self, &[Backup::Content])
    }

    /// The state to back up: everything except the tables declared as [`Backup::Excluded`], such as join tokens, and staged restore chunks.
    pub(crate) fn for_backup(&self) -> State {
        self.clone().with(|state| state.staging = None).with_tables_of(&State::default(), &[Backup::Excluded])
    }

    /// The highest modify index of any row.
    pub(crate) fn max_modify_index(&self) -> u64 {
        let jobs = self.jobs.values().chain(self.job_versions.values()).map(|j| j.modify_index);
        let nodes = self.nodes.values().map(|n| n.modify_index);
        let allocs = self.allocs.values().map(|a| a.modify_index.max(a.alloc_modify_index));
        let evals = self.evals.values().map(|e| e.modify_index);
        let deployments = self.deployments.values().map(|d| d.modify_index);
        let services = self.services.values().map(|s| s.modify_index);
        let variables = self.variables.values().map(|v| v.modify_index);
        let keys = self.root_keys.values().map(|k| k.modify_index);
        let declared = DECLARATIONS.iter().map(|table| (table.newest)(self));
        let workload = jobs.chain(allocs).chain(evals).chain(deployments).chain(services);
        workload.chain(nodes).chain(variables).chain(keys).chain(declared).max().unwrap_or(0)
    }

    /// The content digest. It covers the non-empty tables by name, so a table added in a later version has no effect while it is empty.
    pub fn content_digest(&self) -> Digest {
        let tables: Vec<_> =
            self.content_tables().filter(|(_, rows)| rows.count() > 0).map(|(name, rows)| (name, rows.checksum())).collect();
        Digest::of(&tables)
    }

    /// Whether replacing the content would lose nothing: there are no jobs, allocations, deployments, variables or volumes. Nodes do not
    /// count, because they register again.
    pub fn is_empty(&self) -> bool {
        [self.jobs.len(), self.allocs.len(), self.deployments.len(), self.variables.len(), self.host_volumes.len(), self.csi_volumes.len()]
            == [0; 6]
    }

    /// The row count of each content table, by name.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.content_tables().map(|(name, rows)| (name.to_owned(), rows.count() as u64)).collect()
    }

    /// The row count and size of each content table.
    pub fn sizes(&self) -> Vec<TableSize> {
        self.content_tables().map(|(name, rows)| TableSize { name, rows: rows.count() as u64, bytes: rows.bytes() }).collect()
    }

    fn content_tables(&self) -> impl Iterator<Item = (&'static str, &dyn AnyTable)> {
        self.listed_tables().filter(|(table, _)| table.backup == Backup::Content).map(|(table, rows)| (table.name, rows))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_cluster_tables_are_excluded_from_content() {
        let state = State::default();
        let content = state.counts();
        let rest: Vec<&str> = state.table_digests().into_iter().map(|(name, _)| name).filter(|name| !content.contains_key(*name)).collect();
        let kept =
            ["join_tokens", "refused_agents", "refused_clients", "founding", "authorities", "requests", "root_keys", "sealed_authorities"];
        assert_eq!(rest, kept);
    }
}
