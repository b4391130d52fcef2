//! Admission checks for `backup` blocks.

use floe_control::cron::Schedule;
use floe_model::{Job, Timestamp, backup_policy::VOLUME_BACKUPS_SINCE};

/// The parsed schedule of each group that has one, by group name.
fn schedules(job: &Job) -> impl Iterator<Item = (&str, Result<Schedule, String>)> {
    job.task_groups.iter().filter_map(|group| Some((group.name.as_str(), Schedule::parse(&group.backup.as_ref()?.periodic()?))))
}

/// The parse errors of the job's backup schedules. Needs no cluster state.
pub(crate) fn schedule_problems(job: &Job) -> impl Iterator<Item = String> {
    schedules(job).filter_map(|(group, schedule)| Some(format!("group {group:?} -> backup: schedule: {}", schedule.err()?)))
}

/// Refuses a block that an older server would drop, or that would never start a backup.
pub(crate) fn check(job: &Job, cluster_version: u32, now: Timestamp) -> Result<(), String> {
    if cluster_version < VOLUME_BACKUPS_SINCE && job.task_groups.iter().any(|group| group.backup.is_some()) {
        return Err(format!("backup blocks need cluster version {VOLUME_BACKUPS_SINCE}: upgrade all servers first"));
    }
    match schedules(job).find(|(_, schedule)| schedule.as_ref().is_ok_and(|schedule| schedule.next_after(now).is_none())) {
        Some((group, _)) => Err(format!("group {group:?} -> backup: the schedule never fires again: check its year")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::{TaskGroup, backup_policy::BackupPolicy};

    fn job(schedule: &str) -> Job {
        let backup = Some(BackupPolicy { schedule: schedule.to_owned(), ..BackupPolicy::default() });
        Job { task_groups: vec![TaskGroup { backup, ..TaskGroup::default() }], ..Job::default() }
    }

    #[test]
    fn a_block_needs_upgraded_servers_and_a_schedule_that_fires() {
        let now = Timestamp(1_700_000_000_000_000_000);
        assert!(check(&job("manual"), VOLUME_BACKUPS_SINCE - 1, now).unwrap_err().contains("upgrade all servers"));
        assert!(check(&job("0 0 1 1 * 2020"), VOLUME_BACKUPS_SINCE, now).unwrap_err().contains("never fires again"));
        check(&job("@daily"), VOLUME_BACKUPS_SINCE, now).unwrap();
        assert_eq!(["@daily", "manual", "nightly"].map(|schedule| schedule_problems(&job(schedule)).count()), [0, 0, 1]);
    }
}
