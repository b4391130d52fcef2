//! Recovery from the loss of every machine: a new cluster takes over the state and the uploads from the old one's repository.
//!
//! The old state is edited before it is restored, so one Raft entry takes the cluster from empty to a state in which nothing can start:
//!
//! - The old nodes are purged. They are not revoked, because their claims would then pass to the new, empty nodes.
//! - A volume whose disk has survived passes to its new node.
//! - The new nodes are ineligible. The caller restores the [`volumes`], and then makes them eligible.
//! - The old clusters count as this one's predecessors, so it may write to the repository.

mod volumes;

use super::{
    RestoreError,
    repository::{
        self, ARCHIVE_FILE, ForeignRepository, Staging, UPLOADS_DIR, add_writers, check_owner, cluster_snapshots, linked_regions,
        mark_takeover, writer_of,
    },
    target::{TargetError, run_blocking},
};
use crate::core::{
    Server, ServerError,
    volume_operations::catalog::{Catalog, unreadable},
};
use floe_api::recovery::{ClusterSnapshot, RecoveryPlan, RecoveryRequest, RecoveryStatus, WaitingNode};
use floe_consensus::ReadError;
use floe_control::volumes::sets::whole;
use floe_model::{Node, NodeId, NodeStatus, ids::short, node::SchedulingEligibility, volume_operation::VolumeKey};
use floe_restic::{Listing, Repository};
use floe_state::{
    Command, Entry, Outcome, Stamp, State,
    archive::{self, ArchiveError, MAX_ARCHIVE_BYTES},
    command::{NodeStatusUpdate, Refusal},
    drain::DrainChange,
};
use std::{collections::BTreeSet, sync::Arc};

