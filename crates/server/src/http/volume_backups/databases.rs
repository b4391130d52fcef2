//! Starts drills, serves dumps, and finds the job that loads one.

use super::{
    list_repository, repository_failure,
    restore::{choose_backup, origin},
    select,
    start::{authorize, begin, submit},
    visible_backups,
};
use crate::{
    core::volume_operations::{
        backup_of, drills, dump_kind,
        repository::configured,
        sets::{is_same_volume, whole},
        steps::capable_node,
    },
    http::{
        Ctx,
        jobs::submitted_job,
        reply::{Failure, Reply},
    },
};
use axum::{body::Body, http::header::CONTENT_TYPE, response::IntoResponse};
use floe_admission::Operation;
use floe_api::types::{VolumeRestorePart, VolumeRestoreRequest, VolumeSelector, VolumeUpgradeDumpRequest};
use floe_control::volumes::{
    presets::Rigor,
    scratch_job::{self, Purpose, writer},
};
use floe_model::{
    Job, JobId, JobKey, Namespace,
    acl::Capability,
    backup_policy::{CSI_BACKUPS_SINCE, Consistency, Database, PROBES_ATTRIBUTE},
    ids::short,
    release::JobRelease,
    scratch::Scratch,
    volume_operation::{DataOperation, VolumeRef},
};
use floe_restic::{BackupState, IMPORTED_DUMP, PARTIAL_DUMP, VolumeBackup};
use floe_state::State;
use futures::{StreamExt, stream};
use std::io;
use tokio_util::io::ReaderStream;

const CHUNK_BYTES: usize = 64 << 10;

/// The backup that `part` names, if the caller may read it, and all of its namespace.
async fn choose(ctx: &Ctx, state: &State, part: VolumeRestorePart) -> Result<(VolumeBackup, Vec<VolumeBackup>), Failure> {
    let namespace = select::namespace(ctx)?;
    ctx.check_capability(&namespace, Capability::SubmitJob)?;
    if part.volume.name.is_empty() {
        return Err(Failure::bad("name a volume"));
    }
    let backups = whole(&visible_backups(ctx, &list_repository(ctx).await?));
    let request = VolumeRestoreRequest { volume: part.volume, snapshot_id: part.snapshot_id, ..VolumeRestoreRequest::default() };
    let chosen = choose_backup(state, &namespace, &request, backups.clone(), ctx.server()?.now())?;
    select::check_mount(ctx, &origin(&chosen), true)?;
    Ok((chosen, backups))
}

