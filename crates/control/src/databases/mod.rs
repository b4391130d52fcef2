//! Databases with failover or an archive. Patroni decides who is primary, and pgBackRest keeps the log. This decides which data a database
//! begins with, and when its primary is asked to hand over.

mod founding;
mod handover;
mod orders;
pub mod patroni;
mod shared_store;
mod status;
mod upstream;

pub use handover::{has_spent_request, replaceable, request_switchover};
pub use orders::{must_restart, order};
pub use shared_store::{nodes_without_archive, record_sight};
pub use status::{cannot_commit, groups_of, pending_settings};
pub use upstream::upstream;

use floe_model::{
    Namespace, Timestamp, host_volume::VolumeClaim, ids::alloc_index, managed_database::ArchiveHistory, volume_operation::HoldReason,
};
use floe_state::{
    Command, State,
    databases::{DatabaseChange, DatabaseRow},
    host_volumes::HostVolumeChange,
};

/// The commands that advance all databases. Idempotent.
pub fn steps(state: &State, now: Timestamp) -> Vec<Command> {
    state.databases().flat_map(|row| steps_of(state, row, now)).collect()
}

/// The rows of the database on a volume. During a conversion, it has two.
pub fn rows_of<'s>(state: &'s State, namespace: &Namespace, volume: &str) -> impl Iterator<Item = &'s DatabaseRow> {
    state.databases().map(|row| &**row).filter(move |row| row.key.job.namespace == *namespace && row.key.volume == volume)
}

/// What tells the generations of the database on a volume from others in its store. `cluster` is this cluster's ID.
pub fn history(state: &State, namespace: &Namespace, volume: &str, cluster: &str) -> ArchiveHistory {
    let mut history = ArchiveHistory::default();
    cluster.clone_into(&mut history.cluster);
    history.predecessors = state.repository_writers().filter(|id| *id != cluster).cloned().collect();
    for row in rows_of(state, namespace, volume) {
        history.generations.extend(row.superseded.iter().cloned().chain(row.generation().map(str::to_owned)));
    }
    history
}

fn steps_of(state: &State, row: &DatabaseRow, now: Timestamp) -> Vec<Command> {
    if !is_in_use(state, row) {
        return former_members(state, row).map(release).chain([DatabaseChange::Remove(row.key.clone()).into()]).collect();
    }
    if row.store.next_expiry().is_some_and(|end| end <= now) {
        return vec![DatabaseChange::Expire(row.key.clone()).into()];
    }
    if let Some(change) = upstream::depose(state, row) {
        return vec![change.into()];
    }
    let change = founding::step(state, row, now).or_else(|| patroni::configure(state, row)).or_else(|| handover::step(state, row));
    lost_members(state, row).map(release).chain(change.map(Command::from)).collect()
}

/// A stopped job keeps its keys, because they say which member may become the primary.
fn is_in_use(state: &State, row: &DatabaseRow) -> bool {
    let key = &row.key;
    state.declared_database(&key.job, &key.group).as_ref() == Some(key)
        || state.allocs_of_job(&key.job).any(|alloc| alloc.holds_resources() && alloc.database().as_ref() == Some(key))
}

fn release(claim: &VolumeClaim) -> Command {
    Command::HostVolume(Box::new(HostVolumeChange::DeleteClaim { id: claim.id.clone() }))
}

/// The claims of the standbys of a database that is a single one again. With them, the volume's name would be ambiguous.
fn former_members<'a>(state: &'a State, row: &'a DatabaseRow) -> impl Iterator<Item = &'a VolumeClaim> {
    let key = &row.key;
    let count = state.job(&key.job).and_then(|job| job.group(&key.group)).filter(|_| key.is_replicated).map(|group| group.count());
    state.claims_of_job(&key.job).map(|claim| &**claim).filter(move |claim| {
        let is_own = !claim.released && claim.task_group == key.group && claim.volume_name == key.volume;
        is_own && count.is_some_and(|count| alloc_index(&claim.alloc_name) >= Some(count))
    })
}

/// The claims on data that is gone for good, as after `floe node replace` or a new disk. While there is a primary, an empty member can be
/// cloned from it.
fn lost_members<'a>(state: &'a State, row: &'a DatabaseRow) -> impl Iterator<Item = &'a VolumeClaim> {
    let leader = row.leader();
    let standbys = state.member_claims(&row.key).filter(move |claim| leader.is_some() && alloc_index(&claim.alloc_name) != leader);
    standbys.map(|claim| &**claim).filter(|claim| {
        let volume = state.claimed_volume(claim);
        let is_new_node = state.volume_hold(&volume.key()).is_some_and(|hold| hold.reason == HoldReason::AwaitsData);
        (is_new_node || is_gone(state, &volume.node_id)) && state.operation_on(&volume.key()).is_none()
    })
}

/// Whether a node is revoked or collected, or is down while another has its name, as after a recovery on new machines.
fn is_gone(state: &State, id: &floe_model::NodeId) -> bool {
    let has_successor =
        |old: &floe_model::Node| state.nodes().any(|new| new.name == old.name && new.id != *id && !new.status.is_unreachable());
    state.is_agent_revoked(id.as_str()) || state.node(id).is_none_or(|old| old.status.is_unreachable() && has_successor(old))
}
