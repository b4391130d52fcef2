//! When backups and the repository's maintenance are due.

use crate::cron::Schedule;
use floe_errors::Backoff;
use floe_model::{
    AllocClientStatus, Allocation, Nanos, Timestamp,
    volume_operation::{RepositoryStatus, VolumeBackupStatus, VolumeRef},
};
use floe_state::{State, known_volumes::VolumePolicy};

/// How long a volume's writer has been up at its first backup. That leaves a new app the time to create its files.
pub const FIRST_BACKUP_DELAY: Nanos = Nanos::from_mins(1);
/// The delay before the first retry of a backup. It doubles with each failure.
pub const FIRST_RETRY: Nanos = Nanos::from_mins(1);
/// The longest delay between retries of a backup, and the delay after failed maintenance.
pub const LAST_RETRY: Nanos = Nanos::from_hours(1);
/// The delay after a drill that failed or gave way.
const DRILL_RETRY: Nanos = Nanos::from_hours(6);
/// The time between removals of expired backups.
pub const PRUNE_INTERVAL: Nanos = Nanos::from_hours(24);
/// The time between checks of the repository.
pub const CHECK_INTERVAL: Nanos = Nanos::from_hours(7 * 24);
/// The part of the data that a scheduled check reads, in percent.
pub const CHECK_PERCENT: u8 = 10;
/// The start of the error of a check that found damage.
pub const DAMAGED: &str = "damage found: ";

/// The scheduled time for which a backup should start now. Missed times yield one backup. Times before `submitted` count only for a volume
/// that has had a scheduled backup.
pub fn due_backup(schedule: &Schedule, submitted: Timestamp, status: Option<&VolumeBackupStatus>, now: Timestamp) -> Option<Timestamp> {
    let latest = schedule.latest_until(now)?;
    let Some(status) = status.filter(|status| !status.last_scheduled.is_never()) else { return (latest >= submitted).then_some(latest) };
    if latest > status.last_scheduled {
        return Some(latest);
    }
    let delay = Nanos::from_std(Backoff::new(FIRST_RETRY.to_std(), LAST_RETRY.to_std()).after(status.failures.checked_sub(1)?));
    (now >= status.last_attempt.plus(delay)).then_some(status.last_scheduled)
}

/// Whether the default policy waits for the end of a cron's run. A volume that only a weekly cron writes has a writer only around its runs, so
/// its backup is due as soon as a run starts, and would lack what that run writes.
pub fn awaits_run(state: &State, policy: &VolumePolicy) -> bool {
    policy.is_default && !policy.job.parent_id.is_empty() && state.allocs_of_job(&policy.job.key()).any(|alloc| !alloc.is_terminal())
}

/// Whether a volume that has never been saved gets its first backup now, ahead of its schedule. Until then, the loss of its node would lose
/// all of its data. A stage waits for its schedule: its data is a copy, and a backup may stop its site just when its users first look.
pub fn is_first_backup_due(state: &State, volume: &VolumeRef, policy: &VolumePolicy, now: Timestamp) -> bool {
    let has_begun = |status: &VolumeBackupStatus| status.last_backup.is_some() || !status.last_scheduled.is_never();
    if state.volume_status(&volume.key()).is_some_and(|status| has_begun(status)) || state.stage_of(&policy.job.namespace).is_some() {
        return false;
    }
    let has_written = |alloc: &Allocation| {
        let completed = (alloc.client_status == AllocClientStatus::Complete).then_some(Timestamp(alloc.modify_time));
        let since = alloc.up_since().or(completed.filter(|_| policy.job.job_type.is_batch()));
        alloc.name == policy.alloc_name && since.is_some_and(|since| now.since(since) >= FIRST_BACKUP_DELAY)
    };
    // A backup may pause the tasks, whose health a release or a deployment is judging.
    let is_changing = || {
        state.latest_deployment(&policy.job.key()).is_some_and(|deployment| deployment.is_active())
            || state.releases().any(|release| release.is_running() && release.namespace == policy.job.namespace)
    };
    state.allocs_of_job(&policy.job.key()).any(|alloc| has_written(alloc)) && !is_changing()
}

