//! The node that advice names as the target for a dead node's data.

use floe_state::State;

/// A node of the pool that takes work. One with a stale copy of any volume comes last, because that copy may be in the way of a restore.
pub fn replacement_in<'s>(state: &'s State, pool: &str) -> Option<&'s str> {
    let candidates = state.nodes().filter(|node| node.is_schedulable() && node.node_pool == pool);
    let ranked = candidates.map(|node| (state.volume_holds().any(|hold| hold.volume.node_id == node.id), node.name.as_str()));
    ranked.min().map(|(_, name)| name)
}
