//! Dynamic host volumes.

use super::AllocationListStub;
use floe_model::{HostVolume, Namespace, NodeId, VolumeId, host_volume::HostVolumeState, wire};
use serde::{Deserialize, Serialize};

wire! {
    /// Creates or registers a volume.
    pub struct HostVolumeRequest {
        "Volume" volume: Option<HostVolume>,
        "PolicyOverride" policy_override: bool,
        // Nomad's Go client adds these three fields to every request.
        #[serde(skip_serializing_if = "String::is_empty")]
        "Region" region: String,
        #[serde(skip_serializing_if = "Namespace::is_empty")]
        "Namespace" namespace: Namespace,
        #[serde(skip_serializing_if = "String::is_empty")]
        "SecretID" secret_id: String,
    }

    /// The created or registered volume.
    pub struct HostVolumeResponse {
        "Volume" volume: HostVolume,
        "Warnings" warnings: String,
    }

    /// A volume in a list.
    pub struct HostVolumeStub {
        "Namespace" namespace: Namespace,
        "ID" id: VolumeId,
        "Name" name: String,
        "PluginID" plugin_id: String,
        "NodePool" node_pool: String,
        "NodeID" node_id: NodeId,
        "CapacityBytes" capacity_bytes: i64,
        "State" state: HostVolumeState,
        "CreateIndex" create_index: u64,
        "CreateTime" create_time: i64,
        "ModifyIndex" modify_index: u64,
        "ModifyTime" modify_time: i64,
    }
}

/// A volume with its allocations.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HostVolumeDetails {
    /// The volume.
    #[serde(flatten)]
    pub volume: HostVolume,
    /// The allocations that use the volume.
    #[serde(rename = "Allocations", default)]
    pub allocations: Vec<AllocationListStub>,
}

impl From<&HostVolume> for HostVolumeStub {
    fn from(v: &HostVolume) -> Self {
        HostVolumeStub {
            namespace: v.namespace.clone(),
            id: v.id.clone(),
            name: v.name.clone(),
            plugin_id: v.plugin_id.clone(),
            node_pool: v.node_pool.clone(),
            node_id: v.node_id.clone(),
            capacity_bytes: v.capacity_bytes,
            state: v.state,
            create_index: v.create_index,
            create_time: v.create_time,
            modify_index: v.modify_index,
            modify_time: v.modify_time,
        }
    }
}
