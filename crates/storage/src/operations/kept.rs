//! Keeps what a volume's last restore has replaced, so that the restore can be undone.

use super::{
    files::{self, failed},
    journal::{Journal, Record},
    swap::{self, Phase, Restore},
};
use crate::disk::Space;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

const LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// Keeps content from being reclaimed and discarded at once.
static CHANGING: Mutex<()> = Mutex::new(());

#[derive(Serialize, Deserialize)]
pub(super) struct Kept {
    pub(super) volume: PathBuf,
    pub(super) content: PathBuf,
    staging: PathBuf,
    data_id: String,
    /// `None` once its removal has begun.
    until: Option<SystemTime>,
}

impl Record for Kept {
    const KIND: &'static str = "kept";
}

impl Kept {
    pub(super) fn is_due(&self) -> bool {
        let is_orphan = self.staging.exists() && !self.volume.exists();
        self.until.is_none_or(|until| until < SystemTime::now()) || is_orphan || Space::of(&self.staging).is_scarce_after(0)
    }
}

/// Ends a restore, whose old content had `data_id`.
pub(super) fn keep(journal: &Journal, data_id: String) -> Result<(), String> {
    let Some(restore) = journal.load::<Restore>()? else { return Ok(()) };
    let content = restore.old_content();
    if restore.phase != Phase::Swapped || restore.is_staged_inside() || !content.exists() {
        return swap::finish(journal);
    }
    if let Some(attributes) = &restore.old {
        File::open(&content).and_then(|top| attributes.apply(&top)).map_err(failed("set the owner and mode of", &content))?;
    }
    let kept = Kept { volume: restore.volume, content, staging: restore.staging, data_id, until: Some(SystemTime::now() + LIFETIME) };
    journal.save(&kept)?;
    journal.remove::<Restore>()?;
    discard(journal, |other| other.volume == kept.volume && other.staging != kept.staging).map(drop)
}

/// Prepares a restore of what `operation` has replaced. The content stays where it is, so a failure does not lose it.
pub(super) fn reclaim(journal: &Journal, operation: &str, volume: &Path) -> Result<u64, String> {
    let _changing = CHANGING.lock();
    let kept = journal.of(operation).load::<Kept>()?.filter(|kept| kept.until.is_some() && kept.volume == volume && kept.content.exists());
    let kept = kept.ok_or("the replaced data is gone: it is kept for a day, and only while the disk has space")?;
    let bytes = files::measure(&kept.content)?.bytes;
    let mut restore = Restore::new(String::new(), bytes, kept.volume, kept.staging.with_file_name(journal.staging_name()));
    restore.phase = Phase::Staged;
    restore.data_id = kept.data_id;
    restore.reclaimed = Some(kept.content);
    journal.save(&restore)?;
    floe_os::create_private_dir(&restore.staging).map_err(failed("create", &restore.staging))?;
    Ok(bytes)
}

/// Deletes the selected content, unless it is being reclaimed. Returns whether any is left.
pub(super) fn discard(journals: &Journal, is_selected: impl Fn(&Kept) -> bool) -> Result<bool, String> {
    let _changing = CHANGING.lock();
    let mut is_any_left = false;
    for (journal, mut kept) in journals.all::<Kept>()? {
        if !is_selected(&kept) || journals.all::<Restore>()?.iter().any(|(_, restore)| restore.reclaimed.as_ref() == Some(&kept.content)) {
            is_any_left = true;
            continue;
        }
        kept.until = None;
        // A full disk may not take the record. Either way, nothing half deleted can be reclaimed.
        journal.save(&kept).or_else(|_| journal.remove::<Kept>())?;
        files::remove(&kept.staging)?;
        journal.remove::<Kept>()?;
    }
    Ok(is_any_left)
}
