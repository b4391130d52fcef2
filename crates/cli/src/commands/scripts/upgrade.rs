//! `floe deploy -upgrade`: takes a database to a new volume through a dump. The old volume stays as the way back.

use super::volumes::{find, list};
use crate::{
    args::{VolumeWaitArgs, deploy::DeployArgs},
    commands::{job::replace_job, scope::Query, volume},
    output,
};
use anyhow::{Context, bail, ensure};
use floe_api::{
    ApiClient, ApiError, Rows,
    releases::ReleaseRequest,
    route::endpoint,
    types::{VolumeBackupRequest, VolumeOperationDetails, VolumeOverview, VolumeRestoreRequest, VolumeSelector, VolumeUpgradeDumpRequest},
};
use floe_model::{
    Job, TaskGroup, backup_policy::Database, canonical::canonicalize, data_volume::DataVolume, release::ReleaseStatus,
    volume_operation::OperationStatus,
};
use std::{
    process::ExitCode,
    time::{Duration, Instant},
};
use tokio::signal::unix::{SignalKind, signal};

/// The status that shells report after SIGTERM.
const EXIT_TERMINATED: i32 = 143;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STOP_TIMEOUT: Duration = Duration::from_secs(300);

fn dumped(group: &TaskGroup) -> Option<DataVolume> {
    group.backup.as_ref()?.dumped(group, "")
}

/// The volume that the file gives the database of this group.
fn successor(job: &Job, group: &str) -> Option<DataVolume> {
    let mut job = job.clone();
    canonicalize(&mut job);
    dumped(job.group(group)?)
}

/// The new volume of an upgrade, which so far has only a backup of its files.
pub(in crate::commands) struct Upgraded {
    client: ApiClient,
    volume: VolumeSelector,
}

impl Upgraded {
    /// The files have the passwords of their time, so a restore of them after a change would lock the app out. A dump does not.
    pub(in crate::commands) async fn dump(&self) {
        let request = VolumeBackupRequest { volume: self.volume.clone(), consistency: String::new() };
        let dumped = async { complete(&self.client, self.client.call(endpoint::BackUpVolume, &[], &request).await?.value).await };
        if let Err(error) = dumped.await {
            output::warning(&format!("the database is upgraded, but has no dump: {error:#}"));
            self.advise_dump();
        }
    }

    pub(in crate::commands) fn advise_dump(&self) {
        let namespace = volume::namespace_flag(&self.client, &self.client.namespace().unwrap_or_default().into());
        let name = output::quote(&self.volume.name);
        output::note(&format!("Once the new version runs, save its first dump: floe volume backup{} {namespace}{name}", output::REGION));
    }
}

