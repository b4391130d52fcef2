//! Mounts binds and host volumes into the task's file system, with their on-disk owners.

use super::StartError;
use super::rootfs::Builder;
use crate::error::{Context, SystemError};
use crate::mount::{Access, Root, fd_path, set_propagation};
use crate::mountinfo::MountInfo;
use crate::spec::{Bind, TaskSpec};
use crate::storage::MountTable;
use crate::volumes::{Volume, open_volume_source};
use nix::mount::MsFlags;
use std::os::fd::OwnedFd;
use std::path::Path;

/// A mount requested by the job.
#[derive(Clone, Copy)]
pub(super) enum JobMount<'a> {
    Bind(&'a Bind),
    Volume(&'a Volume),
}

impl JobMount<'_> {
    fn receives_host_mounts(&self) -> bool {
        match self {
            JobMount::Bind(bind) => bind.follows_node,
            JobMount::Volume(volume) => volume.follows_node,
        }
    }

    fn destination(&self) -> &Path {
        match self {
            JobMount::Bind(bind) => &bind.destination,
            JobMount::Volume(volume) => &volume.destination,
        }
    }
}

/// Orders the mounts outermost first, so that none hides another, and splits them into two lists. The second has the mounts that receive
/// host propagation or are below `/sys`, and the mounts nested in them; they are mounted after the task's tree is made private.
pub(super) fn ordered_mounts(spec: &TaskSpec) -> (Vec<JobMount<'_>>, Vec<JobMount<'_>>) {
    let mut all: Vec<JobMount<'_>> = spec.binds.iter().map(JobMount::Bind).chain(spec.volumes.iter().map(JobMount::Volume)).collect();
    all.sort_by_key(|mount| mount.destination().components().count());
    all.iter().copied().partition(|mount| {
        !mount.destination().starts_with("/sys")
            && !all.iter().any(|outer| outer.receives_host_mounts() && mount.destination().starts_with(outer.destination()))
    })
}

impl Builder<'_> {
    pub(super) fn mount_all(&mut self, all: &[JobMount<'_>]) -> Result<(), StartError> {
        for mount in all {
            match mount {
                JobMount::Bind(bind) => self.bind(bind)?,
                JobMount::Volume(volume) => self.volume(volume)?,
            }
            if !mount.receives_host_mounts() {
                let mounted = self.root.find(mount.destination()).context(|| format!("find {}", mount.destination().display()))?;
                set_propagation(&fd_path(&mounted), MsFlags::MS_PRIVATE)?;
            }
        }
        Ok(())
    }

    fn volume(&mut self, volume: &Volume) -> Result<(), StartError> {
        // Kept open until it is mounted, because `source` refers to the descriptor.
        let fd = open_volume_source(&volume.source)?;
        let name = || volume.source.display().to_string();
        if volume.follows_node && !mount_matches(&fd, MountInfo::is_slave)? {
            return Err(StartError::PrivateVolume(name()));
        }
        let source = fd_path(&fd);
        let is_dir = source.is_dir();
        self.make_mount_point(&volume.destination, is_dir)?;
        self.mount_host_path(&source, &volume.source, &volume.destination, Access { read_only: volume.read_only, no_exec: false })?;
        let root = (is_dir && !volume.read_only).then(|| Root::open(&source.join("."))).transpose()?;
        self.sources.push((volume.destination.clone(), root));
        Ok(())
    }
}

/// Applies `test` to the mount that contains `file`.
pub(super) fn mount_matches(file: &OwnedFd, test: fn(&MountInfo) -> bool) -> Result<bool, SystemError> {
    Ok(MountTable::read()?.of(file)?.is_some_and(test))
}
