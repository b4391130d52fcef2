//! Chooses between a volume's backup and its database's archive, for every restore, recovery, drill and stage.

use crate::{
    databases,
    volumes::{
        facts::{Presence, presence, worked_on},
        presets,
        select::PlanError,
    },
};
use floe_model::{
    RECOVERY_SINCE, Timestamp,
    backup_policy::Database,
    failover::{ARCHIVE_ATTRIBUTE, ARCHIVE_HISTORY_ATTRIBUTE},
    managed_database::{ArchivePoint, ArchiveStatus},
    volume_backup::{BackupState, SavedVolume, VolumeLabels},
    volume_operation::{DataOperation, VolumeKind, VolumeRef},
};
use floe_state::State;

/// Which data is wanted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Goal {
    /// That of the backup.
    #[default]
    Backup,
    /// That of a time in the archive.
    Time(Timestamp),
    /// That of the archive's end or of the backup, whichever is newer.
    Newest,
}

/// Where the data comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The backup.
    Backup,
    /// The archive.
    Archive(Box<ArchivePoint>),
}

/// Who restores, and when.
#[derive(Clone, Debug, Default)]
pub struct Occasion {
    /// The cluster's ID.
    pub cluster: String,
    /// The present time.
    pub now: Timestamp,
}

/// What a restore that names no backup and no time is for. That of a working database takes back a mistake, which the archive's end has too.
pub fn default_goal(state: &State, volume: &VolumeRef) -> Goal {
    let is_missing = state.volume_mark(&volume.key()).is_some_and(|mark| mark.is_missing());
    if state.has_archive(volume) && (is_missing || presence(state, &volume.node_id) != Presence::Ready) {
        Goal::Newest
    } else {
        Goal::Backup
    }
}

/// A backup that stands for the archive of `volume` in a plan.
pub fn stand_in(state: &State, volume: &VolumeRef) -> SavedVolume {
    let labels = VolumeLabels {
        namespace: volume.namespace.to_string(),
        is_named: volume.is_named(),
        is_dynamic: volume.kind == VolumeKind::Dynamic,
        name: volume.name.clone(),
        node_name: volume.node_name.clone(),
        node_id: volume.node_id.to_string(),
        job: state.database_on(volume).map(|(key, _)| key.job.id.to_string()).unwrap_or_default(),
        dump: Database::Postgres.to_string(),
        ..VolumeLabels::default()
    };
    SavedVolume { id: String::new(), time: Timestamp::NEVER, state: BackupState::Complete, labels }
}

/// What the primary has last reported of a point's archive. A cluster that has just been recovered has no report.
pub fn reported<'s>(state: &'s State, point: &ArchivePoint) -> Option<&'s ArchiveStatus> {
    databases::rows_of(state, &point.namespace, &point.volume).filter_map(|row| row.archive.as_ref()).max_by_key(|status| status.until)
}

/// Whether the archive had stopped before the backup was made, and has not been known to work since. Its store may then be unreadable too.
fn has_stalled_before(status: &ArchiveStatus, backup: Timestamp) -> bool {
    !status.error.is_empty() && status.failing_since < backup && status.spans().last().is_none_or(|span| span.until < backup)
}

/// Chooses the source. `backup` is the volume's latest, or a [`stand_in`].
///
/// Only a task can read the store, and the servers' last report may be long out of date. So unless the archive is known to be behind, the
/// scratch task recovers it, and takes the backup if the archive turns out to end earlier.
///
/// # Errors
/// If a time cannot be in the archive.
pub fn choose(state: &State, goal: Goal, backup: &SavedVolume, occasion: &Occasion) -> Result<Source, PlanError> {
    let mut point = ArchivePoint::default();
    (point.namespace, point.volume) = (backup.labels.namespace.as_str().into(), backup.labels.name.clone());
    let (status, backup_time) = (reported(state, &point), (!backup.id.is_empty()).then_some(backup.time));
    match goal {
        Goal::Backup => return Ok(Source::Backup),
        Goal::Newest if status.zip(backup_time).is_some_and(|(status, time)| has_stalled_before(status, time)) => {
            return Ok(Source::Backup);
        }
        Goal::Newest => point.backup_time = backup_time,
        Goal::Time(time) => {
            check_time(status, &point.volume, time, occasion.now)?;
            point.time = time;
        }
    }
    point.history = Some(databases::history(state, &point.namespace, &point.volume, &occasion.cluster));
    Ok(Source::Archive(Box::new(point)))
}

