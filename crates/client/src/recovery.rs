//! Recovery of a node whose database is lost or reset: its tasks are stopped and its dynamic host volumes are kept. Never deletes user
//! data.

use floe_model::NodeId;
use floe_node::paths::NodePaths;
use floe_storage::volumes::{DynamicVolume, Manifest};
use floe_store::{DataDir, LocalError, LocalState, local::NodeIdentity};
use std::{
    collections::BTreeSet,
    fs::{File, TryLockError},
    path::{Path, PathBuf},
};

/// The client database, relative to the data directory.
pub const STATE_FILE: &str = "client/state.redb";

/// Fills an empty database from the volume manifest (a file that lists the node ID and the dynamic host volumes), or updates the manifest
/// from the database. `node_id` is the ID in the agent's certificate.
pub(crate) async fn prepare(state: &LocalState, data: &Path, node_id: Option<&NodeId>) -> Result<(), LocalError> {
    if state.identity()?.is_none() {
        // Stop any running tasks, because the database has no records of them. They restart if the servers still want them.
        let paths = NodePaths::new(data);
        let _ = floe_node::spawn_blocking(move || floe_runtime::stop_gracefully(paths.shims())).await;
        let random = || uuid::Uuid::new_v4().to_string();
        let manifest = Manifest::load(data).unwrap_or_else(|| Manifest { node_id: random().into(), volumes: Vec::new() });
        let identity = NodeIdentity { node_id: node_id.unwrap_or(&manifest.node_id).clone(), secret: random() };
        state.transaction(|t| {
            manifest.volumes.iter().try_for_each(|volume| t.put_volume(&volume.id, volume))?;
            t.put_identity(&identity)
        })?;
    }
    save_manifest(state, data)
}

fn save_manifest(state: &LocalState, data: &Path) -> Result<(), LocalError> {
    if let Some(identity) = state.identity()? {
        Manifest { node_id: identity.node_id, volumes: state.volumes::<DynamicVolume>()?.into_values().collect() }.save(data);
    }
    Ok(())
}

/// Stops the tasks of this data directory whose records were deleted or moved away, except the `known` ones.
pub(crate) async fn stop_orphans(paths: &NodePaths, cgroup_parent: &str, known: BTreeSet<String>) {
    let (root, parent) = (paths.shims().to_owned(), PathBuf::from(cgroup_parent));
    let stop = move || {
        floe_runtime::stop_orphans(&root, &parent, &known, |moved| has_other_agent(moved, &root)).map_err(|e| floe_errors::chain(&e))
    };
    match floe_node::spawn_blocking(stop).await.map_err(|e| e.to_string()).flatten() {
        Ok(orphans) => {
            orphans.destroyed.iter().for_each(|task| tracing::warn!(%task, "stopped an orphaned task"));
            orphans.failed.iter().for_each(|(task, error)| tracing::error!(%task, %error, "failed to stop an orphaned task"));
        }
        Err(error) => tracing::error!(%error, "failed to look for orphaned tasks"),
    }
}

/// Whether `shims` is in a data directory that another agent has locked.
fn has_other_agent(shims: &Path, own_shims: &Path) -> bool {
    let data = shims.ancestors().nth(2).filter(|data| Some(*data) != own_shims.ancestors().nth(2));
    // Client-only agents of older builds lock the database but not the directory.
    data.is_some_and(|data| is_locked(&data.join(DataDir::LOCK_FILE)) || is_locked(&data.join(STATE_FILE)))
}

fn is_locked(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// The ID under which the node in this data directory last ran.
pub fn last_node_id(data: &Path) -> Option<NodeId> {
    Manifest::load(data).map(|manifest| manifest.node_id)
}

/// Prepares a stopped node for the removal of its database: saves its volume list and stops its tasks. Returns the number of tasks. Blocks.
///
/// # Errors
/// When the agent still runs, or a task cannot be stopped.
pub fn prepare_reset(data_dir: &DataDir) -> Result<usize, String> {
    let data = data_dir.path();
    if data.join(STATE_FILE).exists() {
        // If the database is damaged, the manifest that the agent last wrote stays.
        let saved = LocalState::open(data_dir).and_then(|state| save_manifest(&state, data));
        // Client-only agents of older builds lock the database but not the directory.
        if let Err(error @ LocalError::InUse { .. }) = saved {
            return Err(error.to_string());
        }
    }
    floe_runtime::stop_gracefully(NodePaths::new(data).shims());
    kill_leftovers(data)
}

/// Kills every task that an agent left running in a data directory that is no longer in use. Returns the number of tasks.
///
/// # Errors
/// If a task cannot be killed.
pub fn kill_leftovers(data: &std::path::Path) -> Result<usize, String> {
    let paths = NodePaths::new(data);
    let leftovers = floe_runtime::destroy_unknown_tasks(paths.shims(), &BTreeSet::new()).map_err(|e| floe_errors::chain(&e))?;
    floe_runtime::remove_private_mount(paths.allocs()).map_err(|e| floe_errors::chain(&e))?;
    match leftovers.failed.first() {
        Some((task, error)) => Err(format!("end task {task}: {error}")),
        None => Ok(leftovers.destroyed.len()),
    }
}
