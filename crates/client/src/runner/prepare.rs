//! Prepares an allocation before its first task starts: directories, network and persisted state.

use super::{Event, Runner, Shared, prefetch, send, task_names};
use crate::networking::attach;
use crate::{crash, db::Change, disk, paths::NodePaths};
use floe_model::{AllocId, Allocation, container_network::namespace_mode, network::NetworkMode};
use floe_network::Attachment;
use std::{
    fs,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::Path,
    sync::Arc,
};
use tokio_util::sync::CancellationToken;

impl Runner {
    /// Spawns the preparation, which reports its result as an event.
    pub(super) fn prepare(&mut self) {
        let (shared, alloc, events) = (self.shared.clone(), self.alloc.clone(), self.events.clone());
        let (blockers, ancestors) = (std::mem::take(&mut self.blockers), std::mem::take(&mut self.ancestors));
        let stopped = CancellationToken::new();
        self.preparing = Some(stopped.clone());
        tokio::spawn(async move {
            let ready = async {
                prefetch::fetch(&shared, &alloc, &events).await?;
                for mut finished in blockers {
                    // A closed channel also means that the blocker has finished.
                    let _ = finished.wait_for(|e| *e).await;
                }
                Ok(())
            };
            let ready = stopped.run_until_cancelled(ready).await;
            crash::point("start: its turn has come");
            let result = match ready {
                Some(Ok(())) => prepare(&shared, &alloc, &ancestors, &stopped).await,
                Some(Err(reason)) => Err(reason),
                None => Err("it was stopped while waiting to start".to_owned()),
            };
            send(&events, result.map_or_else(Event::PrepareFailed, |(attachment, note)| Event::Prepared(attachment, note))).await;
        });
    }
}

/// Recreates an allocation's network that was lost while no agent was running.
pub(crate) async fn reconnect(shared: &Arc<Shared>, alloc: &Arc<Allocation>) -> Result<Option<Attachment>, String> {
    let attachment = attach(shared, alloc).await?;
    if let Some(attachment) = &attachment {
        let change = Change::Network(alloc.id.clone(), attachment.clone());
        shared.db.write(vec![change]).await.map_err(|e| e.to_string())?;
    }
    Ok(attachment)
}

/// Whether the allocation has its own network namespace.
pub(super) fn has_own_network(alloc: &Allocation) -> bool {
    let group = alloc.job.as_deref().and_then(|j| j.group(&alloc.task_group));
    group.is_some_and(|g| namespace_mode(g) != NetworkMode::Host)
}

/// Returns the network attachment and an optional message for the task events.
async fn prepare(
    shared: &Arc<Shared>,
    alloc: &Arc<Allocation>,
    ancestors: &[AllocId],
    stopped: &CancellationToken,
) -> Result<(Option<Attachment>, Option<String>), String> {
    let data_source = disk::data_source(&shared.paths, alloc, ancestors);
    let (paths, owner, from) = (shared.paths.clone(), alloc.clone(), data_source.clone());
    let dirs = tokio::task::spawn_blocking(move || create_dirs(&paths, &owner, from.as_ref()));
    let attachment = attach(shared, alloc).await?;
    crash::point("start: the network is made");
    let created = dirs.await.map_err(|e| e.to_string()).and_then(|r| r.map_err(|e| floe_errors::chain(&e)));
    let mut changes = vec![Change::Allocation(alloc.clone())];
    if let Some(attachment) = &attachment {
        changes.push(Change::Network(alloc.id.clone(), attachment.clone()));
    }
    crash::point("start: the folders are made");
    let inherited = match (created, data_source) {
        (Ok(()), Some(data_source)) => {
            inherit(shared, alloc, data_source, stopped).await.inspect(|_| disk::clear_data_pending(&shared.paths.alloc(&alloc.id)))
        }
        (created, _) => created.map(|()| None),
    };
    crash::point("start: data is taken over");
    let inherited = match inherited {
        Ok(message) => super::payload::deliver(&shared.paths, alloc).await.map(|()| message),
        failed => failed,
    };
    let (root, owner) = (shared.paths.alloc(&alloc.id).root, alloc.clone());
    drop(tokio::task::spawn_blocking(move || disk::quota::set_limit(&root, &owner)).await);
    // The network is persisted atomically with the allocation: after a crash before that, neither is known and both are recreated.
    let saved = match inherited {
        Ok(note) => shared.db.write(changes).await.map(|()| note).map_err(|e| e.to_string()),
        Err(error) => Err(error),
    };
    crash::point("start: remembered");
    if let (Err(_), Some(network), Some(_)) = (&saved, &shared.network, &attachment) {
        crate::networking::cni::detach(shared, &alloc.id).await;
        let detached = network.detach(alloc.id.as_str()).await;
        if let Err(error) = detached {
            tracing::warn!(alloc = %alloc.id, error = %floe_errors::chain(&error), "failed to release an unused network");
        }
    }
    saved.map(|note| (attachment, note))
}

