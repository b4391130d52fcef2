//! Endpoints for volume backups, restores and moves. Starting one only writes its row; the leader does the work.

pub(super) mod accept;
pub(super) mod databases;
pub(super) mod import;
pub(super) mod probe;
pub(super) mod restore;
pub(super) mod select;
pub(super) mod start;
mod task_output;
pub(super) mod views;

use super::{
    Ctx,
    page::{Key, Order, Row, run_blocking},
    proxy,
    reply::{Failure, Reply},
};
use crate::core::volume_operations::repository::{configured, ensure_initialized, listing};
use axum::http::{Method, StatusCode};
use floe_api::{
    route::{Endpoint, endpoint},
    types::BackupRepositoryStatus,
};
use floe_control::volumes::schedule::{Maintenance, next_check};
use floe_model::{
    Namespace,
    volume_operation::{DataOperation, VolumeKey},
};
use floe_restic::{BackupState, Listing, SavedVolume, volume_backups};
use floe_state::{Change, Command, State, Table, Topic, known_volumes::KnownVolume, volume_operations::DataChange};
use std::sync::Arc;

const OPERATION: &str = "volume operation";
/// The tables that the overview is derived from.
const OVERVIEW_TABLES: [Table; 10] = [
    Table::CsiVolumes,
    Table::VolumeMarks,
    Table::VolumeStatuses,
    Table::VolumeHolds,
    Table::DataOperations,
    Table::HostVolumes,
    Table::VolumeClaims,
    Table::Nodes,
    Table::Jobs,
    Table::Allocs,
];

impl Row for Arc<DataOperation> {
    fn key(&self) -> Key<'_> {
        Key { created: self.create_index, namespace: "", id: &self.id }
    }
}

/// Whether the query parameter `name` is absent or equals `value`.
fn selects(ctx: &Ctx, name: &str, value: &str) -> bool {
    ctx.query.get(name).is_none_or(|wanted| wanted.is_empty() || wanted == value)
}

fn repository_failure(message: String) -> Failure {
    Failure::text(StatusCode::FAILED_DEPENDENCY, message)
}

pub(super) async fn overview(ctx: &Ctx) -> Result<Reply, Failure> {
    let index = |state: &State| OVERVIEW_TABLES.iter().map(|table| state.table_index(*table)).max().unwrap_or(0);
    let (state, meta) = ctx.state_after(OVERVIEW_TABLES.map(Topic::Table).into(), index).await?;
    let (now, has_repository) = (ctx.server()?.now(), ctx.server()?.backups().repository().is_some());
    let unowned = Some(ctx.query.namespace()).filter(|namespace| namespace != "*").unwrap_or_default();
    let row = |known: &KnownVolume| {
        let mut namespaces = known.owners.iter().chain(known.users.iter().map(|user| &user.job.namespace));
        let namespace = namespaces.find(|namespace| ctx.selects_namespace(namespace)).or(known.owners.is_empty().then_some(&unowned))?;
        let mut row = views::overview(ctx, known, namespace, now);
        views::add_database(ctx, &state, known, &mut row, now);
        if let Some(mismatch) = state.volume_mark(&known.volume.key()).and_then(|mark| mark.mismatch()).filter(|_| known.hold.is_none()) {
            row.hold = format!("{} {mismatch}", known.volume);
        }
        let groups = known.users.iter().filter_map(|user| state.job(&user.job).filter(|job| !job.stop)?.group(&user.group));
        row.is_unsaved_database = known.policy.as_ref().is_none_or(|policy| policy.is_default && !has_repository)
            && state.namespace(namespace).is_some_and(|own| !own.meta.contains_key(floe_model::stage::STAGE_KEY))
            && groups.flat_map(floe_admission::database_volumes).any(|data| known.volume.is_named_by(&data));
        let is_replaced = row.moved || (known.users.is_empty() && row.last_backup_time.is_never() && known.volume.is_named());
        row.is_abandoned = is_replaced && known.operation.is_none() && state.is_agent_revoked(known.volume.node_id.as_str());
        if !has_repository {
            row.next_backup_time = floe_model::Timestamp::NEVER;
            if known.policy.as_ref().is_some_and(|policy| policy.is_default) {
                row.schedule.clear();
            }
        }
        Some(row)
    };
    // A revoked node's static and named volumes have passed to the node of its name.
    let has_passed = |KnownVolume { volume, .. }: &KnownVolume| {
        volume.id.is_empty()
            && state.is_agent_revoked(volume.node_id.as_str())
            && state.rejoined_as(&volume.node_id, &volume.node_name).is_some()
    };
    let is_selected = |known: &&KnownVolume| {
        selects(ctx, "name", &known.volume.name) && selects(ctx, "node_id", known.volume.node_id.as_str()) && !has_passed(known)
    };
    // Only on request, because programs take each row for data that its node would lose.
    let has_csi = ctx.query.flag("csi").map_err(Failure::bad)?;
    run_blocking(|| {
        let csi = if has_csi { state.csi_data_volumes() } else { Vec::new() };
        let csi = csi.into_iter().filter(|known| known.policy.is_some() || known.status.is_some() || known.hold.is_some());
        let all: Vec<_> =
            state.known_volumes().into_iter().chain(csi.map(|known| KnownVolume { volume: known.volume.lasting(), ..known })).collect();
        Reply::read(&all.iter().filter(is_selected).filter_map(row).collect::<Vec<_>>(), meta)
    })
}

