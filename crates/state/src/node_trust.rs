//! Whether clients may choose their own name and declare themselves ingress nodes, as they could up to cluster version 13.

use crate::State;
use crate::versions;
use floe_model::Timestamp;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Marks a cluster that was upgraded from an older version, or restored from the snapshot of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LegacyNodeTrust {
    /// When it was upgraded or restored.
    since: Timestamp,
}

impl State {
    /// Whether the cluster was created before servers controlled node names and ingress nodes. The operator of such a cluster opts in to
    /// that control with `server.ingress_nodes`.
    pub fn trusts_nodes_by_default(&self) -> bool {
        self.legacy_node_trust.is_some() || (1..versions::SERVER_CONTROLLED_NODES).contains(&self.cluster_version)
    }

    /// Keeps trusting nodes if the state was upgraded or restored from the older cluster version `before`. For a new cluster, `before` is
    /// 0.
    pub(crate) fn keep_trusting_nodes_after_upgrade(&mut self, before: u32, now: Timestamp) {
        if (1..versions::SERVER_CONTROLLED_NODES).contains(&before) && self.cluster_version >= versions::SERVER_CONTROLLED_NODES {
            self.legacy_node_trust = Some(Arc::new(LegacyNodeTrust { since: now }));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{Command, Entry, Stamp};

    fn upgraded_through(versions: &[u32]) -> State {
        let mut state = State::default();
        for version in versions {
            state.apply(state.index() + 1, &Entry { stamp: Stamp::default(), command: Command::SetClusterVersion { version: *version } });
        }
        State::decode(&state.encode()).unwrap()
    }

    #[test]
    fn only_a_cluster_from_before_version_14_trusts_its_nodes() {
        let old = upgraded_through(&[12, 13]);
        assert!(old.trusts_nodes_by_default() && old.legacy_node_trust.is_none(), "older servers must compute the same state");
        assert!(upgraded_through(&[13, 14]).trusts_nodes_by_default() && upgraded_through(&[12, 14, 14]).trusts_nodes_by_default());
        assert!(!upgraded_through(&[14]).trusts_nodes_by_default() && !upgraded_through(&[14, 14]).trusts_nodes_by_default());
    }
}
