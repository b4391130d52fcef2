//! Finds a volume's path, and decides whether its content can be replaced.

use super::files::{self, Usage, failed};
use crate::volumes::{VolumeDirs, VolumeSet};
use floe_api::rpc::{StepVolume, StepVolumeKind};
use floe_model::container::is_valid_name;
use floe_node::paths::NodePaths;
use floe_runtime::{MountTable, open_volume_source};
use nix::{
    errno::Errno,
    fcntl::{OFlag, OpenHow, ResolveFlag, openat2},
};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// A volume and its path.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) volume: StepVolume,
    pub(super) path: PathBuf,
    is_read_only: bool,
}

impl Place {
    /// Looks the volume up, without touching the disk.
    pub(super) fn find(volume: &StepVolume, volumes: &VolumeSet, paths: &NodePaths) -> Result<Self, String> {
        let found = match &volume.kind {
            StepVolumeKind::Static => volumes.configured.get(&volume.name).map(|found| (found.path.clone(), found.read_only)),
            StepVolumeKind::Dynamic(id) => volumes.dynamic.get(id).map(|found| (found.path.clone(), false)),
            StepVolumeKind::Named => {
                is_valid_name(&volume.name).then(|| (paths.named_volumes(volume.namespace.as_str()).join(&volume.name), false))
            }
            StepVolumeKind::Csi => None,
        };
        let (path, is_read_only) = found.ok_or_else(|| format!("this node has no {volume}"))?;
        Ok(Self { volume: volume.clone(), path, is_read_only })
    }

    /// A CSI volume at this path.
    pub(super) fn of_csi(volume: &StepVolume, path: PathBuf) -> Self {
        Self { volume: volume.clone(), path, is_read_only: false }
    }

    /// Whether the volume has no entry at all.
    pub(super) fn is_empty(&self) -> bool {
        fs::read_dir(&self.path).is_ok_and(|mut entries| entries.next().is_none())
    }

    pub(super) fn is_named(&self) -> bool {
        self.volume.kind == StepVolumeKind::Named
    }

    /// Whether this is a named volume that no task has used yet.
    pub(super) fn is_absent(&self) -> bool {
        self.is_named() && self.path.try_exists().is_ok_and(|exists| !exists)
    }

    pub(super) fn parent(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    /// Checks that a host volume is a directory or file where volumes are allowed.
    pub(super) fn check(&self, dirs: &VolumeDirs) -> Result<(), String> {
        if self.is_named() {
            return Ok(());
        }
        let file = fs::File::from(dirs.open(&self.path, open_volume_source).map_err(|reason| format!("{}: {reason}", self.volume))?);
        let metadata = file.metadata().map_err(failed("read", &self.path))?;
        if metadata.is_dir() || metadata.is_file() { Ok(()) } else { Err(format!("{} is a socket or pipe, and has no data", self.volume)) }
    }

    /// Checks that the content belongs to this volume alone. Holding the volume then keeps every task away from it and from its parent.
    pub(super) fn check_changeable(&self, volumes: &VolumeSet, repository: Option<&Path>) -> Result<(), String> {
        let Self { volume, path, .. } = self;
        if self.is_read_only {
            return Err(format!("{volume} is read-only on this node"));
        }
        let is_static = volume.kind == StepVolumeKind::Static;
        let configured = volumes.configured.iter().filter(|(name, other)| !(other.read_only || is_static && **name == volume.name));
        let dynamic = volumes.dynamic.values().filter(|other| volume.kind != StepVolumeKind::Dynamic(other.id.clone()));
        let mut others = configured.map(|(name, other)| (name, &other.path)).chain(dynamic.map(|other| (&other.name, &other.path)));
        if let Some((name, _)) = others.find(|(_, other)| path.starts_with(other) || other.starts_with(path)) {
            return Err(format!(
                "{volume} overlaps the writable host volume {name:?}, whose tasks would keep running: separate their paths"
            ));
        }
        if repository.is_some_and(|repository| repository.starts_with(path)) {
            return Err(format!("{volume} contains the backup repository: move the repository"));
        }
        if let Some(mount) = self.mounts_below()?.first() {
            return Err(format!("{volume} contains the mount point {}: unmount it first", mount.display()));
        }
        if path.is_file() && self.is_mount_point()? {
            return Err(format!("{volume} is a file that is itself mounted, so it cannot be replaced: use the original file's path"));
        }
        Ok(())
    }

    pub(super) fn mounts_below(&self) -> Result<Vec<PathBuf>, String> {
        Ok(MountTable::read().map_err(|error| floe_errors::chain(&error))?.points_below(&self.path))
    }

    pub(super) fn is_mount_point(&self) -> Result<bool, String> {
        is_mount_point(&self.path)
    }

    pub(super) fn usage(&self) -> Result<Usage, String> {
        if self.is_absent() { Ok(Usage::default()) } else { files::measure(&self.path) }
    }

    /// Removes a named volume, and empties a host volume.
    pub(super) fn delete_data(&self) -> Result<(), String> {
        if self.is_named() {
            files::remove(&self.path)
        } else if self.path.is_dir() {
            files::drain(&self.path, |entry| files::remove(&entry.path()))
        } else {
            fs::write(&self.path, "").map_err(failed("truncate", &self.path))
        }
    }
}

pub(super) fn is_mount_point(path: &Path) -> Result<bool, String> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(true) };
    let parent = fs::File::open(parent).map_err(failed("open", parent))?;
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_NO_XDEV);
    match openat2(&parent, name, how) {
        Ok(_) => Ok(false),
        Err(Errno::EXDEV) => Ok(true),
        Err(errno) => Err(failed("open", path)(errno)),
    }
}
