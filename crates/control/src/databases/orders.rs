//! What a member does before its server starts, and when it must start over.

use super::founding;
use floe_model::{
    Allocation, Timestamp,
    managed_database::{DataState, MemberOrder},
};
use floe_state::{State, databases::DatabaseRow};

/// The order for a member whose report is in the row.
pub fn order(state: &State, row: &DatabaseRow, alloc: &Allocation, now: Timestamp) -> MemberOrder {
    let wait = |reason: &str| MemberOrder::Wait(reason.to_owned());
    let joined = alloc.index().and_then(|index| Some((index, &row.members.get(&index).filter(|joined| joined.alloc == alloc.id)?.report)));
    let Some((index, report)) = joined else { return wait("the servers do not have its report yet") };
    if state.is_being_restored(&row.key) {
        return wait("a restore is replacing the database");
    }
    let Some(founding) = &row.founding else {
        return MemberOrder::Wait(founding::choose(state, row, now).err().unwrap_or_default());
    };
    let (generation, is_rebuilt) = (founding.generation.clone(), row.rebuilds.contains(&index));
    let has_generation = report.has_data() && report.generation == generation && !is_rebuilt;
    if has_generation && (row.has_started || founding.founders.contains_key(&index)) {
        return MemberOrder::Run(generation);
    }
    if !row.has_started && founding::may_found(founding, index, alloc, report) {
        return MemberOrder::Found(generation);
    }
    // No data is deleted before the database runs on another copy.
    if row.leader().is_none_or(|leader| leader == index) {
        return wait("the database has no primary to copy yet");
    }
    match report.data {
        DataState::Empty => MemberOrder::Run(generation),
        DataState::Partial => MemberOrder::Discard,
        _ if is_rebuilt || row.superseded.contains(&report.generation) => MemberOrder::Discard,
        _ => MemberOrder::Wait(format!(
            "its volume has another database, or a copy that has diverged; to delete that and copy the primary, run floe failover rebuild -namespace {} -node {} {}",
            alloc.namespace, alloc.node_name, alloc.job_id
        )),
    }
}

/// Whether a member that runs in `generation` must stop its server, and report again.
pub fn must_restart(state: &State, alloc: &Allocation, generation: &str) -> bool {
    // Its tasks are being stopped anyway.
    if alloc.is_server_terminal() || !alloc.desired_transition.pause.is_empty() {
        return false;
    }
    let Some((key, index)) = alloc.database().zip(alloc.index()) else { return false };
    let is_current = |row: &DatabaseRow| row.generation() == Some(generation) && !row.rebuilds.contains(&index);
    state.is_being_restored(&key) || !state.database(&key).is_some_and(|row| is_current(row))
}
