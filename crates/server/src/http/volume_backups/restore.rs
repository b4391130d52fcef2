//! Starts restores. `floe_control::volumes::restore` plans them; this checks the caller's permissions, and asks the repository and the nodes.

use super::{
    databases, is_restorable, list_repository, select,
    start::{begin, join, rehearse, submit},
    views,
};
use crate::{
    core::volume_operations::{
        catalog::{Catalog, not_listed},
        occasion,
        steps::capable_node,
    },
    http::{
        Ctx,
        blocking::linearizable,
        page::run_blocking,
        reply::{Failure, Reply},
    },
};
use axum::http::StatusCode;
use floe_api::types::{VolumeRestoreRequest, VolumeSelector};
use floe_control::volumes::{
    facts::{Presence, presence, worked_on},
    restore::{
        self, Part, Planned, Request, Wish, origin,
        source::{self, Goal},
    },
    select::{PlanError, is_in_use},
};
use floe_model::{
    Namespace, Timestamp,
    acl::Capability,
    volume_operation::{DataOperation, VolumeRef},
};
use floe_restic::SavedVolume;
use floe_scheduler::volumes::{check_restart, check_target};
use floe_state::{State, volume_operations::MAX_RUNNING_OPERATIONS};

pub(in crate::http) async fn start(ctx: &Ctx) -> Result<Reply, Failure> {
    let (request, namespace, earlier) = begin::<VolumeRestoreRequest>(ctx, |request| &request.volume).await?;
    if ctx.is_retry(&earlier) {
        return submit(ctx, vec![DataOperation::default()], &[]).await;
    }
    let wanted = read(&request)?;
    // The caller could read the restored files with a job.
    ctx.check_capability(&namespace, Capability::SubmitJob)?;
    let wishes = match wanted {
        Request::Restore(wishes) => wishes,
        Request::Undo(volume) => {
            ctx.check_capability(&namespace, Capability::HostVolumeDelete)?;
            let operations = run_blocking(|| restore::undo(&earlier, &namespace, &volume))?;
            operations.iter().try_for_each(|operation| select::check_mount(ctx, &operation.volume, false))?;
            return launch(ctx, &earlier, &request, operations, &[]).await;
        }
    };
    let source = source_namespace(ctx, &request, &namespace)?;
    let (server, listing) = (ctx.server()?, list_repository(ctx).await?);
    let (state, mut backups) = (linearizable(server).await?, floe_restic::volume_backups(&listing.snapshots));
    backups.retain(|backup| is_restorable(backup) && source == *backup.labels.namespace);
    let prepare_from = |part: &Part, goal| prepare(ctx, &state, &request, &namespace, part, goal);
    if let Some((part, goal)) = archived_part(ctx, &state, &source, &request, &backups)? {
        return launch(ctx, &state, &request, vec![prepare_from(&part, goal)?], &backups).await;
    }
    let catalog = Catalog::new(server, &earlier, &listing);
    let name = &request.volume.name;
    if backups.iter().all(|backup| backup.labels.name != *name)
        && let Some(missing) = catalog.missing().into_iter().find(|(volume, _)| volume.namespace == source && volume.name == *name)
    {
        return Err(Failure::text(StatusCode::NOT_FOUND, format!("{}: see `floe problems`", not_listed(missing))));
    }
    // Choosing a set gives its other parts their IDs.
    let is_latest = request.newest || (request.snapshot_id.is_empty() && request.together.iter().all(|part| part.snapshot_id.is_empty()));
    let prepare = |part: &Part| {
        let (wish, backup) = part;
        let current = run_blocking(|| restore::plan(&state, &namespace, part))?.current;
        let goal = current.as_ref().filter(|_| is_latest && source == namespace).map(|volume| source::default_goal(&state, volume));
        let operation = prepare_from(part, goal.unwrap_or_default())?;
        match catalog.doubt(backup, current.as_ref()).filter(|_| wish.snapshot_id.is_empty() && operation.archive.is_none()) {
            Some(doubt) => Err(Failure::bad(format!("{doubt}: choose a backup from `floe volume backups`, and give it with -backup ID"))),
            None => Ok(operation),
        }
    };
    let named = run_blocking(|| restore::choose_parts(&state, &source, wishes, &backups, server.now()))?;
    let mut operations = named.iter().map(prepare).collect::<Result<Vec<_>, Failure>>()?;
    if let Some(reply) = operations.first().filter(|_| request.together.is_empty()).and_then(|first| join(ctx, &state, first, &backups)) {
        return reply;
    }
    let unnamed = restore::unnamed_parts(&named, &backups)?;
    if may_come_along(ctx, &state, &namespace, &named, &unnamed, request.dry_run).await? {
        operations.extend(unnamed.iter().map(prepare).collect::<Result<Vec<_>, Failure>>()?);
    }
    launch(ctx, &state, &request, operations, &backups).await
}

