//! The clusters whose snapshots in the backup repository count as this cluster's own: itself, and those that it has recovered from.

use crate::State;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// Part of the state, and so of its snapshots, because a cluster's ID changes with every kind of recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RepositoryWriters {
    /// Raft cluster IDs.
    clusters: BTreeSet<String>,
}

impl State {
    /// Whether the cluster with this ID is this one or a predecessor, as far as the backup repository is concerned.
    pub fn is_repository_writer(&self, cluster: &str) -> bool {
        self.repository_writers.as_ref().is_some_and(|writers| writers.clusters.contains(cluster))
    }

    /// The IDs of those clusters.
    pub fn repository_writers(&self) -> impl Iterator<Item = &String> {
        self.repository_writers.iter().flat_map(|writers| &writers.clusters)
    }

    pub(crate) fn add_repository_writers(&mut self, clusters: &[String]) {
        Arc::make_mut(self.repository_writers.get_or_insert_default()).clusters.extend(clusters.iter().cloned());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::{
        Command, Entry, Stamp, State,
        archive::{self, Origin},
        command::CLUSTER_VERSION,
        volume_operations::DataChange,
    };

    #[test]
    fn repository_writers_are_in_snapshots() {
        let add = |cluster: &str| Command::VolumeData(Box::new(DataChange::AddWriters(vec![cluster.to_owned()])));
        let mut state = State::default().with(|state| state.cluster_version = CLUSTER_VERSION);
        for (index, cluster) in [(1, "a"), (2, "b")] {
            state.apply(index, &Entry { stamp: Stamp::default(), command: add(cluster) });
        }
        let saved = archive::decode(&archive::encode(&state, Origin::default()).unwrap()).unwrap().state;
        assert_eq!(["a", "b", "c"].map(|cluster| saved.is_repository_writer(cluster)), [true, true, false]);
    }
}
