//! Mounts binds and host volumes into the task's file system, with their on-disk owners.

use super::StartError;
use super::rootfs::Builder;
use crate::error::{Doing, SystemError};
use crate::mount::{Access, Root, path_of, set_propagation};
use crate::mountinfo::MountInfo;
use crate::spec::{Bind, TaskSpec};
use crate::storage::MountTable;
use crate::volumes::{Volume, open_volume_source};
use nix::mount::MsFlags;
use std::os::fd::OwnedFd;
use std::path::Path;

/// A mount requested by the job.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    Bind(&'a Bind),
    Volume(&'a Volume),
}

impl Wanted<'_> {
    fn follows_node(&self) -> bool {
        match self {
            Wanted::Bind(bind) => bind.follows_node,
            Wanted::Volume(volume) => volume.follows_node,
        }
    }

    fn destination(&self) -> &Path {
        match self {
            Wanted::Bind(bind) => &bind.destination,
            Wanted::Volume(volume) => &volume.destination,
        }
    }
}

/// Orders the mounts outermost first, so that none hides another. The second list has the mounts that receive host propagation or are below
/// `/sys`, and the mounts inside them; they are mounted after the task's tree is made private.
pub(super) fn in_order(spec: &TaskSpec) -> (Vec<Wanted<'_>>, Vec<Wanted<'_>>) {
    let mut all: Vec<Wanted<'_>> = spec.binds.iter().map(Wanted::Bind).chain(spec.volumes.iter().map(Wanted::Volume)).collect();
    all.sort_by_key(|wanted| wanted.destination().components().count());
    all.iter().copied().partition(|wanted| {
        !wanted.destination().starts_with("/sys")
            && !all.iter().any(|outer| outer.follows_node() && wanted.destination().starts_with(outer.destination()))
    })
}

impl Builder<'_> {
    pub(super) fn mount_all(&mut self, all: &[Wanted<'_>]) -> Result<(), StartError> {
        for wanted in all {
            match wanted {
                Wanted::Bind(bind) => self.bind(bind)?,
                Wanted::Volume(volume) => self.volume(volume)?,
            }
            if !wanted.follows_node() {
                let mounted = self.root.find(wanted.destination()).doing(|| format!("find {}", wanted.destination().display()))?;
                set_propagation(&path_of(&mounted), MsFlags::MS_PRIVATE)?;
            }
        }
        Ok(())
    }

    fn volume(&mut self, volume: &Volume) -> Result<(), StartError> {
        // Kept open until it is mounted, because `source` refers to the descriptor.
        let held = open_volume_source(&volume.source)?;
        let name = || volume.source.display().to_string();
        if volume.follows_node && !mount_is(&held, MountInfo::hears_of_others)? {
            return Err(StartError::PrivateVolume(name()));
        }
        let source = path_of(&held);
        let is_dir = source.is_dir();
        self.make_mount_point(&volume.destination, is_dir)?;
        self.mount_host_path(&source, &volume.source, &volume.destination, Access { read_only: volume.read_only, no_exec: false })?;
        let root = (is_dir && !volume.read_only).then(|| Root::open(&source.join("."))).transpose()?;
        self.sources.push((volume.destination.clone(), root));
        Ok(())
    }
}

/// Applies `test` to the mount that contains `file`.
pub(super) fn mount_is(file: &OwnedFd, test: fn(&MountInfo) -> bool) -> Result<bool, SystemError> {
    Ok(MountTable::read()?.of(file)?.is_some_and(test))
}
