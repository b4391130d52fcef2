//! Which data each volume holds, according to its node.

use crate::versions;
use crate::{State, volume_operations::DataRefusal};
use floe_model::{
    Node, NodeId, NodeStatus,
    data_volume::DataVolume,
    host_volume::VolumeClaim,
    volume_mark::{MAX_HISTORY, REPORTED_ATTRIBUTE, VolumeMark},
    volume_operation::{HoldReason, VolumeKey, VolumeRef},
};
use std::sync::Arc;

/// Whether two volumes have one name on nodes of one name, as before and after a node's reset.
pub(crate) fn is_namesake(one: &VolumeRef, other: &VolumeRef) -> bool {
    one.node_name == other.node_name && one.name == other.name && one.key().named_in == other.key().named_in
}

impl State {
    /// All marks, by node.
    pub fn volume_marks(&self) -> impl Iterator<Item = &Arc<VolumeMark>> {
        self.volume_marks.values()
    }

    /// What is known about a volume's data.
    pub fn volume_mark(&self, key: &VolumeKey) -> Option<&Arc<VolumeMark>> {
        self.volume_marks.get(key)
    }

    /// The ID of the data that a volume should hold.
    pub fn data_id(&self, key: &VolumeKey) -> Option<&str> {
        // A CSI volume that was created again under its ID is another one at its provider.
        if let Some(key) = key.csi() {
            return self.csi_volume(&key).map(|volume| volume.external_id.as_str());
        }
        self.volume_mark(key)?.expected().map(|mark| mark.id.as_str())
    }

    /// Whether the live copy of a volume's data is elsewhere.
    pub fn is_superseded(&self, key: &VolumeKey) -> bool {
        self.volume_hold(key).is_some_and(|hold| hold.reason == HoldReason::Moved)
    }

    /// The ready node that has the name of an unreachable one, and so is probably its machine after a reset or reinstallation.
    pub fn rejoined_as(&self, id: &NodeId, name: &str) -> Option<&Arc<Node>> {
        let is_away = self.node(id).is_none_or(|node| node.status.is_unreachable());
        self.nodes().find(|node| is_away && node.name == name && node.status == NodeStatus::Ready)
    }

    /// `volume` under the node ID to which its records have passed.
    fn after_resets(&self, volume: &VolumeRef) -> VolumeRef {
        if !self.is_agent_revoked(volume.node_id.as_str()) || self.volume_mark(&volume.key()).is_some() {
            return volume.clone();
        }
        let marked = self.volume_marks().map(|row| row.record.volume.clone());
        let held = self.volume_holds().map(|hold| hold.volume.clone());
        let mut known = self.volume_claims().map(|claim| self.claimed_volume(claim)).chain(held).chain(marked);
        let heir = known.find(|other| is_namesake(other, volume) && other.id == volume.id);
        VolumeRef { node_id: heir.map_or_else(|| volume.node_id.clone(), |heir| heir.node_id), ..volume.clone() }
    }

    /// The live copy that has replaced a stale one, perhaps through several moves.
    pub fn live_successor(&self, key: &VolumeKey) -> Option<VolumeRef> {
        let next = |key: &VolumeKey| Some(self.after_resets(self.volume_hold(key)?.moved_to.as_ref()?));
        let last = std::iter::successors(next(key), |volume| next(&volume.key())).take(MAX_HISTORY).last()?;
        // The holds end at a copy that has been deleted.
        let mut live = self.volume_marks().map(|row| &row.record).filter(|record| !self.is_superseded(&record.volume.key()));
        let later = live.find(|record| record.predecessors.iter().any(|old| self.after_resets(&old.volume).key() == last.key()));
        let later = later.filter(|_| self.volume_mark(&last.key()).is_none()).map(|record| record.volume.clone());
        later.or(Some(last)).filter(|volume| volume.key() != *key)
    }

    /// `volume` and, if it is a stale copy, the stale copies on its node of the other volumes that the same allocations claim.
    ///
    /// # Errors
    /// If the node lacks one that a job needs, which could then run nowhere.
    pub fn accepted_together(&self, volume: &VolumeRef) -> Result<Vec<VolumeRef>, DataRefusal> {
        let (mut all, mut pending) = (vec![volume.clone()], Vec::from_iter(self.live_successor(&volume.key())));
        while let Some(live) = pending.pop() {
            let claims = self.claims_on(&live.key());
            let is_beside =
                |other: &&Arc<VolumeClaim>| claims.iter().any(|c| c.alloc_name == other.alloc_name && c.job_key() == other.job_key());
            for claim in self.volume_claims().filter(is_beside) {
                let other = self.claimed_volume(claim);
                let key = VolumeKey { node: volume.node_id.clone(), ..other.key() };
                if other.node_id != live.node_id || key == other.key() || all.iter().any(|known| known.key() == key) {
                    continue;
                }
                if let Some(hold) = self.volume_hold(&key).filter(|_| self.live_successor(&key).is_some_and(|v| v.key() == other.key())) {
                    all.push(hold.volume.clone());
                    pending.push(other);
                } else if self.is_relied_on(claim) {
                    return Err(DataRefusal::Invalid(format!(
                        "nothing was accepted: the job also needs {other}, of which node {} has no old copy; move or restore the volumes together",
                        volume.node_name
                    )));
                }
            }
        }
        Ok(all)
    }

    /// Whether a claim is in force, and its group still writes the volume.
    fn is_relied_on(&self, claim: &VolumeClaim) -> bool {
        let group = self.job(&claim.job_key()).and_then(|job| job.group(&claim.task_group)).filter(|_| !claim.released);
        group.is_some_and(|group| DataVolume::of_group(group, &claim.alloc_name).iter().any(|volume| volume.matches(claim)))
    }

    /// Whether a node marks volumes, and has not reported them since the servers were upgraded or restored.
    pub fn lacks_report_of(&self, node: &Node) -> bool {
        self.cluster_version() >= versions::MARKS_SINCE
            && node.attributes.get(REPORTED_ATTRIBUTE).is_some_and(|index| index.parse() != Ok(self.restored().index))
    }

    /// A ready node that may have data which the restored snapshot does not know.
    pub fn unreported_node(&self) -> Option<&Arc<Node>> {
        if self.restored().index == 0 {
            return None;
        }
        self.nodes().find(|node| node.status == NodeStatus::Ready && self.lacks_report_of(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Entry, Stamp};
    use floe_model::volume_mark::DataRecord;

    #[test]
    fn marks_are_stored_only_from_version_15() {
        let attributes = [(REPORTED_ATTRIBUTE.to_owned(), String::new())].into();
        let node = Box::new(Node { id: "n".into(), attributes, volume_records: vec![DataRecord::default()], ..Node::default() });
        let mut state = State::default();
        let mut run = |command| {
            state.apply(state.log_index() + 1, &Entry { stamp: Stamp::default(), command });
            assert!(state.nodes().all(|node| node.volume_records.is_empty()));
            (state.volume_marks().count(), state.nodes().any(|node| state.lacks_report_of(node)))
        };
        run(Command::SetClusterVersion { version: versions::MARKS_SINCE - 1 });
        assert_eq!(run(Command::RegisterNode { node: node.clone() }), (0, false));
        assert_eq!(run(Command::SetClusterVersion { version: versions::MARKS_SINCE }), (0, true));
        assert_eq!(run(Command::RegisterNode { node }), (1, false));
    }
}
