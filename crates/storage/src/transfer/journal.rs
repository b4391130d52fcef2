//! Where an unfinished copy is, and how to remove it.
//!
//! The copy grows in a hidden directory inside the target, so it is on the right disk and never looks like the volume's data. The final
//! pass moves its entries up. A journal in the agent's data directory says that the target's content belongs to the move.

use floe_copy::{INDEX_FILE, STAGING_PREFIX};
use floe_errors::IfExists;
use floe_os::Durability;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, DirEntry, File},
    io,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::fs::{MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};

const RECORD_FILE: &str = "record.json";
/// How often a deletion is tried. A killed rsync may still create a file.
const DELETE_ATTEMPTS: usize = 5;

/// The stored state of a copy.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct CopyRecord {
    /// The target's directory. The agent's configuration may name another one later.
    target: PathBuf,
    /// The owner, group and mode of the empty target; `None` if it did not exist.
    original: Option<(u32, u32, u32)>,
    /// Whether entries may have left the staging directory.
    is_promoted: bool,
    /// The boot in which the index was written. After a crash of the machine, a file may have its time but not its content.
    boot_id: String,
}

/// The journal and the target of one move. All methods block.
#[derive(Clone)]
pub(super) struct Journal {
    pub(super) dir: PathBuf,
    pub(super) target: PathBuf,
    pub(super) operation: String,
}

/// The open target. Paths below it cannot be redirected by a change above it.
struct Target(OwnedFd);

impl Target {
    fn open(path: &Path) -> io::Result<Self> {
        floe_runtime::open_volume(path).map(Self).map_err(|error| io::Error::other(floe_errors::chain(&error)))
    }

    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}/.", self.0.as_raw_fd()).into()
    }

    /// Its entries, except the empty `lost+found` of a new file system.
    fn entries(&self) -> io::Result<Vec<DirEntry>> {
        let is_placeholder = |entry: &DirEntry| {
            entry.file_name() == "lost+found"
                && entry.file_type().is_ok_and(|kind| kind.is_dir())
                && fs::read_dir(entry.path()).is_ok_and(|mut content| content.next().is_none())
        };
        fs::read_dir(self.path())?.filter(|entry| !entry.as_ref().is_ok_and(is_placeholder)).take(1024).collect()
    }

    fn sync(&self) -> io::Result<()> {
        Ok(nix::unistd::syncfs(File::open(self.path())?)?)
    }
}

impl Journal {
    fn staging_name(&self) -> String {
        format!("{STAGING_PREFIX}{}", self.operation)
    }

    fn read(&self) -> io::Result<Option<CopyRecord>> {
        fs::read(self.dir.join(RECORD_FILE)).if_exists()?.map(|bytes| Ok(serde_json::from_slice(&bytes)?)).transpose()
    }

    fn write(&self, record: &CopyRecord) -> io::Result<()> {
        floe_os::create_private_dir(&self.dir)?;
        floe_os::write_atomic(&self.dir.join(RECORD_FILE), &serde_json::to_vec(record)?, 0o666, Durability::SyncFile)?;
        self.dir.ancestors().take(3).try_for_each(floe_os::sync)
    }

    /// Starts or resumes the copy, and returns the directory that holds it.
    pub(super) fn open(&self) -> io::Result<PathBuf> {
        let mut record = match self.read()? {
            Some(record) => record,
            None => CopyRecord { target: self.target.clone(), ..self.check_empty()? },
        };
        if record.target != self.target {
            return Err(io::Error::other(format!("the volume was at {} when the move started", record.target.display())));
        }
        let boot_id = floe_runtime::boot_id().map_err(|error| io::Error::other(floe_errors::chain(&error)))?;
        if record.boot_id != boot_id {
            remove(&self.dir.join(INDEX_FILE))?;
            record.boot_id = boot_id;
            self.write(&record)?;
        }
        if record.is_promoted {
            return self.promote();
        }
        if record.original.is_none() {
            floe_os::create_private_dir(&self.target)?;
        }
        floe_os::create_private_dir(Target::open(&self.target)?.path().join(self.staging_name()))?;
        Ok(self.target.join(self.staging_name()))
    }

    /// Refuses a target with data. The staging directory of an abandoned move is deleted.
    fn check_empty(&self) -> io::Result<CopyRecord> {
        if !self.target.try_exists()? {
            return Ok(CopyRecord::default());
        }
        let target = Target::open(&self.target)?;
        let entries = target.entries()?;
        let abandoned = |entry: &DirEntry| Some(entry.file_name().to_str()?.strip_prefix(STAGING_PREFIX)?.to_owned());
        if let Some(entry) = entries.iter().find(|entry| abandoned(entry).is_none()) {
            let advice = "empty it, or delete it with floe volume delete";
            return Err(io::Error::other(format!("it is not empty (it has {:?}); {advice}", entry.file_name())));
        }
        for entry in entries {
            remove(&entry.path())?;
            let operation = abandoned(&entry).filter(|id| is_operation_id(id));
            operation.into_iter().try_for_each(|id| remove(&self.dir.with_file_name(id)))?;
        }
        let metadata = fs::metadata(target.path())?;
        Ok(CopyRecord { original: Some((metadata.uid(), metadata.gid(), metadata.mode())), ..CopyRecord::default() })
    }

