//! Starts restores: chooses the backup and the target, and decides what the target replaces.

use super::{
    select,
    start::{begin, is_in_use, job_of, rehearse, submit},
    views, visible_backups,
};
use crate::{
    http::{
        Ctx,
        blocking::linearizable,
        reply::{Failure, Reply},
    },
    volume_operations::steps::capable_node,
};
use axum::http::StatusCode;
use floe_api::{
    rpc::RESTIC_ATTRIBUTE,
    types::{VolumeOperationDetails, VolumeRestoreRequest},
};
use floe_control::volumes::facts::{Presence, presence};
use floe_model::{
    Namespace, Nanos, Node, Timestamp,
    acl::Capability,
    container::is_valid_name,
    volume_operation::{DataOperation, HoldReason, OperationKind, VolumeRef},
};
use floe_restic::VolumeBackup;
use floe_scheduler::volumes::check_target;
use floe_state::{State, known_volumes::KnownVolume};
use std::{collections::BTreeSet, sync::Arc};

/// How far a node's clock may be ahead. A later snapshot is restored only by its ID.
const CLOCK_TOLERANCE: Nanos = Nanos::from_mins(5);

pub(in crate::http) async fn start(ctx: &Ctx) -> Result<Reply, Failure> {
    let (request, namespace, state) = begin::<VolumeRestoreRequest>(ctx).await?;
    if ctx.is_retry(&state) {
        return submit(ctx, DataOperation::default(), Timestamp::NEVER).await;
    }
    if request.volume.name.is_empty() && request.snapshot_id.is_empty() {
        return Err(Failure::bad("Volume.Name is missing: name a volume or a snapshot"));
    }
    // The caller could read the restored files with a job.
    ctx.check_capability(&namespace, Capability::SubmitJob)?;
    let backups = visible_backups(ctx).await?;
    let state = linearizable(ctx.server()?).await?;
    let backup = choose_backup(&state, &namespace, &request, backups, ctx.server()?.now())?;
    let (mut operation, target) = plan(&state, &namespace, &request, &backup)?;
    select::check_mount(ctx, &origin(&backup), true)?;
    select::check_mount(ctx, &target, false)?;
    let overwrites = request.in_place && operation.is_in_place();
    if overwrites {
        ctx.check_capability(&namespace, Capability::HostVolumeDelete)?;
    }
    rehearse(ctx, &state, &operation)?;
    select::check_pool(&state, &namespace, capable_node(&state, &target, true).map_err(Failure::bad)?)?;
    // Only a dead node's volume may go where its job cannot run yet: its data is needed there first.
    if operation.takes_over && presence(&state, &operation.volume.node_id) == Presence::Ready {
        check_target(&state, &operation.volume, &target, &[]).map_err(Failure::bad)?;
    }
    let has_remains = select::is_incomplete(&state, &target) && !is_in_use(&state, &target);
    let is_written = state.running_users(&target.key()).next().is_some();
    if !overwrites && !has_remains && (is_written || !select::is_empty(ctx, &state, &target).await?) {
        let advice = if operation.takes_over { "empty it" } else { "restore in place to replace its content" };
        return Err(Failure::bad(format!("{target} is in use or not empty: {advice}, or choose another name or node")));
    }
    operation.bytes = backup.labels.bytes;
    if request.dry_run {
        return Reply::plain(&VolumeOperationDetails { snapshot_time: backup.time, ..views::details(&operation, None) });
    }
    submit(ctx, operation, backup.time).await
}

/// The volume that was backed up, as its snapshot describes it.
fn origin(backup: &VolumeBackup) -> VolumeRef {
    let labels = &backup.labels;
    VolumeRef {
        namespace: Namespace::new(&labels.namespace),
        kind: views::kind_of(labels),
        name: labels.name.clone(),
        node_id: labels.node_id.as_str().into(),
        node_name: labels.node_name.clone(),
        ..VolumeRef::default()
    }
}

