//! Enforces `client.gc_max_allocs`: of the archived allocations, only the newest keep their directories.

use super::{Collector, remove};
use crate::{
    db::{Change, DbError},
    registry::archived::{Archived, Dir},
};
use floe_model::AllocId;
use floe_storage::disk::is_sticky;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

/// Completes "the directory was garbage-collected because".
pub(super) const REASON: &str = "the node keeps only its newest finished allocations: raise client.gc_max_allocs to keep more";
/// How many failures of each group are exempt: as many as the servers may retain later.
const FAILURES_PER_GROUP: usize = 3;
/// The most directories that are removed while other users of the directories wait.
const BATCH_SIZE: usize = 64;

/// Removes the directories that are over the limit.
pub(super) async fn enforce(Collector { host, registry, db, dirs_lock, max_allocs, .. }: &Collector) -> Result<(), DbError> {
    let limit = max_allocs.load(Ordering::Relaxed);
    if limit == 0 {
        return Ok(());
    }
    // A sticky allocation also inherits from a predecessor that was not sticky.
    let heirs: Vec<_> = registry.read().values().filter(|e| !e.runner.is_finished() && is_sticky(&e.alloc)).cloned().collect();
    let needed = heirs.iter().flat_map(|heir| registry.ancestors(&heir.alloc)).collect();
    let excess = over_limit(&registry.archived(), limit, &needed);
    for batch in excess.chunks(BATCH_SIZE) {
        let _guard = dirs_lock.lock().await;
        // The reason is stored first, so that no crash leaves a missing directory unexplained.
        let stub = |id: &AllocId| Some(Archived { dir: Dir::OverLimit, ..registry.archived().get(id)?.clone() }.to_stub(id));
        let stubs: Vec<_> = batch.iter().filter_map(stub).collect();
        let ids: Vec<_> = stubs.iter().map(|stub| stub.id.clone()).collect();
        db.write(stubs.into_iter().map(|stub| Change::Allocation(Arc::new(stub))).collect()).await?;
        registry.set_dirs(&ids, Dir::OverLimit);
        let paths = host.paths.clone();
        let removed = floe_node::spawn_blocking(move || remove(&paths, &ids).map_err(|error| error.to_string())).await;
        if let Err(error) = removed.map_err(|error| error.to_string()).flatten() {
            tracing::warn!(error, "failed to remove allocations beyond client.gc_max_allocs");
        }
    }
    Ok(())
}

/// The allocations with a directory that are not among the `limit` newest, the last failures of their group, or `needed`.
fn over_limit(archived: &BTreeMap<AllocId, Archived>, limit: usize, needed: &BTreeSet<AllocId>) -> Vec<AllocId> {
    let mut present: Vec<_> = archived.iter().filter(|(_, record)| record.dir == Dir::Present).collect();
    if present.len() <= limit {
        return Vec::new();
    }
    present.sort_unstable_by_key(|(_, record)| Reverse(record.finish_time));
    let mut failures = BTreeMap::<u64, usize>::new();
    let mut excess = Vec::new();
    for (rank, (id, record)) in present.into_iter().enumerate() {
        let is_last_failure = record.failed_group.is_some_and(|group| {
            let count = failures.entry(group).or_default();
            *count += 1;
            *count <= FAILURES_PER_GROUP
        });
        if rank >= limit && !is_last_failure && !needed.contains(id) {
            excess.push(id.clone());
        }
    }
    excess
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::registry::archived::stub;
    use floe_model::{AllocClientStatus, Allocation, alloc::AllocUpdate};

    /// The allocations to remove, newest first. `history` is oldest first; a name that starts with `x` or `y` failed in that group.
    fn removed(history: &str, limit: usize, needed: &[&str]) -> String {
        let archive = |(id, create_time): (&str, i64)| {
            let client_status = if id.starts_with(['x', 'y']) { AllocClientStatus::Failed } else { AllocClientStatus::Complete };
            let alloc = Allocation { id: id.into(), task_group: id.chars().take(1).collect(), create_time, ..Allocation::default() };
            let stub = stub(&alloc, Some(&AllocUpdate { client_status, ..AllocUpdate::default() }));
            (alloc.id, Archived::from_stub(&stub, || id != "gone").unwrap())
        };
        let archived = history.split(' ').zip(1..).map(archive).collect();
        let excess = over_limit(&archived, limit, &needed.iter().map(|id| AllocId::from(*id)).collect());
        excess.iter().map(AllocId::as_str).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn oldest_directories_go_except_last_failures_and_inherited_data() {
        assert_eq!(removed("c b a gone", 3, &[]), "");
        assert_eq!(removed("c b a gone", 2, &[]), "c");
        assert_eq!(removed("c b a", 1, &["c"]), "b");
        assert_eq!(removed("y1 x1 x2 a x3 x4 x5", 1, &[]), "a x2 x1");
    }
}
