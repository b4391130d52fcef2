//! Admission checks for `backup` blocks.

use crate::request::{Cluster, MAX_WARNINGS};
use floe_control::cron::Schedule;
use floe_model::{
    DATA_SAFETY_SINCE, Job, Task, TaskGroup, Timestamp,
    app::mount_targets,
    backup_policy::BackupPolicy,
    data_volume::DataVolume,
    single_writer::has_server_image,
    stage::STAGE_KEY,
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

/// Refuses a block that would never start a backup.
pub(crate) fn check(job: &Job, now: Timestamp) -> Result<(), String> {
    match schedules(job).find(|(_, schedule)| schedule.as_ref().is_ok_and(|schedule| schedule.next_after(now).is_none())) {
        Some((group, _)) => Err(format!("group {group:?} -> backup: the schedule never fires again: check its year")),
        None => Ok(()),
    }
}

/// Whether the group's block asks for anything that needs a repository. `schedule = "manual"` alone only opts out of the default policy.
pub(crate) fn wants_backups(group: &TaskGroup) -> bool {
    group.backup.as_ref().is_some_and(|block| block.periodic().is_some() || block.has_commands() || block.uses_scratch())
}

/// Warns of backups that the submitter may expect and will not get.
pub(crate) fn warnings(job: &Job, cluster: &Cluster<'_>) -> Vec<String> {
    let unsaved = job.task_groups.iter().filter(|group| wants_backups(group) && !cluster.has_backup_repository).map(|group| {
        format!(
            "group {:?} -> backup: nothing is backed up, because the server has no backup repository: add a `backup` block to the \
             configuration of all agents",
            group.name
        )
    });
    let ended = cluster.stored(job).map(|stored| ended(job, stored, cluster.state.cluster_version())).unwrap_or_default();
    unsaved.chain(ended).chain(unsaved_databases(job, cluster)).chain(conflicts(job, cluster)).take(MAX_WARNINGS).collect()
}

/// The volumes that the group mounts into the image of a well-known database. This is only for advice.
pub fn database_volumes(group: &TaskGroup) -> Vec<DataVolume> {
    let is_database = |task: &&Task| has_server_image(task);
    let mut volumes = DataVolume::with_csi(group, "");
    volumes.retain(|volume| {
        group.tasks.iter().filter(is_database).flat_map(|task| mount_targets(group, task, volume)).any(|at| !at.has_files)
    });
    volumes
}

/// Only the version that adds the database warns, and only in a cluster without a repository.
fn unsaved_databases(job: &Job, cluster: &Cluster<'_>) -> Vec<String> {
    if cluster.has_backup_repository
        || job.job_type.is_batch()
        || cluster.state.namespace(&job.namespace).is_some_and(|own| own.meta.contains_key(STAGE_KEY))
    {
        return Vec::new();
    }
    let known: Vec<_> = cluster.stored(job).iter().flat_map(|old| &old.task_groups).flat_map(database_volumes).collect();
    let unsaved = job.task_groups.iter().filter(|group| group.backup.is_none());
    let new = unsaved.filter_map(|group| database_volumes(group).into_iter().find(|volume| !known.contains(volume)));
    new.map(|volume| format!("the database in {volume} is not backed up, because the cluster has no backup repository")).collect()
}

/// The volumes that the job backs up on a schedule. The first allocation of a group stands for all.
fn scheduled(job: &Job) -> Vec<(DataVolume, &BackupPolicy)> {
    let blocks = job.task_groups.iter().filter_map(|group| Some((group, group.backup.as_ref().filter(|b| b.periodic().is_some())?)));
    blocks.flat_map(|(group, block)| block.covered(group, "[0]").into_iter().map(move |volume| (volume, block))).collect()
}

fn ended(job: &Job, stored: &Job, cluster_version: u32) -> Vec<String> {
    let names = |job: &Job| scheduled(job).into_iter().map(|(volume, _)| (volume.name, volume.is_named)).collect::<BTreeSet<_>>();
    let describe = |(name, _): &(String, bool)| {
        format!(
            "this version ends the job's scheduled backups of volume {name:?}: to keep them, cover it with a `backup` block with a schedule"
        )
    };
    // After a major upgrade, the same block dumps the volume's successor.
    let dumped = |group: &TaskGroup| group.backup.as_ref().filter(|block| block.periodic().is_some())?.dumped(group, "[0]");
    let mut kept = names(job);
    for group in job.task_groups.iter().filter(|group| dumped(group).is_some()) {
        let left = stored.group(&group.name).and_then(dumped).filter(|old| !DataVolume::of_group(group, "[0]").contains(old));
        kept.extend(left.map(|old| (old.name, old.is_named)));
    }
    let has_default =
        |group: &&TaskGroup| cluster_version >= DATA_SAFETY_SINCE && !group.backup.as_ref().is_some_and(BackupPolicy::replaces_default);
    let by_default = job.task_groups.iter().filter(has_default).flat_map(|group| DataVolume::with_csi(group, "[0]"));
    kept.extend(by_default.map(|volume| (volume.name, volume.is_named)));
    names(stored).difference(&kept).map(describe).collect()
}

fn conflicts(job: &Job, cluster: &Cluster<'_>) -> BTreeSet<String> {
    let (wanted, mut found) = (scheduled(job), BTreeSet::new());
    if wanted.is_empty() {
        return found;
    }
    let (own, others): (Vec<_>, Vec<_>) = cluster
        .state
        .backup_blocks()
        .into_iter()
        .filter(|(_, block)| !block.is_default)
        .partition(|(_, block)| block.job.key() == job.key());
    for (data, block) in wanted {
        let has_name = |volume: &VolumeRef| volume.is_named_by(&data);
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

    fn job(schedule: &str) -> Job {
        let backup = Some(BackupPolicy { schedule: schedule.to_owned(), ..BackupPolicy::default() });
        Job { task_groups: vec![TaskGroup { backup, ..TaskGroup::default() }], ..Job::default() }
    }

    #[test]
    fn a_block_needs_upgraded_servers_and_a_schedule_that_fires() {
        let now = Timestamp(1_700_000_000_000_000_000);
        assert!(check(&job("0 0 1 1 * 2020"), now).unwrap_err().contains("never fires again"));
        check(&job("@daily"), now).unwrap();
        assert_eq!(["@daily", "manual", "nightly"].map(|schedule| schedule_problems(&job(schedule)).count()), [0, 0, 1]);
    }
}
