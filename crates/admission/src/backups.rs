//! Admission checks for `backup` blocks.

use crate::request::{Cluster, MAX_WARNINGS};
use floe_control::cron::Schedule;
use floe_model::{
    Job, Timestamp,
    backup_policy::{BackupPolicy, DATABASES_SINCE, VOLUME_BACKUPS_SINCE},
    data_volume::DataVolume,
    volume_operation::{VolumeKind, VolumeRef},
};
use std::collections::BTreeSet;

/// The parsed schedules of backups and drills, by group name.
fn schedules(job: &Job) -> impl Iterator<Item = (&str, Result<Schedule, String>)> {
    job.task_groups.iter().flat_map(|group| {
        let configs = group.backup.iter().flat_map(|block| [block.periodic(), block.drills()]).flatten();
        configs.map(|config| (group.name.as_str(), Schedule::parse(&config)))
    })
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
    if cluster_version < DATABASES_SINCE && job.uses_database_features() {
        return Err(format!("dumps, drills and shared named volumes need cluster version {DATABASES_SINCE}: upgrade all servers first"));
    }
    match schedules(job).find(|(_, schedule)| schedule.as_ref().is_ok_and(|schedule| schedule.next_after(now).is_none())) {
        Some((group, _)) => Err(format!("group {group:?} -> backup: the schedule never fires again: check its year")),
        None => Ok(()),
    }
}

/// Warns of backups that the submitter may expect and will not get.
pub(crate) fn warnings(job: &Job, cluster: &Cluster<'_>) -> Vec<String> {
    let unsaved = job.task_groups.iter().filter(|group| group.backup.is_some() && !cluster.has_backup_repository).map(|group| {
        format!(
            "group {:?} -> backup: nothing is backed up, because the server has no backup repository: add a `backup` block to the \
             configuration of all agents",
            group.name
        )
    });
    let ended = cluster.stored(job).map(|stored| ended(job, stored)).unwrap_or_default();
    unsaved.chain(ended).chain(conflicts(job, cluster)).take(MAX_WARNINGS).collect()
}

/// The volumes that the job backs up on a schedule. The first allocation of a group stands for all.
fn scheduled(job: &Job) -> Vec<(DataVolume, &BackupPolicy)> {
    let blocks = job.task_groups.iter().filter_map(|group| Some((group, group.backup.as_ref().filter(|b| b.periodic().is_some())?)));
    blocks.flat_map(|(group, block)| block.covered(group, "[0]").into_iter().map(move |volume| (volume, block))).collect()
}

fn ended(job: &Job, stored: &Job) -> Vec<String> {
    let names = |job: &Job| scheduled(job).into_iter().map(|(volume, _)| (volume.name, volume.is_named)).collect::<BTreeSet<_>>();
    let describe = |(name, _): &(String, bool)| {
        format!(
            "this version ends the job's scheduled backups of volume {name:?}: to keep them, cover it with a `backup` block with a schedule"
        )
    };
    names(stored).difference(&names(job)).map(describe).collect()
}

fn conflicts(job: &Job, cluster: &Cluster<'_>) -> BTreeSet<String> {
    let (wanted, mut found) = (scheduled(job), BTreeSet::new());
    if wanted.is_empty() {
        return found;
    }
    let (own, others): (Vec<_>, Vec<_>) = cluster.state.backup_blocks().into_iter().partition(|(_, block)| block.job.key() == job.key());
    for (data, block) in wanted {
        let has_name = |volume: &VolumeRef| volume.name == data.name && volume.is_named() == data.is_named;
        let nodes: BTreeSet<_> = own.iter().filter(|(volume, _)| has_name(volume)).map(|(volume, _)| &volume.node_id).collect();
        for (volume, other) in others.iter().filter(|(volume, _)| has_name(volume) && (nodes.is_empty() || nodes.contains(&volume.node_id)))
        {
            let is_visible = other.job.namespace == job.namespace;
            if (is_visible || volume.kind == VolumeKind::Static) && other.is_scheduled() && !other.satisfies(&job.namespace, block) {
                let other = if is_visible { format!("job {:?}", other.job.id) } else { "a job of another namespace".to_owned() };
                found.insert(format!(
                    "{other} has a different `backup` block for volume {:?}; where both use it on one node, only the older job's block \
                     makes backups",
                    data.name
                ));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use floe_model::TaskGroup;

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
