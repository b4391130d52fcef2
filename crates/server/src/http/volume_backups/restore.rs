//! Starts restores: chooses the backup and the target, and decides what the target replaces.

use super::{
    csi, databases, is_restorable, list_repository, select,
    start::{begin, is_in_use, job_of, join, rehearse, submit},
    undo, views,
};
use crate::{
    core::volume_operations::{
        catalog::{Catalog, not_listed},
        sets::{Sets, is_same_volume, whole},
        steps::capable_node,
    },
    http::{
        Ctx,
        blocking::linearizable,
        reply::{Failure, Reply},
    },
};
use axum::http::StatusCode;
use floe_api::{
    rpc::RESTIC_ATTRIBUTE,
    types::{VolumeRestoreRequest, VolumeSelector},
};
use floe_control::{
    apps::migrations,
    volumes::facts::{Presence, presence, worked_on},
};
use floe_model::{
    Namespace, Nanos, Node, Timestamp,
    acl::Capability,
    app::APPS_SINCE,
    backup_policy::Consistency,
    behaviour::Behaviour,
    container::is_valid_name,
    ids::short,
    volume_operation::{DataOperation, HoldReason, OperationKind, VolumeRef},
};
use floe_restic::{BackupState, VolumeBackup};
use floe_scheduler::volumes::{check_restart, check_target};
use floe_state::{State, known_volumes::KnownVolume, volume_operations::MAX_RUNNING_OPERATIONS};
use std::{collections::BTreeSet, sync::Arc};

/// How far a node's clock may be ahead. A later snapshot is restored only by its ID.
const CLOCK_TOLERANCE: Nanos = Nanos::from_mins(5);

/// One volume of a restore: the request as it applies to that volume, and the backup.
type Part = (VolumeRestoreRequest, VolumeBackup);

pub(in crate::http) async fn start(ctx: &Ctx) -> Result<Reply, Failure> {
    let (request, namespace, earlier) = begin::<VolumeRestoreRequest>(ctx).await?;
    if ctx.is_retry(&earlier) {
        return submit(ctx, vec![DataOperation::default()], &[]).await;
    }
    let requests = split(&request)?;
    // The caller could read the restored files with a job.
    ctx.check_capability(&namespace, Capability::SubmitJob)?;
    if request.undo {
        return launch(ctx, &earlier, &request, undo::plan(ctx, &earlier, &namespace, &request)?, &[]).await;
    }
    let source = source_namespace(ctx, &request, &namespace)?;
    let (server, listing) = (ctx.server()?, list_repository(ctx).await?);
    let (state, mut backups) = (linearizable(server).await?, floe_restic::volume_backups(&listing.snapshots));
    backups.retain(|backup| is_restorable(backup) && source == *backup.labels.namespace);
    let catalog = Catalog::new(server, &earlier, &listing);
    let name = &request.volume.name;
    if backups.iter().all(|backup| backup.labels.name != *name)
        && let Some(missing) = catalog.missing().into_iter().find(|(volume, _)| volume.namespace == source && volume.name == *name)
    {
        return Err(Failure::text(StatusCode::NOT_FOUND, format!("{}: see `floe problems`", not_listed(missing))));
    }
    let prepare = |(request, backup): &Part| {
        let (operation, target) = plan(&state, &namespace, request, backup)?;
        select::check_mount(ctx, &origin(backup), true)?;
        select::check_mount(ctx, &target, false)?;
        if request.in_place && operation.is_in_place() {
            ctx.check_capability(&namespace, Capability::HostVolumeDelete)?;
        }
        let current = current_volume(&state, request, &origin(backup))?.map(|known| known.volume);
        if let Some(doubt) = catalog.doubt(backup, current.as_ref()).filter(|_| request.snapshot_id.is_empty()) {
            return Err(Failure::bad(format!("{doubt}: choose a backup from `floe volume backups`, and give it with -backup ID")));
        }
        if let Some(lost) = current.filter(|volume| presence(&state, &volume.node_id) != Presence::Ready)
            && lost.node_name != target.node_name
            && request.target_name.is_empty()
            && source == namespace
            && is_in_use(&state, &target)
        {
            return Err(Failure::bad(format!(
                "{target} is in use by another allocation, so it cannot replace {lost}: choose another node, or name it with -to to \
                 overwrite its data"
            )));
        }
        let scratch = databases::loader(ctx, &state, request, backup, &target)?;
        let replaced = undo::replaced_by(&state, &operation);
        Ok(DataOperation {
            scratch,
            replaced,
            bytes: backup.labels.bytes,
            migrations: migrations_of(&state, &namespace, backup),
            ..operation
        })
    };
    let named = choose_parts(&state, &source, requests, &backups, server.now())?;
    let mut operations = named.iter().map(prepare).collect::<Result<Vec<_>, Failure>>()?;
    if let Some(reply) = operations.first().filter(|_| request.together.is_empty()).and_then(|first| join(ctx, &state, first, &backups)) {
        return reply;
    }
    let unnamed = unnamed_parts(&named, &backups)?;
    if may_come_along(ctx, &state, &namespace, &named, &unnamed).await? {
        operations.extend(unnamed.iter().map(prepare).collect::<Result<Vec<_>, Failure>>()?);
    }
    launch(ctx, &state, &request, operations, &backups).await
}

