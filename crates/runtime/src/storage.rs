//! Classifies the file system of a host path: whether other nodes can see its data, and whether it can be ID-mapped.
//!
//! The classification is based on the file system type. Only the shim can attempt a mapping, and its result is authoritative.

use crate::{error::SystemError, mountinfo::MountInfo, spec::TaskSpec};
use std::{
    fs::{self, File},
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::fs::{FileTypeExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
};

/// Network and cluster file systems.
const NETWORK_FS_TYPES: &str = "afs beegfs ceph cifs gfs2 gpfs lustre nfs nfs4 ocfs2 smb3 fuse.ceph fuse.ceph-fuse fuse.gcsfuse fuse.glusterfs \
    fuse.juicefs fuse.mfs fuse.rclone fuse.s3fs fuse.seaweedfs fuse.sshfs";
/// Local file systems that support ID-mapped mounts.
const MAPPABLE_FS_TYPES: &str = "bcachefs btrfs erofs exfat ext2 ext3 ext4 f2fs hugetlbfs ntfs3 squashfs tmpfs vfat xfs zfs";

fn has_type_in(list: &str, mount: &MountInfo) -> bool {
    list.split(' ').any(|name| name == mount.fs_type)
}

impl MountInfo {
    /// Whether this is a network share: a file system provided by a server, a hypervisor or a FUSE daemon.
    pub(crate) fn is_network_share(&self) -> bool {
        has_type_in(NETWORK_FS_TYPES, self) || has_type_in("9p fuse fuseblk virtiofs", self) || self.fs_type.starts_with("fuse.")
    }

    /// Whether the mount holds kernel interfaces or runtime state instead of stored files.
    pub(crate) fn is_virtual(&self) -> bool {
        ["/proc", "/sys", "/dev"].iter().any(|dir| self.point.starts_with(dir))
            || (self.point.starts_with("/run") && has_type_in("nsfs ramfs tmpfs", self))
    }
}

/// The mounts of the caller's namespace.
#[derive(Debug, Default)]
pub struct MountTable(Vec<MountInfo>);

/// A host path of a task, or a mount below one, that probably cannot be ID-mapped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmappedPath {
    /// The path on the host.
    pub path: PathBuf,
    /// Its file system's type.
    pub fs_type: String,
    /// Whether it is mounted below the path that the task asks for.
    pub is_submount: bool,
}

impl MountTable {
    /// Reads the table.
    ///
    /// # Errors
    /// If `/proc` cannot be read.
    pub fn read() -> Result<Self, SystemError> {
        MountInfo::all().map(Self)
    }

    /// The mount that an open file is on.
    pub(crate) fn of(&self, file: &impl AsRawFd) -> Result<Option<&MountInfo>, SystemError> {
        let id = MountInfo::id_of(file)?;
        Ok(self.0.iter().find(|mount| Some(&mount.id) == id.as_ref()))
    }

    /// The topmost mount at each mount point below a canonical path, outer ones first.
    pub(crate) fn below(&self, path: &Path) -> Vec<&MountInfo> {
        let mut found: Vec<_> = self.0.iter().filter(|mount| mount.point != path && mount.point.starts_with(path)).collect();
        let covered: std::collections::BTreeSet<_> = found.iter().map(|mount| (&mount.parent, &mount.point)).collect();
        found.retain(|mount| !covered.contains(&(&mount.id, &mount.point)));
        found.sort_by_key(|mount| &mount.point);
        found
    }

    /// The mount points below a canonical path, outer ones first.
    pub fn points_below(&self, path: &Path) -> Vec<std::path::PathBuf> {
        self.below(path).into_iter().map(|mount| mount.point.clone()).collect()
    }

    /// Whether an open volume holds data that only this node has. Returns `true` if in doubt.
    pub fn holds_local_data(&self, volume: OwnedFd) -> bool {
        let file = File::from(volume);
        let is_socket_or_fifo = file.metadata().is_ok_and(|found| found.file_type().is_socket() || found.file_type().is_fifo());
        let has_no_local_data =
            |mount: &MountInfo| has_type_in(NETWORK_FS_TYPES, mount) || (mount.point == Path::new("/run") && mount.is_virtual());
        !is_socket_or_fifo && !self.of(&file).ok().flatten().is_some_and(has_no_local_data)
    }

    fn unmapped_at(&self, source: &Path, read_only: bool) -> Result<Vec<UnmappedPath>, SystemError> {
        // If the source is missing, check its nearest existing ancestor; the shim later creates the source or reports an error. Try
        // O_DIRECTORY first, because that triggers an automount.
        let open = |path: &Path, flags| File::options().read(true).custom_flags(libc::O_PATH | flags).open(path);
        let Some(file) = source.ancestors().find_map(|path| open(path, libc::O_DIRECTORY).or_else(|_| open(path, 0)).ok()) else {
            return Ok(Vec::new());
        };
        let creates_files = !read_only && file.metadata().is_ok_and(|found| found.is_dir());
        let is_affected = |mount: &&MountInfo| {
            !mount.is_virtual() && (mount.is_network_share() || (creates_files && !has_type_in(MAPPABLE_FS_TYPES, mount)))
        };
        let entry =
            |path: &Path, mount: &MountInfo, is_submount| UnmappedPath { path: path.into(), fs_type: mount.fs_type.clone(), is_submount };
        let mut found: Vec<_> = self.of(&file)?.filter(is_affected).map(|mount| entry(source, mount, false)).into_iter().collect();
        if let Some(dir) = fs::canonicalize(source).ok().filter(|_| creates_files) {
            found.extend(self.below(&dir).into_iter().filter(is_affected).map(|mount| entry(&mount.point, mount, true)));
        }
        Ok(found)
    }
}

/// The host paths whose files would have wrong owners in the task's user namespace.
///
/// # Errors
/// If `/proc` cannot be read.
pub fn unmapped_paths(spec: &TaskSpec) -> Result<Vec<UnmappedPath>, SystemError> {
    let binds = spec.binds.iter().filter(|bind| bind.below.is_none()).map(|bind| (&bind.source, bind.read_only));
    let sources: Vec<_> = binds.chain(spec.volumes.iter().map(|volume| (&volume.source, volume.read_only))).collect();
    if sources.is_empty() || !spec.has_user_namespace() {
        return Ok(Vec::new());
    }
    let mounts = MountTable::read()?;
    let found: Result<Vec<_>, _> = sources.into_iter().map(|(source, read_only)| mounts.unmapped_at(source, read_only)).collect();
    Ok(found?.concat())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn network_file_systems_hold_no_local_data() {
        let dir = tempfile::tempdir().unwrap();
        let open = || OwnedFd::from(File::open(dir.path()).unwrap());
        let mount = MountTable::read().unwrap().of(&open()).unwrap().unwrap().clone();
        for (fs_type, point, is_local) in [
            ("ext4", "/srv", true),
            ("fuse.mergerfs", "/srv", true),
            ("tmpfs", "/dev/shm", true),
            ("tmpfs", "/run", false),
            ("nfs4", "/srv", false),
            ("fuse.juicefs", "/srv", false),
        ] {
            let table = MountTable(vec![MountInfo { fs_type: fs_type.to_owned(), point: point.into(), ..mount.clone() }]);
            assert_eq!(table.holds_local_data(open()), is_local, "{fs_type} at {point}");
        }
        assert!(MountTable::default().holds_local_data(open()));
    }
}