/// Returns `None` in a dry run.
pub(super) async fn run(
    client: &ApiClient,
    request: &ReleaseRequest,
    query: &Query,
    name: &str,
    args: &DeployArgs,
) -> anyhow::Result<Option<Upgraded>> {
    let release = client.call(endpoint::PlanRelease, query, request).await?.value.release;
    let app = client.call(endpoint::App(release.app.clone()), &[], &()).await.context("-upgrade: read the app")?.value;
    let mut jobs = Vec::new();
    for job in &app.jobs {
        jobs.push(client.job(job.id.as_str()).await?);
    }
    jobs.retain(|job| !job.stop && !job.runs_once());
    let mut groups = jobs.iter().flat_map(|job| job.task_groups.iter().map(move |group| (job, group)));
    let found = groups.find_map(|(job, group)| Some((job, group, dumped(group).filter(|volume| volume.name == name)?)));
    let (job, group, old) = found.with_context(|| {
        format!("-upgrade: no running job dumps volume {name:?}: deploy its backup block with database first, or if it is upgraded, drop the flag")
    })?;
    ensure!(group.count() == 1, "-upgrade: the database has several instances");
    ensure!(
        !old.is_csi,
        "-upgrade: the {old} cannot be upgraded in one step: stop its writers, run floe volume backup, deploy the new version with a new \
         volume, and run floe volume restore -to NEW {name}"
    );
    let new_job = request.jobs.iter().find(|new| new.id == job.id);
    let new = new_job.and_then(|job| successor(job, &group.name)).filter(|new| new.name != old.name && new.is_named == old.is_named);
    let new =
        new.with_context(|| format!("-upgrade: give the volume of job {:?} a new name in the file, and keep its backup block", job.id))?;
    let volumes = list(client).await?;
    ensure!(
        find(&volumes, &new).is_none(),
        "-upgrade: the {new} exists, and may be out of date: choose a name that is free, or delete that volume. If a killed \
         upgrade left it, the app may be down until you repeat the command, or deploy the earlier file"
    );
    let all = client.call(endpoint::VolumeOverviews, &[("name", name.to_owned())], &()).await?.value;
    let source = all.iter().find(|found| found.jobs.contains(&job.id) && !found.moved).context("-upgrade: the volume has no data")?;
    output::line(format!("The app is down while the {old} is dumped and loaded into the {new}."));
    if args.dry_run {
        return Ok(None);
    }
    let load =
        VolumeRestoreRequest { target_name: new.name.clone(), job: new_job.cloned(), app: app.name, ..VolumeRestoreRequest::default() };
    let copied = async {
        stop_writers(client, &jobs, job, &group.name).await?;
        let has_server = group.backup.as_ref().and_then(|block| block.database).is_some_and(|preset| preset != Database::Sqlite);
        let saved = if has_server { dump_with_new_tools(client, source, &load).await? } else { None };
        copy(client, source, VolumeRestoreRequest { snapshot_id: saved.unwrap_or_default(), ..load }, args.ignore_errors).await
    };
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let result = tokio::select! {
        biased;
        _ = terminate.recv() => Err(anyhow::anyhow!("terminated")),
        _ = hangup.recv() => Err(anyhow::anyhow!("the terminal was closed")),
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        result = copied => result,
    };
    let volume = match result {
        Ok(volume) => volume,
        Err(error) => return Err(start_again(client, &jobs, &new.name, error).await),
    };
    // The signal's default action does not return.
    tokio::spawn(async move { terminate.recv().await.map(|()| std::process::exit(EXIT_TERMINATED)) });
    let number = if app.release_status == Some(ReleaseStatus::Successful) { app.release } else { app.rollback_target };
    let to = if number == 0 { String::new() } else { format!("-to {number} ") };
    let back = crate::commands::release::hint(client, &format!("rollback {to}-leave {}", output::quote(&new.name)), &release);
    output::line(format!("The {old} stays. To go back to it, without the later writes: {back}"));
    Ok(Some(Upgraded { client: client.clone(), volume }))
}

/// Undoes an upgrade that `error` has ended, and returns what to report.
async fn start_again(client: &ApiClient, jobs: &[Job], new_volume: &str, error: anyhow::Error) -> anyhow::Error {
    let undo = async {
        for job in jobs {
            replace_job(client, job.clone()).await.with_context(|| format!("{error:#}; the app is down: deploy its earlier version"))?;
        }
        for load in client.call(endpoint::VolumeOperations, &[("name", new_volume.to_owned())], &()).await?.value {
            if load.end_time.is_never() {
                client.call(endpoint::CancelVolumeOperation(load.id), &[], &()).await.with_context(|| format!("{error:#}"))?;
            }
        }
        anyhow::Ok(())
    };
    match undo.await {
        Ok(()) => error.context("nothing was upgraded, and the jobs that this command stopped start again"),
        Err(failure) => failure,
    }
}

