//! Starts backups and moves, and deletes the copies that moves leave behind.

use super::{select, views};
use crate::{
    core::{
        Server, ServerError,
        host_volumes::{remove, specification},
        volume_operations::{
            backup_of, propose, repository,
            steps::{capable_node, run_once},
            with_rest_of_set,
        },
    },
    http::{
        Agent, Ctx,
        reply::{Failure, Reply},
        volume_reports,
        volumes::run_detached,
    },
};
use floe_api::{
    rpc::VolumeStep,
    types::{VolumeBackupRequest, VolumeMoveRequest, VolumePurgeRequest, VolumeSelector},
};
use floe_control::volumes::last_copy;
use floe_control::volumes::select::{is_in_use, job_of, unlisted};
use floe_model::{
    Namespace,
    acl::Capability,
    backup_policy::{BackupPolicy, Consistency},
    data_volume::is_local,
    volume_operation::{DataOperation, OperationKind, VolumeKind, VolumeRef},
};
use floe_restic::SavedVolume;
use floe_scheduler::volumes::{check_restart, check_target, choose_node};
use floe_state::{
    Command, Entry, Outcome, Stamp, State,
    volume_operations::{DataChange, DataRefusal},
};
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for a node to delete a volume's data.
const DELETE_TIMEOUT: Duration = Duration::from_secs(240);

/// How long a request waits for a scheduled backup of its volume.
const SCHEDULED_WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Decodes the body, and returns it with the request's namespace and the current state. `volume` finds the volume in the body.
pub(super) async fn begin<T: DeserializeOwned>(ctx: &Ctx, volume: fn(&T) -> &VolumeSelector) -> Result<(T, Namespace, State), Failure> {
    let (decoded, namespace) = (ctx.decode::<T>()?, select::namespace(ctx)?);
    if let Some(field) = decoded.unknown.first() {
        return Err(Failure::bad(format!("unknown field {field}")));
    }
    let state = volume_reports::wait(ctx.server()?).await?;
    let name = volume(&decoded.value).name.clone();
    let state = await_scheduled_backup(ctx.server()?, state, &namespace, &name).await;
    Ok((decoded.value, namespace, state))
}

/// The state once no scheduled backup of the named volume runs, or the wait is over. A volume's first backup starts a minute after its
/// deploy, just when a script that sets the app up restores or saves that volume, and would make that command fail at random.
async fn await_scheduled_backup(server: &Server, mut state: State, namespace: &Namespace, name: &str) -> State {
    let is_in_the_way = |operation: &DataOperation| {
        (operation.kind, &operation.volume.namespace, operation.volume.name.as_str()) == (OperationKind::Backup, namespace, name)
            && !operation.scheduled_for.is_never()
    };
    let deadline = Instant::now() + SCHEDULED_WAIT;
    while state.running_data_operations().any(|operation| is_in_the_way(operation)) && Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        state = server.view();
    }
    state
}

fn command(ctx: &Ctx, operations: Vec<DataOperation>) -> Command {
    Command::VolumeData(Box::new(DataChange::start(operations, ctx.principal.is_operator())))
}

/// Applies the start to a copy of the state, to learn whether it would be refused.
pub(super) fn rehearse(ctx: &Ctx, state: &State, operations: &[DataOperation]) -> Result<(), Failure> {
    operations.iter().filter_map(|op| op.target.as_ref()).try_for_each(|target| volume_reports::require(state, &target.node_id))?;
    let entry = Entry { stamp: Stamp { now: ctx.server()?.now(), ..Stamp::default() }, command: command(ctx, operations.to_vec()) };
    match state.clone().apply(state.index() + 1, &entry).outcome {
        Outcome::Refused(refusal) => Err(ServerError::Refused(refusal).into()),
        _ => Ok(()),
    }
}

/// Starts the operations, which restore `backups`, if any. For a repeated idempotency token, it returns the earlier ones instead.
pub(super) async fn submit(ctx: &Ctx, operations: Vec<DataOperation>, backups: &[SavedVolume]) -> Result<Reply, Failure> {
    let (index, outcome) = ctx.write(command(ctx, operations)).await?;
    let Outcome::Id(id) = outcome else {
        return Err(Failure::internal(format!("unexpected outcome of starting an operation: {outcome:?}")));
    };
    let state = ctx.server()?.view();
    let operation = state.data_operation(&id).ok_or_else(|| Failure::not_found(super::OPERATION))?;
    Reply::written(&views::started(ctx, operation, state.rest_of_set(operation).map(|other| &**other), backups), index)
}

