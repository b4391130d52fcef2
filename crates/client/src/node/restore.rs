//! Restores the state that a previous agent left behind: its database, tasks, images and networks.

use super::StartError;
use crate::{
    components::Components,
    config::ClientConfig,
    db::DynamicMetadata,
    registry::{Entry, Registry, RunnerHandle, archived::Archived},
    runner::{RecoveredAlloc, Runner},
    steps::remove_scratch,
    task::{process::to_exit, render::RenderRecord},
};
use floe_images::Images;
use floe_model::{AllocId, Allocation, NodeId, VolumeId};
use floe_network::{Attachment, Network};
use floe_node::{
    paths::{NodePaths, shim_id},
    task_names,
};
use floe_runtime::{Attached, TaskHandle};
use floe_storage::volumes::DynamicVolume;
use floe_store::{LocalState, local::NodeIdentity};
use floe_tasks::Recovered;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// The state loaded from the database.
pub(super) struct SavedState {
    pub(super) identity: NodeIdentity,
    /// The allocations that are not archived.
    pub(super) allocs: Vec<Allocation>,
    pub(super) archived: BTreeMap<AllocId, Archived>,
    handles: BTreeMap<AllocId, BTreeMap<String, TaskHandle>>,
    pub(super) networks: BTreeMap<AllocId, Attachment>,
    statuses: BTreeMap<AllocId, floe_model::alloc::AllocUpdate>,
    rendered: BTreeMap<AllocId, BTreeMap<String, RenderRecord>>,
    pub(super) volumes: BTreeMap<VolumeId, DynamicVolume>,
    pub(super) metadata: DynamicMetadata,
}

impl SavedState {
    /// Whether the allocation is recorded as terminal.
    pub(super) fn is_terminal(&self, alloc: &Allocation) -> bool {
        self.statuses.get(&alloc.id).is_some_and(|s| s.client_status.is_terminal()) || alloc.client_status.is_terminal()
    }

    /// The shim IDs of the tasks that may still need their images and packages.
    pub(super) fn live_tasks(&self) -> BTreeSet<String> {
        let live = self.allocs.iter().filter(|a| !self.is_terminal(a));
        live.flat_map(|a| task_names(a).into_iter().map(|t| shim_id(&a.id, &t))).collect()
    }
}

pub(super) fn load_state(state: &LocalState, paths: &NodePaths, node_id: Option<&NodeId>) -> Result<SavedState, StartError> {
    let identity = match state.identity()? {
        Some(identity) if node_id.is_some_and(|id| *id != identity.node_id) => {
            let current = node_id.cloned().unwrap_or_default();
            return Err(StartError::NodeIdMismatch { stored: identity.node_id, current });
        }
        Some(identity) => identity,
        None => {
            let random = || uuid::Uuid::new_v4().to_string();
            let fresh = NodeIdentity { node_id: node_id.cloned().unwrap_or_else(|| random().into()), secret: random() };
            state.transaction(|t| t.put_identity(&fresh))?;
            fresh
        }
    };
    let (mut allocs, mut archived) = (Vec::new(), BTreeMap::new());
    state.for_each_allocation(|alloc| match Archived::from_stub(&alloc, || paths.alloc(&alloc.id).root.exists()) {
        Some(record) => drop(archived.insert(alloc.id, record)),
        None => allocs.push(alloc),
    })?;
    let (mut handles, mut rendered, mut statuses) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for alloc in &allocs {
        statuses.extend(state.status(&alloc.id)?.map(|status| (alloc.id.clone(), status)));
        handles.insert(alloc.id.clone(), state.task_handles(&alloc.id)?);
        rendered.insert(alloc.id.clone(), state.rendered(&alloc.id)?);
    }
    let (networks, volumes) = (state.networks()?, state.volumes()?);
    let metadata = state.metadata()?.unwrap_or_default();
    Ok(SavedState { identity, allocs, archived, handles, networks, statuses, rendered, volumes, metadata })
}

/// Kills the shims of allocations that are not in the database, because their agent crashed before persisting them.
pub(super) async fn reap_orphans(paths: &NodePaths, saved: &SavedState) {
    // Leave out terminal allocations, so that their remaining shim records are removed too.
    let known: BTreeSet<String> =
        saved.allocs.iter().filter(|a| !saved.is_terminal(a)).flat_map(|a| task_names(a).into_iter().map(|t| shim_id(&a.id, &t))).collect();
    let (root, prefetched) = (paths.shims().to_owned(), paths.prefetched());
    let reaped = floe_node::spawn_blocking(move || {
        let reaped = floe_runtime::destroy_unknown_tasks(&root, &known);
        // Remove prefetched artifacts, because only the previous agent knew what they were.
        drop(std::fs::remove_dir_all(prefetched));
        reaped
    });
    let reaped = reaped.await;
    match reaped {
        Ok(Ok(leftovers)) => {
            for id in &leftovers.destroyed {
                if saved.allocs.iter().any(|a| id.starts_with(a.id.as_str())) {
                    tracing::debug!(task = %id, "removed the records of a finished task");
                } else {
                    tracing::warn!(task = %id, "stopped an orphaned task");
                }
            }
            for (id, error) in &leftovers.failed {
                tracing::error!(task = %id, %error, "failed to stop an orphaned task");
            }
        }
        Ok(Err(error)) => tracing::error!(error = %floe_errors::chain(&error), "failed to scan for orphaned tasks"),
        Err(error) => tracing::error!(%error, "failed to scan for orphaned tasks"),
    }
}