/// Takes over the finished previous allocation's data, and returns a message about the outcome. If the data is unavailable, the allocation
/// starts with an empty disk.
///
/// # Errors
/// If the allocation is stopped in the meantime.
async fn inherit(
    shared: &Arc<Shared>,
    alloc: &Arc<Allocation>,
    previous: AllocId,
    stopped: &CancellationToken,
) -> Result<Option<String>, String> {
    let (from, to, owner) = (shared.paths.alloc(&previous), shared.paths.alloc(&alloc.id), alloc.clone());
    let dirs_guard = shared.dirs_lock.lock().await;
    if disk::has_data(&from) {
        let moved = tokio::task::spawn_blocking(move || {
            let inherited = disk::inherit_data(&from, &to, &owner);
            disk::quota::release_project(&from.root);
            inherited.message(previous.as_str())
        });
        return Ok(moved.await.unwrap_or_else(|error| Some(format!("Failed to inherit the previous allocation's data: {error}"))));
    }
    drop(dirs_guard);
    if !disk::should_migrate(alloc) {
        return Ok(Some(format!("Starting with an empty disk: the data of allocation {previous} is not on this node")));
    }
    match stopped.run_until_cancelled(disk::fetch(&shared.link, &to, alloc)).await {
        Some(Ok(inherited)) => Ok(inherited.message(&format!("{previous} from another node"))),
        Some(Err(reason)) => {
            Ok(Some(format!("Starting with an empty disk: failed to migrate the data of allocation {previous}: {reason}")))
        }
        None => Err("it was stopped before the previous allocation's data arrived".to_owned()),
    }
}

/// Creates an allocation's directories. Existing ones keep their contents.
fn create_dirs(paths: &NodePaths, alloc: &Allocation, data_source: Option<&AllocId>) -> std::io::Result<()> {
    let create = |path: &Path, mode: u32| -> std::io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        // Set the mode explicitly, regardless of the umask.
        fs::set_permissions(path, fs::Permissions::from_mode(mode))
    };
    let root = paths.alloc(&alloc.id).root;
    let is_new = !root.join("alloc").exists();
    create(&root, 0o700)?;
    disk::quota::assign_project(paths, alloc, data_source);
    if is_new && data_source.is_some() {
        disk::mark_data_pending(&paths.alloc(&alloc.id))?;
    }
    let shared = root.join("alloc");
    create(&shared, 0o755)?;
    create(&shared.join("data"), 0o777)?;
    create(&shared.join("tmp"), 0o777)?;
    create(&shared.join("logs"), 0o755)?;
    for task in task_names(alloc) {
        let task_dir = root.join(crate::paths::file_name(&task));
        create(&task_dir, 0o755)?;
        for (dir, mode) in [("local", 0o755), ("secrets", 0o700), ("private", 0o700), ("tmp", 0o755)] {
            create(&task_dir.join(dir), mode)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    #[test]
    fn alloc_dir_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, alloc) = (NodePaths::new(dir.path()), Allocation { id: "a".into(), ..Allocation::default() });
        create_dirs(&paths, &alloc, None).unwrap();
        create_dirs(&paths, &alloc, None).unwrap();
        let root = paths.alloc(&alloc.id).root;
        let mode = |p: &str| fs::metadata(root.join(p)).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(""), mode("alloc/data"), mode("alloc/logs")), (0o700, 0o777, 0o755));
    }
}
