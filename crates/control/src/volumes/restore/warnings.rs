//! What the user should know before a restore.

use super::choose::copies;
use crate::{
    apps::migrations,
    volumes::{
        facts::{Presence, presence, worked_on},
        sets::is_same_volume,
    },
};
use floe_model::{
    ids::short,
    volume_backup::{BackupState, PARTIAL_DUMP, SavedVolume},
    volume_operation::{DataOperation, VolumeRef},
};
use floe_state::{State, known_volumes::KnownVolume};
use std::collections::BTreeSet;

/// What the user should know before volumes are replaced.
pub fn warnings(state: &State, operations: &[DataOperation]) -> Vec<String> {
    let mut found = BTreeSet::new();
    for volume in operations.iter().filter(|operation| operation.stops_users()).map(|operation| &operation.volume) {
        let left_out = state.saved_with(volume).into_iter().filter(|other| !operations.iter().any(|op| op.involves(&other.key())));
        found.extend(left_out.map(|other| format!("{other} is not restored, so it may not match the job's other data")));
        let is_active = |known: &KnownVolume| known.users.iter().any(|user| state.job(&user.job).is_some_and(|job| !job.stop));
        if !state.known_volume(&volume.key()).is_some_and(|known| is_active(&known))
            && let Some(used) = copies(state, volume).into_iter().find(is_active)
        {
            found.insert(format!("no running job uses {volume}, and the jobs on {} keep their data", used.volume));
        }
        found.extend(unfenced(state, volume));
    }
    for operation in operations.iter().filter(|operation| operation.takes_over) {
        let job = state.job(&floe_model::JobKey::new(operation.volume.namespace.clone(), operation.job_id.clone()));
        let node = &worked_on(operation).node_name;
        if let Some(pinned) = job.and_then(|job| floe_model::app::pinned_node(job)).filter(|pinned| pinned != node) {
            found.insert(format!("the job stays bound to node {pinned} until you change that; for Compose, run floe deploy -node {node}"));
        }
    }
    found.extend(operations.iter().flat_map(|operation| migrations::restore_warnings(state, operation)));
    found.into_iter().collect()
}

/// Warns if the tasks on a replaced copy cannot be stopped. A node that was garbage-collected may only be cut off.
pub fn unfenced(state: &State, volume: &VolumeRef) -> Option<String> {
    // After a recovery, a new machine has the name of the lost one.
    let has_successor = state.nodes().any(|node| node.name == volume.node_name && presence(state, &node.id) == Presence::Ready);
    let node = format!("{}node {}", if has_successor { "the earlier " } else { "" }, volume.node_name);
    (presence(state, &volume.node_id) != Presence::Ready)
        .then(|| format!("{node} is unreachable, so its tasks may still run and write the old copy until it reconnects"))
}

/// Warns of a restore of a partial dump, and of one that passes over a later partial dump, which may have rows that the user wants.
pub fn partial_warning(backup: &SavedVolume, all: &[SavedVolume]) -> Option<String> {
    let is_partial = |other: &SavedVolume| other.state == BackupState::OnRequest && other.labels.consistency == PARTIAL_DUMP;
    if is_partial(backup) {
        return Some(format!("backup {} is a partial dump, and lacks the objects that were damaged", short(&backup.id)));
    }
    let later = all.iter().rfind(|other| is_same_volume(other, backup) && other.time > backup.time).filter(|other| is_partial(other))?;
    Some(format!("there is a later dump without the damaged objects: to restore that, add -backup {}", short(&later.id)))
}
