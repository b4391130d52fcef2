//! Backup storage in a local directory. All functions block, so call them on a blocking thread. The `target` module describes the contract.

use floe_control::snapshots::{Backup, Schedule};
use floe_model::Timestamp;
use floe_state::archive::{self, ArchiveError};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// An error while storing or listing backups.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DirError {
    /// An I/O error, such as a full disk.
    #[error("{action} {}", .path.display())]
    Io {
        /// The attempted operation.
        action: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The content read back differs from what was written.
    #[error("verify {}: the content differs from what was written", .0.display())]
    Mismatch(PathBuf),
    /// The content read back is not a valid archive.
    #[error("read {} back", .path.display())]
    Archive {
        /// The file.
        path: PathBuf,
        /// The decoding error.
        #[source]
        source: ArchiveError,
    },
}

fn io_error<'a>(action: &'static str, path: &'a Path) -> impl Fn(io::Error) -> DirError + use<'a> {
    move |source| DirError::Io { action, path: path.to_owned(), source }
}

/// Lists the cluster's backups in the directory, oldest first. Creates the directory if it is missing.
pub(crate) fn list(dir: &Path, schedule: &Schedule, cluster_id: &str) -> Result<Vec<Backup>, DirError> {
    floe_os::create_private_dir(dir).map_err(io_error("create directory", dir))?;
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(io_error("read directory", dir))? {
        names.push(entry.map_err(io_error("read directory", dir))?.file_name().to_string_lossy().into_owned());
    }
    Ok(schedule.backups(cluster_id, names.iter().map(String::as_str)))
}

/// Writes a backup atomically and durably, then reads it back and verifies it. Deletes the file if verification fails.
pub(crate) fn store(dir: &Path, name: &str, mut archive: impl io::Read) -> Result<(), DirError> {
    let (path, temporary) = (dir.join(name), dir.join(format!(".{name}.tmp")));
    // Streaming would save little, because the verification decodes the whole state.
    let mut bytes = Vec::new();
    archive.read_to_end(&mut bytes).map_err(io_error("read the archive for", &path))?;
    floe_os::write_atomic_via(&temporary, &path, &bytes, 0o600, floe_os::Durability::SyncFile).map_err(io_error("write", &path))?;
    let stored = floe_os::sync(dir).map_err(io_error("sync directory", dir)).and_then(|()| verify(&path, &bytes));
    stored.inspect_err(|_| drop(fs::remove_file(&path)))
}

fn verify(path: &Path, bytes: &[u8]) -> Result<(), DirError> {
    let read = fs::read(path).map_err(io_error("read back", path))?;
    if read != bytes {
        return Err(DirError::Mismatch(path.to_owned()));
    }
    archive::decode(&read).and_then(|archive| archive.check_digest()).map_err(|source| DirError::Archive { path: path.to_owned(), source })
}

/// Deletes backups beyond the retention limit, and temporary files left behind by crashed agents.
pub(crate) fn prune(dir: &Path, schedule: &Schedule, cluster_id: &str, now: Timestamp) -> Result<Vec<Backup>, DirError> {
    let mut backups = list(dir, schedule, cluster_id)?;
    let surplus = schedule.to_prune(&backups, now);
    for old in &surplus {
        let path = dir.join(&old.name);
        fs::remove_file(&path).map_err(io_error("remove", &path))?;
    }
    for entry in fs::read_dir(dir).map_err(io_error("read directory", dir))?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let final_name = name.strip_prefix('.').and_then(|n| n.strip_suffix(".tmp"));
        if final_name.is_some_and(|name| schedule.parse(cluster_id, name).is_some()) {
            fs::remove_file(entry.path()).map_err(io_error("remove", &entry.path()))?;
        }
    }
    backups.retain(|k| !surplus.contains(k));
    Ok(backups)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing)]
    use super::*;
    use floe_model::Nanos;
    use floe_state::{State, archive::Origin};
    use std::os::unix::fs::PermissionsExt;

    const CLUSTER: &str = "0123456789abcdef";

    fn backup() -> Vec<u8> {
        archive::encode(&State::default(), Origin::default()).unwrap()
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> = fs::read_dir(dir).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn prune_removes_only_own_files_beyond_retention() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("new/folder");
        let schedule = Schedule { retain: 2, ..Schedule::default() };
        assert!(list(&dir, &schedule, CLUSTER).unwrap().is_empty());
        let own: Vec<String> =
            (0..4).map(|n| schedule.name(CLUSTER, Timestamp(1_700_000_000_000_000_000).plus(Nanos::from_secs(n)), 5)).collect();
        own.iter().for_each(|name| store(&dir, name, backup().as_slice()).unwrap());
        assert_eq!(fs::metadata(dir.join(&own[0])).unwrap().permissions().mode() & 0o777, 0o600);
        let others = ["floe-other.snap", "notes.txt", ".x.tmp", &schedule.name("ffffffffffffffff", Timestamp(1), 1)].map(str::to_owned);
        others.iter().for_each(|name| fs::write(dir.join(name), "mine").unwrap());
        fs::write(dir.join(format!(".{}.tmp", own[0])), "half").unwrap();
        let backups = prune(&dir, &schedule, CLUSTER, Timestamp(1_700_000_000_000_000_000)).unwrap();
        assert_eq!(backups.iter().map(|k| &k.name).collect::<Vec<_>>(), [&own[2], &own[3]]);
        let mut expected: Vec<String> = others.into_iter().chain(own[2..].to_vec()).collect();
        expected.sort();
        assert_eq!(names(&dir), expected);
    }

    #[test]
    fn backup_that_fails_verification_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let error = store(dir.path(), "a.snap", b"rubbish".as_slice()).unwrap_err();
        assert!(matches!(error, DirError::Archive { .. }), "{error:?}");
        assert_eq!(names(dir.path()), Vec::<String>::new());
        let missing = dir.path().join("gone");
        assert!(matches!(store(&missing, "a.snap", backup().as_slice()).unwrap_err(), DirError::Io { .. }));
    }
}