async fn launch(
    ctx: &Ctx,
    state: &State,
    request: &VolumeRestoreRequest,
    mut operations: Vec<DataOperation>,
    backups: &[VolumeBackup],
) -> Result<Reply, Failure> {
    let mut found = warnings(state, &operations);
    let chosen = backups.iter().filter(|backup| operations.iter().any(|operation| operation.snapshot_id == backup.id));
    found.extend(chosen.flat_map(|backup| [databases::torn_warning(state, backup), databases::partial_warning(backup, backups)]).flatten());
    let Some(first) = operations.first_mut() else { return Err(Failure::bad("name a volume or a snapshot")) };
    first.warning = found.join("; ");
    let first = first.clone();
    check(ctx, state, request, &operations).await?;
    if request.dry_run {
        return Reply::plain(&views::started(ctx, &first, operations.iter().skip(1), backups));
    }
    for operation in &operations {
        super::accept::recreate(ctx, state, worked_on(operation)).await?;
    }
    submit(ctx, operations, backups).await
}

/// The migrations that a backup has, if it says so. Those of another namespace have other digests.
fn migrations_of(state: &State, namespace: &Namespace, VolumeBackup { labels, .. }: &VolumeBackup) -> Option<Vec<String>> {
    (state.cluster_version() >= APPS_SINCE && !labels.release.is_empty() && *namespace == *labels.namespace)
        .then(|| labels.migrations.clone())
}

/// The namespace whose backups the request reads, if the caller could restore them there too.
fn source_namespace(ctx: &Ctx, request: &VolumeRestoreRequest, own: &Namespace) -> Result<Namespace, Failure> {
    let source = if request.source_namespace.is_empty() { own } else { &request.source_namespace };
    if source != own && (request.in_place || *source == "*") {
        return Err(Failure::bad("SourceNamespace names one namespace, whose backup is restored only into a new or empty volume"));
    }
    [Capability::HostVolumeCreate, Capability::SubmitJob].into_iter().try_for_each(|needed| ctx.check_capability(source, needed))?;
    Ok(source.clone())
}

/// One request for each volume that `request` names.
fn split(request: &VolumeRestoreRequest) -> Result<Vec<VolumeRestoreRequest>, Failure> {
    if request.together.len() >= MAX_RUNNING_OPERATIONS {
        return Err(Failure::bad(format!("a restore takes at most {MAX_RUNNING_OPERATIONS} volumes")));
    }
    if !request.together.is_empty() && !request.target_name.is_empty() {
        return Err(Failure::bad("several volumes cannot be restored to one name: restore each by itself"));
    }
    let first = VolumeRestoreRequest { together: Vec::new(), ..request.clone() };
    let rest = request.together.iter().cloned();
    let rest = rest.map(|part| VolumeRestoreRequest { volume: part.volume, snapshot_id: part.snapshot_id, ..first.clone() });
    let all: Vec<_> = std::iter::once(first.clone()).chain(rest).collect();
    if all.iter().any(|request| request.volume.name.is_empty() && request.snapshot_id.is_empty()) {
        return Err(Failure::bad("Volume.Name is missing: name a volume or a snapshot"));
    }
    Ok(all)
}