/// Why a recovery failed. Unless the restore itself says otherwise, nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoverError {
    /// The request cannot succeed as it is.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Repository(#[from] floe_restic::Error),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("adapt the snapshot to the new nodes")]
    Adapt(#[source] Box<Refusal>),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] Box<ServerError>),
    #[error(transparent)]
    Restore(#[from] Box<RestoreError>),
}

fn refused<T>(message: &str) -> Result<T, RecoverError> {
    Err(RecoverError::Refused(message.to_owned()))
}

/// Whether declared jobs must wait. Only an empty cluster reads the repository for this.
pub(crate) async fn status(server: &Server) -> Result<RecoveryStatus, RecoverError> {
    let Some(repository) = server.backups().repository() else { return Ok(RecoveryStatus::default()) };
    if !server.consensus().linearizable().await?.is_empty() {
        return Ok(RecoveryStatus::default());
    }
    Ok(match repository::snapshots(&repository).await.map(|all| check_owner(server, &all)) {
        Ok(Ok(())) => RecoveryStatus::default(),
        Ok(Err(foreign)) => RecoveryStatus { is_pending: true, is_foreign: true, reason: foreign.to_string() },
        Err(error) => {
            let reason = format!("the backup repository may hold a lost cluster's data, and cannot be read: {error}");
            RecoveryStatus { is_pending: true, is_foreign: false, reason }
        }
    })
}

/// Restores the state unless an earlier call has, and returns what is left to do.
pub(crate) async fn recover(server: &Server, request: &RecoveryRequest, with_files: Vec<VolumeKey>) -> Result<RecoveryPlan, RecoverError> {
    let Some(repository) = server.backups().repository() else {
        return refused("this server has no backup repository: set backup.repository, or cluster.backup in the inventory");
    };
    let Ok(_only_one) = server.snapshot_agents().recovery.try_lock() else { return refused("this server is already running a recovery") };
    let listing = repository.listing().await?;
    let (current, all) = (server.consensus().linearizable().await?, &listing.snapshots);
    let (mut snapshots, linked) = (cluster_snapshots(all), linked_regions(&current, all));
    snapshots.retain(|snapshot| !linked.contains_key(snapshot.cluster_id.as_str()));
    // Taking the repository over would stop the backups of a region that still runs. An earlier owner may take it back.
    let has_written = snapshots.iter().any(|snapshot| current.is_repository_writer(&snapshot.cluster_id));
    if let Some(region) = linked.values().next().filter(|_| snapshots.is_empty() || (request.keep_state && !has_written)) {
        return refused(&ForeignRepository::Region((*region).to_owned()).to_string());
    }
    let writers: Vec<String> = all.iter().filter_map(writer_of).collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect();
    if request.keep_state {
        if !request.dry_run {
            server.propose(add_writers(writers)).await.map_err(Box::new)?;
            mark_takeover(server, &repository, all).await?;
        }
        return Ok(RecoveryPlan { snapshots, ..RecoveryPlan::default() });
    }
    if let Some(reason) = unreadable(&listing).filter(|_| snapshots.is_empty()) {
        return refused(&format!("{reason}, and no other snapshot of a cluster"));
    }
    let snapshot = select(&snapshots, &request.snapshot_id)?.clone();
    if check_owner(server, all).is_ok() && !request.force {
        if current.restored().index == 0 || !request.snapshot_id.is_empty() {
            return refused(
                "the repository already belongs to this cluster; to replace its state with a snapshot from there, add -force; to continue a \
                 recovery, leave out -snapshot",
            );
        }
        return Ok(RecoveryPlan { snapshots, ..remaining(server, &current, &listing).0 });
    }
    if !current.is_empty() && !request.force {
        return refused("this cluster has jobs, variables or volumes, which would be lost: add -force to replace them, or -keep-state");
    }
    let bytes = repository.dump(&snapshot.id, &format!("/{ARCHIVE_FILE}"), MAX_ARCHIVE_BYTES).await?;
    let archive = blocking(move || archive::decode(&bytes).and_then(|archive| archive.check_digest().map(|()| archive))).await??;
    let mut warnings =
        if request.dry_run { String::new() } else { fetch_uploads(server, &repository, &snapshot.id, &archive.state).await? };
    // Read again, because nodes may have joined during the download.
    let current = server.consensus().linearizable().await?;
    let stamp = Stamp { now: server.now(), seed: server.consensus().random() };
    let (state, bytes, survivors) = blocking(move || {
        let mut state = archive.state;
        let survivors = state.adopt_surviving_volumes(&current, &with_files, stamp.now);
        let state = adapt(state, &current, writers, stamp)?;
        let bytes = archive::encode(&state, archive.metadata.origin())?;
        Ok::<_, RecoverError>((state, bytes, survivors))
    })
    .await??;
    for volume in survivors {
        warnings = format!("{warnings}\n{volume} keeps the data on its disk; if that is an old copy, run `floe volume restore` afterwards");
    }
    let (planned, mut doubts) = remaining(server, &state, &listing);
    if let Some(shared) = shared_with(&snapshots, &snapshot) {
        warnings = format!("{warnings}\n{shared}");
        doubts.push(shared);
    }
    let plan = if request.dry_run {
        planned
    } else if let Some(doubt) = doubts.first().filter(|_| request.snapshot_id.is_empty()) {
        return refused(&format!(
            "{doubt}, so the recovery might not bring back your latest data; review it without -confirm, and accept it with -snapshot {}",
            short(&snapshot.id)
        ));
    } else {
        super::restore(server.consensus(), bytes.into(), super::RestoreOptions { force: request.force, revives_tokens: false })
            .await
            .map_err(Box::new)?;
        if let Err(error) = mark_takeover(server, &repository, all).await {
            warnings = format!("{warnings}\nthe previous owner may go on writing to the repository: {}", floe_errors::chain(&error));
        }
        // Not `state`: the restore keeps the volumes that an earlier run has brought back.
        let restored = server.consensus().linearizable().await?;
        remaining(server, &restored, &listing).0
    };
    let warnings = format!("{warnings}\n{}", plan.warnings).trim().to_owned();
    Ok(RecoveryPlan { snapshot: Some(snapshot), snapshots, warnings, ..plan })
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, TargetError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| TargetError::Stopping)
}

fn select<'a>(snapshots: &'a [ClusterSnapshot], prefix: &str) -> Result<&'a ClusterSnapshot, RecoverError> {
    let found: Vec<_> = snapshots.iter().filter(|snapshot| snapshot.id.starts_with(prefix)).collect();
    match found.as_slice() {
        [.., newest] if prefix.is_empty() => Ok(newest),
        [only] => Ok(only),
        [] if prefix.is_empty() => refused("the repository has no snapshot of a cluster: check its location"),
        [] => refused(&format!("no cluster snapshot has the ID {prefix:?}; a dry run without -snapshot lists them")),
        _ => refused(&format!("several cluster snapshots have an ID that starts with {prefix:?}")),
    }
}

