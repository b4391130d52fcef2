//! The volumes of a stage or a named app, created empty or from another namespace's backups.

use crate::{
    args::VolumeWaitArgs,
    commands::{source::Source, volume},
    output,
};
use anyhow::{Context, ensure};
use floe_api::{
    ApiClient, ApiError,
    route::endpoint,
    types::{HostVolumeRequest, VolumeBackupRequest, VolumeOverview, VolumeRestoreRequest, VolumeSelector},
};
use floe_model::{
    HostVolume, NodeId, TaskGroup,
    app::pinned_node,
    console::equals,
    data_volume::DataVolume,
    host_volume::{AccessMode, Capability},
    stage::{volume_prefix, written_volumes},
    volume_operation::VolumeKind,
};
use std::process::ExitCode;

/// How a dump is loaded into a new volume.
#[derive(Clone, Copy)]
pub(super) struct Load<'a> {
    /// The app whose secrets the scratch task reads.
    pub(super) app: &'a str,
    pub(super) ignores_errors: bool,
}

/// The namespace's own volumes. A static one belongs to its node.
pub(super) async fn list(client: &ApiClient) -> Result<Vec<VolumeOverview>, ApiError> {
    let all = client.call(endpoint::VolumeOverviews, &[], &()).await?.value;
    Ok(all.into_iter().filter(|found| found.volume.kind != VolumeKind::Static.as_str()).collect())
}

fn is_of_kind(wanted: &DataVolume, kind: &str) -> bool {
    wanted.is_named == (kind == VolumeKind::Named.as_str()) && wanted.is_csi == (kind == VolumeKind::Csi.as_str())
}

pub(super) fn find<'v>(all: &'v [VolumeOverview], wanted: &DataVolume) -> Option<&'v VolumeOverview> {
    all.iter().find(|found| found.volume.name == wanted.name && is_of_kind(wanted, &found.volume.kind) && !found.moved)
}

fn uses(group: &TaskGroup, volume: &DataVolume) -> bool {
    group.volumes.values().any(|request| request.source == volume.name) || DataVolume::of_group(group, "").contains(volume)
}

/// Gives the stage each volume that its jobs write. One that exists keeps its data.
pub(super) async fn provide(
    client: &ApiClient,
    stage: &str,
    sources: &mut [Source],
    from: Option<&str>,
    load: Load<'_>,
    is_named_app: bool,
) -> anyhow::Result<()> {
    let wanted = written_volumes(sources.iter().map(|source| &source.job));
    if wanted.is_empty() {
        ensure!(from.is_none(), "-from: the jobs write no volume");
        return Ok(());
    }
    if let Some(from) = from {
        restore_missing(client, stage, &wanted, from, sources, load).await?;
    }
    let existing = list(client).await?;
    let mut nodes: Vec<_> = wanted.iter().filter_map(|volume| Some((volume, find(&existing, volume)?.volume.node_id.clone()))).collect();
    for volume in wanted.iter().filter(|volume| !volume.is_named && find(&existing, volume).is_none()) {
        // A group needs all its volumes on one node.
        let is_beside = |other: &DataVolume| {
            sources.iter().flat_map(|source| &source.job.task_groups).any(|group| uses(group, volume) && uses(group, other))
        };
        let node = nodes.iter().find(|(other, _)| is_beside(other)).map(|(_, node)| node.clone()).unwrap_or_default();
        nodes.push((volume, create(client, &volume.name, node, sources).await.with_context(|| format!("create {volume}"))?));
    }
    // Servers that know named apps place these jobs themselves.
    if is_named_app {
        return Ok(());
    }
    // Until a job has claimed a restored named volume, any other node would give it an empty one.
    for group in sources.iter_mut().filter(|source| pinned_node(&source.job).is_none()).flat_map(|source| &mut source.job.task_groups) {
        let named = DataVolume::of_group(group, "").into_iter().filter(|volume| volume.is_named);
        let unclaimed = named.filter_map(|volume| find(&existing, &volume)).find(|found| found.jobs.is_empty());
        group.constraints.extend(unclaimed.map(|found| equals("${node.unique.id}", found.volume.node_id.as_str())));
    }
    Ok(())
}

/// Copies the named volumes of an app that comes from another namespace, through a new backup. A host volume stays where it is.
pub(super) async fn bring_along(client: &ApiClient, namespace: &str, sources: &[Source], from: &str, load: Load<'_>) -> anyhow::Result<()> {
    let mut wanted = written_volumes(sources.iter().map(|source| &source.job));
    wanted.retain(|volume| volume.is_named);
    ensure!(!wanted.is_empty(), "-from: the jobs write no named volume");
    let old = client.in_namespace(from);
    let existing = list(client).await?;
    let originals = list(&old).await.context("-from")?;
    for wanted in &wanted {
        let Some(original) = find(&originals, wanted) else { continue };
        let name = &wanted.name;
        if let Some(copy) = find(&existing, wanted) {
            // The servers have reviewed a copy that the app has run on.
            ensure!(
                !copy.jobs.is_empty(),
                "-from: no job uses the app's copy of volume {name:?}, which may be out of date: if an earlier attempt left it, run floe \
                 volume delete -namespace {namespace} {name}"
            );
            continue;
        }
        for job in &original.jobs {
            let allocs = old.job_allocations(job.as_str(), 0, floe_model::Nanos::ZERO).await?.value;
            ensure!(
                allocs.iter().all(|alloc| alloc.client_status.is_terminal()),
                "-from: job {job:?} still writes volume {name:?}: stop it with floe app remove -namespace {from}"
            );
        }
        let volume = VolumeSelector { name: name.clone(), kind: original.volume.kind.clone(), node: original.volume.node_id.to_string() };
        let request = VolumeBackupRequest { volume, consistency: String::new() };
        let operation = old.call(endpoint::BackUpVolume, &[], &request).await.with_context(|| format!("-from: back up {wanted}"))?.value;
        let code = volume::started(&old, &[operation], VolumeWaitArgs { detach: false, json: false }).await?;
        ensure!(code == ExitCode::SUCCESS, "the {wanted} is not backed up, so nothing was deployed");
    }
    restore_missing(client, namespace, &wanted, from, sources, load).await
}