/// The marked volumes that are not empty. A directory keeps its mark when its files are deleted.
pub(super) async fn marked_with_files(ctx: &Ctx, state: &State) -> Vec<VolumeKey> {
    let marked: Vec<_> = state.volume_marks().filter(|row| row.record.found.is_some()).map(|row| row.record.volume.clone()).collect();
    let mut found = Vec::new();
    for volume in marked {
        match select::is_empty(ctx, state, &volume).await.map_err(Failure::into_message) {
            Ok(is_empty) => found.extend((!is_empty).then(|| volume.key())),
            Err(error) => tracing::warn!(%volume, error, "cannot tell whether a volume has survived"),
        }
    }
    found
}

pub(super) async fn operations(ctx: &Ctx) -> Result<Reply, Failure> {
    let is_selected = |op: &&Arc<DataOperation>| {
        let has_name = std::iter::once(&op.volume).chain(&op.target).any(|volume| selects(ctx, "name", &volume.name));
        has_name && ctx.selects_namespace(&op.volume.namespace) && ctx.matches_prefix(&op.id)
    };
    let rows = |state: &State| Ok(state.data_operations().filter(is_selected).cloned().collect());
    let caller = ctx.clone();
    ctx.list(&[Table::DataOperations], Order::Oldest, rows, move |_, op: &Arc<DataOperation>| views::details(&caller, op, None)).await
}

pub(super) async fn operation(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let (server, state) = (ctx.server()?, ctx.current_state().await?);
    let found = state.data_operation(&id);
    found.map_or(Ok(()), |op| ctx.check_namespace(&op.volume.namespace))?;
    // Only the leader knows the progress. Without it, the row is still worth returning. The leader would answer as to a server, with
    // the output of commands.
    if found.is_some_and(|op| op.is_running() && task_output::stays_readable(ctx, &state, op))
        && ctx.query.get("index").is_none()
        && let Ok(Some(reply)) = from_leader(ctx, Method::GET, &endpoint::VolumeOperation(id.clone()).path()).await
    {
        return Ok(reply);
    }
    ctx.read(Change::DataOperation(id.clone()), OPERATION, |state| {
        let op = state.data_operation(&id).filter(|op| ctx.may_see(&op.volume.namespace))?;
        Some((op.modify_index, views::details(ctx, op, server.backups().activity(&id))))
    })
    .await
}

pub(super) async fn cancel(ctx: &Ctx, id: String) -> Result<Reply, Failure> {
    let state = ctx.current_state().await?;
    ctx.check_namespace(&state.data_operation(&id).ok_or_else(|| Failure::not_found(OPERATION))?.volume.namespace)?;
    let (index, _) = ctx.write(Command::VolumeData(Box::new(DataChange::Cancel { id: id.clone() }))).await?;
    let state = ctx.server()?.view();
    Reply::written(&views::details(ctx, state.data_operation(&id).ok_or_else(|| Failure::not_found(OPERATION))?, None), index)
}

