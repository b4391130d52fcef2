//! Backups that the state promises and the repository does not get: recorded ones that are not listed, and blocks that do not apply.

use super::volumes::{backup_command, finding};
use crate::{Finding, Kind, Observations, finding::Object, text::time};
use floe_model::{
    JobId,
    ids::short,
    problem::{ObjectType, Severity},
};
use floe_state::State;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(state: &State, observed: &Observations) -> Vec<Finding> {
    [missing(state, observed), conflicts(state)].concat()
}

fn missing(state: &State, observed: &Observations) -> Vec<Finding> {
    let Some(compared) = &observed.repository else {
        let open = state.problems().filter(|problem| problem.is_open() && problem.kind == Kind::BackupMissing.name());
        return open.map(|problem| Finding::repeat(problem)).collect();
    };
    let records = state.volume_statuses().filter_map(|status| Some((&status.volume, status.last_backup.as_ref()?)));
    let missing = records.filter(|(_, record)| compared.missing.contains(&record.snapshot_id)).map(|(volume, record)| {
        finding(volume, &JobId::default(), Kind::BackupMissing, Severity::Critical, &format!("The last backup of {volume} is missing"))
            .cause(format!("The servers' repository does not list backup {} of {}.", short(&record.snapshot_id), time(record.start_time)))
            .cause("It was saved in another repository, or has been deleted or damaged.")
            .next("Check that the node's backup.repository is the servers', and back up again.", backup_command(volume))
    });
    let unreadable = compared.unreadable.iter().map(|cause| {
        Finding::new(
            Object::named(ObjectType::Cluster, "repository"),
            Kind::BackupMissing,
            Severity::Critical,
            "Some backups cannot be read",
        )
        .cause(cause)
        .next("Put their files in the store's directory snapshots back, or delete them, and check again.", "floe volume repository check")
    });
    missing.chain(unreadable).collect()
}

/// One finding for each namespace that does not get the backups of a volume that it has scheduled.
fn conflicts(state: &State) -> Vec<Finding> {
    let applied: BTreeMap<_, _> = state.volume_policies().into_iter().map(|(volume, policy)| (volume.key(), policy)).collect();
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    for (volume, block) in state.backup_blocks().into_iter().filter(|(_, block)| block.is_scheduled()) {
        let job = &block.job;
        let Some(first) = applied.get(&volume.key()).filter(|first| !first.satisfies(&job.namespace, &block.policy)) else { continue };
        if !seen.insert((volume.key(), job.namespace.clone())) {
            continue;
        }
        let cause = if first.job.namespace == job.namespace {
            format!("The schedule, consistency and commands of group {:?} of job {:?} apply instead.", first.group, first.job.id)
        } else {
            "A job of another namespace backs the volume up, and only that namespace can restore those backups.".to_owned()
        };
        let summary = format!("The backup block of job {:?} does not apply to {volume}", job.id);
        let conflict = finding(&volume, &job.id, Kind::BackupConflict, Severity::Warning, &summary).cause(cause);
        found.push(conflict.next("Leave the volume to one backup block.", format!("floe volume status -namespace {}", job.namespace)));
    }
    found
}
