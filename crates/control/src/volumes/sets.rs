//! Groups the repository's backups into the sets in which they were made.

use floe_model::volume_backup::{BackupState, SavedVolume};
use std::collections::BTreeMap;

/// The usable backups of each set, by volume.
pub struct Sets<'a>(BTreeMap<&'a str, BTreeMap<(bool, bool, &'a str), &'a SavedVolume>>);

impl<'a> Sets<'a> {
    /// `backups` are oldest first. A step that ran twice leaves two backups of a volume, and the later one counts.
    pub fn new(backups: &'a [SavedVolume]) -> Self {
        let mut sets = BTreeMap::<_, BTreeMap<_, _>>::new();
        for backup in backups.iter().filter(|backup| backup.state == BackupState::Complete) {
            if let Some(set) = &backup.labels.set {
                sets.entry(set.id.as_str()).or_default().insert(backup.labels.sort_and_name(), backup);
            }
        }
        Self(sets)
    }

    /// Whether the set has a later backup of the same volume.
    fn is_repeated(&self, backup: &SavedVolume) -> bool {
        let members = backup.labels.set.as_ref().and_then(|set| self.0.get(set.id.as_str()));
        members.is_some_and(|members| members.values().any(|other| is_same_volume(other, backup) && other.id != backup.id))
    }

    /// The backups of other volumes that were made with `backup`; `None` if one is missing.
    pub fn rest(&self, backup: &SavedVolume) -> Option<Vec<&'a SavedVolume>> {
        let Some(set) = &backup.labels.set else { return Some(Vec::new()) };
        let members = self.0.get(set.id.as_str()).filter(|members| u32::try_from(members.len()) == Ok(set.size))?;
        Some(members.values().copied().filter(|other| !is_same_volume(other, backup)).collect())
    }
}

/// Whether two backups of one namespace have the same volume name.
pub fn is_same_volume(a: &SavedVolume, b: &SavedVolume) -> bool {
    a.labels.sort_and_name() == b.labels.sort_and_name()
}

/// Leaves out the backups of incomplete sets, and those that were repeated.
pub fn whole(backups: &[SavedVolume]) -> Vec<SavedVolume> {
    let sets = Sets::new(backups);
    backups.iter().filter(|backup| sets.rest(backup).is_some() && !sets.is_repeated(backup)).cloned().collect()
}