/// Opens the image store, or returns why images are unavailable. Releases the images held by unknown tasks.
pub(super) async fn open_images(
    config: &ClientConfig,
    paths: &NodePaths,
    saved: &SavedState,
    live_tasks: BTreeSet<String>,
) -> Result<Images, String> {
    let terminal = saved.allocs.iter().filter(|a| saved.is_terminal(a));
    let terminal_tasks: Vec<(AllocId, Vec<String>)> = terminal.map(|a| (a.id.clone(), task_names(a))).collect();
    let (paths, settings) = (paths.clone(), config.images.pulls.clone());
    let opened = floe_node::spawn_blocking(move || {
        if let Some(problem) = floe_runtime::image_preflight() {
            return Err(format!("{}: {}", problem.what, problem.how_to_fix));
        }
        for (alloc, tasks) in &terminal_tasks {
            remove_scratch(&paths, alloc, tasks);
        }
        let mut settings = settings;
        settings.sources.push(paths.staged_archives());
        drop(std::fs::remove_dir_all(paths.staged_archives()));
        let images = Images::open(paths.images(), settings).map_err(|e| floe_errors::chain(&e))?;
        images.retain_leases(|holder| live_tasks.contains(holder));
        Ok(images)
    });
    let images = opened.await.map_err(|e| e.to_string()).flatten();
    if let Err(reason) = &images {
        tracing::error!(error = %reason, "container images cannot be run on this node");
    }
    images
}

/// Opens the bridge network. Returns the network or the reason why it is unavailable, and the IDs of allocations whose network was lost.
pub(super) async fn open_network(config: &ClientConfig, saved: &SavedState) -> (Option<Network>, Option<String>, BTreeSet<String>) {
    let live: BTreeSet<&AllocId> = saved.allocs.iter().filter(|a| !saved.is_terminal(a)).map(|a| &a.id).collect();
    let known: Vec<Attachment> = saved.networks.iter().filter(|(id, _)| live.contains(id)).map(|(_, a)| a.clone()).collect();
    let known = crate::networking::restrict_wildcards(known, config);
    match Network::open(config.network.clone(), &known).await {
        Ok((network, report)) => {
            let lost_networks = report.broken.iter().map(|b| b.id.clone()).collect();
            (Some(network), None, lost_networks)
        }
        Err(error) => {
            let reason = floe_errors::chain(&error);
            tracing::error!(error = %reason, "bridge networking is unavailable on this node");
            (None, Some(reason), BTreeSet::new())
        }
    }
}

/// Resumes every allocation in the database.
pub(super) async fn resume_all(components: &Arc<Components>, registry: &Registry, mut saved: SavedState, lost_networks: &BTreeSet<String>) {
    for alloc in std::mem::take(&mut saved.allocs) {
        let alloc = Arc::new(alloc);
        let is_terminal = saved.is_terminal(&alloc);
        let status = saved.statuses.remove(&alloc.id);
        let runner = if is_terminal {
            // The agent may have crashed before reporting the terminal status. The servers ignore duplicates.
            if let Some(status) = status {
                components.reporter.report(status);
            }
            RunnerHandle::already_finished()
        } else {
            let handles = saved.handles.remove(&alloc.id).unwrap_or_default();
            let lost_network = lost_networks.contains(alloc.id.as_str());
            let mut state = RecoveredAlloc {
                recovered: BTreeMap::new(),
                running: BTreeMap::new(),
                attachment: saved.networks.remove(&alloc.id).filter(|_| !lost_network),
                lost_network,
                saved: status,
                rendered: saved.rendered.remove(&alloc.id).unwrap_or_default(),
            };
            let (paths, owner) = (components.host.paths.clone(), alloc.clone());
            let attached = floe_node::spawn_blocking(move || reattach_tasks(&paths, &owner, &handles, lost_network)).await;
            for (task, attached) in attached.unwrap_or_default() {
                let recovered = match attached {
                    Attached::Running(process) => {
                        tracing::info!(alloc = %alloc.id, %task, "reattached to a running task");
                        state.running.insert(task.clone(), Arc::new(process));
                        Recovered::Running
                    }
                    Attached::Exited(status) => Recovered::Exited(to_exit(&status, &components.host.paths.shim(&alloc.id, &task))),
                    Attached::Lost { reason } => Recovered::Lost(reason),
                };
                state.recovered.insert(task, recovered);
            }
            Runner::resume(components.clone(), alloc.clone(), state).await
        };
        registry.insert(Entry { alloc, runner });
    }
}

/// Reattaches to an allocation's tasks. A task that has lost its network is useless, so it is killed and its restart policy applies.
fn reattach_tasks(
    paths: &NodePaths,
    alloc: &Allocation,
    handles: &BTreeMap<String, TaskHandle>,
    lost_network: bool,
) -> Vec<(String, Attached)> {
    let mut found = Vec::new();
    for task in task_names(alloc) {
        // Prefer the handle that the shim saved: an agent killed right after starting a task has none in its database.
        let on_disk = TaskHandle::load(&paths.shim(&alloc.id, &task)).ok().flatten();
        let Some(handle) = on_disk.or_else(|| handles.get(&task).cloned()) else { continue };
        let attached = match floe_runtime::reattach(&handle) {
            Ok(Attached::Running(process)) if lost_network => {
                process.kill_all();
                let _ = process.wait(Duration::from_secs(10));
                Attached::Lost { reason: "the allocation's network was lost".to_owned() }
            }
            Ok(attached) => attached,
            Err(error) => Attached::Lost { reason: floe_errors::chain(&error) },
        };
        found.push((task, attached));
    }
    found
}
