//! Finds the volumes whose nodes are gone, and the backup to restore each from.

use floe_api::recovery::LostVolume;
use floe_model::{
    ids::short,
    volume_operation::{HoldReason, VolumeKey, VolumeRef},
};
use floe_restic::{BackupState, SavedVolume};
use floe_state::State;
use std::collections::{BTreeMap, BTreeSet};

/// The volumes that have a claim or a backup, and whose node is gone. Left out are stale copies, volumes whose claims the user has
/// deleted, and those that the node's successor already has.
pub(super) fn lost(state: &State, backups: &[SavedVolume]) -> Vec<LostVolume> {
    let claimed = state.volume_claims().filter(|claim| !claim.released).map(|claim| state.claimed_volume(claim));
    // Purging a job releases its claims too, but leaves the data for its next run.
    let deleted = state.volume_claims().filter(|claim| claim.released && state.job(&claim.job_key()).is_some());
    let given_up: BTreeSet<VolumeKey> = deleted.map(|claim| state.claimed_volume(claim).key()).collect();
    let backed_up = state.volume_statuses().filter(|status| status.last_backup.is_some() || status.took_over);
    // A CSI volume outlives the machines, and is newer than its backups.
    let backed_up = backed_up.filter(|status| !status.volume.is_csi());
    let unclaimed = backed_up.map(|status| status.volume.clone()).filter(|volume| !given_up.contains(&volume.key()));
    let is_stale = |volume: &VolumeRef| state.volume_hold(&volume.key()).is_some_and(|hold| hold.reason == HoldReason::Moved);
    let (gone, present): (Vec<_>, Vec<_>) = unclaimed
        .chain(claimed)
        .filter(|volume| !is_stale(volume) && !state.is_secondary_copy(volume))
        .partition(|volume| state.node(&volume.node_id).is_none());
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
    volumes.into_values().filter(|lost| !is_former_standby(state, lost, backups)).collect()
}

/// Whether the volume is a copy of a replicated database that an upgrade has replaced. Each copy records the dump of the last primary, whose
/// own volume is restored.
fn is_former_standby(state: &State, lost: &LostVolume, backups: &[SavedVolume]) -> bool {
    let key = lost.volume.key();
    let maker = backups
        .iter()
        .find(|backup| backup.id == lost.snapshot_id)
        .map(|backup| VolumeKey { node: backup.labels.node_id.as_str().into(), ..key.clone() });
    let has_stayed = |maker: VolumeKey| maker != key && state.volume_status(&maker).is_some() && state.volume_hold(&maker).is_none();
    maker.is_some_and(has_stayed)
        && state.database_on(&lost.volume).is_none()
        && !state.volume_status(&key).is_some_and(|status| status.took_over)
}

fn describe(state: &State, volume: VolumeRef, backups: &[SavedVolume]) -> LostVolume {
    // After a move, the last backup is one that the previous node made.
    let recorded = state.volume_status(&volume.key()).and_then(|status| status.last_backup.as_ref()).map(|last| last.snapshot_id.as_str());
    let is_replicated = !state.database_copies(&volume).is_empty();
    let is_of_volume = |backup: &&SavedVolume| {
        // restic 0.14 reports short IDs.
        let is_recorded = recorded.is_some_and(|id| backup.id.starts_with(id));
        backup.state == BackupState::Complete
            && has_name_of(backup, &volume)
            && (backup.labels.node_name == volume.node_name || is_recorded || is_replicated)
    };
    let newest = backups.iter().filter(is_of_volume).max_by_key(|backup| backup.time);
    let target = state.nodes().find(|node| node.name == volume.node_name && !node.status.is_unreachable());
    let running = target.and_then(|node| state.operation_on(&VolumeKey { node: node.id.clone(), ..volume.key() }));
    LostVolume {
        snapshot_id: newest.map(|backup| backup.id.clone()).unwrap_or_default(),
        snapshot_time: newest.map(|backup| backup.time).unwrap_or_default(),
        target_node_id: target.map(|node| node.id.clone()).unwrap_or_default(),
        has_archive: state.has_archive(&volume),
        operation_id: running.map(|operation| operation.id.clone()).unwrap_or_default(),
        volume,
    }
}

fn has_name_of(backup: &SavedVolume, volume: &VolumeRef) -> bool {
    backup.labels.has_name_of(volume)
}

/// A warning for each volume whose newest backup is not among those to restore, because the state does not say where it belongs.
pub(super) fn passed_over(state: &State, lost: &[LostVolume], backups: &[SavedVolume]) -> Vec<String> {
    // The backups are in the order of time, so the newest of each volume remains.
    let complete = backups.iter().filter(|backup| backup.state == BackupState::Complete && !backup.labels.is_csi);
    let newest: BTreeMap<_, _> = complete.map(|b| ((&b.labels.namespace, b.labels.is_named, &b.labels.name), b)).collect();
    let is_covered = |backup: &SavedVolume| {
        let is_planned = lost.iter().any(|lost| lost.snapshot_id == backup.id);
        let is_back = |volume: &VolumeRef| has_name_of(backup, volume) && state.node(&volume.node_id).is_some();
        is_planned || state.volume_statuses().any(|status| is_back(&status.volume))
    };
    let describe = |SavedVolume { id, labels, .. }: &SavedVolume| {
        format!(
            "backup {} from node {} is the newest of volume {:?} in namespace {:?}, and is not restored: the volume was deleted or given up, \
             or was created or moved after the cluster's snapshot. If you need it, use `floe volume restore -backup ID` before its job runs",
            short(id),
            labels.node_name,
            labels.name,
            labels.namespace
        )
    };
    newest.into_values().filter(|backup| !is_covered(backup)).map(describe).collect()
}

/// A warning for each app whose data comes from a release that the state does not have. Only a release with a migration is followed by a
/// cluster snapshot, so the backups can be ahead of the jobs.
pub(super) fn newer_than_jobs(state: &State, lost: &[LostVolume], backups: &[SavedVolume]) -> Vec<String> {
    let mut newest = BTreeMap::<(&str, &str), u64>::new();
    for labels in backups.iter().filter(|backup| lost.iter().any(|lost| lost.snapshot_id == backup.id)).map(|backup| &backup.labels) {
        if let Some((app, number)) = labels.release.rsplit_once('/').and_then(|(app, number)| Some((app, number.parse::<u64>().ok()?))) {
            let known = newest.entry((&labels.namespace, app)).or_default();
            *known = number.max(*known);
        }
    }
    let describe = |((namespace, app), of_data): ((&str, &str), u64)| {
        let of_jobs = state.latest_release(&namespace.into(), app).map_or(0, |release| release.number);
        let jobs = if of_jobs == 0 { "are from before its first release".to_owned() } else { format!("are those of release {of_jobs}") };
        (of_data > of_jobs).then(|| {
            format!(
                "the data of app {app:?} in namespace {namespace:?} is newer than its jobs: it was saved under release {of_data}, and the \
                 jobs {jobs}. They start on that data, so deploy the app's latest version right after the recovery"
            )
        })
    };
    newest.into_iter().filter_map(describe).collect()
}
