//! Exchanges a volume's content for a download, so that a crash at any point can be continued or undone.
//!
//! The entries are moved rather than the directory, which may be a mount point, a subvolume or an export. No task runs meanwhile.
//!
//! | phase | the volume has | the staging directory has |
//! |---|---|---|
//! | `Prepared`, `Staged` | the old content | part or all of the new |
//! | `Emptying` | part of the old content | the rest of it, and the new |
//! | `Filling` | part of the new content | the rest of it, and the old |
//! | `Swapped` | the new content | the old |

use super::{
    files::{self, Attributes, failed},
    journal::{Journal, Record},
};
use floe_node::crash;
use floe_restic::{STAGING_PREFIX, VOLUME_ENTRY};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    Prepared,
    Staged,
    Emptying,
    Filling,
    Swapped,
}

/// The journal of a restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Restore {
    pub(super) phase: Phase,
    pub(super) snapshot: String,
    /// The disk usage that the backup recorded.
    pub(super) bytes: u64,
    /// The ID of the backup's data; empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) data_id: String,
    /// Set if a scratch task uses the staging directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) scratch: Option<super::dump::ScratchUse>,
    /// The new content, if it is what an earlier restore has replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) reclaimed: Option<PathBuf>,
    pub(super) volume: PathBuf,
    pub(super) staging: PathBuf,
    is_file: bool,
    /// The attributes of the top directory before the restore; `None` for a file, and for a named volume that did not exist.
    pub(super) old: Option<Attributes>,
    /// Those in the backup.
    new: Option<Attributes>,
}

impl Record for Restore {
    const KIND: &'static str = "restore";
}

impl Restore {
    pub(super) fn new(snapshot: String, bytes: u64, volume: PathBuf, staging: PathBuf) -> Self {
        Self {
            phase: Phase::Prepared,
            snapshot,
            bytes,
            data_id: String::new(),
            scratch: None,
            reclaimed: None,
            is_file: volume.is_file(),
            volume,
            staging,
            old: None,
            new: None,
        }
    }

    pub(super) fn is_staged_inside(&self) -> bool {
        self.staging.starts_with(&self.volume)
    }

    pub(super) fn download_dir(&self) -> PathBuf {
        self.staging.join("new")
    }

    pub(super) fn new_content(&self) -> PathBuf {
        self.reclaimed.clone().unwrap_or_else(|| self.download_dir().join(VOLUME_ENTRY))
    }

    pub(super) fn old_content(&self) -> PathBuf {
        self.staging.join("old")
    }

    fn advance(&mut self, phase: Phase, journal: &Journal) -> Result<(), String> {
        self.phase = phase;
        journal.save(self)
    }

    /// Moves what is left at `from`, and flushes both sides.
    fn move_content(&self, from: &Path, to: &Path) -> Result<(), String> {
        // Without this check, a disk that is not mounted after a reboot would look like finished work.
        files::sync(&self.staging)?;
        if !self.is_file && !to.exists() {
            files::create_private_dir(to)?;
        }
        if self.is_file && from.exists() {
            fs::rename(from, to).map_err(failed("move", from))?;
        } else if from.exists() {
            files::drain(from, |entry| {
                fs::rename(entry.path(), to.join(entry.file_name())).map_err(failed("move", &entry.path()))?;
                crash::point(if self.phase == Phase::Emptying { "restore: emptying" } else { "restore: filling" });
                Ok(())
            })?;
            files::sync(to)?;
        }
        [from, to].into_iter().filter_map(Path::parent).try_for_each(files::sync)
    }

    fn set_attributes(&self, attributes: Option<&Attributes>) -> Result<(), String> {
        let Some(attributes) = attributes else { return Ok(()) };
        File::open(&self.volume).and_then(|top| attributes.apply(&top)).map_err(failed("set the owner and mode of", &self.volume))
    }
}

/// Continues from `Staged` to `Swapped`.
pub(super) fn swap(mut restore: Restore, journal: &Journal) -> Result<(), String> {
    if restore.phase == Phase::Staged {
        if !restore.is_file {
            let read = |path: &Path| File::open(path).and_then(|top| Attributes::read(&top)).map_err(failed("read", path));
            restore.old = restore.volume.exists().then(|| read(&restore.volume)).transpose()?;
            restore.new = Some(read(&restore.new_content())?);
        }
        restore.advance(Phase::Emptying, journal)?;
    }
    if restore.phase == Phase::Emptying {
        restore.move_content(&restore.volume, &restore.old_content())?;
        restore.advance(Phase::Filling, journal)?;
    }
    if restore.phase == Phase::Filling {
        restore.move_content(&restore.new_content(), &restore.volume)?;
        restore.set_attributes(restore.new.as_ref())?;
        restore.advance(Phase::Swapped, journal)?;
    }
    crash::point("restore: swapped");
    Ok(())
}

/// Puts the old content back, from any phase, and deletes the download.
pub(super) fn undo(journal: &Journal) -> Result<(), String> {
    let Some(mut restore) = journal.load::<Restore>()? else { return Ok(()) };
    if restore.phase == Phase::Swapped {
        restore.advance(Phase::Filling, journal)?;
    }
    if restore.phase == Phase::Filling {
        restore.move_content(&restore.volume, &restore.new_content())?;
        restore.advance(Phase::Emptying, journal)?;
    }
    if restore.phase == Phase::Emptying {
        restore.move_content(&restore.old_content(), &restore.volume)?;
        if !restore.is_file && restore.old.is_none() {
            fs::remove_dir(&restore.volume).map_err(failed("remove", &restore.volume))?;
        }
        restore.set_attributes(restore.old.as_ref())?;
        restore.advance(Phase::Prepared, journal)?;
    }
    clean_up(&restore, journal)
}