fn check_time(status: Option<&ArchiveStatus>, volume: &str, time: Timestamp, now: Timestamp) -> Result<(), PlanError> {
    if time > now {
        return Err(PlanError::Invalid(format!("{time} is in the future")));
    }
    match status.map(|status| status.from).filter(|from| time < *from) {
        Some(from) => Err(PlanError::Invalid(format!(
            "the archive of volume {volume:?} begins at {from}, after {time}; a time before an upgrade is in the archive of the earlier volume"
        ))),
        None => Ok(()),
    }
}

impl Source {
    /// The backup by which the operation is planned. The scratch task of an archive is that of a dump.
    pub fn planned_as(&self, backup: &SavedVolume) -> SavedVolume {
        if *self == Self::Backup || (!backup.id.is_empty() && is_postgres_dump(backup) && self.backup_time().is_some()) {
            return backup.clone();
        }
        let labels = VolumeLabels { dump: Database::Postgres.to_string(), set: None, bytes: 0, ..backup.labels.clone() };
        SavedVolume { id: String::new(), time: Timestamp::NEVER, state: BackupState::Complete, labels }
    }

    fn backup_time(&self) -> Option<Timestamp> {
        if let Self::Archive(point) = self { point.backup_time } else { None }
    }

    /// Makes an operation read this source. It has been planned with the backup of [`Self::planned_as`], and has its scratch task.
    ///
    /// # Errors
    /// If the node has no store.
    pub fn apply(self, state: &State, operation: &mut DataOperation) -> Result<(), PlanError> {
        let Self::Archive(mut point) = self else { return Ok(()) };
        let target = worked_on(operation);
        let node_has = |attribute| state.node(&target.node_id).is_some_and(|node| node.attributes.contains_key(attribute));
        if !node_has(ARCHIVE_ATTRIBUTE) {
            return Err(PlanError::Invalid(format!("node {} has no backup.archive block in its configuration", target.node_name)));
        }
        if state.cluster_version() < RECOVERY_SINCE || !node_has(ARCHIVE_HISTORY_ATTRIBUTE) {
            (point.history, point.backup_time, operation.snapshot_id) = (None, None, String::new());
        }
        let missing = || PlanError::Invalid(format!("volume {:?} has no PostgreSQL database, and so no archive", point.volume));
        let scratch = operation.scratch.as_mut().ok_or_else(missing)?;
        scratch.load = presets::await_recovery(if operation.snapshot_id.is_empty() { &[] } else { &scratch.load });
        scratch.setup.archive = Some(ArchivePoint::clone(&point));
        for group in &mut scratch.job.task_groups {
            // It must reach the store. Its server listens only on its loopback.
            group.networks.iter_mut().for_each(|network| "bridge".clone_into(&mut network.mode));
        }
        // What the data has of the app's migrations is not known.
        (operation.archive, operation.migrations) = (Some(*point), None);
        Ok(())
    }
}

/// Whether the backup is a dump of the only kind of database that has archives.
pub fn is_postgres_dump(backup: &SavedVolume) -> bool {
    backup.labels.dump == Database::Postgres.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;
    use floe_model::managed_database::TimeSpan;

    #[test]
    fn an_archive_is_passed_over_unread_only_if_it_has_failed_since_before_the_backup() {
        let status = |until, failing_since: i64| {
            let mut status = ArchiveStatus::default();
            (status.from, status.until, status.failing_since) = (Timestamp(1), Timestamp(until), Timestamp(failing_since));
            status.error = if failing_since > 0 { "full" } else { "" }.to_owned();
            status
        };
        assert!(has_stalled_before(&status(10, 11), Timestamp(20)));
        // Its last check is older than the backup, but its log may be newer.
        assert!(!has_stalled_before(&status(10, 0), Timestamp(20)));
        assert!(!has_stalled_before(&status(10, 21), Timestamp(20)));
        // Only its base backups fail.
        assert!(!has_stalled_before(&status(30, 11), Timestamp(20)));
        let mut broken = status(30, 11);
        broken.holes.push(TimeSpan { from: Timestamp(5), until: Timestamp::NEVER });
        assert!(has_stalled_before(&broken, Timestamp(20)));
    }
}
