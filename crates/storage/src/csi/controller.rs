//! Server-initiated calls to a controller plugin on this node.

use super::{
    Csi,
    grpc::{CALL_TIMEOUT, call, ignore_not_found},
    proto,
};
use floe_api::rpc::{CsiCall, CsiError, CsiOperation, CsiReply};
use floe_model::{
    csi::{CsiAccessMode, CsiCapability, CsiSnapshot, CsiVolume, Topology},
    host_volume::AttachmentMode,
    volume::CsiMountOptions,
};
use std::path::Path;

impl Csi {
    /// Executes a server's call.
    pub async fn serve(&self, CsiCall { volume, operation }: CsiCall) -> Result<CsiReply, CsiError> {
        if operation == CsiOperation::ExpandOnNode {
            return self.expand_mounted(&volume).await.map(|()| CsiReply::default());
        }
        let plugin = self.healthy_plugin(&volume.plugin_id, |info| info.controller.is_some())?;
        let (socket, supports) = (plugin.socket.as_path(), plugin.info.controller.unwrap_or_default());
        let missing = match &operation {
            CsiOperation::Create | CsiOperation::Delete if !supports.creates => {
                Some("create or delete volumes: use register and deregister")
            }
            CsiOperation::Create if !volume.clone_id.is_empty() && !supports.clones => Some("clone volumes"),
            CsiOperation::Expand if !supports.expands => Some("expand volumes"),
            CsiOperation::CreateSnapshot { .. } | CsiOperation::DeleteSnapshot { .. } if !supports.snapshots => Some("take snapshots"),
            CsiOperation::ListSnapshots { .. } if !supports.lists_snapshots => Some("list snapshots"),
            _ => None,
        };
        if let Some(what) = missing {
            return Err(CsiError::refused(format!("plugin {:?} cannot {what}", volume.plugin_id)));
        }
        // Take the volume's lock, because a call from a former leader may still be running.
        let _guard = self.lock("controller", &volume.key()).await;
        let (volume_id, secrets) = (volume.external_id.clone(), volume.secrets.clone());
        let mut reply = CsiReply::default();
        match operation {
            CsiOperation::Create => reply = create(socket, &volume).await?,
            CsiOperation::Validate => validate(socket, &volume).await?,
            CsiOperation::Delete => {
                ignore_not_found(
                    call(socket, "Controller/DeleteVolume", &proto::Reference { id: volume_id, secrets }, CALL_TIMEOUT).await,
                )?;
            }
            CsiOperation::Attach(to) => {
                let readonly = supports.attaches_read_only && to.capability.access_mode.is_read_only();
                let (node_id, capability) = (to.external_node_id, Some(capability(to.capability, to.mount_options.as_ref())));
                let request = proto::ControllerPublish { volume_id, node_id, capability, readonly, secrets, context: volume.context };
                let response: proto::ControllerPublishResponse =
                    call(socket, "Controller/ControllerPublishVolume", &request, CALL_TIMEOUT).await?;
                reply.context = response.publish_context;
            }
            CsiOperation::Detach(from) => {
                let request = proto::ControllerUnpublish { volume_id, node_id: from.external_node_id, secrets };
                ignore_not_found(call(socket, "Controller/ControllerUnpublishVolume", &request, CALL_TIMEOUT).await)?;
            }
            CsiOperation::Expand => {
                let request = proto::ControllerExpand {
                    volume_id,
                    capacity: capacity(&volume),
                    secrets,
                    capability: capabilities(&volume).into_iter().next(),
                };
                let response: proto::ControllerExpandResponse =
                    call(socket, "Controller/ControllerExpandVolume", &request, CALL_TIMEOUT).await?;
                (reply.capacity_bytes, reply.expand_on_node) = (response.capacity_bytes, response.node_expansion_required);
            }
            CsiOperation::CreateSnapshot { name, parameters } => {
                let request = proto::CreateSnapshot { volume_id, name, secrets, parameters };
                reply.snapshots.push(snapshot(call(socket, "Controller/CreateSnapshot", &request, CALL_TIMEOUT).await?, &volume));
            }
            CsiOperation::DeleteSnapshot { id } => {
                ignore_not_found(call(socket, "Controller/DeleteSnapshot", &proto::Reference { id, secrets }, CALL_TIMEOUT).await)?;
            }
            CsiOperation::ListSnapshots { per_page, next_token } => {
                let request = proto::ListSnapshots { max_entries: per_page, starting_token: next_token };
                let response: proto::ListSnapshotsResponse = call(socket, "Controller/ListSnapshots", &request, CALL_TIMEOUT).await?;
                reply.snapshots = response.entries.into_iter().map(|entry| snapshot(entry, &volume)).collect();
                reply.next_token = response.next_token;
            }
            CsiOperation::ExpandOnNode => {}
        }
        Ok(reply)
    }
}