/// The namespace's current volumes with the name and sort of `like`. If any is in use, only those.
fn copies(state: &State, like: &VolumeRef) -> Vec<KnownVolume> {
    let is_copy = |known: &KnownVolume| {
        let is_moved = known.hold.as_ref().is_some_and(|hold| hold.reason == HoldReason::Moved);
        (&known.volume.name, known.volume.is_named()) == (&like.name, like.is_named())
            && known.owners.contains(&like.namespace)
            && !is_moved
            && !(known.is_stale() && known.users.is_empty())
    };
    let mut found: Vec<KnownVolume> = crate::http::page::run_blocking(|| state.known_volumes()).into_iter().filter(is_copy).collect();
    if found.iter().any(|known| !known.users.is_empty()) {
        found.retain(|known| !known.users.is_empty());
    }
    found.iter_mut().for_each(|known| known.volume.namespace = like.namespace.clone());
    found
}

/// Picks one of `backups`, which are those of the namespace, oldest first.
fn choose_backup(
    state: &State,
    namespace: &Namespace,
    request: &VolumeRestoreRequest,
    mut backups: Vec<VolumeBackup>,
    now: Timestamp,
) -> Result<VolumeBackup, Failure> {
    let (selector, id) = (&request.volume, request.snapshot_id.as_str());
    let existing = select::volume(state, namespace, selector, false).ok().map(|known| known.volume);
    // The ID of a dynamic volume stands for its name and node.
    let by_id = existing.as_ref().filter(|volume| volume.name != selector.name);
    let name = by_id.map_or(&selector.name, |volume| &volume.name);
    let node = by_id.map_or(selector.node.as_str(), |volume| volume.node_id.as_str());
    backups.retain(|b| (name.is_empty() || b.labels.name == *name) && select::is_kind(&selector.kind, views::kind_of(&b.labels).as_str()));
    backups.retain(|b| if id.is_empty() { b.time <= now.plus(CLOCK_TOLERANCE) } else { b.id.starts_with(id) });
    let has_several_copies = backups.last().is_some_and(|newest| copies(state, &origin(newest)).len() > 1);
    let is_from = |b: &VolumeBackup, node: &str| {
        select::is_node(node, &b.labels.node_name, &b.labels.node_id)
            || select::node(state, node).is_ok_and(|n| n.name == b.labels.node_name)
    };
    // A volume that has been moved finds the backups from before, but never those of another copy.
    let follows_move = !has_several_copies && existing.as_ref().is_some_and(|v| state.volume_status(&v.key()).is_some_and(|s| s.took_over));
    if id.is_empty() && !node.is_empty() && !follows_move {
        backups.retain(|backup| is_from(backup, node));
    }
    let sources: BTreeSet<_> = backups.iter().map(|b| (b.labels.is_named, b.labels.node_name.clone())).collect();
    let has_several_sorts = sources.first().map(|source| source.0) != sources.last().map(|source| source.0);
    let wanted = if id.is_empty() { format!("backup of volume {name:?}") } else { format!("backup {id:?} of volume {name:?}") };
    match backups.pop() {
        None => Err(Failure::text(StatusCode::NOT_FOUND, format!("no {wanted} in namespace {namespace:?}: see `floe volume backups`"))),
        Some(_) if !id.is_empty() && !backups.is_empty() => {
            Err(Failure::bad(format!("{id:?} matches several backups: give more of the ID")))
        }
        Some(_) if has_several_sorts => Err(Failure::bad(format!("a host volume and a named volume are called {name:?}: give the type"))),
        Some(_) if sources.len() > 1 && !follows_move => {
            let nodes: Vec<&str> = sources.iter().map(|(_, node)| node.as_str()).collect();
            Err(Failure::bad(format!("volume {name:?} has backups from nodes {}: give the node, or a backup's ID", nodes.join(", "))))
        }
        Some(backup) => Ok(backup),
    }
}

