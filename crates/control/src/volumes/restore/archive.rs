//! Turns the restore or drill of a dump into that of a point in an archive.

use crate::volumes::{facts::worked_on, presets, select::PlanError};
use floe_model::{
    Timestamp,
    backup_policy::Database,
    failover::ARCHIVE_ATTRIBUTE,
    managed_database::ArchivePoint,
    volume_backup::{BackupState, SavedVolume, VolumeLabels},
    volume_operation::{DataOperation, VolumeKind, VolumeRef},
};
use floe_state::State;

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

/// Makes `operation` recover the archive of the volume that `backup` is of. An unset `time` means the archive's end.
///
/// # Errors
/// If the time cannot be in the archive, or the node has no store.
pub fn redirect(
    state: &State,
    operation: &mut DataOperation,
    backup: &SavedVolume,
    time: Timestamp,
    now: Timestamp,
) -> Result<(), PlanError> {
    let mut point = ArchivePoint::default();
    (point.namespace, point.volume, point.time) = (backup.labels.namespace.as_str().into(), backup.labels.name.clone(), time);
    check_time(state, &point, now)?;
    let target = worked_on(operation);
    if !state.node(&target.node_id).is_some_and(|node| node.attributes.contains_key(ARCHIVE_ATTRIBUTE)) {
        return Err(PlanError::Invalid(format!("node {} has no backup.archive block in its configuration", target.node_name)));
    }
    let scratch = operation.scratch.as_mut().filter(|_| backup.labels.dump == Database::Postgres.as_str());
    let scratch =
        scratch.ok_or_else(|| PlanError::Invalid(format!("volume {:?} has no PostgreSQL database, and so no archive", point.volume)))?;
    scratch.load = presets::await_recovery();
    scratch.setup.archive = Some(point.clone());
    for group in &mut scratch.job.task_groups {
        // It must reach the store. Its server listens only on its loopback.
        group.networks.iter_mut().for_each(|network| "bridge".clone_into(&mut network.mode));
    }
    // What the data has of the app's migrations is not known.
    (operation.archive, operation.snapshot_id, operation.migrations) = (Some(point), String::new(), None);
    Ok(())
}

fn check_time(state: &State, point: &ArchivePoint, now: Timestamp) -> Result<(), PlanError> {
    if point.time > now {
        return Err(PlanError::Invalid(format!("{} is in the future", point.time)));
    }
    let rows = state.databases().filter(|row| row.key.job.namespace == point.namespace && row.key.volume == point.volume);
    let from = rows.filter_map(|row| row.archive.as_ref()).map(|archive| archive.from).filter(|from| !from.is_never()).min();
    match from.filter(|from| !point.time.is_never() && point.time < *from) {
        Some(from) => Err(PlanError::Invalid(format!("the archive of volume {:?} begins at {from}, after {}", point.volume, point.time))),
        None => Ok(()),
    }
}