/// Responds with the running operation that does what `wanted` would, because a request for another volume of its set has started it. A caller
/// may so name each volume in turn, without waiting.
pub(super) fn join(ctx: &Ctx, state: &State, wanted: &DataOperation, backups: &[SavedVolume]) -> Option<Result<Reply, Failure>> {
    let running = state.operation_on(&wanted.target.as_ref().unwrap_or(&wanted.volume).key())?;
    let is_same = (running.kind, running.consistency, &running.snapshot_id, running.scheduled_for, &running.volume.namespace)
        == (wanted.kind, wanted.consistency, &wanted.snapshot_id, wanted.scheduled_for, &wanted.volume.namespace);
    (is_same
        && running.archive.is_some() == wanted.archive.is_some()
        && running.is_follower()
        && running.error.is_empty()
        && !running.is_cancel_requested)
        .then(|| {
            Reply::written(&views::started(ctx, running, state.rest_of_set(running).map(|other| &**other), backups), running.create_index)
        })
}

pub(in crate::http) async fn backup(ctx: &Ctx) -> Result<Reply, Failure> {
    let (request, namespace, state) = begin::<VolumeBackupRequest>(ctx, |request| &request.volume).await?;
    if ctx.is_retry(&state) {
        return submit(ctx, vec![DataOperation::default()], &[]).await;
    }
    let known = select::volume(&state, &namespace, &request.volume, false)?;
    // Another namespace's block would run commands in that namespace's task.
    let mut operation = backup_of(&known.volume, known.policy.as_ref().filter(|policy| policy.job.namespace == namespace));
    if operation.job_id.is_empty() {
        operation.job_id = job_of(&known);
    }
    if !request.consistency.is_empty() {
        operation.consistency = request.consistency.parse().map_err(|error| Failure::bad(format!("Consistency: {error}")))?;
    }
    let operations = authorized_set(ctx, &state, &namespace, operation.clone())?;
    if let Some(reply) = join(ctx, &state, &operation, &[]) {
        return reply;
    }
    repository::configured(ctx.server()?).map_err(Failure::bad)?;
    capable_node(&state, &known.volume, true).map_err(Failure::bad)?;
    rehearse(ctx, &state, &operations)?;
    check_restart(&state, &operations, ctx.server()?.now()).map_err(Failure::bad)?;
    submit(ctx, operations, &[]).await
}

/// A backup with the rest of its set, if the caller may do to the volumes and their tasks what it does.
pub(in crate::http) fn authorized_set(
    ctx: &Ctx,
    state: &State,
    namespace: &Namespace,
    first: DataOperation,
) -> Result<Vec<DataOperation>, Failure> {
    let operations = with_rest_of_set(state, first);
    operations.iter().try_for_each(|member| authorize(ctx, namespace, member))?;
    Ok(operations)
}

pub(super) fn authorize(ctx: &Ctx, namespace: &Namespace, backup: &DataOperation) -> Result<(), Failure> {
    if backup.consistency == Consistency::Stop || backup.policy.as_ref().is_some_and(BackupPolicy::has_commands) {
        ctx.check_capability(namespace, Capability::AllocLifecycle)?;
    }
    if matches!(backup.volume.kind, VolumeKind::Static | VolumeKind::Csi) {
        select::check_mount(ctx, &backup.volume, false)?;
    }
    Ok(())
}

