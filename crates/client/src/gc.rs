//! Removes the directories of terminal allocations, on request, to free space or to limit their number. Otherwise they stay until the
//! servers purge the allocation.
//!
//! Only the directories are removed. A record of the allocation stays in the registry and the database for as long as the servers know it,
//! or the node could mistake it for one that it has never run.

pub(crate) mod archive;
mod limit;
pub(crate) mod trim;

use crate::{
    db::Db,
    forward,
    host::Host,
    registry::{
        Entry, Registry,
        archived::{Dir, is_over_limit},
    },
    secrets,
};
use floe_api::node::NodeError;
use floe_errors::IfExists;
use floe_forward::Forwarders;
use floe_model::AllocId;
use floe_node::{paths::NodePaths, report::Reporter};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fs, io,
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

/// How often finished allocations are archived and counted.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The garbage collector of allocation directories.
pub(crate) struct Collector {
    pub(crate) host: Arc<Host>,
    pub(crate) registry: Registry,
    pub(crate) forwarders: Forwarders,
    pub(crate) reporter: Reporter,
    pub(crate) dirs_lock: Arc<tokio::sync::Mutex<()>>,
    pub(crate) db: Db,
    pub(crate) images: Option<floe_images::Images>,
    /// `client.gc_max_allocs`; 0 sets no limit.
    pub(crate) max_allocs: AtomicUsize,
    /// The reason for each collection until it is saved to a file, which can fail on a full disk.
    pub(crate) reasons: Mutex<BTreeMap<AllocId, String>>,
}

impl Collector {
    /// Keeps finished allocations from piling up in memory and on disk. Runs until it is cancelled.
    pub(crate) async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(floe_os::until_tick(SWEEP_INTERVAL)).await;
            if let Err(error) = archive::archive_finished(&self).await.and(limit::enforce(&self).await) {
                // The database has logged the failure, and the node reports it as a problem.
                tracing::debug!(%error, "failed to archive finished allocations; retrying");
            }
        }
    }

    pub(crate) async fn remove_unused_images(&self, age: Duration) -> Result<(), NodeError> {
        let Some(images) = &self.images else { return Ok(()) };
        images.remove_unused(age).await.map_err(|error| NodeError::Failed(floe_errors::chain(&error)))
    }

    /// Lets the forwarders send the remaining logs of terminal allocations (all, or `only` one).
    pub(crate) async fn flush_logs(&self, only: Option<&AllocId>) {
        forward::flush(&self.forwarders, &self.registry, only).await;
    }

    /// Removes the directories of one terminal allocation, or of all. Returns the number of allocations.
    pub(crate) async fn collect(&self, only: Option<AllocId>, reason: &str) -> Result<usize, NodeError> {
        let _guard = self.dirs_lock.lock().await;
        let selected = self.record_reason(only.as_ref(), reason);
        let removed = collect(self.registry.clone(), self.host.paths.clone(), only).await;
        let (paths, reason) = (self.host.paths.clone(), reason.to_owned());
        let save = move || selected.iter().try_for_each(|id| save_reason(&paths, id, &reason)).map(|()| selected);
        match floe_node::spawn_blocking(save).await.map_err(io::Error::other).flatten() {
            Ok(saved) => {
                let mut reasons = self.reasons.lock();
                saved.iter().for_each(|id| drop(reasons.remove(id)));
            }
            Err(error) => tracing::warn!(%error, "failed to save the reason for a garbage collection"),
        }
        removed
    }

    /// Reduces a terminal allocation's directory to its logs. If that fails, removes the whole directory, so that its space is freed.
    pub(crate) async fn trim(&self, id: &AllocId, reason: &str) -> Result<(), NodeError> {
        let guard = self.dirs_lock.lock().await;
        let (paths, alloc, note) = (self.host.paths.clone(), id.clone(), reason.to_owned());
        let trimmed = floe_node::spawn_blocking(move || {
            secrets::unmount(&paths, &alloc);
            trim::keep_only_logs(&paths.alloc(&alloc), &note)
        });
        let Err(error) = trimmed.await.map_err(io::Error::other).flatten() else {
            tracing::info!(alloc = %id, "removed all but the logs of a failed allocation");
            return Ok(());
        };
        drop(guard);
        self.collect(Some(id.clone()), &format!("{reason}, and its logs could not be kept: {error}")).await.map(drop)
    }

    /// Records why the directory of `only`, or of all terminal allocations, is about to be removed. Returns those allocations.
    fn record_reason(&self, only: Option<&AllocId>, reason: &str) -> Vec<AllocId> {
        let mut selected = self.registry.finished_ids();
        selected.retain(|id| only.is_none_or(|only| only == id) && self.host.paths.alloc(id).root.exists());
        let mut reasons = self.reasons.lock();
        reasons.retain(|id, _| self.registry.get(id).is_some());
        reasons.extend(selected.iter().map(|id| (id.clone(), reason.to_owned())));
        selected
    }

    /// Explains why garbage collection has removed the file at `path`; `None` if it has not.
    pub(crate) fn missing_file_reason(&self, entry: &Entry, path: &str) -> Option<String> {
        let id = &entry.alloc.id;
        let is_removed = entry.runner.is_finished() && !trim::keeps(path) && trim::is_trimmed(&self.host.paths.alloc(id));
        let reason = is_removed.then(|| format!("all files except the logs of allocation {id} were garbage-collected"));
        reason.or_else(|| self.missing_dir_reason(entry))
    }

    /// Explains why a terminal allocation has no directory; `None` if it has one or is live.
    pub(crate) fn missing_dir_reason(&self, entry: &Entry) -> Option<String> {
        let id = &entry.alloc.id;
        if !entry.runner.is_finished() || self.host.paths.alloc(id).root.exists() {
            return None;
        }
        let recorded = self.reasons.lock().get(id).cloned();
        let saved = || fs::read_to_string(self.host.paths.gc_reason(id)).ok().filter(|reason| !reason.is_empty());
        Some(match recorded.or_else(saved).or_else(|| is_over_limit(&entry.alloc).then(|| limit::REASON.to_owned())) {
            Some(reason) => format!("the directory of allocation {id} was garbage-collected because {reason}"),
            None => format!(
                "allocation {id} never started, or its directory was garbage-collected before the agent restarted, on request or because of \
                 client.gc_disk_usage_threshold or client.gc_max_allocs"
            ),
        })
    }
}

