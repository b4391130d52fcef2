//! Starts drills, and makes and serves dumps.

use super::{
    list_repository, repository_failure, select,
    start::{authorize, begin, submit},
    visible_backups,
};
use crate::{
    core::volume_operations::{backup_of, drills, dump_kind, repository::configured, steps::capable_node},
    http::{
        Ctx,
        jobs::submitted_job,
        reply::{Failure, Reply},
    },
};
use axum::{body::Body, http::header::CONTENT_TYPE, response::IntoResponse};
use floe_admission::Operation;
use floe_api::types::{VolumeRestorePart, VolumeSelector, VolumeUpgradeDumpRequest};
use floe_control::volumes::{
    presets::Rigor,
    restore::{Wish, choose_backup, origin},
    scratch_job::{self, writer},
    sets::whole,
};
use floe_model::{
    Job, JobId, JobKey, Namespace,
    acl::Capability,
    backup_policy::{Consistency, Database, PROBES_ATTRIBUTE},
    ids::short,
    release::JobRelease,
    volume_operation::DataOperation,
};
use floe_restic::SavedVolume;
use floe_state::State;
use futures::{StreamExt, stream};
use std::io;
use tokio_util::io::ReaderStream;

const CHUNK_BYTES: usize = 64 << 10;

/// The backup that `part` names, if the caller may read it, and all of its namespace.
async fn choose(ctx: &Ctx, state: &State, part: VolumeRestorePart) -> Result<(SavedVolume, Vec<SavedVolume>), Failure> {
    let namespace = select::namespace(ctx)?;
    ctx.check_capability(&namespace, Capability::SubmitJob)?;
    if part.volume.name.is_empty() {
        return Err(Failure::bad("name a volume"));
    }
    let backups = whole(&visible_backups(ctx, &list_repository(ctx).await?));
    let request = Wish { volume: select::selector(&part.volume), snapshot_id: part.snapshot_id, ..Wish::default() };
    let now = ctx.server()?.now();
    let chosen = crate::http::page::run_blocking(|| choose_backup(state, &namespace, &request, backups.clone(), now))?;
    select::check_mount(ctx, &origin(&chosen), true)?;
    Ok((chosen, backups))
}

pub(in crate::http) async fn drill(ctx: &Ctx) -> Result<Reply, Failure> {
    let (request, namespace, state) = begin::<VolumeRestorePart>(ctx, |request| &request.volume).await?;
    if ctx.is_retry(&state) {
        return submit(ctx, vec![DataOperation::default()], &[]).await;
    }
    let known = select::volume(&state, &namespace, &request.volume, false)?;
    let block = known.policy.filter(|block| block.job.namespace == namespace && block.can_drill(known.status.as_deref()));
    let block = block.ok_or_else(|| Failure::bad(format!("a drill of {} needs a backup block with database or check", known.volume)))?;
    let (chosen, backups) = choose(ctx, &state, request).await?;
    submit(ctx, drills::plan(&state, &known.volume, &block, &chosen, &backups).map_err(Failure::bad)?, &backups).await
}

pub(in crate::http) async fn dump(ctx: &Ctx) -> Result<Reply, Failure> {
    let [name, kind, node, snapshot_id] = ["name", "kind", "node", "backup"].map(|key| ctx.query.get(key).unwrap_or_default().to_owned());
    let part = VolumeRestorePart { volume: VolumeSelector { name, kind, node }, snapshot_id };
    let (chosen, _) = choose(ctx, &ctx.current_state().await?, part).await?;
    if chosen.labels.dump.is_empty() {
        return Err(Failure::bad(format!("backup {} has files, and is no dump: choose one from `floe volume backups`", short(&chosen.id))));
    }
    let repository = configured(ctx.server()?).map_err(repository_failure)?;
    let (sender, receiver) = tokio::net::unix::pipe::pipe().map_err(Failure::internal)?;
    let pipe = sender.into_blocking_fd().map_err(Failure::internal)?;
    // An error breaks the response off, so that a part does not pass for the whole.
    let outcome = stream::once(async move { repository.read_dump(&chosen.id, pipe).await }).filter_map(async |result| {
        let error = result.err()?;
        tracing::warn!(%error, "failed to read a dump");
        Some(Err(io::Error::other(error)))
    });
    let body = Body::from_stream(stream::select(ReaderStream::with_capacity(receiver, CHUNK_BYTES), outcome));
    Ok(Reply::Raw(([(CONTENT_TYPE, "application/octet-stream")], body).into_response()))
}