pub(in crate::http) async fn relocate(ctx: &Ctx) -> Result<Reply, Failure> {
    let (request, namespace, state) = begin::<VolumeMoveRequest>(ctx, |request| &request.volume).await?;
    if ctx.is_retry(&state) {
        return submit(ctx, vec![DataOperation::default()], &[]).await;
    }
    let known = select::volume(&state, &namespace, &request.volume, false)?;
    select::refuse_csi(&known.volume, "follows its job to any node, and needs no move")?;
    ctx.check_capability(&namespace, Capability::SubmitJob)?;
    select::check_mount(ctx, &known.volume, false)?;
    let node = select::node(&state, &request.target_node)?;
    let (source, target) = (&known.volume, select::counterpart(&state, &known.volume, node)?);
    let creates_target = select::is_new(&target);
    if creates_target && source.kind == VolumeKind::Static {
        return Err(Failure::bad(format!(
            "node {} has no host volume {:?}: add it to the node's configuration, or create it with `floe volume create`",
            node.name, source.name
        )));
    }
    // Both may be one directory, in which case deleting the old copy would delete the live data.
    let is_shared = |volume: &VolumeRef| state.node(&volume.node_id).is_some_and(|node| is_local(node, &volume.name) == Some(false));
    if source.kind == VolumeKind::Static && is_shared(source) && is_shared(&target) {
        return Err(Failure::bad(format!("{source} is shared storage, also on node {}: its jobs change nodes without a move", node.name)));
    }
    let operation = DataOperation {
        kind: OperationKind::Move,
        volume: source.clone(),
        target: Some(target.clone()),
        takes_over: true,
        creates_target,
        job_id: job_of(&known),
        ..DataOperation::default()
    };
    rehearse(ctx, &state, std::slice::from_ref(&operation))?;
    for volume in [source, &target] {
        capable_node(&state, volume, false).map_err(Failure::bad)?;
    }
    select::check_pool(&state, &namespace, node)?;
    if creates_target {
        choose_node(&state, &specification(&state, source, &target))
            .map_err(|error| Failure::bad(format!("node {}: {error}", node.name)))?;
    }
    let mut moves = vec![operation.clone()];
    for other in &request.together {
        let volume = select::volume(&state, &namespace, other, false)?.volume;
        if volume.node_id != node.id && state.operation_on(&volume.key()).is_none() {
            let target = select::counterpart(&state, &volume, node)?;
            moves.push(DataOperation { volume, creates_target: select::is_new(&target), target: Some(target), ..operation.clone() });
        }
    }
    check_target(&state, source, &target, &moves.iter().map(|other| other.volume.key()).collect::<Vec<_>>()).map_err(Failure::bad)?;
    check_restart(&state, &moves, ctx.server()?.now()).map_err(Failure::bad)?;
    let has_remains = !creates_target && select::is_incomplete(&state, &target) && !is_in_use(&state, &target);
    if !has_remains && !select::is_empty(ctx, &state, &target).await? {
        return Err(Failure::bad(format!("{target} is not empty, and a move overwrites nothing: empty it, or choose another node")));
    }
    if request.dry_run {
        return Reply::plain(&views::details(ctx, &operation, None));
    }
    if has_remains {
        delete_data(&ctx.agent, &state, &target).await?;
    }
    submit(ctx, vec![operation], &[]).await
}

async fn delete_data(agent: &Agent, state: &State, volume: &VolumeRef) -> Result<(), Failure> {
    let node = capable_node(state, volume, false).map_err(Failure::bad)?;
    let deleted = run_once(agent, node, volume, VolumeStep::Delete, DELETE_TIMEOUT).await;
    let deleted = deleted.map_err(|error| Failure::internal(format!("delete the data of {volume}: {error}")))?;
    deleted.map(drop).ok_or_else(|| Failure::internal(format!("the data of {volume} is still being deleted: repeat the request later")))
}

/// Refuses to delete the old copy of a moved volume while no reachable node has the live one.
pub(in crate::http) fn check_live_copy(state: &State, volume: &VolumeRef, force: bool) -> Result<(), Failure> {
    let Some(target) = state.volume_hold(&volume.key()).and_then(|hold| hold.moved_to.as_ref()).filter(|_| !force) else { return Ok(()) };
    if state.volume_mark(&volume.key()).is_some_and(|row| row.is_diverged) {
        return Err(Failure::bad(format!("{volume} may have writes that {target} lacks: save its files, and then delete it with -force")));
    }
    if let Some(live) =
        state.live_successor(&volume.key()).filter(|live| state.volume_mark(&live.key()).is_some_and(|row| row.is_missing()))
    {
        return Err(Failure::bad(format!(
            "{live} lacks its data, so {volume} may be the only copy: to delete it all the same, use -force"
        )));
    }
    let is_reachable = |copy: &VolumeRef| state.node(&copy.node_id).is_some_and(|node| !node.status.is_unreachable());
    // The data may have moved on since.
    let successors = state.volume_statuses().filter(|status| status.took_over).map(|status| &status.volume);
    let mut copies = successors.filter(|copy| (&copy.namespace, &copy.name) == (&target.namespace, &target.name)).chain([target]);
    if copies.any(is_reachable) {
        return Ok(());
    }
    Err(Failure::bad(format!(
        "the live data is on node {}, which is down or gone, so {volume} may be newer than any backup: save its files, and then delete it \
         with -force",
        target.node_name
    )))
}

