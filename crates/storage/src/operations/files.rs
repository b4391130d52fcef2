//! File operations on a volume's content. None of them follows a symbolic link in it.

use crate::{
    disk::measure::{WalkEntry, walk},
    volumes::databases::is_staging,
};
use floe_model::{Nanos, Timestamp};
use floe_runtime::open_volume_source;
use nix::{fcntl::OFlag, sys::stat::Mode};
use rustix::{
    fs::{FallocateFlags, XattrFlags},
    io::Errno,
};
use serde::{Deserialize, Serialize};
use std::{
    fmt::Display,
    fs::{self, File},
    io,
    ops::ControlFlow,
    os::{
        fd::AsRawFd,
        unix::fs::{FileExt, MetadataExt, PermissionsExt, fchown},
    },
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

/// The kernel's limit for an extended attribute, and for the list of their names.
const MAX_XATTR_BYTES: usize = 64 << 10;
/// The smallest run of zeros that becomes a hole.
const HOLE_BYTES: usize = 64 << 10;
/// The inode of the empty directory that stands for a nested subvolume in a btrfs snapshot.
const BTRFS_STUB_INODE: u64 = 2;
const REMOVE_ATTEMPTS: u32 = 50;

/// Builds an error that names the operation and the path.
pub(super) fn failed<E: Display>(operation: &'static str, path: &Path) -> impl Fn(E) -> String + use<E> {
    let path = path.to_owned();
    move |error| format!("{operation} {}: {error}", path.display())
}

/// The size of a volume.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    /// The disk usage.
    pub(super) bytes: u64,
    /// The files and directories, apart from a file system's empty `lost+found`.
    pub(super) files: u64,
    /// When the newest of them was modified.
    pub(super) modify_time: Timestamp,
    /// In a btrfs snapshot: a nested subvolume, which the snapshot lacks.
    pub(super) stub: Option<PathBuf>,
}

/// Measures a directory or file, without staging directories and mounts. The result is a lower bound for extreme trees.
pub(super) fn measure(path: &Path) -> Result<Usage, String> {
    let root = File::from(open_volume_source(path).map_err(|error| floe_errors::chain(&error))?);
    let metadata = root.metadata().map_err(failed("measure", path))?;
    if !metadata.is_dir() {
        return Ok(Usage {
            bytes: metadata.blocks() * 512,
            files: u64::from(metadata.len() > 0),
            modify_time: modify_time(&metadata),
            stub: None,
        });
    }
    let mut usage = Usage::default();
    let count = |WalkEntry { dir, name, metadata, .. }: WalkEntry<'_>| {
        let top = dir.iter().next().unwrap_or(name);
        if !is_staging(top) && (name != "lost+found" || !dir.as_os_str().is_empty()) {
            usage.files += 1;
            usage.modify_time = usage.modify_time.max(modify_time(metadata));
            usage.bytes += metadata.blocks() * 512 / if metadata.is_dir() { 1 } else { metadata.nlink().max(1) };
            if metadata.is_dir() && metadata.ino() == BTRFS_STUB_INODE {
                usage.stub = Some(dir.join(name));
            }
        }
        ControlFlow::Continue(())
    };
    walk(Path::new(&format!("/proc/self/fd/{}/.", root.as_raw_fd())), count).map_err(failed("measure", path))?;
    Ok(usage)
}

fn modify_time(metadata: &fs::Metadata) -> Timestamp {
    Timestamp(metadata.mtime_nsec()).plus(Nanos::from_secs(metadata.mtime()))
}

/// Whether a directory has a file with content, at any depth.
pub(super) fn has_data(directory: &impl AsRawFd) -> io::Result<bool> {
    let mut found = false;
    let look = |WalkEntry { metadata, .. }: WalkEntry<'_>| {
        found = metadata.is_file() && metadata.len() > 0;
        if found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    walk(Path::new(&format!("/proc/self/fd/{}/.", directory.as_raw_fd())), look)?;
    Ok(found)
}

/// Removes a file or tree, if it exists. An interrupted restic may still be creating files in it.
pub(super) fn remove(path: &Path) -> Result<(), String> {
    let mut attempts = 0;
    loop {
        let removed =
            path.symlink_metadata().and_then(|found| if found.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) });
        attempts += 1;
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty && attempts < REMOVE_ATTEMPTS => {
                std::thread::sleep(Duration::from_millis(100));
            }
            other => return other.map_err(failed("remove", path)),
        }
    }
}

/// Calls `take` for the entries of a directory until only staging directories are left. `take` must move or remove the entry.
pub(super) fn drain(directory: &Path, mut take: impl FnMut(&fs::DirEntry) -> Result<(), String>) -> Result<(), String> {
    loop {
        let mut is_empty = true;
        for entry in fs::read_dir(directory).map_err(failed("list", directory))? {
            let entry = entry.map_err(failed("list", directory))?;
            if !is_staging(&entry.file_name()) {
                is_empty = false;
                take(&entry)?;
            }
        }
        // Some file systems skip entries of a directory that changes while it is read.
        if is_empty {
            return sync(directory);
        }
    }
}