/// The backup of each named volume. The first of a set chooses that set for the others. Without an ID, only complete sets count.
fn choose_parts(
    state: &State,
    namespace: &Namespace,
    requests: Vec<VolumeRestoreRequest>,
    backups: &[VolumeBackup],
    now: Timestamp,
) -> Result<Vec<Part>, Failure> {
    let (sets, mut parts) = (Sets::new(backups), Vec::<Part>::new());
    for mut request in requests {
        let selector = &request.volume;
        let by_id = select::volume(state, namespace, selector, false).ok().map(|known| known.volume).filter(|v| v.name != selector.name);
        let is_selected = |other: &&VolumeBackup| {
            let labels = &other.labels;
            let is_named = by_id.as_ref().map_or(labels.name == selector.name, |volume| origin(other).key() == volume.key());
            is_named && select::is_kind(&selector.kind, views::kind_of(labels).as_str())
        };
        let earlier = parts.iter().filter(|(other, _)| request.snapshot_id.is_empty() && other.volume.node == selector.node);
        let member = earlier.flat_map(|(_, chosen)| sets.rest(chosen).unwrap_or_default()).find(is_selected);
        let choose = |backups| choose_backup(state, namespace, &request, backups, now);
        let mut backup = match member {
            Some(member) => member.clone(),
            None => choose(whole(backups)).or_else(|_| choose(backups.to_vec()))?,
        };
        // The ID of the first backup stands for its set.
        if let Some((_, first)) = parts.first().filter(|(first, _)| !first.snapshot_id.is_empty() && request.snapshot_id.is_empty()) {
            let member = sets.rest(first).unwrap_or_default().into_iter().find(|other| is_same_volume(other, &backup));
            let (id, name) = (short(&first.id), &backup.labels.name);
            let advice = "stop the job, and restore each volume by the ID of its own backup";
            backup = member.ok_or_else(|| Failure::bad(format!("volume {name:?} was not saved with backup {id}: {advice}")))?.clone();
            request.snapshot_id.clone_from(&backup.id);
        }
        if parts.iter().all(|(_, chosen)| chosen.id != backup.id) {
            parts.push((request, backup));
        }
    }
    Ok(parts)
}

/// The rest of the sets of the `named` backups.
fn unnamed_parts(named: &[Part], backups: &[VolumeBackup]) -> Result<Vec<Part>, Failure> {
    let (sets, mut parts) = (Sets::new(backups), Vec::<Part>::new());
    for (request, backup) in named {
        let is_alone = request.only || (!request.target_name.is_empty() && request.target_name != backup.labels.name);
        let Some(rest) = (if is_alone { Some(Vec::new()) } else { sets.rest(backup) }) else {
            return Err(Failure::bad(format!(
                "the set of backup {} is incomplete: choose another backup, or restore volume {:?} alone with -only",
                short(&backup.id),
                backup.labels.name
            )));
        };
        for other in rest {
            let chosen: Vec<_> = named.iter().chain(&parts).map(|(_, chosen)| chosen).filter(|b| is_same_volume(b, other)).collect();
            if chosen.iter().any(|chosen| chosen.labels.set == other.labels.set) {
                continue;
            }
            if !chosen.is_empty() {
                return Err(Failure::bad(format!(
                    "the backups of {:?} and {:?} are not of one set: choose a set with -backup ID, or mix them with -only",
                    other.labels.name, backup.labels.name
                )));
            }
            let volume = VolumeSelector { name: other.labels.name.clone(), kind: String::new(), node: request.volume.node.clone() };
            parts.push((VolumeRestoreRequest { volume, target_name: String::new(), ..request.clone() }, other.clone()));
        }
    }
    Ok(parts)
}

/// Whether the `unnamed` parts overwrite no data. If they do, a set whose volumes must match is refused.
async fn may_come_along(ctx: &Ctx, state: &State, namespace: &Namespace, named: &[Part], unnamed: &[Part]) -> Result<bool, Failure> {
    let mut occupied = None;
    for (request, backup) in unnamed {
        let (operation, target) = plan(state, namespace, request, backup)?;
        // `check` requires an empty target of one that takes over.
        if !operation.takes_over && may_have_data(ctx, state, request, &target).await? {
            occupied = Some(target);
            break;
        }
    }
    let Some(target) = occupied else { return Ok(true) };
    if state.keeps_old(Behaviour::WholeSetRestores) && named.iter().all(|(_, backup)| was_requested(state, backup)) {
        return Ok(false);
    }
    // A backup does not record its commands.
    let has_commands = state.known_volume(&target.key()).is_some_and(|known| {
        known.policy.is_some_and(|block| block.policy.has_commands())
            || known.status.is_some_and(|status| status.last_backup.as_ref().is_some_and(|last| last.has_commands))
    });
    if !has_commands && unnamed.iter().all(|(_, backup)| backup.labels.consistency == Consistency::Live.as_str()) {
        return Ok(false);
    }
    let [named, unnamed] = [named, unnamed].map(|parts| parts.iter().map(|(_, b)| b.labels.name.as_str()).collect::<Vec<_>>().join(" "));
    Err(Failure::bad(format!(
        "nothing was restored: the backup's set would also overwrite {target}. With the same options, run `floe volume restore {named} \
         {unnamed}` for the whole set, or `floe volume restore -only {named}` if the volumes need not match"
    )))
}