fn save_reason(paths: &NodePaths, id: &AllocId, reason: &str) -> io::Result<()> {
    let file = paths.gc_reason(id);
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(file, reason)
}

/// Removes the saved reason of an allocation that the servers have purged.
pub(crate) fn remove_reason(paths: &NodePaths, id: &AllocId) -> io::Result<()> {
    floe_os::remove_file(paths.gc_reason(id))
}

async fn collect(registry: Registry, paths: NodePaths, only: Option<AllocId>) -> Result<usize, NodeError> {
    let terminal: Vec<AllocId> = match only {
        Some(id) => {
            let entry = registry.get(&id).ok_or_else(|| NodeError::UnknownAlloc(id.clone()))?;
            if !entry.runner.is_finished() {
                let message = format!("allocation {:?} has not ended: stop it first (floe alloc stop)", id.as_str());
                return Err(NodeError::Invalid(message));
            }
            vec![id]
        }
        None => registry.finished_ids(),
    };
    let remove = move || {
        let removed = remove(&paths, &terminal);
        let gone: Vec<_> = terminal.into_iter().filter(|id| !paths.alloc(id).root.exists()).collect();
        registry.set_dirs(&gone, Dir::Absent);
        removed
    };
    floe_node::spawn_blocking(remove).await.map_err(|e| NodeError::Failed(format!("remove directories: {e}")))?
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

/// Removes an allocation's directories and the mounts in them. Returns whether they existed.
pub(crate) fn remove_dirs(paths: &NodePaths, alloc: &AllocId) -> io::Result<bool> {
    secrets::unmount(paths, alloc);
    let root = paths.alloc(alloc).root;
    floe_storage::disk::quota::clear_limit(&root);
    Ok(fs::remove_dir_all(root).if_exists()?.is_some())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::registry::RunnerHandle;
    use floe_model::Allocation;
    use std::sync::Arc;

    #[tokio::test]
    async fn only_terminal_allocations_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, registry) = (NodePaths::new(dir.path()), Registry::default());
        let (_finish_tx, running) = RunnerHandle::for_tests();
        for (id, runner) in [("over", RunnerHandle::already_finished()), ("also", RunnerHandle::already_finished()), ("runs", running)] {
            fs::create_dir_all(paths.alloc(&id.into()).task("t")).unwrap();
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
