//! Finds a directory for archives that the members' nodes do not share. Each primary would write its own, which dies with its machine.

use floe_model::{
    Allocation,
    managed_database::{StoreWrite, member_name},
};
use floe_state::{State, databases::DatabaseRow};

fn key(alloc: &Allocation) -> Option<String> {
    Some(format!("floe/without-archive/{}", member_name(alloc.index()?)))
}

/// The write that records whether a member finds its generation in the store; `None` if that is known.
pub fn record_sight(row: &DatabaseRow, alloc: &Allocation, sees: bool) -> Option<StoreWrite> {
    let (key, node) = (key(alloc)?, alloc.node_id.to_string());
    match row.store.get(&key) {
        Some(_) if sees => Some(StoreWrite::Delete { key, cas: None }),
        known if !sees && known.is_none_or(|entry| entry.value != node) => {
            Some(StoreWrite::Put { key, value: node, cas: None, acquire: None })
        }
        _ => None,
    }
}

/// The names of the standbys' nodes whose directory lacks the base backup that the primary has taken.
pub fn nodes_without_archive(state: &State, row: &DatabaseRow) -> Vec<String> {
    let has_begun = row.archive.as_ref().is_some_and(|archive| !archive.base_backup_time.is_never());
    let lacks_it = |alloc: &&Allocation| {
        has_begun
            && alloc.index() != row.leader()
            && key(alloc).and_then(|key| row.store.get(&key)).is_some_and(|entry| alloc.node_id == *entry.value)
    };
    state.live_members(&row.key.job, &row.key.group).into_iter().filter(lacks_it).map(|alloc| alloc.node_name.clone()).collect()
}
