//! Reduces the directory of a failed allocation to its logs. No symlink is followed, because tasks can write to these directories.

use floe_node::paths::AllocPaths;
use floe_storage::disk;
use std::{
    ffi::OsStr,
    fs::{self, FileType},
    io,
    os::unix::fs::MetadataExt,
    path::Path,
};

/// The file that marks a trimmed directory, and tells users why the other files are gone. No task directory can have this name.
const NOTE: &str = "garbage-collected.txt";
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Whether the directory has been reduced to its logs.
pub(crate) fn is_trimmed(paths: &AllocPaths) -> bool {
    paths.root.join(NOTE).exists()
}

/// Whether a path in the allocation directory can still exist after trimming.
pub(super) fn keeps(path: &str) -> bool {
    let mut parts = path.split('/').filter(|part| !["", "."].contains(part));
    matches!((parts.next(), parts.next()), (None | Some(NOTE), _) | (Some("alloc"), None | Some("logs")))
}

/// Removes everything but the log files. The note is written last, so that an interrupted call is repeated.
pub(super) fn keep_only_logs(paths: &AllocPaths, reason: &str) -> io::Result<()> {
    disk::quota::clear_limit(&paths.root);
    remove_except(&paths.root, |name, kind| name == "alloc" && kind.is_dir())?;
    remove_except(&paths.shared(), |name, kind| name == "logs" && kind.is_dir())?;
    remove_except(&paths.logs(), |_, kind| kind.is_file())?;
    // Keeps a successor from taking the rest for a sticky disk.
    disk::mark_data_pending(paths)?;
    fs::write(paths.root.join(NOTE), format!("All files except the logs were garbage-collected because {reason}.\n"))
}

fn remove_except(dir: &Path, keep: impl Fn(&OsStr, FileType) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if keep(&entry.file_name(), kind) => {}
            kind if kind.is_dir() => fs::remove_dir_all(entry.path())?,
            _ => fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}

/// The disk space that the logs of a trimmed directory use. An empty file counts as one block.
pub(crate) fn log_bytes(paths: &AllocPaths) -> io::Result<u64> {
    fs::read_dir(paths.logs())?.map(|entry| Ok(entry?.metadata()?.blocks().max(1).saturating_mul(BLOCK_BYTES))).sum()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_log_files_stay_and_links_are_not_followed() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let paths = AllocPaths { root: dir.path().to_owned() };
        let removed = ["t/local/artifact", "alloc/data/db", "alloc/logs/sub/file"].map(|name| dir.path().join(name));
        let kept = [paths.logs().join("t.stderr.0"), outside.path().join("file")];
        for file in removed.iter().chain(&kept) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "text").unwrap();
        }
        std::os::unix::fs::symlink(outside.path(), paths.logs().join("link")).unwrap();
        assert!(!is_trimmed(&paths) && disk::has_data(&paths));
        keep_only_logs(&paths, "of a test").unwrap();
        assert!(is_trimmed(&paths) && !disk::has_data(&paths) && log_bytes(&paths).unwrap() > 0);
        assert!(kept.iter().all(|file| file.exists()) && !removed.iter().any(|file| file.exists()));

        fs::remove_dir_all(paths.logs()).unwrap();
        std::os::unix::fs::symlink(outside.path(), paths.logs()).unwrap();
        assert!(keep_only_logs(&paths, "of a test").is_err());
        assert!(outside.path().join("file").exists());
    }
}