    /// Moves the copy from the staging directory into the target, and returns the target.
    pub(super) fn promote(&self) -> io::Result<PathBuf> {
        let record = self.read()?.ok_or(io::ErrorKind::NotFound)?;
        if !record.is_promoted {
            self.write(&CopyRecord { is_promoted: true, ..record })?;
        }
        let target = Target::open(&self.target)?;
        let staging = target.path().join(self.staging_name());
        if staging.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            for entry in fs::read_dir(&staging)? {
                let entry = entry?;
                fs::rename(entry.path(), target.path().join(entry.file_name()))?;
            }
            fs::remove_dir(staging)?;
        }
        Ok(self.target.clone())
    }

    /// Flushes the copy to disk.
    pub(super) fn sync(&self) -> io::Result<()> {
        Target::open(&self.target)?.sync()
    }

    /// Leaves the target as it was before the move.
    pub(super) fn discard(&self) -> io::Result<()> {
        let Some(record) = self.read()? else { return self.close() };
        let _lock = floe_copy::lock(&self.dir)?;
        if record.original.is_none() {
            remove(&record.target)?;
        } else if record.target.try_exists()? {
            let target = Target::open(&record.target)?;
            remove(&target.path().join(self.staging_name()))?;
            if let Some((uid, gid, mode)) = record.original.filter(|_| record.is_promoted) {
                while let entries @ [_, ..] = target.entries()?.as_slice() {
                    entries.iter().try_for_each(|entry| remove(&entry.path()))?;
                }
                std::os::unix::fs::chown(target.path(), Some(uid), Some(gid))?;
                fs::set_permissions(target.path(), fs::Permissions::from_mode(mode))?;
            }
        }
        // The journal must outlast the data that it accounts for.
        if let Some(dir) = record.target.ancestors().find(|dir| dir.exists()).filter(|_| record.is_promoted) {
            nix::unistd::syncfs(File::open(dir)?)?;
        }
        self.close()
    }

    /// Deletes the journal.
    pub(super) fn close(&self) -> io::Result<()> {
        remove(&self.dir)
    }
}

/// Whether an ID is safe as a file name and in a URL.
pub(super) fn is_operation_id(id: &str) -> bool {
    !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Deletes a file or a tree, without following links.
fn remove(path: &Path) -> io::Result<()> {
    let attempt = || if path.symlink_metadata()?.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    let is_final = |result: &io::Result<()>| !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::DirectoryNotEmpty);
    std::iter::repeat_with(attempt).take(DELETE_ATTEMPTS - 1).find(is_final).unwrap_or_else(attempt).if_exists().map(drop)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn journal(root: &tempfile::TempDir, operation: &str) -> Journal {
        let root = root.path().canonicalize().unwrap();
        Journal { dir: root.join("moves").join(operation), target: root.join("target"), operation: operation.to_owned() }
    }

    #[test]
    fn only_the_same_move_resumes_or_discards_a_promoted_copy() {
        let root = tempfile::tempdir().unwrap();
        let (first, second) = (journal(&root, "a"), journal(&root, "b"));
        fs::create_dir_all(first.target.join("lost+found")).unwrap();
        let mode = first.target.metadata().unwrap().mode();
        fs::write(first.open().unwrap().join("data"), "").unwrap();
        assert!(!first.target.join("data").exists());
        first.promote().unwrap();
        fs::set_permissions(&first.target, fs::Permissions::from_mode(0o701)).unwrap();
        assert!(second.open().unwrap_err().to_string().contains("not empty"));
        second.discard().unwrap();
        assert!(first.open().unwrap().join("data").exists());
        first.discard().unwrap();
        assert_eq!((fs::read_dir(&first.target).unwrap().count(), first.target.metadata().unwrap().mode()), (1, mode));
        assert!(!first.dir.exists());
    }

    #[test]
    fn an_abandoned_staging_directory_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let (first, second) = (journal(&root, "a"), journal(&root, "b"));
        let abandoned = first.open().unwrap();
        second.open().unwrap();
        assert!(!abandoned.exists() && !first.dir.exists());
    }

    #[test]
    fn the_index_does_not_survive_a_reboot() {
        let root = tempfile::tempdir().unwrap();
        let journal = journal(&root, "a");
        journal.open().unwrap();
        fs::write(journal.dir.join(INDEX_FILE), "").unwrap();
        journal.open().unwrap();
        assert!(journal.dir.join(INDEX_FILE).exists());
        journal.write(&CopyRecord { boot_id: "earlier".to_owned(), ..journal.read().unwrap().unwrap() }).unwrap();
        journal.open().unwrap();
        assert!(!journal.dir.join(INDEX_FILE).exists());
        journal.discard().unwrap();
        assert!(!journal.target.exists(), "a named volume that the move created is removed");
    }
}