/// Starts a backup whose dump is made by the given job's image. PostgreSQL's newer tools know what a newer server needs.
pub(in crate::http) async fn dump_for_upgrade(ctx: &Ctx) -> Result<Reply, Failure> {
    let (request, namespace, state) = begin::<VolumeUpgradeDumpRequest>(ctx, |request| &request.volume).await?;
    if ctx.is_retry(&state) {
        return submit(ctx, vec![DataOperation::default()], &[]).await;
    }
    let job = admit(ctx, &state, &namespace, request.job.clone(), &request.app)?;
    let known = select::volume(&state, &namespace, &request.volume, false)?;
    let backup = backup_of(&known.volume, known.policy.as_ref().filter(|block| block.job.namespace == namespace));
    let dump = dump_kind(&state, &backup).filter(|kind| kind.parse::<Database>().is_ok_and(|preset| preset != Database::Sqlite));
    let dump = dump.ok_or_else(|| Failure::bad(format!("no preset dumps a running server into {}", known.volume)))?;
    authorize(ctx, &namespace, &backup)?;
    configured(ctx.server()?).map_err(Failure::bad)?;
    let node = capable_node(&state, &known.volume, true).map_err(Failure::bad)?;
    if !node.attributes.contains_key(PROBES_ATTRIBUTE) {
        return Err(Failure::bad(format!("node {} runs a version of floe that cannot dump with another image: upgrade it", node.name)));
    }
    let group = job.group(&backup.task_group).ok_or_else(|| Failure::bad(format!("Job: it has no group {:?}", backup.task_group)))?;
    let scratch = Some(scratch_job::plan_tools(&job, group, node).map_err(Failure::bad)?);
    submit(ctx, vec![DataOperation { dump, scratch, is_for_upgrade: true, ..backup }], &[]).await
}

pub(super) fn rigor(ctx: &Ctx) -> Result<Rigor, Failure> {
    match (ctx.query.flag("ignore_errors").map_err(Failure::bad)?, ctx.query.flag("strict").map_err(Failure::bad)?) {
        (true, true) => Err(Failure::bad("query parameters ignore_errors and strict exclude each other")),
        (true, false) => Ok(Rigor::IgnoreErrors),
        (false, true) => Ok(Rigor::Strict),
        (false, false) => Ok(Rigor::Normal),
    }
}

/// The job of a request, as a release would register it.
pub(super) fn admit(ctx: &Ctx, state: &State, namespace: &Namespace, job: Option<Job>, app: &str) -> Result<Job, Failure> {
    ctx.check_capability(namespace, Capability::RegisterJob)?;
    let ctx = &Ctx { app: Some(app.to_owned()).filter(|app| !app.is_empty()), ..ctx.clone() };
    let (mut job, _) = submitted_job(ctx, job, namespace, None)?;
    if job.namespace != *namespace {
        return Err(Failure::bad(format!("Job: the request is for namespace {namespace:?}")));
    }
    // The deploy shows the warnings.
    ctx.admit(Operation::Register, Some(&mut job), &[], state)?;
    Ok(Job { release: Some(JobRelease { app: app.to_owned(), ..JobRelease::default() }), ..job })
}

/// Warns of a database's files that were read without a stop.
pub(super) fn torn_warning(state: &State, backup: &SavedVolume) -> Option<String> {
    let labels = &backup.labels;
    let job = state.job(&JobKey::new(Namespace::new(&labels.namespace), JobId::new(&labels.job)))?;
    let (group, _) = writer(job, &origin(backup))?;
    let is_database = floe_admission::database_volumes(group).iter().any(|data| data.name == labels.name);
    (is_database && labels.consistency == Consistency::Live.as_str())
        .then(|| format!("backup {} has a database's files, which may be inconsistent unless it was stopped then", short(&backup.id)))
}
