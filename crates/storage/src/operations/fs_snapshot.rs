//! Snapshots of the btrfs subvolume or ZFS dataset that holds a volume.

use super::{
    blocking,
    files::{self, failed},
    journal::{Journal, Record},
    place::{Place, is_mount_point},
};
use floe_node::subprocess::{self, RunOptions};
use floe_runtime::{create_btrfs_snapshot, delete_btrfs_snapshot, open_volume};
use nix::sys::{
    signal::Signal,
    statfs::{BTRFS_SUPER_MAGIC, FsType, statfs},
};
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

const ZFS_SUPER_MAGIC: FsType = FsType(0x2fc1_2fc1);
/// The inode of every btrfs subvolume's top directory.
const SUBVOLUME_INODE: u64 = 256;
const ZFS_TIMEOUT: Duration = Duration::from_secs(120);

/// A snapshot that exists, or is about to.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct FsSnapshot {
    /// The volume's directory or file within the snapshot.
    pub(super) content: PathBuf,
    kind: Kind,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Kind {
    /// The directory that has the snapshot under the operation's staging name.
    Btrfs(PathBuf),
    /// `DATASET@NAME`.
    Zfs(String),
}

impl Record for FsSnapshot {
    const KIND: &'static str = "snapshot";
}

impl FsSnapshot {
    pub(super) fn is_btrfs(&self) -> bool {
        matches!(self.kind, Kind::Btrfs(_))
    }
}

/// Takes the snapshot. One that an earlier attempt left is replaced.
pub(super) async fn create(place: Place, journal: Journal) -> Result<(), String> {
    delete(&journal).await?;
    let (inspected, recorded) = (place.clone(), journal.clone());
    let zfs_root = blocking(move || match statfs(&inspected.path).map_err(failed("inspect", &inspected.path))?.filesystem_type() {
        BTRFS_SUPER_MAGIC => create_on_btrfs(&inspected, &recorded).map(|()| None),
        ZFS_SUPER_MAGIC => top_directory(&inspected, is_dataset).map(Some),
        _ => Err(format!("{} is not on btrfs or ZFS, which consistency = \"snapshot\" needs: use \"stop\" or \"live\"", inspected.volume)),
    });
    let Some((root, relative)) = zfs_root.await? else { return Ok(()) };
    let dataset = zfs(&["list", "-H", "-o", "name", &root.to_string_lossy()]).await?;
    let name = journal.staging_name().trim_start_matches('.').to_owned();
    let full_name = format!("{}@{name}", dataset.trim());
    let content = root.join(".zfs/snapshot").join(name).iter().chain(&relative).collect();
    let record = FsSnapshot { content, kind: Kind::Zfs(full_name.clone()) };
    blocking(move || journal.save(&record)).await?;
    zfs(&["snapshot", &full_name]).await.map(drop)
}

/// The top directory of the subvolume or dataset that holds a volume, and the volume's path in it.
fn top_directory(place: &Place, is_top: fn(&Path) -> Result<bool, String>) -> Result<(PathBuf, PathBuf), String> {
    for directory in place.path.ancestors() {
        if is_top(directory)? {
            return Ok((directory.to_owned(), place.path.strip_prefix(directory).map_err(failed("inspect", directory))?.to_owned()));
        }
        if is_mount_point(directory)? {
            break;
        }
    }
    Err(format!("{} is a bind mount of part of a subvolume or dataset: use its original path for snapshots", place.volume))
}

/// A task can create a directory named `.zfs`, but no mount point.
fn is_dataset(path: &Path) -> Result<bool, String> {
    Ok(is_mount_point(path)? && path.join(".zfs/snapshot").is_dir())
}

fn is_subvolume(path: &Path) -> Result<bool, String> {
    Ok(path.metadata().map_err(failed("inspect", path))?.ino() == SUBVOLUME_INODE)
}

fn open_directory(path: &Path) -> Result<File, String> {
    let fd = open_volume(path).map_err(|error| floe_errors::chain(&error))?;
    File::open(format!("/proc/self/fd/{}", fd.as_raw_fd())).map_err(failed("open", path))
}

/// The snapshot has to be on the same mount. In a volume that is a mount point, tasks therefore see it, but cannot change it.
fn create_on_btrfs(place: &Place, journal: &Journal) -> Result<(), String> {
    let (subvolume, relative) = top_directory(place, is_subvolume)?;
    let directory = if place.is_mount_point()? { place.path.as_path() } else { place.parent() };
    let name = journal.staging_name();
    let content = directory.join(&name).iter().chain(&relative).collect();
    journal.save(&FsSnapshot { content, kind: Kind::Btrfs(directory.to_owned()) })?;
    create_btrfs_snapshot(&open_directory(&subvolume)?, &open_directory(directory)?, &name)
        .map_err(failed("take a snapshot of", &subvolume))
}

/// Deletes the operation's snapshot, if it has one.
pub(super) async fn delete(journal: &Journal) -> Result<(), String> {
    let (journal, loaded) = (journal.clone(), journal.clone());
    let Some(FsSnapshot { kind, .. }) = blocking(move || loaded.load::<FsSnapshot>()).await? else { return Ok(()) };
    if let Kind::Zfs(name) = &kind {
        // With -d, a snapshot that an interrupted restic still reads is destroyed later.
        let is_missing = |error: &str| error.contains("could not find any snapshots") || error.contains("does not exist");
        zfs(&["destroy", "-d", name]).await.map(drop).or_else(|error| if is_missing(&error) { Ok(()) } else { Err(error) })?;
    }
    blocking(move || {
        if let Kind::Btrfs(directory) = kind {
            let name = journal.staging_name();
            let path = directory.join(&name);
            match path.symlink_metadata() {
                Ok(found) if found.ino() == SUBVOLUME_INODE => {
                    delete_btrfs_snapshot(&open_directory(&directory)?, &name).map_err(failed("delete the snapshot", &path))?;
                }
                _ => files::remove(&path)?,
            }
        }
        journal.remove::<FsSnapshot>()
    })
    .await
}

async fn zfs(args: &[&str]) -> Result<String, String> {
    let mut command = tokio::process::Command::new(floe_restic::find_program("zfs").map_err(|error| error.to_string())?);
    command.args(args).env("LC_ALL", "C");
    let fail = |reason: &dyn std::fmt::Display| format!("zfs {}: {reason}", args.join(" "));
    let run = subprocess::run(command, RunOptions { max_stdout_bytes: 4_096, kill_signal: Signal::SIGKILL }, |_| {});
    let output = tokio::time::timeout(ZFS_TIMEOUT, run).await.map_err(|error| fail(&error))?.map_err(|error| fail(&error))?;
    output.stdout.filter(|_| output.success).ok_or_else(|| fail(&output.stderr.trim().replace('\n', " ")))
}