/// Deletes the old content.
pub(super) fn finish(journal: &Journal) -> Result<(), String> {
    match journal.load::<Restore>()? {
        Some(Restore { phase: Phase::Emptying | Phase::Filling, staging, .. }) => {
            Err(format!("the restore is only half done, so the old content is kept in {}", staging.display()))
        }
        Some(restore) => clean_up(&restore, journal),
        None => Ok(()),
    }
}

/// Deletes what earlier restores of a CSI volume have left in it, once another has replaced its content. Their journals are on the
/// nodes that were lost meanwhile.
pub(super) fn remove_abandoned_staging(restore: &Restore) -> Result<(), String> {
    for entry in fs::read_dir(&restore.volume).map_err(failed("list", &restore.volume))? {
        let path = entry.map_err(failed("list", &restore.volume))?.path();
        let is_staging = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(STAGING_PREFIX.as_bytes()));
        if is_staging && path != restore.staging && !path.is_symlink() && path.join("new").is_dir() {
            files::remove(&path)?;
        }
    }
    Ok(())
}

fn clean_up(restore: &Restore, journal: &Journal) -> Result<(), String> {
    if restore.is_staged_inside() && restore.staging.exists() {
        remove_inner_staging(restore)?;
    }
    files::remove(&restore.staging)?;
    journal.remove::<Restore>()
}

/// Removes a staging directory in the volume, and keeps the volume's modification time. It is emptied first, because tasks may be running
/// again and changing that time.
fn remove_inner_staging(restore: &Restore) -> Result<(), String> {
    files::remove(&restore.old_content())?;
    files::remove(&restore.download_dir())?;
    let top = File::open(&restore.volume).map_err(failed("open", &restore.volume))?;
    let modified = top.metadata().and_then(|metadata| metadata.modified()).map_err(failed("inspect", &restore.volume))?;
    files::remove(&restore.staging)?;
    top.set_modified(modified).map_err(failed("set the modification time of", &restore.volume))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    /// The mode of the top directory, and its entries with their content.
    fn describe(volume: &Path) -> String {
        let entries = fs::read_dir(volume).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> =
            entries.map(|path| format!("{}={}", path.file_name().unwrap().display(), fs::read_to_string(&path).unwrap())).collect();
        files.sort();
        format!("{:o} {}", volume.metadata().unwrap().permissions().mode() & 0o777, files.join(" "))
    }

    fn fill(directory: &Path, mode: u32, names: [&str; 2], content: &str) {
        fs::create_dir_all(directory).unwrap();
        names.iter().for_each(|name| fs::write(directory.join(name), content).unwrap());
        fs::set_permissions(directory, fs::Permissions::from_mode(mode)).unwrap();
    }

    fn staged(root: &Path, staging_parent: &str) -> (Restore, Journal) {
        let journal = Journal::new(root, "1");
        let mut restore = Restore::new("a".to_owned(), 0, root.join("volume"), root.join(staging_parent).join(journal.staging_name()));
        fill(&restore.new_content(), 0o750, ["b", "c"], "new");
        restore.advance(Phase::Staged, &journal).unwrap();
        (restore, journal)
    }

    /// Swaps, and then takes back the last renames as if the agent had died after `renames` of the four.
    fn interrupted(root: &Path, staging_parent: &str, renames: usize) -> Journal {
        fill(&root.join("volume"), 0o755, ["a", "b"], "old");
        let (restore, journal) = staged(root, staging_parent);
        swap(restore, &journal).unwrap();
        let mut restore: Restore = journal.load().unwrap().unwrap();
        let (volume, old, new) = (restore.volume.clone(), restore.old_content(), restore.new_content());
        for (from, to, name) in
            [(&volume, &old, "a"), (&volume, &old, "b"), (&new, &volume, "b"), (&new, &volume, "c")].iter().skip(renames).rev()
        {
            fs::rename(to.join(name), from.join(name)).unwrap();
        }
        restore.advance(if renames <= 2 { Phase::Emptying } else { Phase::Filling }, &journal).unwrap();
        journal
    }

    #[test]
    fn an_interrupted_swap_is_continued_or_undone() {
        for (staging_parent, renames) in ["", "volume"].into_iter().flat_map(|parent| (0..=4).map(move |renames| (parent, renames))) {
            let root = tempfile::tempdir().unwrap();
            let journal = interrupted(root.path(), staging_parent, renames);
            assert!(finish(&journal).unwrap_err().contains("half done"));
            undo(&journal).unwrap();
            assert_eq!(describe(&root.path().join("volume")), "755 a=old b=old");
            let journal = interrupted(root.path(), staging_parent, renames);
            swap(journal.load().unwrap().unwrap(), &journal).unwrap();
            finish(&journal).unwrap();
            assert_eq!(describe(&root.path().join("volume")), "750 b=new c=new");
            assert!(!root.path().join(journal.staging_name()).exists() && journal.load::<Restore>().unwrap().is_none());
        }
    }

    #[test]
    fn undo_removes_a_volume_that_the_restore_created() {
        let root = tempfile::tempdir().unwrap();
        let (restore, journal) = staged(root.path(), "");
        swap(restore, &journal).unwrap();
        assert_eq!(describe(&root.path().join("volume")), "750 b=new c=new");
        undo(&journal).unwrap();
        assert!(!root.path().join("volume").exists());
    }
}
