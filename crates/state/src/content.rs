//! What of the state a backup holds: the rows that people and the scheduler made.
//!
//! The rest belongs to the cluster itself and not to what it runs: how far it has applied its log, which version of commands it writes, which join
//! tokens were used, its authorities, and its root keys. Some of that a backup holds, too, for a cluster that begins with it. Two states with the same content have the same digest, in whatever cluster they are and however they came to it.

use crate::{
    Digest, State,
    declare::{AnyTable, Backup},
    tables::DECLARATIONS,
};
use std::collections::BTreeMap;

/// How many rows a table has, and how large they are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableSize {
    /// The table.
    pub name: &'static str,
    /// Its rows.
    pub rows: u64,
    /// What they take as MessagePack, in bytes, each written out on its own: jobs that allocations share are counted with each.
    pub bytes: u64,
}

impl State {
    /// The content alone. What belongs to the cluster itself is as in a state that nothing was applied to.
    #[must_use]
    pub fn content(&self) -> State {
        State { derived: self.derived.clone(), ..State::default() }.with_tables_of(self, &[Backup::Content])
    }

    /// What goes into a backup: everything but join tokens, who began the cluster, and the pieces of another backup.
    pub(crate) fn for_backup(&self) -> State {
        State { staging: None, ..self.clone() }.with_tables_of(&State::default(), &[Backup::Excluded])
    }

    /// The highest index that any row was changed at.
    pub(crate) fn newest_row(&self) -> u64 {
        let jobs = self.jobs.values().chain(self.job_versions.values()).map(|j| j.modify_index);
        let nodes = self.nodes.values().map(|n| n.modify_index);
        let allocs = self.allocs.values().map(|a| a.modify_index.max(a.alloc_modify_index));
        let evals = self.evals.values().map(|e| e.modify_index);
        let deployments = self.deployments.values().map(|d| d.modify_index);
        let services = self.services.values().map(|s| s.modify_index);
        let variables = self.variables.values().map(|v| v.modify_index);
        let keys = self.root_keys.values().map(|k| k.modify_index);
        let declared = DECLARATIONS.iter().map(|table| (table.newest)(self));
        let of_jobs = jobs.chain(allocs).chain(evals).chain(deployments).chain(services);
        of_jobs.chain(nodes).chain(variables).chain(keys).chain(declared).max().unwrap_or(0)
    }

    /// The digest of the content: of all tables that have rows, by their names, so that a table that a later version adds changes nothing as
    /// long as it is empty.
    pub fn content_digest(&self) -> Digest {
        let tables: Vec<_> =
            self.content_tables().filter(|(_, rows)| rows.count() > 0).map(|(name, rows)| (name, rows.checksum())).collect();
        Digest::of(&tables)
    }

    /// Whether nothing would be lost if the content were replaced: no jobs, no allocations, no deployments, no variables, no volumes. Nodes come
    /// back by themselves.
    pub fn is_empty(&self) -> bool {
        [self.jobs.len(), self.allocs.len(), self.deployments.len(), self.variables.len(), self.host_volumes.len(), self.csi_volumes.len()]
            == [0; 6]
    }

    /// The rows of each table by its name.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        self.content_tables().map(|(name, rows)| (name.to_owned(), rows.count() as u64)).collect()
    }

    /// The rows of each table with their sizes.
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
    fn every_table_is_content_but_what_belongs_to_the_cluster() {
        let state = State::default();
        let content = state.counts();
        let rest: Vec<&str> = state.table_digests().into_iter().map(|(name, _)| name).filter(|name| !content.contains_key(*name)).collect();
        let kept =
            ["join_tokens", "refused_agents", "refused_clients", "founding", "authorities", "requests", "root_keys", "sealed_authorities"];
        assert_eq!(rest, kept);
    }
}
