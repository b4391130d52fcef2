//! Measures an allocation's disk usage by walking its directory, without following symlinks or crossing file systems.

use floe_errors::IfExists;
use nix::{
    errno::Errno,
    fcntl::{OFlag, OpenHow, ResolveFlag, openat2},
    sys::stat::Mode,
};
use std::{
    ffi::OsStr,
    fs, io,
    ops::ControlFlow,
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::fs::MetadataExt,
    },
    path::{Path, PathBuf},
};

/// Maximum number of directories queued for a visit; beyond it the walk is aborted. The walk is depth-first, so only siblings along one
/// path are queued.
const MAX_PENDING: usize = 100_000;
/// The unit of [`MetadataExt::blocks`] in bytes.
const BLOCK_BYTES: u64 = 512;

/// The result of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// The usage in bytes; a lower bound if the walk ended early.
    Bytes(u64),
    /// The directories are nested too deeply or are too numerous to measure.
    Unmeasurable,
}

/// Measures the usage under `root`, stopping once it exceeds `cutoff` bytes. The first `allowed` bytes under `logs`, a relative path, are
/// not counted.
///
/// # Errors
/// If the disk cannot be read. Entries that disappear during the walk are not an error.
pub(super) fn measure(root: &Path, (logs, allowed): (&Path, u64), cutoff: u64) -> io::Result<Usage> {
    let (mut bytes, mut in_logs, mut counted) = (0_u64, 0_u64, 0_u64);
    let is_bounded = walk(root, |WalkEntry { dir, metadata, .. }| {
        // Split a file's size evenly among its hard links.
        let links = if metadata.is_dir() { 1 } else { metadata.nlink().max(1) };
        let sum = if dir.starts_with(logs) { &mut in_logs } else { &mut bytes };
        *sum = sum.saturating_add(metadata.blocks().saturating_mul(BLOCK_BYTES) / links);
        counted = bytes.saturating_add(in_logs.saturating_sub(allowed));
        if counted > cutoff { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(if is_bounded { Usage::Bytes(counted) } else { Usage::Unmeasurable })
}

/// A directory entry visited by [`walk`].
pub(crate) struct WalkEntry<'a> {
    /// The parent directory, relative to the root.
    pub(crate) dir: &'a Path,
    /// The open parent directory.
    pub(crate) dir_fd: &'a OwnedFd,
    pub(crate) name: &'a OsStr,
    /// Metadata of the entry itself; symlinks are not followed.
    pub(crate) metadata: &'a fs::Metadata,
}

/// Calls `visit` for each entry under `root` until it breaks. Returns false if the directories are nested too deeply or are too numerous.
pub(crate) fn walk(root: &Path, mut visit: impl FnMut(WalkEntry<'_>) -> ControlFlow<()>) -> io::Result<bool> {
    let root = nix::fcntl::open(root, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW, Mode::empty())?;
    let mut pending = vec![PathBuf::new()];
    while let Some(dir) = pending.pop() {
        let dir_fd = match open(&root, &dir) {
            Ok(dir_fd) => dir_fd,
            Err(Errno::ENAMETOOLONG) => return Ok(false),
            // The directory was removed or replaced, or is a mount point.
            Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP | Errno::EXDEV) => continue,
            Err(errno) => return Err(errno.into()),
        };
        for entry in fs::read_dir(format!("/proc/self/fd/{}", dir_fd.as_raw_fd()))? {
            let entry = entry?;
            let Some(metadata) = entry.metadata().if_exists()? else { continue };
            let name = entry.file_name();
            if visit(WalkEntry { dir: &dir, dir_fd: &dir_fd, name: &name, metadata: &metadata }).is_break() {
                return Ok(true);
            }
            if metadata.is_dir() {
                pending.push(dir.join(name));
            }
            if pending.len() > MAX_PENDING {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

fn open(root: &OwnedFd, dir: &Path) -> nix::Result<OwnedFd> {
    let beneath =
        ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_MAGICLINKS | ResolveFlag::RESOLVE_NO_XDEV;
    let how = OpenHow::new().flags(OFlag::O_DIRECTORY | OFlag::O_RDONLY | OFlag::O_CLOEXEC).resolve(beneath);
    openat2(root.as_fd(), if dir.as_os_str().is_empty() { Path::new(".") } else { dir }, how)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::symlink;

    const MIB: u64 = 1 << 20;

    fn bytes(root: &Path) -> u64 {
        match measure(root, (Path::new("alloc/logs"), 2 * MIB), u64::MAX).unwrap() {
            Usage::Bytes(bytes) => bytes,
            Usage::Unmeasurable => u64::MAX,
        }
    }

    /// Asserts a size, with a tolerance for the space that the directories themselves take.
    fn assert_about(actual: u64, expected: u64) {
        assert!((expected..expected + MIB / 2).contains(&actual), "{actual} {expected}");
    }

    fn write(path: &Path, bytes: u64) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, vec![1; usize::try_from(bytes).unwrap()]).unwrap();
    }

    #[test]
    fn only_allocated_blocks_count_and_only_once() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let root = dir.path();
        write(&root.join("t/local/deep/er/a"), MIB);
        write(&outside.path().join("large"), 4 * MIB);
        symlink(outside.path(), root.join("t/local/link")).unwrap();
        symlink(outside.path().join("large"), root.join("t/local/file")).unwrap();
        assert_about(bytes(root), MIB);
        // A hard link and a sparse file.
        fs::hard_link(root.join("t/local/deep/er/a"), root.join("t/local/b")).unwrap();
        fs::File::create(root.join("t/local/hole")).unwrap().set_len(1 << 40).unwrap();
        assert_about(bytes(root), MIB);
    }

    #[test]
    fn logs_count_only_above_their_allowance() {
        let dir = tempfile::tempdir().unwrap();
        write(&dir.path().join("alloc/logs/t.stdout.0"), 2 * MIB);
        assert_about(bytes(dir.path()), 0);
        write(&dir.path().join("alloc/logs/t.stderr.0"), MIB);
        assert_about(bytes(dir.path()), MIB);
        write(&dir.path().join("alloc/logsx/t"), MIB);
        assert_about(bytes(dir.path()), 2 * MIB);
    }

    #[test]
    fn walk_stops_at_the_cutoff_or_at_excessive_depth() {
        let dir = tempfile::tempdir().unwrap();
        for i in 0..10 {
            write(&dir.path().join(format!("d{i}/a")), MIB);
        }
        let actual = measure(dir.path(), (Path::new("l"), 0), 2 * MIB).unwrap();
        assert!(matches!(actual, Usage::Bytes(bytes) if bytes > 2 * MIB && bytes < 5 * MIB), "{actual:?}");
        // Nest deeper than the maximum path length, as a process can by descending one level at a time.
        let mut parent = nix::fcntl::open(dir.path(), OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty()).unwrap();
        let name = "n".repeat(250);
        for _ in 0..20 {
            nix::sys::stat::mkdirat(parent.as_fd(), name.as_str(), Mode::from_bits_truncate(0o700)).unwrap();
            parent = nix::fcntl::openat(parent.as_fd(), name.as_str(), OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty()).unwrap();
        }
        assert_eq!(measure(dir.path(), (Path::new("l"), 0), u64::MAX).unwrap(), Usage::Unmeasurable);
        assert!(measure(&dir.path().join("missing"), (Path::new("l"), 0), 0).is_err());
    }
}