/// The scheduled time for which a drill should start now. The first follows the first backup that the schedule has started at its time,
/// because a database may have no table yet at the one before.
pub fn due_drill(schedule: &Schedule, submitted: Timestamp, status: &VolumeBackupStatus, now: Timestamp) -> Option<Timestamp> {
    let latest = status.last_backup.as_ref().and(schedule.latest_until(now))?;
    let is_due = status.drill.as_ref().map_or(latest >= submitted || status.last_scheduled >= submitted, |drill| {
        latest > drill.last_attempt || (drill.last_success < drill.last_attempt && now >= drill.last_attempt.plus(DRILL_RETRY))
    });
    is_due.then_some(latest)
}

/// Whether the archive is drilled now, which it is after each drill of a dump that has passed.
pub fn is_archive_drill_due(status: &VolumeBackupStatus) -> bool {
    status.drill.as_ref().is_some_and(|drill| drill.error.is_empty() && drill.archive_attempt.unwrap_or_default() < drill.last_success)
}

/// Work on the repository that excludes backups and restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Maintenance {
    /// Forgets expired backups and deletes their data.
    Prune,
    /// Verifies the structure, and this percentage of the data.
    Check(u8),
}

/// The check to run next. After damage it reads everything, because another sample could miss the damage and clear the error.
pub fn next_check(status: &RepositoryStatus) -> Maintenance {
    Maintenance::Check(if status.check_error.starts_with(DAMAGED) { 100 } else { CHECK_PERCENT })
}

/// The maintenance that is due. Work that never ran is due [`LAST_RETRY`] after `started`.
pub fn due_maintenance(status: &RepositoryStatus, started: Timestamp, now: Timestamp) -> Option<Maintenance> {
    let is_due = |last: Timestamp, error: &str, interval: Nanos| match error {
        _ if last.is_never() => now >= started.plus(LAST_RETRY),
        "" => now >= last.plus(interval),
        _ => now >= last.plus(if error.starts_with(DAMAGED) { PRUNE_INTERVAL } else { LAST_RETRY }),
    };
    if is_due(status.check_time, &status.check_error, CHECK_INTERVAL) {
        return Some(next_check(status));
    }
    // Pruning a damaged repository could delete what a repair needs.
    (!status.check_error.starts_with(DAMAGED) && is_due(status.prune_time, &status.prune_error, PRUNE_INTERVAL))
        .then_some(Maintenance::Prune)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::job::PeriodicConfig;

    /// A time on a day in 2024, or later.
    fn at(hours: i64, minutes: i64) -> Timestamp {
        Timestamp(Nanos::from_hours(20_000 * 24 + hours).0 + Nanos::from_mins(minutes).0)
    }

    #[test]
    fn a_backup_starts_once_catches_up_once_and_is_retried() {
        let daily = Schedule::parse(&PeriodicConfig { spec: "@daily".to_owned(), ..PeriodicConfig::default() }).unwrap();
        let due = |status: Option<&VolumeBackupStatus>, now| due_backup(&daily, at(5, 0), status, now);
        assert_eq!([due(None, at(6, 0)), due(None, at(24, 0))], [None, Some(at(24, 0))]);
        let mut status = VolumeBackupStatus { last_scheduled: at(24, 0), last_attempt: at(24, 10), ..VolumeBackupStatus::default() };
        assert_eq!([due(Some(&status), at(47, 59)), due(Some(&status), at(100, 0))], [None, Some(at(96, 0))]);
        for (failures, minutes) in [(1, 1), (3, 4), (50, 60)] {
            status.failures = failures;
            assert_eq!([due(Some(&status), at(24, 9 + minutes)), due(Some(&status), at(24, 10 + minutes))], [None, Some(at(24, 0))]);
        }
    }

    #[test]
    fn damage_stops_pruning_until_a_full_check_passes() {
        let due = |status: &RepositoryStatus, hours| due_maintenance(status, at(0, 0), at(hours, 0));
        let mut status = RepositoryStatus::default();
        assert_eq!([due(&status, 0), due(&status, 1)], [None, Some(Maintenance::Check(CHECK_PERCENT))]);
        (status.check_time, status.prune_time) = (at(10, 0), at(1, 0));
        assert_eq!([due(&status, 24), due(&status, 25)], [None, Some(Maintenance::Prune)]);
        status.check_error = format!("{DAMAGED}a pack is missing");
        assert_eq!([due(&status, 25), due(&status, 34)], [None, Some(Maintenance::Check(100))]);
        status.check_error = "unreachable".to_owned();
        assert_eq!(due(&status, 11), Some(Maintenance::Check(CHECK_PERCENT)));
    }
}
