//! Prepares an allocation before its first task starts: directories, network and persisted state.

use super::{Event, Runner, Shared, ahead, send, task_names};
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
        let (waits_for, ancestors) = (std::mem::take(&mut self.waits_for), std::mem::take(&mut self.ancestors));
        let stopped = CancellationToken::new();
        self.preparing = Some(stopped.clone());
        tokio::spawn(async move {
            let turn = async {
                ahead::fetch(&shared, &alloc, &events).await?;
                for mut ended in waits_for {
                    // A closed channel also means that the blocker has finished.
                    let _ = ended.wait_for(|e| *e).await;
                }
                Ok(())
            };
            let turn = stopped.run_until_cancelled(turn).await;
            crash::point("start: its turn has come");
            let result = match turn {
                Some(Ok(())) => prepare(&shared, &alloc, &ancestors, &stopped).await,
                Some(Err(why)) => Err(why),
                None => Err("it was stopped while waiting to start".to_owned()),
            };
            send(&events, result.map_or_else(Event::PrepareFailed, |(attachment, told)| Event::Prepared(attachment, told))).await;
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
    let giver = disk::giver(&shared.paths, alloc, ancestors);
    let (paths, owner, from) = (shared.paths.clone(), alloc.clone(), giver.clone());
    let folders = tokio::task::spawn_blocking(move || make_folders(&paths, &owner, from.as_ref()));
    let attachment = attach(shared, alloc).await?;
    crash::point("start: the network is made");
    let made = folders.await.map_err(|e| e.to_string()).and_then(|r| r.map_err(|e| floe_errors::chain(&e)));
    let mut changes = vec![Change::Allocation(alloc.clone())];
    if let Some(attachment) = &attachment {
        changes.push(Change::Network(alloc.id.clone(), attachment.clone()));
    }
    crash::point("start: the folders are made");
    let inherited = match (made, giver) {
        (Ok(()), Some(giver)) => inherit(shared, alloc, giver, stopped).await.inspect(|_| disk::has_come(&shared.paths.alloc(&alloc.id))),
        (made, _) => made.map(|()| None),
    };
    crash::point("start: data is taken over");
    let inherited = match inherited {
        Ok(message) => super::payload::deliver(&shared.paths, alloc).await.map(|()| message),
        failed => failed,
    };
    let (root, owner) = (shared.paths.alloc(&alloc.id).root, alloc.clone());
    drop(tokio::task::spawn_blocking(move || disk::quota::limit(&root, &owner)).await);
    // The network is persisted atomically with the allocation: after a crash before that, neither is known and both are recreated.
    let saved = match inherited {
        Ok(told) => shared.db.write(changes).await.map(|()| told).map_err(|e| e.to_string()),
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
    saved.map(|told| (attachment, told))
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
    let alone = shared.folders.lock().await;
    if disk::has_data(&from) {
        let moved = tokio::task::spawn_blocking(move || {
            let inherited = disk::take_over(&from, &to, &owner);
            disk::quota::hand_over(&from.root);
            inherited.words(previous.as_str())
        });
        return Ok(moved.await.unwrap_or_else(|error| Some(format!("Failed to inherit the previous allocation's data: {error}"))));
    }
    drop(alone);
    if !disk::wants_to_travel(alloc) {
        return Ok(Some(format!("Starting with an empty disk: the data of allocation {previous} is not on this node")));
    }
    match stopped.run_until_cancelled(disk::fetch(&shared.link, &to, alloc)).await {
        Some(Ok(inherited)) => Ok(inherited.words(&format!("{previous} from another node"))),
        Some(Err(why)) => Ok(Some(format!("Starting with an empty disk: failed to migrate the data of allocation {previous}: {why}"))),
        None => Err("it was stopped before the previous allocation's data arrived".to_owned()),
    }
}

/// Creates an allocation's directories. Existing ones keep their contents.
fn make_folders(paths: &NodePaths, alloc: &Allocation, giver: Option<&AllocId>) -> std::io::Result<()> {
    let make = |path: &Path, mode: u32| -> std::io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        // Set the mode explicitly, regardless of the umask.
        fs::set_permissions(path, fs::Permissions::from_mode(mode))
    };
    let root = paths.alloc(&alloc.id).root;
    let is_new = !root.join("alloc").exists();
    make(&root, 0o700)?;
    disk::quota::begin(paths, alloc, giver);
    if is_new && giver.is_some() {
        disk::awaits_data(&paths.alloc(&alloc.id))?;
    }
    let shared = root.join("alloc");
    make(&shared, 0o755)?;
    make(&shared.join("data"), 0o777)?;
    make(&shared.join("tmp"), 0o777)?;
    make(&shared.join("logs"), 0o755)?;
    for task in task_names(alloc) {
        let own = root.join(crate::paths::file_name(&task));
        make(&own, 0o755)?;
        for (folder, mode) in [("local", 0o755), ("secrets", 0o700), ("private", 0o700), ("tmp", 0o755)] {
            make(&own.join(folder), mode)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;

    #[test]
    fn folders_are_closed_to_others() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, alloc) = (NodePaths::new(dir.path()), Allocation { id: "a".into(), ..Allocation::default() });
        make_folders(&paths, &alloc, None).unwrap();
        make_folders(&paths, &alloc, None).unwrap();
        let root = paths.alloc(&alloc.id).root;
        let mode = |p: &str| fs::metadata(root.join(p)).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(""), mode("alloc/data"), mode("alloc/logs")), (0o700, 0o777, 0o755));
    }
}
