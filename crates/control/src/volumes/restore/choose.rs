//! Chooses the backups that a restore reads.

use super::{Part, Wish};
use crate::volumes::{
    select::{self, PlanError, Selector},
    sets::{Sets, is_same_volume, whole},
};
use floe_model::{
    Namespace, Nanos, Timestamp,
    ids::short,
    volume_backup::{BackupState, SavedVolume},
    volume_operation::{HoldReason, VolumeRef},
};
use floe_state::{State, known_volumes::KnownVolume};
use std::collections::BTreeSet;

/// How far a node's clock may be ahead. A later snapshot is restored only by its ID.
const CLOCK_TOLERANCE: Nanos = Nanos::from_mins(5);

/// The backup of each named volume. The first of a set chooses that set for the others. Without an ID, only complete sets count.
pub fn choose_parts(
    state: &State,
    namespace: &Namespace,
    requests: Vec<Wish>,
    backups: &[SavedVolume],
    now: Timestamp,
) -> Result<Vec<Part>, PlanError> {
    let (sets, mut parts) = (Sets::new(backups), Vec::<Part>::new());
    for mut request in requests {
        let selector = &request.volume;
        let by_id = select::volume(state, namespace, selector, false).ok().map(|known| known.volume).filter(|v| v.name != selector.name);
        let is_selected = |other: &&SavedVolume| {
            let labels = &other.labels;
            let is_named = by_id.as_ref().map_or(labels.name == selector.name, |volume| origin(other).key() == volume.key());
            is_named && select::is_kind(&selector.kind, labels.kind().as_str())
        };
        let earlier = parts.iter().filter(|(other, _)| request.snapshot_id.is_empty() && other.volume.node == selector.node);
        let member = earlier.flat_map(|(_, chosen)| sets.rest(chosen).unwrap_or_default()).find(is_selected);
        let choose = |backups| choose_backup(state, namespace, &request, backups, now);
        let mut backup = match member {
            Some(member) => member.clone(),
            None => choose(whole(backups)).or_else(|_| choose(backups.to_vec()))?,
        };
        // The ID of the first backup stands for its set.
        if let Some((_, first)) = parts.first().filter(|(first, _)| !first.snapshot_id.is_empty() && request.snapshot_id.is_empty()) {
            let member = sets.rest(first).unwrap_or_default().into_iter().find(|other| is_same_volume(other, &backup));
            let (id, name) = (short(&first.id), &backup.labels.name);
            let advice = "stop the job, and restore each volume by the ID of its own backup";
            backup = member.ok_or_else(|| PlanError::Invalid(format!("volume {name:?} was not saved with backup {id}: {advice}")))?.clone();
            request.snapshot_id.clone_from(&backup.id);
        }
        if parts.iter().all(|(_, chosen)| chosen.id != backup.id) {
            parts.push((request, backup));
        }
    }
    Ok(parts)
}

/// The rest of the sets of the `named` backups.
pub fn unnamed_parts(named: &[Part], backups: &[SavedVolume]) -> Result<Vec<Part>, PlanError> {
    let (sets, mut parts) = (Sets::new(backups), Vec::<Part>::new());
    for (request, backup) in named {
        let is_alone = request.only || (!request.target_name.is_empty() && request.target_name != backup.labels.name);
        let Some(rest) = (if is_alone { Some(Vec::new()) } else { sets.rest(backup) }) else {
            return Err(PlanError::Invalid(format!(
                "the set of backup {} is incomplete: choose another backup, or restore volume {:?} alone with -only",
                short(&backup.id),
                backup.labels.name
            )));
        };
        for other in rest {
            let chosen: Vec<_> = named.iter().chain(&parts).map(|(_, chosen)| chosen).filter(|b| is_same_volume(b, other)).collect();
            if chosen.iter().any(|chosen| chosen.labels.set == other.labels.set) {
                continue;
            }
            if !chosen.is_empty() {
                return Err(PlanError::Invalid(format!(
                    "the backups of {:?} and {:?} are not of one set: choose a set with -backup ID, or mix them with -only",
                    other.labels.name, backup.labels.name
                )));
            }
            let volume = Selector { name: other.labels.name.clone(), kind: String::new(), node: request.volume.node.clone() };
            parts.push((Wish { volume, target_name: String::new(), ..request.clone() }, other.clone()));
        }
    }
    Ok(parts)
}

/// The volume that was backed up, as its snapshot describes it.
pub fn origin(backup: &SavedVolume) -> VolumeRef {
    let labels = &backup.labels;
    VolumeRef {
        namespace: Namespace::new(&labels.namespace),
        kind: labels.kind(),
        name: labels.name.clone(),
        node_id: labels.node_id.as_str().into(),
        node_name: labels.node_name.clone(),
        ..VolumeRef::default()
    }
}