/// What `At` or the query parameter `at` asks for. An empty text, as from an unset variable, is no time.
pub(in crate::http) fn goal_at(ctx: &Ctx, text: &str) -> Result<Goal, Failure> {
    if text == "latest" {
        return Ok(Goal::Newest);
    }
    let time =
        Timestamp::parse_past(text, ctx.server()?.now()).map_err(|reason| Failure::bad(format!("-at {text:?}: {reason}, or latest")))?;
    Ok(Goal::Time(time.max(Timestamp(1))))
}

/// The one part of a request that names a time, or a lost database that has nothing but its archive. The volume need not exist any more, if
/// a dump says what it was.
fn archived_part(
    ctx: &Ctx,
    state: &State,
    source: &Namespace,
    request: &VolumeRestoreRequest,
    backups: &[SavedVolume],
) -> Result<Option<(Part, Goal)>, Failure> {
    let asked = request.at.as_deref().map(|text| goal_at(ctx, text)).transpose()?;
    let is_chosen = !request.snapshot_id.is_empty() && asked != Some(Goal::Newest);
    if asked.is_some() && (is_chosen || !request.together.is_empty()) {
        return Err(Failure::bad("-at restores one volume from its archive, and takes no backup ID"));
    }
    let (wanted, now) = (wish(request, &request.volume, &request.snapshot_id), ctx.server()?.now());
    let known = select::volume(state, source, &request.volume, false).map(|known| known.volume);
    let is_lost = known.as_ref().is_ok_and(|volume| source::default_goal(state, volume) == Goal::Newest);
    let Some(goal) = asked.or((is_lost && !is_chosen && request.together.is_empty()).then_some(Goal::Newest)) else { return Ok(None) };
    let backup = match (run_blocking(|| restore::choose_backup(state, source, &wanted, backups.to_vec(), now)), known) {
        (_, Ok(volume)) if goal != Goal::Newest => source::stand_in(state, &volume),
        (Err(PlanError::NotFound(_)), Ok(volume)) if wanted.snapshot_id.is_empty() => source::stand_in(state, &volume),
        _ if asked.is_none() => return Ok(None),
        (Err(PlanError::NotFound(_)), Err(failure)) => return Err(failure),
        (latest, _) => latest?,
    };
    Ok(Some(((wanted, backup), goal)))
}

/// The operation for one part, if the caller may read its source and write its target.
fn prepare(
    ctx: &Ctx,
    state: &State,
    request: &VolumeRestoreRequest,
    namespace: &Namespace,
    (wish, backup): &Part,
    goal: Goal,
) -> Result<DataOperation, Failure> {
    let source = source::choose(state, goal, backup, &occasion(ctx.server()?))?;
    let part = (wish.clone(), source.planned_as(backup));
    let planned = run_blocking(|| restore::plan(state, namespace, &part))?;
    authorize(ctx, state, namespace, &part, &planned)?;
    let scratch = if part.1.labels.dump.is_empty() {
        None
    } else {
        let given = request.job.as_ref().map(|_| databases::admit(ctx, state, namespace, request.job.clone(), &request.app));
        restore::loader(state, given.transpose()?.as_ref(), databases::rigor(ctx)?, &part.1, &planned.target)?
    };
    let mut operation = DataOperation { scratch, ..planned.operation };
    source.apply(state, &mut operation)?;
    Ok(operation)
}

async fn launch(
    ctx: &Ctx,
    state: &State,
    request: &VolumeRestoreRequest,
    mut operations: Vec<DataOperation>,
    backups: &[SavedVolume],
) -> Result<Reply, Failure> {
    let mut found = run_blocking(|| restore::warnings(state, &operations));
    let chosen = backups.iter().filter(|backup| operations.iter().any(|operation| operation.snapshot_id == backup.id));
    found.extend(chosen.flat_map(|backup| backup_warnings(state, backup, backups)));
    let Some(first) = operations.first_mut() else { return Err(Failure::bad("name a volume or a snapshot")) };
    first.warning = found.join("; ");
    let first = first.clone();
    check(ctx, state, &wish(request, &request.volume, ""), &operations).await?;
    if request.dry_run {
        return Reply::plain(&views::started(ctx, &first, operations.iter().skip(1), backups));
    }
    for operation in &operations {
        super::accept::recreate(ctx, state, worked_on(operation)).await?;
    }
    submit(ctx, operations, backups).await
}

/// What may be wrong with the data of `backup`, which is one of `all`.
pub(in crate::http) fn backup_warnings(state: &State, backup: &SavedVolume, all: &[SavedVolume]) -> Vec<String> {
    databases::torn_warning(state, backup).into_iter().chain(restore::partial_warning(backup, all)).collect()
}

