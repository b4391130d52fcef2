//! Dynamic host volumes. Nodes create, register and remove them, and the state is updated before and after each operation.
//!
//! A volume is recorded before its node is called, and is taken out of use before the node removes it. A crash in between therefore leaves
//! no untracked volume on a node, and repeating the request completes the operation.

use super::{Environment, Server, failure::Failure};
use floe_api::rpc::{AskVolume, VolumeAnswer};
use floe_model::{
    HostVolume, NodeStatus, VolumeId,
    host_volume::{HostVolumeState, VolumeOperation},
    volume_operation::VolumeRef,
};
use floe_state::{Command, Outcome, State, host_volumes::HostVolumeChange};
use std::{sync::Arc, time::Duration};

/// The object name in "not found" errors, which clients match on.
pub(crate) const OBJECT: &str = "volume";
/// How long a response waits for the node to advertise a new volume.
const READY_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn change(server: &Server, change: HostVolumeChange) -> Result<(u64, Outcome), Failure> {
    Ok(server.propose(Command::HostVolume(Box::new(change))).await?)
}

/// Creates or updates a volume on the node that `spec` names.
pub(crate) async fn make(server: &Server, env: &dyn Environment, spec: HostVolume) -> Result<(u64, HostVolume), Failure> {
    let is_new = spec.id.is_empty();
    let (_, outcome) = change(server, HostVolumeChange::Begin(Box::new(spec))).await?;
    let Outcome::HostVolume(id) = outcome else {
        return Err(Failure::internal(format!("unexpected outcome of creating a volume: {outcome:?}")));
    };
    let view = server.view();
    let (volume, node) = view.host_volume(&id).and_then(|v| Some((v, view.node(&v.node_id)?))).ok_or_else(|| Failure::not_found(OBJECT))?;
    let created = match env.call_node(node, AskVolume::Make((**volume).clone())).await {
        Ok(VolumeAnswer::Done(created)) => created,
        Ok(VolumeAnswer::Refused(reason)) => {
            if is_new {
                change(server, HostVolumeChange::Delete { id }).await?;
            }
            return Err(Failure::internal(format!("node {} failed to create the volume: {reason}", node.name)));
        }
        Ok(VolumeAnswer::Csi(_) | VolumeAnswer::Step(_) | VolumeAnswer::ImageFiles(_)) => {
            return Err(Failure::internal(format!("node {} returned an invalid response", node.name)));
        }
        Err(failure) => {
            let advice = "the volume may or may not have been created; it is pending: delete it, or create it again with its ID";
            return Err(Failure::internal(format!("{failure}: {advice} {id}")));
        }
    };
    let finished = HostVolumeChange::Finish { id: id.clone(), host_path: created.host_path, capacity_bytes: created.capacity_bytes };
    let (index, _) = change(server, finished).await?;
    let volume = wait_until_ready(server, &id).await.ok_or_else(|| Failure::not_found(OBJECT))?;
    Ok((index, volume))
}

/// Waits until the node advertises the volume, and returns it. On timeout, returns it in its current state.
async fn wait_until_ready(server: &Server, id: &VolumeId) -> Option<HostVolume> {
    let mut changes = server.consensus().watch();
    let ready = async {
        loop {
            changes.borrow_and_update();
            let view = server.view();
            if view.host_volume(id).is_none_or(|v| view.effective_volume_state(v) == HostVolumeState::Ready)
                || changes.changed().await.is_err()
            {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(READY_TIMEOUT, ready).await;
    let view = server.view();
    view.host_volume(id).map(|row| HostVolume { state: view.effective_volume_state(row), ..(**row).clone() })
}

/// Deletes a volume from its node and from the state.
pub(crate) async fn remove(server: &Server, env: &dyn Environment, id: &VolumeId, force: bool) -> Result<u64, Failure> {
    let view = server.consensus().linearizable().await.map_err(Failure::internal)?;
    let volume = view.host_volume(id).ok_or_else(|| Failure::not_found(OBJECT))?;
    let node = view.node(&volume.node_id).filter(|node| node.status == NodeStatus::Ready);
    if node.is_none() && !force {
        let advice =
            "is unavailable, and only it can remove the volume: wait for it, or use force to deregister the volume and leave its data";
        return Err(Failure::bad(format!("node {} {advice}", volume.node_id)));
    }
    change(server, HostVolumeChange::Close { id: id.clone() }).await?;
    if let Some(node) = node {
        let reason = match env.call_node(node, AskVolume::Remove((**volume).clone())).await {
            Ok(VolumeAnswer::Done(_)) => None,
            Ok(VolumeAnswer::Csi(_) | VolumeAnswer::Step(_) | VolumeAnswer::ImageFiles(_)) => Some("invalid response".to_owned()),
            Ok(VolumeAnswer::Refused(reason)) => Some(reason),
            Err(failure) => Some(failure),
        };
        if let Some(reason) = reason.filter(|_| !force) {
            let advice = "it is unavailable for scheduling: delete it again, or create it again with its ID to keep using it";
            return Err(Failure::internal(format!("node {} failed to remove the volume: {reason}; {advice}", node.name)));
        }
    }
    Ok(change(server, HostVolumeChange::Delete { id: id.clone() }).await?.0)
}

/// The dynamic volume that has the node, namespace and name of `volume`.
pub(crate) fn dynamic_row<'s>(state: &'s State, volume: &VolumeRef) -> Option<&'s Arc<HostVolume>> {
    state.host_volumes().find(|row| (&row.node_id, &row.namespace, &row.name) == (&volume.node_id, &volume.namespace, &volume.name))
}

/// The specification of a new dynamic `target`: that of `source` if it is a dynamic volume, or else a plain directory.
pub(crate) fn specification(state: &State, source: &VolumeRef, target: &VolumeRef) -> HostVolume {
    let template = dynamic_row(state, source).map(|row| (**row).clone()).unwrap_or_default();
    let mut spec = HostVolume {
        namespace: target.namespace.clone(),
        name: target.name.clone(),
        node_id: target.node_id.clone(),
        plugin_id: template.plugin_id,
        constraints: template.constraints,
        min_bytes: template.min_bytes,
        max_bytes: template.max_bytes,
        capabilities: template.capabilities,
        parameters: template.parameters,
        ..HostVolume::default()
    };
    spec.canonicalize(VolumeOperation::Create);
    spec
}