/// The namespace's current volumes with the name and sort of `like`. If any is in use, only those.
pub(super) fn copies(state: &State, like: &VolumeRef) -> Vec<KnownVolume> {
    let is_copy = |known: &KnownVolume| {
        let is_moved = known.hold.as_ref().is_some_and(|hold| hold.reason == HoldReason::Moved);
        (&known.volume.name, known.volume.is_named()) == (&like.name, like.is_named())
            && !like.is_csi()
            && known.owners.contains(&like.namespace)
            && !is_moved
            && !(known.is_stale() && known.users.is_empty())
    };
    let mut found: Vec<KnownVolume> = state.known_volumes().into_iter().filter(is_copy).collect();
    // The copies of a replicated database are one volume.
    found.retain(|known| !state.is_secondary_copy(&known.volume));
    if found.iter().any(|known| !known.users.is_empty()) {
        found.retain(|known| !known.users.is_empty());
    }
    found.iter_mut().for_each(|known| known.volume.namespace = like.namespace.clone());
    found
}

/// Whether an existing volume has this as its last backup. The backups from other nodes are then those of a volume that was deleted, as
/// when an app was deployed again after its deletion.
fn is_last_backup(state: &State, backup: &SavedVolume) -> bool {
    let last = state.volume_status(&origin(backup).key()).and_then(|status| status.last_backup.as_ref());
    last.is_some_and(|last| backup.id.starts_with(&last.snapshot_id))
        && copies(state, &origin(backup)).iter().any(|known| known.volume.key() == origin(backup).key())
}

/// Picks one of `backups`, which are those of the namespace, oldest first.
pub fn choose_backup(
    state: &State,
    namespace: &Namespace,
    request: &Wish,
    mut backups: Vec<SavedVolume>,
    now: Timestamp,
) -> Result<SavedVolume, PlanError> {
    let (selector, id) = (&request.volume, request.snapshot_id.as_str());
    let existing = select::volume(state, namespace, selector, false).ok().map(|known| known.volume);
    // The ID of a dynamic volume stands for its name and node.
    let by_id = existing.as_ref().filter(|volume| volume.name != selector.name);
    let name = by_id.map_or(&selector.name, |volume| &volume.name);
    let node = by_id.map_or(selector.node.as_str(), |volume| volume.node_id.as_str());
    backups.retain(|b| (name.is_empty() || b.labels.name == *name) && select::is_kind(&selector.kind, b.labels.kind().as_str()));
    let may_be_latest = |backup: &SavedVolume| backup.state == BackupState::Complete && backup.time <= now.plus(CLOCK_TOLERANCE);
    backups.retain(|b| if id.is_empty() { may_be_latest(b) } else { b.id.starts_with(id) });
    let has_several_copies = backups.last().is_some_and(|newest| copies(state, &origin(newest)).len() > 1);
    let is_from = |b: &SavedVolume, node: &str| {
        select::is_node(node, &b.labels.node_name, &b.labels.node_id)
            || select::node(state, node).is_ok_and(|n| n.name == b.labels.node_name)
    };
    // A volume that has been moved finds the backups from before, but never those of another copy.
    let has_moved = |volume: &VolumeRef| state.volume_status(&volume.key()).is_some_and(|status| status.took_over);
    // Each dump of a replicated database is from the node that was its primary then.
    let follows_move =
        existing.as_ref().is_some_and(|volume| (!has_several_copies && has_moved(volume)) || !state.database_copies(volume).is_empty());
    if id.is_empty() && !node.is_empty() && !follows_move {
        backups.retain(|backup| is_from(backup, node));
    }
    let sources: BTreeSet<_> = backups.iter().map(|b| ((b.labels.is_named, b.labels.is_csi), b.labels.node_name.clone())).collect();
    let has_several_sorts = sources.first().map(|source| source.0) != sources.last().map(|source| source.0);
    let wanted = if id.is_empty() { format!("backup of volume {name:?}") } else { format!("backup {id:?} of volume {name:?}") };
    match backups.pop() {
        None => Err(PlanError::NotFound(format!("no {wanted} in namespace {namespace:?}: see `floe volume backups`"))),
        Some(_) if !id.is_empty() && !backups.is_empty() => {
            Err(PlanError::Invalid(format!("{id:?} matches several backups: give more of the ID")))
        }
        Some(_) if has_several_sorts => Err(PlanError::Invalid(format!("volumes of several types are called {name:?}: give the type"))),
        Some(newest) if sources.len() > 1 && !follows_move && (has_several_copies || !is_last_backup(state, &newest)) => {
            let nodes: Vec<&str> = sources.iter().map(|(_, node)| node.as_str()).collect();
            Err(PlanError::Invalid(format!("volume {name:?} has backups from nodes {}: give the node, or a backup's ID", nodes.join(", "))))
        }
        Some(backup) => Ok(backup),
    }
}
