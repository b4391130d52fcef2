//! Finds the volumes whose nodes are gone, and the backup to restore each from.

use floe_api::recovery::LostVolume;
use floe_model::volume_operation::{HoldReason, VolumeKey, VolumeRef};
use floe_restic::{BackupState, VolumeBackup};
use floe_state::State;
use std::collections::{BTreeMap, BTreeSet};

/// The volumes that have a claim or a backup, and whose node is gone. Left out are stale copies, volumes whose claims were all deleted,
/// and those that the node's successor already has.
pub(super) fn lost(state: &State, backups: &[VolumeBackup]) -> Vec<LostVolume> {
    let claims =
        |released: bool| state.volume_claims().filter(move |claim| claim.released == released).map(|claim| state.claimed_volume(claim));
    let given_up: BTreeSet<VolumeKey> = claims(true).map(|volume| volume.key()).collect();
    let backed_up = state.volume_statuses().filter(|status| status.last_backup.is_some() || status.took_over);
    let unclaimed = backed_up.map(|status| status.volume.clone()).filter(|volume| !given_up.contains(&volume.key()));
    let is_stale = |volume: &VolumeRef| state.volume_hold(&volume.key()).is_some_and(|hold| hold.reason == HoldReason::Moved);
    let (gone, present): (Vec<_>, Vec<_>) =
        unclaimed.chain(claims(false)).filter(|volume| !is_stale(volume)).partition(|volume| state.node(&volume.node_id).is_none());
    // By node name, which a new machine inherits. Of two entries, the later one is the claim.
    let place = |volume: &VolumeRef| (volume.node_name.clone(), volume.key().named_in, volume.name.clone());
    let mut volumes = BTreeMap::<_, LostVolume>::new();
    for lost in gone.into_iter().map(|volume| describe(state, volume, backups)) {
        // Several namespaces may claim a static volume, and only one of them back it up.
        let is_better = |other: &LostVolume| other.volume.key() == lost.volume.key() && other.snapshot_time > lost.snapshot_time;
        if !volumes.get(&place(&lost.volume)).is_some_and(is_better) {
            volumes.insert(place(&lost.volume), lost);
        }
    }
    present.iter().for_each(|volume| drop(volumes.remove(&place(volume))));
    volumes.into_values().collect()
}

fn describe(state: &State, volume: VolumeRef, backups: &[VolumeBackup]) -> LostVolume {
    // After a move, the last backup is one that the previous node made.
    let recorded = state.volume_status(&volume.key()).and_then(|status| status.last_backup.as_ref()).map(|last| last.snapshot_id.as_str());
    let is_of_volume = |backup: &&VolumeBackup| {
        let labels = &backup.labels;
        let is_same = labels.namespace == volume.namespace.as_str() && labels.is_named == volume.is_named() && labels.name == volume.name;
        // restic 0.14 reports short IDs.
        let is_recorded = recorded.is_some_and(|id| backup.id.starts_with(id));
        backup.state == BackupState::Complete && is_same && (labels.node_name == volume.node_name || is_recorded)
    };
    let newest = backups.iter().filter(is_of_volume).max_by_key(|backup| backup.time);
    let target = state.nodes().find(|node| node.name == volume.node_name && !node.status.is_unreachable());
    let running = target.and_then(|node| state.operation_on(&VolumeKey { node: node.id.clone(), ..volume.key() }));
    LostVolume {
        snapshot_id: newest.map(|backup| backup.id.clone()).unwrap_or_default(),
        snapshot_time: newest.map(|backup| backup.time).unwrap_or_default(),
        target_node_id: target.map(|node| node.id.clone()).unwrap_or_default(),
        operation_id: running.map(|operation| operation.id.clone()).unwrap_or_default(),
        volume,
    }
}