/// Whether `volume backup` made the set for this volume. Before there were sets, that saved the volume alone.
fn was_requested(state: &State, backup: &VolumeBackup) -> bool {
    let is_of_release = state.releases().flat_map(|release| &release.backups).any(|own| own.snapshot_id == backup.id);
    !is_of_release && state.data_operation(&backup.labels.operation).is_some_and(|op| !op.is_follower() && op.scheduled_for.is_never())
}

/// Whether a volume has files or a task that may write some, or cannot be examined.
async fn may_have_data(ctx: &Ctx, state: &State, request: &VolumeRestoreRequest, volume: &VolumeRef) -> Result<bool, Failure> {
    let is_gone = state.volume_mark(&volume.key()).is_some_and(|row| row.is_missing() && row.record.found.is_none());
    if !is_gone && state.running_users(&volume.key()).next().is_some() {
        return Ok(true);
    }
    if select::is_incomplete(state, volume) && !is_in_use(state, volume) {
        return Ok(false);
    }
    match select::is_empty(ctx, state, volume).await {
        Ok(is_empty) => Ok(!is_empty),
        // A dynamic volume's directory can be examined once it is created again.
        Err(_) if is_gone && !volume.id.is_empty() => {
            select::check_mount(ctx, volume, false)?;
            if request.dry_run {
                return Ok(false);
            }
            super::accept::recreate(ctx, state, volume).await?;
            Ok(!select::is_empty(ctx, state, volume).await?)
        }
        Err(failure) => {
            let error = failure.into_message();
            tracing::warn!(%volume, error, "assuming that a volume has data");
            Ok(true)
        }
    }
}

/// What the user should know before volumes are replaced.
fn warnings(state: &State, operations: &[DataOperation]) -> Vec<String> {
    let mut found = BTreeSet::new();
    for volume in operations.iter().filter(|operation| operation.stops_users()).map(|operation| &operation.volume) {
        let left_out = state.saved_with(volume).into_iter().filter(|other| !operations.iter().any(|op| op.involves(&other.key())));
        found.extend(left_out.map(|other| format!("{other} is not restored, so it may not match the job's other data")));
        let is_active = |known: &KnownVolume| known.users.iter().any(|user| state.job(&user.job).is_some_and(|job| !job.stop));
        if !state.known_volume(&volume.key()).is_some_and(|known| is_active(&known))
            && let Some(used) = copies(state, volume).into_iter().find(is_active)
        {
            found.insert(format!("no running job uses {volume}, and the jobs on {} keep their data", used.volume));
        }
        found.extend(unfenced(state, volume));
    }
    for operation in operations.iter().filter(|operation| operation.takes_over) {
        let job = state.job(&floe_model::JobKey::new(operation.volume.namespace.clone(), operation.job_id.clone()));
        let node = &worked_on(operation).node_name;
        if let Some(pinned) = job.and_then(|job| floe_model::app::pinned_node(job)).filter(|pinned| pinned != node) {
            found.insert(format!("the job stays bound to node {pinned} until you change that; for Compose, run floe deploy -node {node}"));
        }
    }
    found.extend(operations.iter().flat_map(|operation| migrations::restore_warnings(state, operation)));
    found.into_iter().collect()
}

/// Warns if the tasks on a replaced copy cannot be stopped. A node that was garbage-collected may only be cut off.
pub(super) fn unfenced(state: &State, volume: &VolumeRef) -> Option<String> {
    // After a recovery, a new machine has the name of the lost one.
    let has_successor = state.nodes().any(|node| node.name == volume.node_name && presence(state, &node.id) == Presence::Ready);
    let node = format!("{}node {}", if has_successor { "the earlier " } else { "" }, volume.node_name);
    (presence(state, &volume.node_id) != Presence::Ready)
        .then(|| format!("{node} is unreachable, so its tasks may still run and write the old copy until it reconnects"))
}

