//! Decides whether the deletion of a named volume would leave no copy of its data.

use floe_state::{State, known_volumes::KnownVolume};

/// Why nothing else has the volume's data; `None` if a move, a replica or a backup has it.
pub fn reason(state: &State, known: &KnownVolume) -> Option<String> {
    let volume = &known.volume;
    if known.is_stale() || state.is_secondary_copy(volume) {
        return None;
    }
    // As after `node replace -start-empty`: the volume looks like an old copy, but its jobs went on without its data.
    let mut claims = state.volume_claims().filter(|claim| claim.named_volume && !claim.released && claim.namespace == volume.namespace);
    if let Some(other) = claims.find(|claim| claim.volume_name == volume.name && claim.node_id != volume.node_id) {
        return Some(format!("they were not moved to the volume of that name on node {}", other.node_name));
    }
    known.status.as_ref().is_none_or(|status| status.last_backup.is_none()).then(|| "it has no backup".to_owned())
}
