//! The `Backup` step.

use super::{blocking, files, fs_snapshot::FsSnapshot, inspect::check_unwritten, journal::Journal, place::Place, runner::Control};
use floe_api::rpc::{StepBackup, StepResult, StepVolume, StepVolumeKind};
use floe_model::Node;
use floe_restic::{BackupState, Repository, VolumeLabels, volume_backups};
use std::{path::PathBuf, time::SystemTime};

pub(super) fn labels(operation: &str, volume: &StepVolume, step: &StepBackup, node: &Node) -> VolumeLabels {
    VolumeLabels {
        namespace: volume.namespace.to_string(),
        is_named: volume.kind == StepVolumeKind::Named,
        is_dynamic: matches!(volume.kind, StepVolumeKind::Dynamic(_)),
        is_csi: volume.kind == StepVolumeKind::Csi,
        name: volume.name.clone(),
        node_name: node.name.clone(),
        node_id: node.id.to_string(),
        job: step.job.clone(),
        consistency: step.consistency.clone(),
        operation: operation.to_owned(),
        cluster: step.cluster.clone(),
        set: step.set.clone(),
        release: step.release.clone(),
        migrations: step.migrations.clone(),
        is_temporary: step.is_temporary,
        is_default: step.is_default,
        ..VolumeLabels::default()
    }
}

/// What restic is going to read.
struct Content {
    path: PathBuf,
    usage: files::Usage,
    /// Whether it looks like the directory that a disk should be mounted on.
    may_be_unmounted: bool,
    warning: String,
}

pub(super) async fn run(
    repository: &Repository,
    place: Place,
    journal: Journal,
    (labels, step): (VolumeLabels, &StepBackup),
    control: &Control,
) -> Result<StepResult, String> {
    let (inspected, uses_snapshot) = (place.clone(), step.consistency == "snapshot");
    let Content { path, usage, may_be_unmounted, warning } =
        blocking(move || inspect(&inspected, uses_snapshot.then_some(&journal))).await?;
    // A dynamic volume is empty until its task writes, so only the loss of its files is suspicious. So it is if nobody asked for the backup.
    if may_be_unmounted && (!(labels.is_dynamic || labels.is_default) || had_data(repository, &labels).await?) {
        return Err(format!("{} is empty, so nothing was saved: check that its disk is mounted at {}", place.volume, place.path.display()));
    }
    let labels = VolumeLabels { bytes: usage.bytes, ..labels };
    let state = if step.is_preliminary { BackupState::Preliminary } else { BackupState::Complete };
    let start = SystemTime::now();
    let summary = repository.backup_volume(&path, (&labels, state), &control.progress()).await.map_err(|error| error.to_string())?;
    if let Err(error) = check_unwritten(&path, step, start).await {
        return Err(repository.disown(&labels, &summary.snapshot, error).await);
    }
    Ok(StepResult {
        bytes: usage.bytes,
        files: usage.files,
        snapshot: summary.snapshot,
        bytes_added: summary.bytes_added,
        warning,
        ..StepResult::default()
    })
}

/// `snapshot` is the journal of the file system snapshot to read instead of the volume.
fn inspect(place: &Place, snapshot: Option<&Journal>) -> Result<Content, String> {
    if place.is_absent() {
        return Err(format!("{} does not exist on this node", place.volume));
    }
    let snapshot = snapshot.map(|journal| journal.load::<FsSnapshot>()?.ok_or_else(|| "the file system snapshot is gone".to_owned()));
    let snapshot = snapshot.transpose()?;
    let path = snapshot.as_ref().map_or(&place.path, |snapshot| &snapshot.content).clone();
    let usage = files::measure(&path)?;
    if let Some(stub) = usage.stub.as_ref().filter(|_| snapshot.is_some_and(|snapshot| snapshot.is_btrfs())) {
        return Err(format!("a snapshot of {} lacks its nested subvolume {stub:?}: use consistency = \"stop\"", place.volume));
    }
    let warning = match place.mounts_below()?.as_slice() {
        [] => String::new(),
        [first, ..] => format!("the backup lacks the file systems that are mounted in the volume, such as {}", first.display()),
    };
    let may_be_unmounted = usage.files == 0 && !place.is_named() && place.path.is_dir() && !place.is_mount_point()?;
    Ok(Content { path, usage, may_be_unmounted, warning })
}

/// Whether the volume's latest backup from this node has any data.
async fn had_data(repository: &Repository, labels: &VolumeLabels) -> Result<bool, String> {
    let backups = volume_backups(&repository.snapshots().await.map_err(|error| error.to_string())?);
    let identity = |labels: &VolumeLabels| (labels.namespace.clone(), labels.is_named, labels.name.clone(), labels.node_name.clone());
    let latest = backups.iter().rfind(|backup| backup.state == BackupState::Complete && identity(&backup.labels) == identity(labels));
    Ok(latest.is_some_and(|backup| backup.labels.bytes > 0))
}