fn authorize(ctx: &Ctx, state: &State, namespace: &Namespace, (request, backup): &Part, planned: &Planned) -> Result<(), Failure> {
    select::check_mount(ctx, &origin(backup), true)?;
    select::check_mount(ctx, &planned.target, false)?;
    if request.in_place && planned.operation.is_in_place() {
        ctx.check_capability(namespace, Capability::HostVolumeDelete)?;
    }
    Ok(planned.check_recovery(state, request)?)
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

fn wish(request: &VolumeRestoreRequest, volume: &VolumeSelector, snapshot_id: &str) -> Wish {
    Wish {
        volume: select::selector(volume),
        snapshot_id: snapshot_id.to_owned(),
        in_place: request.in_place,
        target_name: request.target_name.clone(),
        target_node: request.target_node.clone(),
        only: request.only,
    }
}

/// What the request's fields ask for together.
fn read(request: &VolumeRestoreRequest) -> Result<Request, Failure> {
    if request.together.len() >= MAX_RUNNING_OPERATIONS {
        return Err(Failure::bad(format!("a restore takes at most {MAX_RUNNING_OPERATIONS} volumes")));
    }
    if !request.together.is_empty() && !request.target_name.is_empty() {
        return Err(Failure::bad("several volumes cannot be restored to one name: restore each by itself"));
    }
    let rest = request.together.iter().map(|part| wish(request, &part.volume, &part.snapshot_id));
    let all: Vec<_> = std::iter::once(wish(request, &request.volume, &request.snapshot_id)).chain(rest).collect();
    if all.iter().any(|wish| wish.volume.name.is_empty() && wish.snapshot_id.is_empty()) {
        return Err(Failure::bad("Volume.Name is missing: name a volume or a snapshot"));
    }
    if !request.undo {
        return Ok(Request::Restore(all));
    }
    let VolumeRestoreRequest { volume, dry_run, .. } = request.clone();
    if *request != (VolumeRestoreRequest { volume, dry_run, undo: true, in_place: true, ..VolumeRestoreRequest::default() }) {
        return Err(Failure::bad("an undo is in place, and takes one volume: the others of its restore follow"));
    }
    Ok(Request::Undo(select::selector(&request.volume)))
}

/// Whether the `unnamed` parts overwrite no data. If they do, a set whose volumes must match is refused.
async fn may_come_along(
    ctx: &Ctx,
    state: &State,
    namespace: &Namespace,
    named: &[Part],
    unnamed: &[Part],
    is_dry_run: bool,
) -> Result<bool, Failure> {
    for part in unnamed {
        let Planned { operation, target, .. } = run_blocking(|| restore::plan(state, namespace, part))?;
        // `check` requires an empty target of one that takes over.
        if !operation.takes_over && may_have_data(ctx, state, &target, is_dry_run).await? {
            restore::check_partial_set(state, named, unnamed, &target)?;
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a volume has files or a task that may write some, or cannot be examined.
async fn may_have_data(ctx: &Ctx, state: &State, volume: &VolumeRef, is_dry_run: bool) -> Result<bool, Failure> {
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
            if is_dry_run {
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

/// Checks that every restore could start, overwrites only what the request allows, and lets the jobs run again.
pub(in crate::http) async fn check(ctx: &Ctx, state: &State, request: &Wish, operations: &[DataOperation]) -> Result<(), Failure> {
    rehearse(ctx, state, operations)?;
    let together: Vec<_> = operations.iter().filter(|operation| operation.takes_over).map(|operation| operation.volume.key()).collect();
    for operation in operations {
        let target = worked_on(operation);
        select::check_pool(state, &target.namespace, capable_node(state, target, true).map_err(Failure::bad)?)?;
        // Only a dead node's volume may go where its job cannot run yet: its data is needed there first.
        if operation.takes_over && presence(state, &operation.volume.node_id) == Presence::Ready {
            check_target(state, &operation.volume, target, &together).map_err(Failure::bad)?;
        }
        let overwrites = restore::may_overwrite(state, request, operation);
        if overwrites {
            ctx.check_capability(&target.namespace, Capability::HostVolumeDelete)?;
        }
        let has_remains = select::is_incomplete(state, target) && !is_in_use(state, target);
        let is_written = state.running_users(&target.key()).next().is_some();
        if !overwrites && !has_remains && (is_written || !select::is_empty(ctx, state, target).await?) {
            return Err(restore::occupied(state, operation).into());
        }
    }
    // The job cannot run without its data anyway.
    if operations.iter().any(|op| op.is_in_place() && state.volume_mark(&op.volume.key()).is_some_and(|row| row.is_missing())) {
        return Ok(());
    }
    check_restart(state, operations, ctx.server()?.now()).map_err(Failure::bad)
}
