//! Measures an allocation's disk usage by walking its directory, without following symlinks or crossing file systems.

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
const MAX_WAITING: usize = 100_000;
/// The unit of [`MetadataExt::blocks`] in bytes.
const BLOCK_BYTES: u64 = 512;

/// The result of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    /// The usage in bytes; a lower bound if the walk ended early.
    Bytes(u64),
    /// The directories are nested too deeply or are too numerous to measure.
    Endless,
}

/// Measures the usage under `root`, stopping once it exceeds `cutoff` bytes. The first `allowed` bytes under `logs`, a relative path, are
/// not counted.
///
/// # Errors
/// If the disk cannot be read. Entries that disappear during the walk are not an error.
pub(crate) fn measure(root: &Path, (logs, allowed): (&Path, u64), enough: u64) -> io::Result<Usage> {
    let (mut bytes, mut in_logs, mut counted) = (0_u64, 0_u64, 0_u64);
    let is_bounded = walk(root, |Found { folder, metadata, .. }| {
        // Split a file's size evenly among its hard links.
        let links = if metadata.is_dir() { 1 } else { metadata.nlink().max(1) };
        let sum = if folder.starts_with(logs) { &mut in_logs } else { &mut bytes };
        *sum = sum.saturating_add(metadata.blocks().saturating_mul(BLOCK_BYTES) / links);
        counted = bytes.saturating_add(in_logs.saturating_sub(allowed));
        if counted > enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(if is_bounded { Usage::Bytes(counted) } else { Usage::Endless })
}

/// A directory entry visited by [`walk`].
pub(super) struct Found<'a> {
    /// The parent directory, relative to the root.
    folder: &'a Path,
    /// The open parent directory.
    pub(super) opened: &'a OwnedFd,
    pub(super) name: &'a OsStr,
    /// Metadata of the entry itself; symlinks are not followed.
    pub(super) metadata: &'a fs::Metadata,
}

/// Calls `visit` for each entry under `root` until it breaks. Returns false if the directories are nested too deeply or are too numerous.
pub(super) fn walk(root: &Path, mut visit: impl FnMut(Found<'_>) -> ControlFlow<()>) -> io::Result<bool> {
    let root = nix::fcntl::open(root, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW, Mode::empty())?;
    let mut waiting = vec![PathBuf::new()];
    while let Some(folder) = waiting.pop() {
        let opened = match open(&root, &folder) {
            Ok(opened) => opened,
            Err(Errno::ENAMETOOLONG) => return Ok(false),
            // The directory was removed or replaced, or is a mount point.
            Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP | Errno::EXDEV) => continue,
            Err(errno) => return Err(errno.into()),
        };
        for entry in fs::read_dir(format!("/proc/self/fd/{}", opened.as_raw_fd()))? {
            let entry = entry?;
            let (name, metadata) = match entry.metadata() {
                Ok(metadata) => (entry.file_name(), metadata),
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            if visit(Found { folder: &folder, opened: &opened, name: &name, metadata: &metadata }).is_break() {
                return Ok(true);
            }
            if metadata.is_dir() {
                waiting.push(folder.join(name));
            }
            if waiting.len() > MAX_WAITING {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

fn open(root: &OwnedFd, folder: &Path) -> nix::Result<OwnedFd> {
    let beneath =
        ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_MAGICLINKS | ResolveFlag::RESOLVE_NO_XDEV;
    let how = OpenHow::new().flags(OFlag::O_DIRECTORY | OFlag::O_RDONLY | OFlag::O_CLOEXEC).resolve(beneath);
    openat2(root.as_fd(), if folder.as_os_str().is_empty() { Path::new(".") } else { folder }, how)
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
            Usage::Endless => u64::MAX,
        }
    }

    /// Allows for the space that the directories themselves take.
    fn is_about(found: u64, wanted: u64) {
        assert!((wanted..wanted + MIB / 2).contains(&found), "{found} {wanted}");
    }

    fn write(path: &Path, bytes: u64) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, vec![1; usize::try_from(bytes).unwrap()]).unwrap();
    }

    #[test]
    fn what_is_on_disk_counts_once_and_nothing_else() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let root = dir.path();
        write(&root.join("t/local/deep/er/a"), MIB);
        write(&outside.path().join("large"), 4 * MIB);
        symlink(outside.path(), root.join("t/local/link")).unwrap();
        symlink(outside.path().join("large"), root.join("t/local/file")).unwrap();
        is_about(bytes(root), MIB);
        // A hard link and a sparse file.
        fs::hard_link(root.join("t/local/deep/er/a"), root.join("t/local/b")).unwrap();
        fs::File::create(root.join("t/local/hole")).unwrap().set_len(1 << 40).unwrap();
        is_about(bytes(root), MIB);
    }

    #[test]
    fn logs_count_from_what_the_job_allows_them() {
        let dir = tempfile::tempdir().unwrap();
        write(&dir.path().join("alloc/logs/t.stdout.0"), 2 * MIB);
        is_about(bytes(dir.path()), 0);
        write(&dir.path().join("alloc/logs/t.stderr.0"), MIB);
        is_about(bytes(dir.path()), MIB);
        write(&dir.path().join("alloc/logsx/t"), MIB);
        is_about(bytes(dir.path()), 2 * MIB);
    }

    #[test]
    fn the_walk_ends_when_it_has_seen_enough_or_can_see_no_more() {
        let dir = tempfile::tempdir().unwrap();
        for i in 0..10 {
            write(&dir.path().join(format!("d{i}/a")), MIB);
        }
        let found = measure(dir.path(), (Path::new("l"), 0), 2 * MIB).unwrap();
        assert!(matches!(found, Usage::Bytes(bytes) if bytes > 2 * MIB && bytes < 5 * MIB), "{found:?}");
        // Nest deeper than the maximum path length, as a process can by descending one level at a time.
        let mut at = nix::fcntl::open(dir.path(), OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty()).unwrap();
        let name = "n".repeat(250);
        for _ in 0..20 {
            nix::sys::stat::mkdirat(at.as_fd(), name.as_str(), Mode::from_bits_truncate(0o700)).unwrap();
            at = nix::fcntl::openat(at.as_fd(), name.as_str(), OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty()).unwrap();
        }
        assert_eq!(measure(dir.path(), (Path::new("l"), 0), u64::MAX).unwrap(), Usage::Endless);
        assert!(measure(&dir.path().join("missing"), (Path::new("l"), 0), 0).is_err());
    }
}
