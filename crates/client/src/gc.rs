//! On-demand removal of the directories of terminal allocations. Otherwise they stay until the servers purge the allocation.
//!
//! Only the directories are removed. The allocation stays in the registry and the database for as long as the servers know it, or the node
//! could mistake it for one that it has never run.

use crate::{
    alloc_table::{Registry, remove_dirs},
    paths::NodePaths,
};
use floe_api::node::NodeError;
use floe_model::AllocId;

/// Removes the directories of one terminal allocation, or of all. Returns the number of allocations. The caller must prevent concurrent
/// directory moves.
pub(crate) async fn collect(registry: Registry, paths: NodePaths, only: Option<AllocId>) -> Result<usize, NodeError> {
    let terminal: Vec<AllocId> = match only {
        Some(id) => {
            let entry = registry.get(&id).ok_or_else(|| NodeError::UnknownAlloc(id.clone()))?;
            if !entry.runner.is_finished() {
                let message = format!("allocation {:?} has not ended: stop it first (floe alloc stop)", id.as_str());
                return Err(NodeError::Invalid(message));
            }
            vec![id]
        }
        None => registry.read().iter().filter(|(_, entry)| entry.runner.is_finished()).map(|(id, _)| id.clone()).collect(),
    };
    tokio::task::spawn_blocking(move || remove(&paths, &terminal))
        .await
        .map_err(|e| NodeError::Failed(format!("remove directories: {e}")))?
}

/// Removes as many as possible, and returns the first error.
fn remove(paths: &NodePaths, terminal: &[AllocId]) -> Result<usize, NodeError> {
    let mut removed = 0;
    let mut first_error = None;
    for id in terminal {
        match remove_dirs(paths, id) {
            Ok(true) => {
                tracing::info!(alloc = %id, "removed the directories of a terminal allocation");
                removed += 1;
            }
            Ok(false) => {}
            Err(error) => {
                first_error = first_error
                    .or_else(|| Some(format!("remove the directories of allocation {:?}: {}", id.as_str(), floe_errors::chain(&error))))
            }
        }
    }
    first_error.map_or(Ok(removed), |message| Err(NodeError::Failed(message)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::{alloc_table::Entry, runner::RunnerHandle};
    use floe_model::Allocation;
    use std::sync::Arc;

    #[tokio::test]
    async fn only_terminal_allocations_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, registry) = (NodePaths::new(dir.path()), Registry::default());
        let (_finish_tx, running) = RunnerHandle::for_tests();
        for (id, runner) in [("over", RunnerHandle::already_finished()), ("also", RunnerHandle::already_finished()), ("runs", running)] {
            std::fs::create_dir_all(paths.alloc(&id.into()).task("t")).unwrap();
            registry.insert(Entry { alloc: Arc::new(Allocation { id: id.into(), ..Allocation::default() }), runner });
        }
        let collect = |only: Option<&str>| collect(registry.clone(), paths.clone(), only.map(AllocId::from));
        let exists = |id: &str| paths.alloc(&id.into()).root.exists();
        assert!(matches!(collect(Some("nope")).await, Err(NodeError::UnknownAlloc(_))));
        assert!(matches!(collect(Some("runs")).await, Err(NodeError::Invalid(_))));
        assert_eq!(collect(Some("over")).await, Ok(1));
        assert_eq!((exists("over"), exists("also"), exists("runs")), (false, true, true));
        assert_eq!(collect(None).await, Ok(1));
        assert_eq!((exists("also"), exists("runs"), collect(None).await), (false, true, Ok(0)));
        assert!(registry.get(&"over".into()).is_some(), "the terminal allocation stays in the registry");
    }
}