pub(in crate::http) async fn drill(ctx: &Ctx) -> Result<Reply, Failure> {
    let (request, namespace, state) = begin::<VolumeRestorePart>(ctx).await?;
    if ctx.is_retry(&state) {
        return submit(ctx, vec![DataOperation::default()], &[]).await;
    }
    let known = select::volume(&state, &namespace, &request.volume, false)?;
    let block = known.policy.filter(|block| block.job.namespace == namespace && block.policy.uses_scratch());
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
    let (request, namespace, state) = begin::<VolumeUpgradeDumpRequest>(ctx).await?;
    if ctx.is_retry(&state) {
        return submit(ctx, vec![DataOperation::default()], &[]).await;
    }
    if state.cluster_version() < CSI_BACKUPS_SINCE {
        return Err(crate::http::upgrade::not_final("a dump by another image"));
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

fn rigor(ctx: &Ctx) -> Result<Rigor, Failure> {
    match (ctx.query.flag("ignore_errors").map_err(Failure::bad)?, ctx.query.flag("strict").map_err(Failure::bad)?) {
        (true, true) => Err(Failure::bad("query parameters ignore_errors and strict exclude each other")),
        (true, false) => Ok(Rigor::IgnoreErrors),
        (false, true) => Ok(Rigor::Strict),
        (false, false) => Ok(Rigor::Normal),
    }
}

/// The job of a request, as a release would register it.
fn admit(ctx: &Ctx, state: &State, namespace: &Namespace, job: Option<Job>, app: &str) -> Result<Job, Failure> {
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

/// The scratch task that loads `backup` into `target`; `None` for a backup of files.
pub(super) fn loader(
    ctx: &Ctx,
    state: &State,
    request: &VolumeRestoreRequest,
    backup: &VolumeBackup,
    target: &VolumeRef,
) -> Result<Option<Scratch>, Failure> {
    let labels = &backup.labels;
    if labels.dump.is_empty() {
        return Ok(None);
    }
    let namespace = &target.namespace;
    let given = request.job.as_ref().map(|_| admit(ctx, state, namespace, request.job.clone(), &request.app)).transpose()?;
    let mut jobs: Vec<&Job> =
        state.jobs().filter(|job| job.namespace == *namespace && job.parent_id.is_empty()).map(|job| &**job).collect();
    jobs.sort_by_key(|job| (job.stop, job.id != *labels.job));
    // A stopped job may have been garbage-collected.
    let mut releases: Vec<_> = state.releases().filter(|release| release.namespace == *namespace).collect();
    releases.sort_by_key(|release| std::cmp::Reverse(release.create_index));
    let mark = |job: &Job, app: &str| Job { release: Some(JobRelease { app: app.to_owned(), ..JobRelease::default() }), ..job.clone() };
    let released = || releases.iter().flat_map(|release| release.specs().map(|job| mark(job, &release.app)));
    let original = origin(backup);
    let find = |volume| {
        let is_owner = |job: &Job| {
            let makes_dumps = |group: &floe_model::TaskGroup| group.backup.as_ref().is_some_and(|block| block.dump_kind().is_some());
            writer(job, volume).is_some_and(|(group, _)| job.id == *labels.job || makes_dumps(group))
        };
        let registered = || jobs.iter().copied().find(|job| is_owner(job)).cloned();
        given.clone().or_else(registered).or_else(|| released().find(is_owner)).map(|job| (job, volume))
    };
    let (job, volume) = find(target).or_else(|| find(&original)).ok_or_else(|| {
        let advice = "deploy the database's job first, or read the dump with `floe volume dump`";
        Failure::bad(format!("backup {} is a dump, and namespace {namespace:?} has no job that could load it: {advice}", short(&backup.id)))
    })?;
    let node = capable_node(state, target, true).map_err(Failure::bad)?;
    let (is_imported, rigor) = (labels.consistency == IMPORTED_DUMP, rigor(ctx)?);
    // An earlier client drops what a successful command reports, so the errors would pass in silence.
    if rigor == Rigor::IgnoreErrors && !node.attributes.contains_key(PROBES_ATTRIBUTE) {
        return Err(Failure::bad(format!("node {} runs a version of floe that cannot list the errors of a load: upgrade it", node.name)));
    }
    let purpose = Purpose { volumes: vec![(volume, &target.name)], dump: &labels.dump, is_drill: false, rigor, is_imported, node };
    scratch_job::plan(&job, &purpose).map(Some).map_err(Failure::bad)
}

/// Warns of a restore of a partial dump, and of one that passes over a later partial dump, which may have rows that the user wants.
pub(super) fn partial_warning(backup: &VolumeBackup, all: &[VolumeBackup]) -> Option<String> {
    let is_partial = |other: &VolumeBackup| other.state == BackupState::OnRequest && other.labels.consistency == PARTIAL_DUMP;
    if is_partial(backup) {
        return Some(format!("backup {} is a partial dump, and lacks the objects that were damaged", short(&backup.id)));
    }
    let later = all.iter().rfind(|other| is_same_volume(other, backup) && other.time > backup.time).filter(|other| is_partial(other))?;
    Some(format!("there is a later dump without the damaged objects: to restore that, add -backup {}", short(&later.id)))
}

/// Warns of a database's files that were read without a stop.
pub(super) fn torn_warning(state: &State, backup: &VolumeBackup) -> Option<String> {
    let labels = &backup.labels;
    let job = state.job(&JobKey::new(Namespace::new(&labels.namespace), JobId::new(&labels.job)))?;
    let (group, _) = writer(job, &origin(backup))?;
    let is_database = floe_admission::database_volumes(group).iter().any(|data| data.name == labels.name);
    (is_database && labels.consistency == Consistency::Live.as_str())
        .then(|| format!("backup {} has a database's files, which may be inconsistent unless it was stopped then", short(&backup.id)))
}