/// Says so if the cluster of `chosen` took turns with another, rather than succeeding it.
fn shared_with(snapshots: &[ClusterSnapshot], chosen: &ClusterSnapshot) -> Option<String> {
    let earlier = snapshots.iter().take_while(|snapshot| snapshot.id != chosen.id);
    let other = earlier.skip_while(|s| s.cluster_id != chosen.cluster_id).find(|s| s.cluster_id != chosen.cluster_id)?;
    Some(format!("clusters {} and {} have both been writing to the repository", short(&chosen.cluster_id), short(&other.cluster_id)))
}

/// Puts the snapshot's blobs into this server's store, from which the others copy them. Returns a warning if some are missing.
async fn fetch_uploads(server: &Server, repository: &Repository, id: &str, state: &State) -> Result<String, TargetError> {
    if state.uploads().next().is_none() {
        return Ok(String::new());
    }
    let (uploads, state) = (server.uploads()?.clone(), state.clone());
    let path = uploads.sibling("snapshot.restoring");
    let staging = run_blocking(move || Staging::create(path)).await?;
    repository.restore(id, staging.path(), &|_, _| {}).await?;
    let missing = run_blocking(move || {
        let path = staging.path().join(UPLOADS_DIR);
        uploads.take_from(&state, &path).map_err(|source| TargetError::Staging { path, source })
    });
    Ok(match missing.await? {
        0 => String::new(),
        count => format!("the snapshot lacks {count} blobs of uploads: deploy or push again what the problem upload-missing names"),
    })
}

/// Replaces the nodes of `state` with those of `current`, and adds the repository's writers.
fn adapt(mut state: State, current: &State, writers: Vec<String>, stamp: Stamp) -> Result<State, RecoverError> {
    let ids: Vec<_> = state.nodes().filter(|node| current.node(&node.id).is_none()).map(|node| node.id.clone()).collect();
    let down = |id: &NodeId| NodeStatusUpdate { id: id.clone(), status: NodeStatus::Down, message: "Node lost".to_owned() };
    let mut commands =
        vec![add_writers(writers), Command::UpdateNodeStatus { updates: ids.iter().map(down).collect() }, Command::DeleteNodes { ids }];
    for node in current.nodes().filter(|node| state.node(&node.id).is_none() && !node.status.is_unreachable()) {
        commands.push(Command::RegisterNode { node: Box::new(Node::clone(node)) });
        commands.push(Command::Drain(Box::new(DrainChange::SetEligible { node: node.id.clone(), eligible: false })));
    }
    for (command, n) in commands.into_iter().zip(0u64..) {
        // Each entry draws its IDs from its seed.
        let stamp = Stamp { seed: (stamp.seed.0.wrapping_add(n), stamp.seed.1), ..stamp };
        if let Outcome::Refused(reason) = state.apply(state.log_index() + 1, &Entry { stamp, command }).outcome {
            return Err(RecoverError::Adapt(Box::new(reason)));
        }
    }
    Ok(state)
}

/// The volumes and nodes that a recovered state is waiting for. Also returns those of the plan's warnings that mean that it may have
/// older data than was saved.
fn remaining(server: &Server, state: &State, listing: &Listing) -> (RecoveryPlan, Vec<String>) {
    // A node that has run anything was made ineligible by an operator.
    let is_waiting = |node: &&Arc<Node>| {
        node.scheduling_eligibility == SchedulingEligibility::Ineligible && !node.drain && state.allocs_of_node(&node.id).next().is_none()
    };
    let nodes = state.nodes().filter(is_waiting).map(|node| WaitingNode { id: node.id.clone(), name: node.name.clone() }).collect();
    let catalog = Catalog::new(server, state, listing);
    let lineage: Vec<_> = catalog.lineage().into_iter().cloned().collect();
    let lost = volumes::lost(state, &whole(&lineage));
    let later = lost.iter().filter_map(|lost| catalog.mismatch(&lost.volume, lineage.iter().find(|b| b.id == lost.snapshot_id)));
    let doubts: Vec<String> = unreadable(listing).into_iter().chain(later).collect();
    let newer = volumes::newer_than_jobs(state, &lost, &lineage);
    let warnings = [doubts.clone(), volumes::passed_over(state, &lost, &whole(&catalog.backups)), newer].concat().join("\n");
    (RecoveryPlan { volumes: lost, nodes, warnings, ..RecoveryPlan::default() }, doubts)
}