/// Stops all of the app but one group of `database`, so that nothing is written after the dump.
async fn stop_writers(client: &ApiClient, jobs: &[Job], database: &Job, group: &str) -> anyhow::Result<()> {
    for job in jobs.iter().filter(|job| job.id != database.id) {
        client.stop_job(job.id.as_str(), &[]).await?;
    }
    if database.task_groups.len() > 1 {
        let mut alone = database.clone();
        alone.task_groups.iter_mut().filter(|other| other.name != group).for_each(|other| other.count = Some(0));
        replace_job(client, alone).await?;
    }
    let is_of_app =
        |id: &str| jobs.iter().any(|job| id.strip_prefix(job.id.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')));
    let started = Instant::now();
    loop {
        let mut live = client.allocations(Rows::default()).await?;
        live.retain(|alloc| {
            !alloc.client_status.is_terminal() && alloc.namespace == database.namespace && is_of_app(alloc.job_id.as_str())
        });
        let Some(writer) = live.iter().find(|alloc| alloc.job_id != database.id || alloc.task_group != group) else { return Ok(()) };
        ensure!(started.elapsed() < STOP_TIMEOUT, "{} is still running", writer.name);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn selector(source: &VolumeOverview) -> VolumeSelector {
    let at = &source.volume;
    VolumeSelector { name: at.name.clone(), kind: at.kind.clone(), node: at.node_id.to_string() }
}

/// Returns the ID of a dump by the new image's tools, which know what its server needs. `None` if they cannot reach the old server, or the
/// cluster cannot run them: an upgrade with the old tools is still possible, and its load is checked.
async fn dump_with_new_tools(client: &ApiClient, source: &VolumeOverview, load: &VolumeRestoreRequest) -> anyhow::Result<Option<String>> {
    let mut request = VolumeUpgradeDumpRequest::default();
    (request.volume, request.job, request.app) = (selector(source), load.job.clone(), load.app.clone());
    let reason = match client.call(endpoint::DumpVolumeForUpgrade, &[], &request).await {
        Err(error) if error.is_unknown_route() => "the servers are too old for that".to_owned(),
        Err(error @ ApiError::Refused { status: 400 | 403, .. }) => error.to_string(),
        started => {
            let ended = volume::follow(client, &started?.value, false).await?;
            match ended.status.parse() {
                Ok(OperationStatus::Complete) => {
                    output::line(format!("Backup {} is a dump by the new image's tools.", output::id(&ended.snapshot_id, false)));
                    Some(&ended.warning).filter(|warning| !warning.is_empty()).into_iter().for_each(|warning| output::warning(warning));
                    return Ok(Some(ended.snapshot_id));
                }
                Ok(OperationStatus::Failed) => ended.error,
                _ => bail!("the backup was cancelled"),
            }
        }
    };
    output::warning(&format!("the old image's tools make the dump, because the new image's could not: {reason}"));
    Ok(None)
}

/// Loads the dump that `load` names, or else a new one. Returns the new volume.
async fn copy(
    client: &ApiClient,
    source: &VolumeOverview,
    mut load: VolumeRestoreRequest,
    ignores_errors: bool,
) -> anyhow::Result<VolumeSelector> {
    load.volume = selector(source);
    // The way back needs a last backup that the old version can load. It runs beside the load of the other dump, if there is one.
    let backup = VolumeBackupRequest { volume: load.volume.clone(), consistency: String::new() };
    let mut backup = Some(client.call(endpoint::BackUpVolume, &[], &backup).await?.value);
    if let Some(only) = backup.take_if(|_| load.snapshot_id.is_empty()) {
        load.snapshot_id = complete(client, only).await?.snapshot_id;
    }
    let query = if ignores_errors { volume::load_query(true) } else { vec![("strict", true.to_string())] };
    let loaded = complete(client, client.call(endpoint::RestoreVolume, &query, &load).await?.value).await?;
    // The new volume exists now, and would keep the command from being repeated.
    if let Some(backup) = backup
        && let Err(error) = complete(client, backup).await
    {
        output::warning(&format!("the old volume's backups lack its last writes: {error:#}"));
    }
    // Until its first dump, a lost node would leave the new volume without a backup.
    let at = loaded.target.context("the restore has no target")?;
    let volume = VolumeSelector { name: at.name, kind: at.kind, node: at.node_id.to_string() };
    let backup = VolumeBackupRequest { volume: volume.clone(), consistency: "stop".to_owned() };
    complete(client, client.call(endpoint::BackUpVolume, &[], &backup).await?.value).await.map(|_| volume)
}

async fn complete(client: &ApiClient, operation: VolumeOperationDetails) -> anyhow::Result<VolumeOperationDetails> {
    let code = volume::started(client, std::slice::from_ref(&operation), VolumeWaitArgs { detach: false, json: false }).await?;
    ensure!(code == ExitCode::SUCCESS, "the {} did not complete", operation.operation_type);
    Ok(client.call(endpoint::VolumeOperation(operation.id), &[], &()).await?.value)
}