/// Checks that every restore could start, overwrites only what the request allows, and lets the jobs run again.
async fn check(ctx: &Ctx, state: &State, request: &VolumeRestoreRequest, operations: &[DataOperation]) -> Result<(), Failure> {
    rehearse(ctx, state, operations)?;
    let together: Vec<_> = operations.iter().filter(|operation| operation.takes_over).map(|operation| operation.volume.key()).collect();
    for operation in operations {
        let target = worked_on(operation);
        select::check_pool(state, &target.namespace, capable_node(state, target, true).map_err(Failure::bad)?)?;
        // Only a dead node's volume may go where its job cannot run yet: its data is needed there first.
        if operation.takes_over && presence(state, &operation.volume.node_id) == Presence::Ready {
            check_target(state, &operation.volume, target, &together).map_err(Failure::bad)?;
        }
        let is_abandoned = operation.takes_over && state.known_volume(&target.key()).is_some_and(|known| !known.users.is_empty());
        let overwrites = request.in_place && (operation.is_in_place() || (is_abandoned && !request.target_name.is_empty()));
        if overwrites {
            ctx.check_capability(&target.namespace, Capability::HostVolumeDelete)?;
        }
        let has_remains = select::is_incomplete(state, target) && !is_in_use(state, target);
        let is_written = state.running_users(&target.key()).next().is_some();
        if !overwrites && !has_remains && (is_written || !select::is_empty(ctx, state, target).await?) {
            let (source, data) = (&operation.volume, state.data_id(&target.key()));
            if operation.takes_over && source.node_name == target.node_name && data.is_some() && data == state.data_id(&source.key()) {
                let old = &source.node_id;
                return Err(Failure::bad(format!(
                    "{target} is not empty, and still has its data: to use that, run `floe node revoke {old}`"
                )));
            }
            let advice = if is_abandoned {
                "save the files that a lower count has left there, and name it with -to"
            } else if operation.takes_over {
                "empty it"
            } else {
                "restore in place to replace its content"
            };
            return Err(Failure::bad(format!("{target} is in use or not empty: {advice}, or choose another name or node")));
        }
    }
    // The job cannot run without its data anyway.
    if operations.iter().any(|op| op.is_in_place() && state.volume_mark(&op.volume.key()).is_some_and(|row| row.is_missing())) {
        return Ok(());
    }
    check_restart(state, operations, ctx.server()?.now()).map_err(Failure::bad)
}

/// The volume that was backed up, as its snapshot describes it.
pub(super) fn origin(backup: &VolumeBackup) -> VolumeRef {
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
            && !like.is_csi()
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
pub(super) fn choose_backup(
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
    let may_be_latest = |backup: &VolumeBackup| backup.state == BackupState::Complete && backup.time <= now.plus(CLOCK_TOLERANCE);
    backups.retain(|b| if id.is_empty() { may_be_latest(b) } else { b.id.starts_with(id) });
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
    let sources: BTreeSet<_> = backups.iter().map(|b| ((b.labels.is_named, b.labels.is_csi), b.labels.node_name.clone())).collect();
    let has_several_sorts = sources.first().map(|source| source.0) != sources.last().map(|source| source.0);
    let wanted = if id.is_empty() { format!("backup of volume {name:?}") } else { format!("backup {id:?} of volume {name:?}") };
    match backups.pop() {
        None => Err(Failure::text(StatusCode::NOT_FOUND, format!("no {wanted} in namespace {namespace:?}: see `floe volume backups`"))),
        Some(_) if !id.is_empty() && !backups.is_empty() => {
            Err(Failure::bad(format!("{id:?} matches several backups: give more of the ID")))
        }
        Some(_) if has_several_sorts => Err(Failure::bad(format!("volumes of several types are called {name:?}: give the type"))),
        Some(_) if sources.len() > 1 && !follows_move => {
            let nodes: Vec<&str> = sources.iter().map(|(_, node)| node.as_str()).collect();
            Err(Failure::bad(format!("volume {name:?} has backups from nodes {}: give the node, or a backup's ID", nodes.join(", "))))
        }
        Some(backup) => Ok(backup),
    }
}

/// The current volume that the backup belongs to.
fn current_volume(state: &State, request: &VolumeRestoreRequest, origin: &VolumeRef) -> Result<Option<KnownVolume>, Failure> {
    if origin.is_csi() {
        return Ok(csi::find(state, &origin.namespace, &origin.name));
    }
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
    let mut origin = VolumeRef { namespace: namespace.clone(), ..origin(backup) };
    let mut current = current_volume(state, request, &origin)?;
    if origin.is_csi() {
        if let Some(planned) = csi::plan_restore(state, namespace, request, backup)? {
            return Ok(planned);
        }
        // A copy goes to the node that has the volume, unless the request names another.
        let node_id = current.take().map(|known| known.volume.node_id).unwrap_or_default();
        origin = VolumeRef { node_id, ..origin };
    }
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
