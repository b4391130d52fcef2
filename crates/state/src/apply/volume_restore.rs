//! Keeps volumes where they are when a snapshot of the cluster is restored.
//!
//! A snapshot rolls back jobs and claims, but not disks. One from before a move would start the job on the stale copy, so the running
//! cluster's holds, statuses and moves take precedence over the snapshot's. Its operations go on, and the snapshot has none.

use super::writer::Writer;
use crate::{State, host_volumes::ClaimKey};
use floe_model::{
    HostVolume,
    host_volume::VolumeClaim,
    volume_operation::{HoldReason, VolumeBackupStatus, VolumeHold, VolumeRef},
};

/// The maximum number of moves to follow from a stale copy to the live one.
const MAX_MOVES: usize = 64;

impl Writer<'_> {
    /// Merges what `before`, the state before the restore, knew about volumes into the restored state.
    pub(super) fn keep_volume_locations(&mut self, before: &State) {
        // A volume that has no hold now, and whose status changed after the snapshot's hold, has been in use since.
        let has_ended = |hold: &VolumeHold| {
            hold.reason == HoldReason::Operation
                || before.volume_status(&hold.volume.key()).is_some_and(|status| status.modify_index > hold.modify_index)
        };
        let ended: Vec<_> = self.state.volume_holds().filter(|hold| has_ended(hold)).map(|hold| hold.volume.key()).collect();
        ended.iter().for_each(|key| drop(self.remove::<VolumeHold>(key)));
        before.volume_statuses().for_each(|status| self.put(VolumeBackupStatus::clone(status)));
        before.volume_holds().for_each(|hold| self.enforce_hold(VolumeHold::clone(hold)));

        let claims = self.state.volume_claims().filter_map(|claim| {
            let old = self.state.claimed_volume(claim);
            Some((claim.clone(), self.live_copy(before, claim).filter(|live| (live.key(), &live.id) != (old.key(), &old.id))?, old))
        });
        for (claim, live, old) in claims.collect::<Vec<_>>() {
            self.retarget_claim(&claim, &live);
            self.stop_users(&old.key(), &format!("{old} was replaced after the snapshot by {live}"));
        }

        let successors = before.volume_statuses().filter(|status| status.took_over).map(|status| &status.volume);
        let targets = before.running_data_operations().filter_map(|operation| operation.target.as_ref());
        successors.chain(targets).filter_map(|volume| before.host_volume(&volume.id)).for_each(|row| self.keep_dynamic_volume(row));
    }

    /// Where a move or restore has put the data of a restored claim.
    fn live_copy(&self, before: &State, claim: &VolumeClaim) -> Option<VolumeRef> {
        let current = before.volume_claims.get(&ClaimKey::of(claim)).map(|claim| before.claimed_volume(claim));
        let moved_to = |volume: &VolumeRef| self.state.volume_hold(&volume.key())?.moved_to.clone();
        current
            .filter(|volume| before.volume_status(&volume.key()).is_some_and(|status| status.took_over))
            .or_else(|| std::iter::successors(moved_to(&self.state.claimed_volume(claim)), moved_to).take(MAX_MOVES).last())
    }

    /// Keeps the row of a dynamic volume that was created after the snapshot. It replaces an earlier volume of that name on its node.
    pub(super) fn keep_dynamic_volume(&mut self, row: &HostVolume) {
        // The volume can be used again once its namespace has been created again.
        if self.state.host_volume(&row.id).is_some() || (self.state.namespace(&row.namespace).is_none() && !self.supports_marks()) {
            return;
        }
        let earlier = self.state.host_volumes().find(|other| other.node_id == row.node_id && other.name == row.name);
        if let Some(id) = earlier.map(|other| other.id.clone()) {
            self.remove::<HostVolume>(&id);
        }
        self.put_host_volume(row.clone());
    }
}
