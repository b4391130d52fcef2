//! Decides whether the deletion of a named volume would leave no copy of its data.

use floe_model::Timestamp;
use floe_state::{State, known_volumes::KnownVolume};

/// Whether a move or a replica has the volume's data.
pub fn has_other_copy(state: &State, known: &KnownVolume) -> bool {
    known.is_stale() || state.is_secondary_copy(&known.volume)
}

/// Why no backup has the volume's data; `None` if one has. `modify_time` is that of its newest file, if its node could tell.
pub fn reason(state: &State, known: &KnownVolume, modify_time: Option<Timestamp>) -> Option<String> {
    let volume = &known.volume;
    // As after `node replace -start-empty`: the volume looks like an old copy, but its jobs went on without its data.
    let mut claims = state.volume_claims().filter(|claim| claim.named_volume && !claim.released && claim.namespace == volume.namespace);
    if let Some(other) = claims.find(|claim| claim.volume_name == volume.name && claim.node_id != volume.node_id) {
        return Some(format!("they were not moved to the volume of that name on node {}", other.node_name));
    }
    let Some(backup) = known.status.as_ref().and_then(|status| status.last_backup.as_ref()) else {
        return Some("it has no backup".to_owned());
    };
    // Nearly every volume has some backup, but one that is a day or a month old.
    modify_time.is_none_or(|time| time > backup.start_time).then(|| "its last backup may lack later writes".to_owned())
}
