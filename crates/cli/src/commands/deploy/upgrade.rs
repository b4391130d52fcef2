//! `floe deploy -upgrade`: takes a database to a new volume through a dump. The old volume stays as the way back.

use super::volumes::{find, list};
use crate::{
    args::VolumeWaitArgs,
    commands::{job::replace_job, scope::Query, volume},
    output,
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient, Rows,
    releases::ReleaseRequest,
    route::endpoint,
    types::{VolumeBackupRequest, VolumeOperationDetails, VolumeOverview, VolumeRestoreRequest, VolumeSelector},
};
use floe_model::{Job, TaskGroup, canonical::canonicalize, data_volume::DataVolume, release::ReleaseStatus};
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

pub(super) async fn run(client: &ApiClient, request: &ReleaseRequest, query: &Query, name: &str, is_dry_run: bool) -> anyhow::Result<()> {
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
    if is_dry_run {
        return Ok(());
    }
    let load =
        VolumeRestoreRequest { target_name: new.name.clone(), job: new_job.cloned(), app: app.name, ..VolumeRestoreRequest::default() };
    let copied = async {
        stop_writers(client, &jobs, job, &group.name).await?;
        copy(client, source, load).await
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
    if let Err(error) = result {
        for job in &jobs {
            replace_job(client, job.clone()).await.with_context(|| format!("{error:#}; the app is down: deploy its earlier version"))?;
        }
        for load in client.call(endpoint::VolumeOperations, &[("name", new.name)], &()).await?.value {
            if load.end_time.is_never() {
                client.call(endpoint::CancelVolumeOperation(load.id), &[], &()).await.with_context(|| format!("{error:#}"))?;
            }
        }
        return Err(error.context("nothing was upgraded, and the jobs that this command stopped start again"));
    }
    // The signal's default action does not return.
    tokio::spawn(async move { terminate.recv().await.map(|()| std::process::exit(EXIT_TERMINATED)) });
    let number = if app.release_status == Some(ReleaseStatus::Successful) { app.release } else { app.rollback_target };
    let to = if number == 0 { String::new() } else { format!("-to {number} ") };
    let back = crate::commands::release::hint(client, &format!("rollback {to}-leave {}", output::quote(&new.name)), &release);
    output::line(format!("The {old} stays. To go back to it, without the later writes: {back}"));
    Ok(())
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

async fn copy(client: &ApiClient, source: &VolumeOverview, load: VolumeRestoreRequest) -> anyhow::Result<()> {
    let at = &source.volume;
    let volume = VolumeSelector { name: at.name.clone(), kind: at.kind.clone(), node: at.node_id.to_string() };
    let backup = VolumeBackupRequest { volume: volume.clone(), consistency: String::new() };
    let saved = complete(client, client.call(endpoint::BackUpVolume, &[], &backup).await?.value).await?;
    let load = VolumeRestoreRequest { volume, snapshot_id: saved.snapshot_id, ..load };
    let loaded = complete(client, client.call(endpoint::RestoreVolume, &[], &load).await?.value).await?;
    // Until its first dump, a lost node would leave the new volume without a backup.
    let at = loaded.target.context("the restore has no target")?;
    let volume = VolumeSelector { name: at.name, kind: at.kind, node: at.node_id.to_string() };
    let backup = VolumeBackupRequest { volume, consistency: "stop".to_owned() };
    complete(client, client.call(endpoint::BackUpVolume, &[], &backup).await?.value).await.map(drop)
}

async fn complete(client: &ApiClient, operation: VolumeOperationDetails) -> anyhow::Result<VolumeOperationDetails> {
    let code = volume::started(client, std::slice::from_ref(&operation), VolumeWaitArgs { detach: false, json: false }).await?;
    ensure!(code == ExitCode::SUCCESS, "the {} did not complete", operation.operation_type);
    Ok(client.call(endpoint::VolumeOperation(operation.id), &[], &()).await?.value)
}
