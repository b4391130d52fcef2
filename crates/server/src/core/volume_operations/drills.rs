//! Plans the operations of a drill.

use super::steps::capable_node;
use floe_control::volumes::{
    presets::Rigor,
    restore::source::{self, Goal, Occasion},
    scratch_job::{self, Purpose},
    sets::Sets,
};
use floe_model::volume_operation::{DataOperation, OperationKind, VolumeRef};
use floe_restic::{IMPORTED_DUMP, SavedVolume};
use floe_state::{State, known_volumes::VolumePolicy};

/// A drill that has no backup yet.
pub(crate) fn drill_of(volume: &VolumeRef, block: &VolumePolicy) -> DataOperation {
    DataOperation { kind: OperationKind::Drill, volume: volume.clone(), job_id: block.job.id.clone(), ..DataOperation::default() }
}

/// One operation for each volume in the set of `chosen`, which is a backup of `volume`. The first has the scratch task.
pub(crate) fn plan(
    state: &State,
    volume: &VolumeRef,
    block: &VolumePolicy,
    chosen: &SavedVolume,
    backups: &[SavedVolume],
) -> Result<Vec<DataOperation>, String> {
    let node = capable_node(state, volume, true)?;
    if !state.knows_dumps(volume) {
        return Err(format!("drills need the servers and node {} to be upgraded", node.name));
    }
    let rest = Sets::new(backups).rest(chosen).ok_or("the backup's set is incomplete")?;
    let others = state.saved_with(volume);
    let is_of = |backup: &SavedVolume, other: &VolumeRef| backup.labels.has_name_of(other);
    let mut members = vec![(volume, chosen)];
    members.extend(others.iter().filter_map(|other| Some((other, *rest.iter().find(|backup| is_of(backup, other))?))));
    let dumped = block.job.group(&block.group).and_then(|group| block.policy.dumped(group, &block.alloc_name));
    members.sort_by_key(|(volume, backup)| (backup.labels.dump.is_empty(), !dumped.as_ref().is_some_and(|data| volume.is_named_by(data))));
    let dump = members.first().map_or("", |(_, backup)| &backup.labels.dump);
    let is_imported = chosen.labels.consistency == IMPORTED_DUMP;
    let volumes = members.iter().map(|(volume, _)| (*volume, volume.name.as_str())).collect();
    let mut scratch =
        Some(scratch_job::plan(&block.job, &Purpose { volumes, dump, is_drill: true, rigor: Rigor::Strict, is_imported, node })?);
    let operation = |(volume, backup): (_, &SavedVolume)| DataOperation {
        snapshot_id: backup.id.clone(),
        scratch: scratch.take(),
        ..drill_of(volume, block)
    };
    Ok(members.into_iter().map(operation).collect())
}

/// A drill that recovers the volume's archive to its end. If it cannot start, it has the error, and records that.
pub(crate) fn of_archive(state: &State, volume: &VolumeRef, block: &VolumePolicy, occasion: &Occasion) -> DataOperation {
    let backup = source::stand_in(state, volume);
    let planned = plan(state, volume, block, &backup, &[]).and_then(|mut operations| {
        let mut operation = operations.pop().ok_or("the drill has no volume")?;
        let source = source::choose(state, Goal::Newest, &backup, occasion);
        source.and_then(|source| source.apply(state, &mut operation)).map_err(|error| error.to_string())?;
        Ok(operation)
    });
    planned.unwrap_or_else(|error| DataOperation { error, archive: Some(Default::default()), ..drill_of(volume, block) })
}
