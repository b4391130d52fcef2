//! Undoes a restore in place, by a restore of what it has replaced.

use super::{select, start::job_of};
use crate::http::{Ctx, reply::Failure};
use floe_api::types::VolumeRestoreRequest;
use floe_control::apps::migrations;
use floe_model::{
    Namespace,
    acl::Capability,
    volume_operation::{DataOperation, OperationKind, ReplacedData},
};
use floe_state::State;

/// What the node is to keep.
pub(super) fn replaced_by(state: &State, restore: &DataOperation) -> Option<ReplacedData> {
    (restore.is_in_place() && !restore.volume.is_csi() && state.knows_dumps(&restore.volume)).then(|| {
        let mut replaced = ReplacedData::default();
        replaced.migrations = migrations::of_backup(state, &restore.volume);
        replaced
    })
}

/// One operation for each volume of the last restore.
pub(super) fn plan(ctx: &Ctx, state: &State, namespace: &Namespace, request: &VolumeRestoreRequest) -> Result<Vec<DataOperation>, Failure> {
    let VolumeRestoreRequest { volume, dry_run, .. } = request.clone();
    if *request != (VolumeRestoreRequest { volume, dry_run, undo: true, in_place: true, ..VolumeRestoreRequest::default() }) {
        return Err(Failure::bad("an undo is in place, and takes one volume: the others of its restore follow"));
    }
    ctx.check_capability(namespace, Capability::HostVolumeDelete)?;
    let named = select::volume(state, namespace, &request.volume, false)?;
    let last = named.status.as_ref().and_then(|status| status.replaced.as_ref());
    let last = last.ok_or_else(|| Failure::bad(format!("no restore has kept the earlier data of {}", named.volume)))?;
    let mut operations = Vec::new();
    for status in state.volume_statuses().filter(|status| status.volume.namespace == *namespace) {
        let Some(replaced) = status.replaced.as_ref().filter(|own| own.time == last.time) else { continue };
        select::check_mount(ctx, &status.volume, false)?;
        let operation = DataOperation {
            kind: OperationKind::Restore,
            volume: status.volume.clone(),
            target: Some(status.volume.clone()),
            job_id: job_of(&named),
            undoes: replaced.operation_id.clone(),
            migrations: Some(replaced.migrations.clone()),
            ..DataOperation::default()
        };
        operations.push(DataOperation { replaced: replaced_by(state, &operation), ..operation });
    }
    Ok(operations)
}