pub(super) async fn list_repository(ctx: &Ctx) -> Result<Listing, Failure> {
    let server = ctx.server()?;
    listing(server, &configured(server).map_err(Failure::bad)?).await.map_err(repository_failure)
}

/// The backups that can be restored, in the namespaces that the request selects and the caller may see. Oldest first.
fn visible_backups(ctx: &Ctx, listing: &Listing) -> Vec<SavedVolume> {
    let mut backups = volume_backups(&listing.snapshots);
    backups.retain(|backup| is_restorable(backup) && ctx.selects_namespace(&Namespace::new(&backup.labels.namespace)));
    backups
}

pub(super) fn is_restorable(backup: &SavedVolume) -> bool {
    matches!(backup.state, BackupState::Complete | BackupState::OnRequest)
}

pub(super) async fn backups(ctx: &Ctx) -> Result<Reply, Failure> {
    let all = floe_control::volumes::sets::whole(&visible_backups(ctx, &list_repository(ctx).await?));
    // Only on request, because programs take the last row for the backup to restore.
    let lists_all = ctx.query.flag("all").map_err(Failure::bad)?;
    let rows = all
        .iter()
        .filter(|backup| lists_all || backup.state == BackupState::Complete)
        .map(views::backup)
        .filter(|b| selects(ctx, "name", &b.name) && select::is_kind(ctx.query.get("kind").unwrap_or_default(), &b.kind));
    Reply::plain(&rows.collect::<Vec<_>>())
}

/// The leader's response to this request; `None` on the leader.
async fn from_leader(ctx: &Ctx, method: Method, path: &str) -> Result<Option<Reply>, Failure> {
    if ctx.server()?.is_leader() {
        return Ok(None);
    }
    Ok(Some(Reply::Raw(proxy::to_leader(ctx, method, path).await?)))
}

pub(super) async fn repository(ctx: &Ctx) -> Result<Reply, Failure> {
    match from_leader(ctx, Method::GET, &endpoint::BackupRepository.path()).await? {
        Some(reply) => Ok(reply),
        None => repository_status(ctx).await,
    }
}

pub(super) async fn check(ctx: &Ctx) -> Result<Reply, Failure> {
    if let Some(reply) = from_leader(ctx, Method::PUT, &endpoint::CheckBackupRepository.path()).await? {
        return Ok(reply);
    }
    let (server, is_full) = (ctx.server()?, ctx.query.flag("full").map_err(Failure::bad)?);
    ensure_initialized(server, &configured(server).map_err(Failure::bad)?).await.map_err(repository_failure)?;
    let status = server.view().repository_status().cloned().unwrap_or_default();
    server.backups().request(if is_full { Maintenance::Check(100) } else { next_check(&status) });
    repository_status(ctx).await
}

pub(super) async fn prune(ctx: &Ctx) -> Result<Reply, Failure> {
    if let Some(reply) = from_leader(ctx, Method::PUT, &endpoint::PruneBackupRepository.path()).await? {
        return Ok(reply);
    }
    let server = ctx.server()?;
    configured(server).map_err(Failure::bad)?;
    server.backups().request(Maintenance::Prune);
    repository_status(ctx).await
}

async fn repository_status(ctx: &Ctx) -> Result<Reply, Failure> {
    let server = ctx.server()?;
    let repository = configured(server);
    let listed = match &repository {
        Ok(repository) => listing(server, repository).await,
        Err(error) => Err(error.clone()),
    };
    // Read the activity first: it ends only after its result is in the state.
    let activity = server.backups().maintenance().map_or("", |work| if work == Maintenance::Prune { "prune" } else { "check" });
    let status = server.view().repository_status().map(|status| (**status).clone()).unwrap_or_default();
    Reply::plain(&BackupRepositoryStatus {
        repository: repository.map(|repository| repository.location().to_owned()).unwrap_or_default(),
        snapshots: listed.as_ref().map_or(0, |all| all.snapshots.len() as u64),
        error: listed.err().unwrap_or_default(),
        activity: activity.to_owned(),
        last_check_time: status.check_time,
        check_error: status.check_error,
        last_prune_time: status.prune_time,
        prune_error: status.prune_error,
    })
}