async fn restore_missing(
    client: &ApiClient,
    stage: &str,
    wanted: &[DataVolume],
    from: &str,
    sources: &[Source],
    load: Load<'_>,
) -> anyhow::Result<()> {
    let existing = list(client).await?;
    let (kept, missing): (Vec<_>, Vec<_>) = wanted.iter().partition(|volume| find(&existing, volume).is_some());
    kept.iter().for_each(|volume| {
        output::line(format!("The {volume} keeps its data; delete it, or remove its stage, to start from a backup again"))
    });
    if missing.is_empty() {
        return Ok(());
    }
    let backups = client.in_namespace(from).call(endpoint::VolumeBackups, &[], &()).await.context("-from")?.value;
    let backup_of = |volume: &DataVolume| {
        let original = volume.name.strip_prefix(&volume_prefix(stage)).filter(|_| !volume.is_named).unwrap_or(&volume.name);
        let is_original = |name: &str| name == original || name.strip_prefix(&volume_prefix(from)) == Some(original);
        backups.iter().find(|backup| is_original(&backup.name) && is_of_kind(volume, &backup.kind))
    };
    ensure!(wanted.iter().any(|volume| backup_of(volume).is_some()), "-from: namespace {from:?} has no backup of these jobs' volumes");
    for volume in missing {
        let Some(backup) = backup_of(volume) else {
            output::warning(&format!("the {volume} starts empty, because namespace {from:?} has no backup of it"));
            continue;
        };
        let kind = if volume.is_named { VolumeKind::Named.as_str() } else { "host" };
        let mut writers = sources.iter().map(|source| &source.job).filter(|job| written_volumes([*job]).contains(volume));
        // Servers from before dumps refuse these fields.
        let has_dump = backups.iter().any(|other| other.name == backup.name && !other.dump.is_empty());
        let job = writers.clone().filter(|_| has_dump).min_by_key(|job| (!job.uses_database_features(), job.job_type.is_batch())).cloned();
        let request = VolumeRestoreRequest {
            volume: VolumeSelector { name: backup.name.clone(), kind: kind.to_owned(), node: String::new() },
            source_namespace: from.into(),
            target_name: volume.name.clone(),
            target_node: writers.find_map(pinned_node).unwrap_or_default().to_owned(),
            only: true,
            app: job.as_ref().map(|_| load.app.to_owned()).unwrap_or_default(),
            job,
            ..VolumeRestoreRequest::default()
        };
        let query = volume::load_query(load.ignores_errors);
        let operation = client.call(endpoint::RestoreVolume, &query, &request).await.with_context(|| format!("restore {volume}"))?.value;
        let code = volume::started(client, &[operation], VolumeWaitArgs { detach: false, json: false }).await?;
        ensure!(code == ExitCode::SUCCESS, "the {volume} is not restored, so nothing was deployed");
    }
    Ok(())
}

/// Creates a directory that any task can write, on a node that suits its first user. Returns the node.
async fn create(client: &ApiClient, name: &str, node_id: NodeId, sources: &[Source]) -> Result<NodeId, ApiError> {
    let modes = [AccessMode::Writer, AccessMode::MultiWriter];
    let mut volume = HostVolume {
        name: name.to_owned(),
        node_id,
        capabilities: modes.map(|access_mode| Capability { access_mode, ..Capability::default() }).into(),
        parameters: [("mode".to_owned(), "0777".to_owned())].into(),
        ..HostVolume::default()
    };
    let mut groups = sources.iter().flat_map(|source| source.job.task_groups.iter().map(|group| (&source.job, group)));
    if let Some((job, group)) = groups.find(|(_, group)| group.volumes.values().any(|request| request.source == name)) {
        volume.node_pool.clone_from(&job.node_pool);
        volume.constraints =
            job.constraints.iter().chain(&group.constraints).filter(|c| !c.operand.starts_with("distinct_")).cloned().collect();
    }
    let request = HostVolumeRequest { volume: Some(volume), ..HostVolumeRequest::default() };
    let created = client.call(endpoint::CreateHostVolume, &[], &request).await?.value.volume;
    output::line(format!("Created the empty volume {name:?}"));
    Ok(created.node_id)
}