pub(super) fn sync_disk(path: &Path) -> Result<(), String> {
    nix::unistd::syncfs(File::open(path).map_err(failed("open", path))?).map_err(failed("flush", path))
}

pub(super) fn sync(path: &Path) -> Result<(), String> {
    floe_os::sync(path).map_err(failed("flush", path))
}

/// The owner, mode, modification time and extended attributes of a directory or file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Attributes {
    uid: u32,
    gid: u32,
    mode: u32,
    modified: (i64, i64),
    extended: Vec<(Vec<u8>, Vec<u8>)>,
}

fn xattr_names(file: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut list = vec![0_u8; MAX_XATTR_BYTES];
    let length =
        rustix::fs::flistxattr(file, list.as_mut_slice()).or_else(|errno| if errno == Errno::NOTSUP { Ok(0) } else { Err(errno) })?;
    list.truncate(length);
    // The label belongs to the machine's policy, and cannot be removed. The mark is the ledger's.
    let skipped = [b"".as_slice(), b"security.selinux", crate::volumes::mark::ATTRIBUTE.as_bytes()];
    Ok(list.split(|byte| *byte == 0).filter(|name| !skipped.contains(name)).map(<[u8]>::to_vec).collect())
}

impl Attributes {
    pub(super) fn read(file: &File) -> io::Result<Self> {
        let (metadata, mut extended) = (file.metadata()?, Vec::new());
        for name in xattr_names(file)? {
            let mut value = vec![0_u8; MAX_XATTR_BYTES];
            let length = rustix::fs::fgetxattr(file, name.as_slice(), value.as_mut_slice())?;
            value.truncate(length);
            extended.push((name, value));
        }
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        Ok(Self { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() & 0o7777, modified, extended })
    }

    pub(super) fn apply(&self, file: &File) -> io::Result<()> {
        // Changing the owner clears set-ID bits and capabilities, so it comes first.
        fchown(file, Some(self.uid), Some(self.gid))?;
        for name in xattr_names(file)?.into_iter().filter(|name| self.extended.iter().all(|(kept, _)| kept != name)) {
            rustix::fs::fremovexattr(file, name.as_slice())?;
        }
        file.set_permissions(fs::Permissions::from_mode(self.mode))?;
        for (name, value) in &self.extended {
            rustix::fs::fsetxattr(file, name.as_slice(), value, XattrFlags::empty())?;
        }
        let since_epoch = Duration::new(self.modified.0.try_into().unwrap_or(0), self.modified.1.try_into().unwrap_or(0));
        file.set_modified(SystemTime::UNIX_EPOCH.checked_add(since_epoch).unwrap_or(SystemTime::UNIX_EPOCH))?;
        file.sync_all()
    }
}

/// Creates a directory that only root can enter, and whose content inherits no ACL or group.
pub(super) fn create_private_dir(path: &Path) -> Result<(), String> {
    nix::unistd::mkdir(path, Mode::S_IRWXU).map_err(failed("create", path))?;
    let directory = File::open(path).map_err(failed("open", path))?;
    for name in xattr_names(&directory).map_err(failed("read", path))?.iter().filter(|name| name.starts_with(b"system.posix_acl")) {
        rustix::fs::fremovexattr(&directory, name.as_slice()).map_err(failed("remove the ACL of", path))?;
    }
    directory.set_permissions(fs::Permissions::from_mode(0o700)).map_err(failed("set the mode of", path))
}

/// Turns runs of zeros in the files below a directory into holes, for a restic that restores sparse files expanded.
pub(super) fn punch_holes(directory: &Path) -> Result<(), String> {
    let mut result = Ok(());
    let punch = |WalkEntry { dir_fd, name, metadata, .. }: WalkEntry<'_>| {
        if metadata.is_file() && metadata.len() >= HOLE_BYTES as u64 {
            let file = nix::fcntl::openat(dir_fd, name, OFlag::O_RDWR | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty());
            result = file.map_err(io::Error::from).and_then(|file| punch_file(&File::from(file), metadata.len()));
        }
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    walk(directory, punch).and(result).map_err(failed("restore the holes of sparse files in", directory))
}

fn punch_file(file: &File, length: u64) -> io::Result<()> {
    let (zeros, mut block, mut before) = (vec![0_u8; HOLE_BYTES], vec![0_u8; HOLE_BYTES], None);
    for offset in (0..length / HOLE_BYTES as u64).map(|index| index * HOLE_BYTES as u64) {
        file.read_exact_at(&mut block, offset)?;
        if block == zeros {
            if before.is_none() {
                before = Some(Attributes::read(file)?);
            }
            match rustix::fs::fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, HOLE_BYTES as u64) {
                Err(Errno::OPNOTSUPP) => break,
                other => other?,
            }
        }
    }
    before.map_or(Ok(()), |attributes| attributes.apply(file))
}
