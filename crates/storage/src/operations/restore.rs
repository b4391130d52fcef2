//! The `Restore` and `Swap` steps: download a backup into a staging directory on the volume's file system.

use super::{
    blocking,
    dump::ScratchUse,
    files::{self, failed},
    journal::Journal,
    place::Place,
    runner::Control,
    swap::{self, Phase, Restore},
};
use crate::disk::Space;
use floe_api::rpc::StepResult;
use floe_model::backup_policy::Database;
use floe_restic::{Repository, VolumeLabels};
use std::{os::unix::fs::MetadataExt, path::Path};

const MIB: u64 = 1 << 20;

/// Records the restore, and downloads the backup unless running tasks could reach it.
pub(super) async fn prepare(
    repository: &Repository,
    place: Place,
    journal: &Journal,
    snapshot: &str,
    is_drill: bool,
    control: &Control,
) -> Result<StepResult, String> {
    let loaded = journal.clone();
    let restore = match blocking(move || loaded.load::<Restore>()).await? {
        Some(restore) => restore,
        // The scratch task fills the directory from an archive.
        None if snapshot.is_empty() => {
            let (place, journal) = (place.clone(), journal.clone());
            let labels = VolumeLabels { dump: Database::Postgres.to_string(), ..VolumeLabels::default() };
            blocking(move || begin(&place, &journal, String::new(), labels, is_drill)).await?
        }
        None => {
            let found = control.cancellable(async { repository.snapshot(snapshot).await.map_err(|error| error.to_string()) }).await?;
            let labels = floe_restic::labels_of(&found).ok_or_else(|| format!("snapshot {snapshot} is not a backup of a volume"))?;
            let (place, journal) = (place.clone(), journal.clone());
            blocking(move || begin(&place, &journal, found.id, labels, is_drill)).await?
        }
    };
    let result = StepResult { bytes: restore.bytes, is_staged_inside: restore.is_staged_inside(), ..StepResult::default() };
    if !restore.is_staged_inside() && !restore.is_dump() {
        download(repository, restore, journal, control).await?;
    }
    Ok(result)
}

/// Downloads the backup if that was put off, and exchanges it for the volume's content.
pub(super) async fn swap_in(
    repository: Result<Repository, String>,
    place: Place,
    journal: Journal,
    control: &Control,
) -> Result<StepResult, String> {
    let loaded = journal.clone();
    let restore = blocking(move || loaded.load::<Restore>()).await?.filter(|restore| restore.volume == place.path);
    let mut restore = restore.ok_or_else(|| format!("no restore is prepared for {} at {}", place.volume, place.path.display()))?;
    if restore.phase == Phase::Prepared {
        if restore.is_dump() {
            return Err("the dump has not been loaded".to_owned());
        }
        restore = download(&repository?, restore, &journal, control).await?;
    }
    let bytes = restore.bytes;
    blocking(move || {
        if restore.is_dump() {
            // The scratch task has written more while it stopped.
            files::sync_disk(&restore.staging)?;
        }
        swap::swap(restore, &journal)
    })
    .await?;
    Ok(StepResult { bytes, ..StepResult::default() })
}

fn begin(place: &Place, journal: &Journal, snapshot: String, labels: VolumeLabels, is_drill: bool) -> Result<Restore, String> {
    if place.is_named() {
        floe_os::create_private_dir(place.parent()).map_err(failed("create", place.parent()))?;
    }
    // Files cannot be renamed into another mount, or into another btrfs subvolume.
    let device = |path: &Path| path.metadata().map(|metadata| metadata.dev()).map_err(failed("inspect", path));
    let is_inside = place.path.is_dir() && (place.is_mount_point()? || device(&place.path)? != device(place.parent())?);
    let bytes = labels.bytes;
    let directory = match (is_inside, is_drill) {
        (true, true) => journal.directory()?,
        (true, false) => &place.path,
        (false, _) => place.parent(),
    };
    if is_drill && Space::of(directory).is_scarce_after(bytes) {
        return Err(format!(
            "the drill needs {} MiB in {}, which would leave too little for the jobs",
            bytes.div_ceil(MIB),
            directory.display()
        ));
    }
    if check_space(directory, bytes).is_err() {
        super::kept::discard(journal, |kept| kept.content.metadata().map(|found| found.dev()).ok() == device(directory).ok())?;
        check_space(directory, bytes)?;
    }
    let mut restore = Restore::new(snapshot, bytes, place.path.clone(), directory.join(journal.staging_name()));
    restore.scratch = ScratchUse::of(place, &labels, is_drill);
    restore.data_id = labels.data_id;
    journal.save(&restore)?;
    Ok(restore)
}

fn check_space(directory: &Path, bytes: u64) -> Result<(), String> {
    let stats = nix::sys::statvfs::statvfs(directory).map_err(failed("inspect", directory))?;
    let free = stats.blocks_available().saturating_mul(stats.fragment_size());
    // Some network file systems report no size.
    if bytes <= free || stats.blocks() == 0 {
        return Ok(());
    }
    Err(format!(
        "the target disk is full: the backup needs {} MiB of free space beside the volume's current content, and {} has {} MiB",
        bytes.div_ceil(MIB),
        directory.display(),
        free / MIB
    ))
}

async fn download(repository: &Repository, mut restore: Restore, journal: &Journal, control: &Control) -> Result<Restore, String> {
    if restore.phase != Phase::Prepared {
        return Ok(restore);
    }
    let fresh = restore.clone();
    blocking(move || {
        files::remove(&fresh.staging)?;
        files::create_private_dir(&fresh.staging)?;
        files::create_private_dir(&fresh.download_dir())?;
        check_space(&fresh.staging, fresh.bytes)
    })
    .await?;
    let fetch = async {
        repository.restore_volume(&restore.snapshot, &restore.download_dir(), &control.progress()).await?;
        floe_restic::version().await
    };
    let fetched = control.cancellable(restore.while_space_lasts(async { fetch.await.map_err(|error| error.to_string()) })).await;
    let journal = journal.clone();
    blocking(move || {
        if let Err(error) = fetched.and_then(|version| complete(&restore, version)) {
            // Other tasks may share a disk that is now full. If this fails, `Undo` reports it.
            drop(files::remove(&restore.staging));
            return Err(error);
        }
        floe_node::crash::point("restore: downloaded");
        restore.phase = Phase::Staged;
        journal.save(&restore).map(|()| restore)
    })
    .await
}

/// Checks the download, and flushes it to disk.
fn complete(restore: &Restore, version: floe_restic::Version) -> Result<(), String> {
    let (content, directory) = (restore.new_content(), restore.download_dir());
    let found = content.symlink_metadata().ok().filter(|found| found.is_dir() || found.is_file());
    let found = found.ok_or_else(|| format!("snapshot {} has no volume", restore.snapshot))?;
    if found.is_file() != restore.volume.is_file() {
        let (backup, volume) = if found.is_file() { ("file", "directory") } else { ("directory", "file") };
        return Err(format!("the backup is of a {backup}, but the volume is a {volume}: restore it to another volume"));
    }
    if !version.restores_sparse_files() && files::measure(&content)?.bytes > restore.bytes {
        files::punch_holes(&directory)?;
    }
    files::sync_disk(&directory)
}