async fn create(socket: &Path, volume: &CsiVolume) -> Result<CsiReply, CsiError> {
    let source = |id: &String| (!id.is_empty()).then(|| proto::Reference { id: id.clone(), ..proto::Reference::default() });
    let source = proto::ContentSource { snapshot: source(&volume.snapshot_id), volume: source(&volume.clone_id) };
    let topologies = |all: &[Topology]| all.iter().map(|topology| proto::Topology { segments: topology.segments.clone() }).collect();
    let requested = volume.requested_topologies.as_ref();
    let request = proto::CreateVolume {
        name: volume.name.clone(),
        capacity: capacity(volume),
        capabilities: capabilities(volume),
        parameters: volume.parameters.clone(),
        secrets: volume.secrets.clone(),
        source: non_empty(source),
        topology: requested.and_then(|t| {
            non_empty(proto::TopologyRequirement { requisite: topologies(&t.required), preferred: topologies(&t.preferred) })
        }),
    };
    let response: proto::CreateVolumeResponse = call(socket, "Controller/CreateVolume", &request, CALL_TIMEOUT).await?;
    let created = response.volume.filter(|created| !created.volume_id.is_empty());
    let created = created.ok_or_else(|| CsiError { message: "CreateVolume returned no volume ID".to_owned(), in_doubt: true })?;
    Ok(CsiReply {
        external_id: created.volume_id,
        capacity_bytes: created.capacity_bytes,
        context: created.context,
        topologies: created.topologies.into_iter().map(|topology| Topology { segments: topology.segments }).collect(),
        ..CsiReply::default()
    })
}

async fn validate(socket: &Path, volume: &CsiVolume) -> Result<(), CsiError> {
    let request = proto::Validate {
        volume_id: volume.external_id.clone(),
        context: volume.context.clone(),
        capabilities: capabilities(volume),
        parameters: volume.parameters.clone(),
        secrets: volume.secrets.clone(),
    };
    match call(socket, "Controller/ValidateVolumeCapabilities", &request, CALL_TIMEOUT).await {
        // Only `confirmed` means success; the message is optional.
        Ok(proto::ValidateResponse { confirmed: None, message }) => {
            let message = if message.is_empty() { "check each access_mode and attachment_mode" } else { &message };
            Err(CsiError::refused(format!("the plugin does not support the capabilities: {message}")))
        }
        Err(status) if status.code != "Unimplemented" => Err(status.into()),
        _ => Ok(()),
    }
}

fn snapshot(entry: proto::SnapshotEntry, volume: &CsiVolume) -> CsiSnapshot {
    let snapshot = entry.snapshot.unwrap_or_default();
    CsiSnapshot {
        id: snapshot.snapshot_id,
        external_source_volume_id: snapshot.volume_id,
        size_bytes: snapshot.size_bytes,
        create_time: snapshot.creation_time.map_or(0, |time| time.seconds),
        is_ready: snapshot.ready_to_use,
        source_volume_id: volume.id.clone(),
        plugin_id: volume.plugin_id.clone(),
        ..CsiSnapshot::default()
    }
}

fn non_empty<T: Default + PartialEq>(message: T) -> Option<T> {
    (message != T::default()).then_some(message)
}

pub(super) fn capacity(volume: &CsiVolume) -> Option<proto::CapacityRange> {
    non_empty(proto::CapacityRange { required_bytes: volume.min_bytes, limit_bytes: volume.max_bytes })
}

fn capabilities(volume: &CsiVolume) -> Vec<proto::VolumeCapability> {
    volume.capabilities.iter().map(|modes| capability(*modes, volume.mount_options.as_ref())).collect()
}

pub(super) fn capability(modes: CsiCapability, options: Option<&CsiMountOptions>) -> proto::VolumeCapability {
    let CsiMountOptions { fs_type, mount_flags } = options.cloned().unwrap_or_default();
    let is_block = modes.attachment_mode == AttachmentMode::BlockDevice;
    let value = match modes.access_mode {
        CsiAccessMode::SingleNodeWriter => 1,
        CsiAccessMode::SingleNodeReader => 2,
        CsiAccessMode::MultiNodeReader => 3,
        CsiAccessMode::MultiNodeSingleWriter => 4,
        CsiAccessMode::MultiNodeMultiWriter => 5,
    };
    proto::VolumeCapability {
        block: is_block.then_some(proto::Empty {}),
        mount: (!is_block).then_some(proto::MountVolume { fs_type, mount_flags }),
        access_mode: Some(proto::EnumValue { value }),
    }
}
