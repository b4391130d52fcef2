//! What a request for a backup or restore of a CSI volume does differently: the volume has no node of its own, and is never created.

use super::start::job_of;
use crate::http::reply::Failure;
use axum::http::StatusCode;
use floe_api::types::{VolumeRestoreRequest, VolumeSelector};
use floe_model::{
    Namespace,
    backup_policy::CSI_BACKUPS_SINCE,
    volume_operation::{DataOperation, OperationKind, VolumeKey, VolumeRef},
};
use floe_restic::VolumeBackup;
use floe_state::{State, known_volumes::KnownVolume};

pub(super) fn find(state: &State, namespace: &Namespace, id: &str) -> Option<KnownVolume> {
    state.known_volume(&VolumeKey::of_csi((namespace.clone(), id.to_owned())))
}

/// The volume that a selector of the kind `csi` means.
pub(super) fn volume(state: &State, namespace: &Namespace, selector: &VolumeSelector) -> Result<KnownVolume, Failure> {
    if state.cluster_version() < CSI_BACKUPS_SINCE {
        return Err(crate::http::upgrade::not_final("a backup of a CSI volume"));
    }
    if !selector.node.is_empty() {
        return Err(Failure::bad("a CSI volume belongs to no node: leave the node out"));
    }
    let missing = || Failure::text(StatusCode::NOT_FOUND, format!("CSI volume {:?} not found", selector.name));
    find(state, namespace, &selector.name).ok_or_else(missing)
}

/// Refuses what applies only to a volume on a node.
pub(super) fn refuse(volume: &VolumeRef, reason: &str) -> Result<(), Failure> {
    if volume.is_csi() { Err(Failure::bad(format!("{volume} {reason}"))) } else { Ok(()) }
}

/// The restore of a CSI volume's backup, with its target. `None` if the request names a target that is no CSI volume, and so asks for a
/// copy on a node.
pub(super) fn plan_restore(
    state: &State,
    namespace: &Namespace,
    request: &VolumeRestoreRequest,
    backup: &VolumeBackup,
) -> Result<Option<(DataOperation, VolumeRef)>, Failure> {
    let name = if request.target_name.is_empty() { &backup.labels.name } else { &request.target_name };
    let known = match find(state, namespace, name) {
        Some(known) => known,
        None if *name != backup.labels.name => return Ok(None),
        None => {
            let advice = "create or register it first, or restore to a host volume with -to NAME";
            return Err(Failure::bad(format!("CSI volume {name:?} does not exist: {advice}")));
        }
    };
    let target = known.volume.clone();
    if !request.in_place {
        return Err(Failure::bad(format!("{target} is only restored in place, with `floe volume restore`")));
    }
    if !request.target_node.is_empty() {
        return Err(Failure::bad(format!("{target} is restored on whichever node has it: leave the target node out")));
    }
    let operation = DataOperation {
        kind: OperationKind::Restore,
        volume: target.clone(),
        target: Some(target.clone()),
        job_id: job_of(&known),
        snapshot_id: backup.id.clone(),
        ..DataOperation::default()
    };
    Ok(Some((operation, target)))
}