/// Refuses to delete files that exist nowhere else. A node that is down deletes nothing.
async fn check_last_copy(ctx: &Ctx, state: &State, known: &floe_state::known_volumes::KnownVolume) -> Result<(), Failure> {
    let volume = &known.volume;
    let is_reachable = state.node(&volume.node_id).is_some_and(|node| !node.status.is_unreachable());
    if !is_reachable || last_copy::has_other_copy(state, known) {
        return Ok(());
    }
    let measured = select::measure(ctx, state, volume).await?;
    if measured.as_ref().is_some_and(|found| found.files == 0) {
        return Ok(());
    }
    last_copy::reason(state, known, measured.map(|found| found.modify_time)).map_or(Ok(()), |reason| {
        Err(Failure::bad(format!("{volume} is the only copy of its files, because {reason}: save them, and then delete it with -force")))
    })
}

pub(in crate::http) async fn purge(ctx: &Ctx) -> Result<Reply, Failure> {
    let (request, namespace, state) = begin::<VolumePurgeRequest>(ctx, |request| &request.volume).await?;
    let force = ctx.query.flag("force").map_err(Failure::bad)?;
    let is_unlisted = ctx.query.flag("unlisted").map_err(Failure::bad)?;
    let known = match select::volume(&state, &namespace, &request.volume, true) {
        Err(_) if is_unlisted => unlisted(&state, &namespace, &select::selector(&request.volume))?,
        found => found?,
    };
    let volume = known.volume.clone();
    select::refuse_csi(&volume, "is deleted at its provider: run floe volume delete -type csi")?;
    if let Some(operation) = &known.operation {
        let operation = format!("{} {}", operation.kind, floe_model::ids::short(&operation.id));
        return Err(select::refused(DataRefusal::Busy { volume: volume.to_string(), operation }));
    }
    if volume.kind == VolumeKind::Static {
        select::check_mount(ctx, &volume, false)?;
        if known.is_shared_beyond(&namespace) && !ctx.principal.is_operator() {
            return Err(ctx.principal.denied("a management token, because another namespace uses the volume"));
        }
    }
    if !known.is_stale() && !volume.is_named() {
        return Err(Failure::bad(format!("{volume} is not the old copy of a moved volume, so its data is not deleted")));
    }
    if let Some(user) = known.users.first() {
        return Err(Failure::bad(format!(
            "{volume} is used by {}: purge the job, or stop it and delete its claim with `floe volume claim delete`. If the \
             job no longer mounts the volume, as after a rollback, it need not stop",
            user.alloc_name
        )));
    }
    check_live_copy(&state, &volume, force)?;
    // The removal of an app has had its confirmation.
    if !force && !is_unlisted {
        check_last_copy(ctx, &state, &known).await?;
    }
    // A revoked node does not return.
    let is_lost = volume.is_named() && state.is_agent_revoked(volume.node_id.as_str());
    let force = force || is_lost;
    let (agent, server, location) = (ctx.agent.clone(), ctx.server()?.clone(), views::location(&volume));
    let index = run_detached(async move {
        if state.host_volume(&volume.id).is_some() {
            return remove(&server, &*agent, &volume.id, force).await;
        }
        match state.node(&volume.node_id) {
            Some(node) if !node.status.is_unreachable() && volume.kind != VolumeKind::Dynamic => {
                delete_data(&agent, &state, &volume).await?
            }
            // Without its hold, the old data could be started when the node returns.
            Some(node) if node.status.is_unreachable() && !is_lost && !(force && volume.is_named() && !known.is_stale()) => {
                let advice = "wait for it, or if it is gone for good, run `floe node revoke NODE` and `floe system gc`, and add -force";
                return Err(Failure::bad(format!("node {} is {}, and only it can delete the data: {advice}", node.name, node.status)));
            }
            None if !force => return Err(Failure::bad(format!("the node of {volume} is gone: use force to drop the record"))),
            _ => {}
        }
        Ok(propose(&server, DataChange::Deleted(volume)).await?.0)
    });
    Reply::written(&location, index.await?)
}
