//! CSI volumes, plugins and snapshots.

use super::AllocationListStub;
use floe_model::{
    NodeId,
    csi::{CsiInfo, CsiSnapshot, CsiVolume},
    wire,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

wire! {
    /// A request with one volume to create or register, or the response to it.
    pub struct CsiVolumes {
        "Volumes" volumes: Vec<CsiVolume>,
        "Warnings" warnings: String,
    }

    /// A request with one snapshot to create, or a response with a page of snapshots.
    pub struct CsiSnapshots {
        "Snapshots" snapshots: Vec<CsiSnapshot>,
        "NextToken" next_token: String,
    }

    /// A volume's status, derived from its plugin and its claims.
    pub struct CsiVolumeStatus {
        "Schedulable" schedulable: bool,
        /// The access and attachment modes in use; empty while the volume has no claims.
        "AccessMode" access_mode: String,
        "AttachmentMode" attachment_mode: String,
        "CurrentReaders" readers: usize,
        "CurrentWriters" writers: usize,
        "Allocations" allocations: Vec<AllocationListStub>,
        "Provider" provider: String,
        "ProviderVersion" provider_version: String,
        "ControllersHealthy" controllers_healthy: usize,
        "ControllersExpected" controllers_expected: usize,
        "NodesHealthy" nodes_healthy: usize,
        "NodesExpected" nodes_expected: usize,
    }

    /// A CSI plugin with its running controller and node instances.
    pub struct CsiPlugin {
        "ID" id: String,
        "Provider" provider: String,
        "Version" version: String,
        "ControllerRequired" controller_required: bool,
        "Controllers" controllers: BTreeMap<NodeId, CsiInfo>,
        "Nodes" nodes: BTreeMap<NodeId, CsiInfo>,
        "Allocations" allocations: Vec<AllocationListStub>,
        "ControllersHealthy" controllers_healthy: usize,
        "ControllersExpected" controllers_expected: usize,
        "NodesHealthy" nodes_healthy: usize,
        "NodesExpected" nodes_expected: usize,
    }
}

/// A volume with its status.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct CsiVolumeDetails {
    /// The volume.
    #[serde(flatten)]
    pub volume: CsiVolume,
    /// The volume's status.
    #[serde(flatten)]
    pub status: CsiVolumeStatus,
}
