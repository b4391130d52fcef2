//! Plans the operations of a backup.

use floe_model::{
    backup_policy::Consistency,
    volume_operation::{DataOperation, OperationKind, VolumeRef},
};
use floe_state::{State, known_volumes::VolumePolicy};

/// `first`, and the same backup of each volume that is saved with its volume.
pub fn with_rest_of_set(state: &State, mut first: DataOperation) -> Vec<DataOperation> {
    let rest: Vec<_> = state.saved_with(&first.volume).into_iter().map(|volume| DataOperation { volume, ..first.clone() }).collect();
    if !rest.is_empty() && first.consistency == Consistency::Snapshot && first.policy.as_ref().is_none_or(|policy| policy.before.is_empty())
    {
        "each volume has its own snapshot, so they are not of one instant: use consistency \"stop\" if they must match"
            .clone_into(&mut first.warning);
    }
    std::iter::once(first)
        .chain(rest)
        .map(|backup| DataOperation { dump: dump_kind(state, &backup).unwrap_or_default(), ..backup })
        .collect()
}

/// The files of a job that has stopped are consistent, and are saved as they are.
pub fn dump_kind(state: &State, backup: &DataOperation) -> Option<String> {
    let kind = backup.policy.as_ref()?.dump_kind().filter(|_| backup.consistency == Consistency::Live)?;
    let key = backup.volume.key();
    let VolumePolicy { job, group, alloc_name, policy, .. } = state.known_volume(&key)?.policy?;
    let is_at_rest = job.stop && state.running_users(&key).next().is_none();
    (backup.volume.is_named_by(&policy.dumped(job.group(&group)?, &alloc_name)?) && !is_at_rest).then(|| kind.to_owned())
}

/// A backup of `volume` that follows `policy`.
pub fn backup_of(volume: &VolumeRef, policy: Option<&VolumePolicy>) -> DataOperation {
    let mut operation = DataOperation { kind: OperationKind::Backup, volume: volume.clone(), ..DataOperation::default() };
    if let Some(VolumePolicy { job, group, policy, .. }) = policy {
        (operation.job_id, operation.task_group) = (job.id.clone(), group.clone());
        (operation.consistency, operation.policy) = (policy.consistency, Some(policy.clone()));
    }
    operation
}
