//! The writable root directory of an `exec` task, whose files survive restarts as they do in Nomad's task directory.
//!
//! The shim builds a file system as host root, so it must never build it in a directory that the task has written to. Each start begins
//! with an empty directory, and the top-level entries of the previous one are moved in once everything is mounted.

use floe_errors::IfExists;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::error::{Context, SystemError};

const CURRENT: &str = "current";
const SAVED: &str = "saved";

/// Sets the files of earlier starts aside, and returns an empty root directory.
pub(super) fn create(dir: &Path) -> Result<PathBuf, SystemError> {
    let (current, saved) = (dir.join(CURRENT), dir.join(SAVED));
    let attempt = || -> io::Result<()> {
        floe_os::create_private_dir(&saved)?;
        if current.exists() {
            move_entries(&current, &saved)?;
        }
        fs::create_dir(&current)?;
        // The sticky bit keeps the task from replacing the shim's entries.
        fs::set_permissions(&current, Permissions::from_mode(0o1777))
    };
    attempt().context(|| format!("create the task's root directory in {}", dir.display()))?;
    Ok(current)
}

/// Moves the files of earlier starts back.
pub(super) fn restore(dir: &Path) -> Result<(), SystemError> {
    move_entries(&dir.join(SAVED), &dir.join(CURRENT)).context(|| format!("restore the task's files in {}", dir.display()))
}

/// Moves the entries that `to` lacks, and removes `from`. The others are the shim's own, which it creates at every start.
fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        let target = to.join(entry.file_name());
        if target.symlink_metadata().if_exists()?.is_none() {
            fs::rename(entry.path(), target)?;
        }
    }
    fs::remove_dir_all(from)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn files_survive_a_failed_start() {
        let dir = tempfile::tempdir().unwrap();
        let start = |content: &str| {
            let root = create(dir.path()).unwrap();
            assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
            fs::write(root.join("etc"), content).unwrap();
            root
        };
        let root = start("first");
        restore(dir.path()).unwrap();
        fs::write(root.join("world"), "kept").unwrap();
        start("failed");
        start("third");
        restore(dir.path()).unwrap();
        assert_eq!(["etc", "world"].map(|name| fs::read_to_string(root.join(name)).unwrap()), ["third", "kept"]);
    }
}