/// The current volume that the backup belongs to.
fn current_volume(state: &State, request: &VolumeRestoreRequest, origin: &VolumeRef) -> Result<Option<KnownVolume>, Failure> {
    let mut copies = copies(state, origin);
    let (selector, count) = (&request.volume, copies.len());
    let rank = |known: &KnownVolume| {
        let volume = &known.volume;
        let is_selected = (!selector.node.is_empty() && select::is_node(&selector.node, &volume.node_name, volume.node_id.as_str()))
            || (selector.name != origin.name && !selector.name.is_empty() && volume.id.as_str().starts_with(&selector.name));
        [is_selected, volume.node_id == origin.node_id, volume.node_name == origin.node_name]
    };
    copies.sort_by_key(rank);
    let best = copies.pop();
    let took_over = |known: &KnownVolume| known.status.as_ref().is_some_and(|status| status.took_over);
    match best {
        Some(known) if rank(&known).contains(&true) || (count == 1 && took_over(&known)) => Ok(Some(known)),
        Some(known) if request.in_place && request.target_node.is_empty() => Err(Failure::bad(format!(
            "the backup is from node {}, and {} is another copy: give the target node",
            origin.node_name, known.volume
        ))),
        _ => Ok(None),
    }
}

/// The node of the request; else that of the volume, or one that has its name; else the only one that can restore.
fn target_node<'s>(state: &'s State, request: &VolumeRestoreRequest, volume: &VolumeRef) -> Result<&'s Arc<Node>, Failure> {
    if !request.target_node.is_empty() {
        return select::node(state, &request.target_node);
    }
    let capable: Vec<_> =
        state.nodes().filter(|node| !node.status.is_unreachable() && node.attributes.contains_key(RESTIC_ATTRIBUTE)).collect();
    let own = state.node(&volume.node_id);
    let namesake = || capable.iter().copied().find(|node| node.name == volume.node_name);
    match (own.filter(|node| !node.status.is_unreachable()).or_else(namesake), capable.as_slice()) {
        (Some(node), _) => Ok(node),
        (None, [only]) if own.is_none() => Ok(*only),
        (None, _) => Err(Failure::bad(format!("the node of {volume} is down or gone: give the target node"))),
    }
}

/// The operation and its target. The target replaces the current volume if it has its name, and the request is in place or that volume's
/// node is not there. Otherwise it is a separate copy.
fn plan(
    state: &State,
    namespace: &Namespace,
    request: &VolumeRestoreRequest,
    backup: &VolumeBackup,
) -> Result<(DataOperation, VolumeRef), Failure> {
    let origin = VolumeRef { namespace: namespace.clone(), ..origin(backup) };
    let current = current_volume(state, request, &origin)?;
    let source = current.as_ref().map_or(&origin, |known| &known.volume);
    let name = if request.target_name.is_empty() { &source.name } else { &request.target_name };
    if source.is_named() && !is_valid_name(name) {
        return Err(Failure::bad(format!("{name:?} is not a valid name for a named volume: use letters, digits, \"_\", \".\" and \"-\"")));
    }
    let target = select::counterpart(state, &VolumeRef { name: name.clone(), ..source.clone() }, target_node(state, request, source)?)?;
    let (creates_target, is_same) = (select::is_new(&target), target.key() == source.key());
    let may_replace = request.in_place || presence(state, &source.node_id) != Presence::Ready;
    let takes_over = current.is_some() && !is_same && *name == source.name && may_replace && !is_in_use(state, &target);
    let exists = !creates_target && state.known_volume(&target.key()).is_some();
    let is_in_place = exists && !takes_over && (request.in_place || (is_same && current.is_some()));
    let volume = match source.clone() {
        _ if is_in_place => target.clone(),
        // The original no longer exists there, so it only labels the operation.
        source if is_same => VolumeRef { node_id: Default::default(), ..source },
        source => source,
    };
    let operation = DataOperation {
        kind: OperationKind::Restore,
        volume,
        target: Some(target.clone()),
        takes_over,
        creates_target,
        job_id: current.as_ref().map(job_of).unwrap_or_default(),
        snapshot_id: backup.id.clone(),
        ..DataOperation::default()
    };
    Ok((operation, target))
}
