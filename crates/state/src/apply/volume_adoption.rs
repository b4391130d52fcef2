//! Reassigns dynamic host volumes when their machine rejoins under a new node ID.
//!
//! A volume is reassigned only after an operator has revoked or removed its old node. A node that is merely down keeps its volumes: the new
//! node could be a clone with stale data.

use super::writer::Writer;
use crate::versions;
use floe_model::{HostVolume, NodeId};

impl Writer<'_> {
    /// Reassigns to this node the volumes that it reports and that still belong to a revoked node.
    pub(super) fn adopt_volumes(&mut self, id: &NodeId) {
        if self.state.cluster_version() < versions::VOLUME_ADOPTION || self.state.is_agent_revoked(id.as_str()) {
            return;
        }
        let Some(node) = self.state.node(id).cloned() else { return };
        for (name, offered) in &node.host_volumes {
            let Some(volume) = self.state.host_volume(&offered.id.as_str().into()).cloned() else { continue };
            let is_abandoned = volume.name == *name && self.state.is_agent_revoked(volume.node_id.as_str());
            if is_abandoned && !self.state.host_volumes().any(|other| other.node_id == *id && other.name == *name) {
                let (node_id, node_pool, host_path) = (id.clone(), node.node_pool.clone(), offered.path.clone());
                self.put_host_volume(HostVolume { node_id, node_pool, host_path, ..(*volume).clone() });
            }
        }
        self.refresh_claims(id);
    }

    /// Runs volume adoption for all affected nodes. Called after a revocation, since the machine may have rejoined already, and when the
    /// cluster version reaches [`crate::volume_claims::DATA_CLAIMS`].
    pub(super) fn reassign_volumes(&mut self) {
        let nodes = self.state.nodes().filter(|node| self.supports_data_claims() || !node.host_volumes.is_empty());
        let nodes: Vec<NodeId> = nodes.map(|node| node.id.clone()).collect();
        nodes.iter().for_each(|id| self.adopt_volumes(id));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::{Command, Entry, Outcome, Stamp, State, host_volumes::HostVolumeChange};
    use floe_model::{HostVolume, Node, node::HostVolumeInfo};

    fn run(state: &mut State, command: Command) {
        let outcome = state.apply(state.log_index() + 1, &Entry { stamp: Stamp::default(), command }).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    #[test]
    fn a_volume_moves_only_from_a_revoked_node_and_only_from_version_13() {
        for (version, revokes_first, owner) in [(12, true, "old"), (12, false, "old"), (13, true, "new"), (13, false, "new")] {
            let mut state = State::default();
            run(&mut state, Command::SetClusterVersion { version });
            run(&mut state, Command::RegisterNode { node: Box::new(Node { id: "old".into(), ..Node::default() }) });
            let volume = HostVolume { name: "data".to_owned(), node_id: "old".into(), ..HostVolume::default() };
            run(&mut state, Command::HostVolume(Box::new(HostVolumeChange::Begin(Box::new(volume)))));
            let offered = HostVolumeInfo { id: state.host_volumes().next().unwrap().id.to_string(), ..HostVolumeInfo::default() };
            let node = Node { id: "new".into(), host_volumes: [("data".to_owned(), offered)].into(), ..Node::default() };
            let mut steps = [Command::RegisterNode { node: Box::new(node) }, Command::RefuseClient { id: "old".to_owned() }];
            if revokes_first {
                steps.reverse();
            }
            for (step, expected) in steps.into_iter().zip(["old", owner]) {
                run(&mut state, step);
                assert_eq!(state.host_volumes().next().unwrap().node_id.as_str(), expected);
            }
        }
    }
}
