//! CSI volumes and plugins, and the rules for sharing a volume.

use crate::{
    AllocId, Allocation, Job, Namespace, Node, NodeId, StringMap, Task, TaskGroup, Timestamp,
    host_volume::AttachmentMode,
    ids::alloc_index,
    validate::MAX_NAME_BYTES,
    volume::{CsiMountOptions, VolumeRequest},
};
use std::collections::BTreeMap;

/// The `type` of a volume request for a CSI volume.
pub const CSI: &str = "csi";
/// Maximum size of a volume specification as JSON, in bytes.
pub const MAX_SPECIFICATION_BYTES: usize = 64 << 10;

/// A volume's namespace and ID.
pub type CsiKey = (Namespace, String);

string_enum! {
    /// How a volume is shared.
    pub enum CsiAccessMode {
        SingleNodeWriter = "single-node-writer",
        SingleNodeReader = "single-node-reader-only",
        MultiNodeReader = "multi-node-reader-only",
        MultiNodeSingleWriter = "multi-node-single-writer",
        MultiNodeMultiWriter = "multi-node-multi-writer",
    }
    /// The progress of an attachment. In every state, the storage provider may have the volume attached.
    pub enum AttachmentState { Attaching = "attaching", Attached = "attached", Detaching = "detaching" }
}

wire! {
    /// A volume managed by a storage provider through a CSI plugin.
    pub struct CsiVolume {
        "Namespace" namespace: Namespace,
        "ID" id: String,
        /// The volume's name at the provider.
        "Name" name: String,
        /// The storage provider's ID for the volume. Empty until the volume is created.
        "ExternalID" external_id: String,
        "PluginID" plugin_id: String,
        "RequestedTopologies" requested_topologies: Option<TopologyRequest>,
        /// The topologies from which the volume is accessible. Empty means everywhere.
        "Topologies" topologies: Vec<Topology>,
        "MountOptions" mount_options: Option<CsiMountOptions>,
        /// Empty in the state store, which keeps the secrets encrypted.
        "Secrets" secrets: StringMap,
        "Parameters" parameters: StringMap,
        "Context" context: StringMap,
        "Capacity" capacity_bytes: i64,
        "RequestedCapacityMin" min_bytes: i64,
        "RequestedCapacityMax" max_bytes: i64,
        "RequestedCapabilities" capabilities: Vec<CsiCapability>,
        "CloneID" clone_id: String,
        "SnapshotID" snapshot_id: String,
        /// Whether a controller plugin attaches the volume to nodes.
        "ControllerRequired" controller_required: bool,
        /// floe extension: the volume's attachments, by node.
        "Attachments" attachments: BTreeMap<NodeId, CsiAttachment>,
        /// floe extension: deletion is in progress.
        "Deleting" deleting: bool,
        /// floe extension: the volume has grown, so nodes expand its file system when they mount it.
        "ExpandOnNode" expand_on_node: bool,
        "CreateIndex" create_index: u64,
        "CreateTime" create_time: i64,
        "ModifyIndex" modify_index: u64,
        "ModifyTime" modify_time: i64,
    }

    /// An access mode and attachment mode with which a volume can be used.
    #[derive(Copy)]
    pub struct CsiCapability {
        "AccessMode" access_mode: CsiAccessMode,
        "AttachmentMode" attachment_mode: AttachmentMode,
    }

    /// A provider-defined location, such as a zone.
    pub struct Topology {
        "Segments" segments: StringMap,
    }

    /// Where to create a volume.
    pub struct TopologyRequest {
        "Required" required: Vec<Topology>,
        "Preferred" preferred: Vec<Topology>,
    }

    /// The attachment of a volume to one node.
    pub struct CsiAttachment {
        "State" state: AttachmentState,
        /// The allocations that claim the volume, each with whether it has write access.
        "Claims" claims: BTreeMap<AllocId, bool>,
        "Capability" capability: CsiCapability,
        "MountOptions" mount_options: Option<CsiMountOptions>,
        /// The storage provider's ID for the node. Stored here because the node may be gone at detach time.
        "ExternalNodeID" external_node_id: String,
        /// Whether a controller attached the volume, and so can detach it from an unresponsive node.
        "ByController" by_controller: bool,
        "PublishContext" publish_context: StringMap,
        /// Why the last attempt to attach or detach failed.
        "Error" error: String,
        "CreateIndex" create_index: u64,
    }

    /// The status of a plugin task on a node.
    pub struct CsiInfo {
        "PluginID" plugin_id: String,
        "AllocID" alloc_id: AllocId,
        "Healthy" healthy: bool,
        "HealthDescription" health_description: String,
        "UpdateTime" update_time: Timestamp,
        "Provider" provider: String,
        "ProviderVersion" provider_version: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        "ControllerInfo" controller: Option<CsiControllerInfo>,
        #[serde(skip_serializing_if = "Option::is_none")]
        "NodeInfo" node: Option<CsiNodeInfo>,
    }

    /// The capabilities of a controller plugin.
    pub struct CsiControllerInfo {
        "SupportsCreateDelete" creates: bool,
        "SupportsAttachDetach" attaches: bool,
        "SupportsCreateDeleteSnapshot" snapshots: bool,
        "SupportsListSnapshots" lists_snapshots: bool,
        "SupportsClone" clones: bool,
        "SupportsReadOnlyAttach" attaches_read_only: bool,
        "SupportsExpand" expands: bool,
    }

    /// The node information and capabilities that a node plugin reports.
    pub struct CsiNodeInfo {
        "ID" id: String,
        /// Zero means no limit.
        "MaxVolumes" max_volumes: i64,
        "AccessibleTopology" topology: Topology,
        "RequiresNodeStageVolume" stages: bool,
        "SupportsExpand" expands: bool,
    }

    /// A snapshot at the storage provider. The cluster does not store snapshots.
    pub struct CsiSnapshot {
        "ID" id: String,
        "ExternalSourceVolumeID" external_source_volume_id: String,
        "SizeBytes" size_bytes: i64,
        /// Seconds since the Unix epoch.
        "CreateTime" create_time: i64,
        "IsReady" is_ready: bool,
        "SourceVolumeID" source_volume_id: String,
        "PluginID" plugin_id: String,
        "Name" name: String,
        "Secrets" secrets: StringMap,
        "Parameters" parameters: StringMap,
    }
}

impl CsiAccessMode {
    /// Whether the volume may be attached to only one node at a time.
    pub fn is_single_node(self) -> bool {
        matches!(self, Self::SingleNodeWriter | Self::SingleNodeReader)
    }

    /// Whether the mode forbids writes.
    pub fn is_read_only(self) -> bool {
        matches!(self, Self::SingleNodeReader | Self::MultiNodeReader)
    }

    fn includes(self, other: Self) -> bool {
        (other.is_single_node() || !self.is_single_node())
            && (other.is_read_only() || !self.is_read_only())
            && (other != Self::MultiNodeMultiWriter || self == other)
    }
}

/// An allocation's use of a volume.
#[derive(Clone, Debug, PartialEq)]
pub struct CsiUse {
    /// The volume.
    pub key: CsiKey,
    /// The requested modes.
    pub capability: CsiCapability,
    /// Whether the allocation may write.
    pub writes: bool,
}

impl CsiUse {
    /// Converts a volume request; `None` unless the request is for a CSI volume.
    pub fn of(request: &VolumeRequest, namespace: &Namespace, alloc_name: &str) -> Option<Self> {
        (request.volume_type == CSI).then(|| {
            let access_mode: CsiAccessMode = request.access_mode.parse().unwrap_or_default();
            Self {
                key: (namespace.clone(), request.source_of(alloc_index(alloc_name))),
                capability: CsiCapability { access_mode, attachment_mode: request.attachment_mode.parse().unwrap_or_default() },
                writes: !request.read_only && !access_mode.is_read_only(),
            }
        })
    }

    /// All CSI volume uses of an allocation of `job`.
    pub fn all(job: &Job, alloc: &Allocation) -> Vec<Self> {
        let requests = job.group(&alloc.task_group).into_iter().flat_map(|group| group.volumes.values());
        requests.filter_map(|request| Self::of(request, &job.namespace, &alloc.name)).collect()
    }

    /// Whether this use conflicts with another use of the same volume.
    pub fn conflicts(&self, other: CsiCapability, other_writes: bool, same_node: bool) -> bool {
        let modes = [self.capability.access_mode, other.access_mode];
        let write_conflict = self.writes && other_writes && modes != [CsiAccessMode::MultiNodeMultiWriter; 2];
        // Uses on the same node must have the same capability, because a node attaches and stages a volume only once.
        write_conflict || if same_node { self.capability != other } else { modes.iter().any(|mode| mode.is_single_node()) }
    }
}

impl CsiVolume {
    /// The volume's namespace and ID.
    pub fn key(&self) -> CsiKey {
        (self.namespace.clone(), self.id.clone())
    }

    /// Whether allocations may claim the volume.
    pub fn is_ready(&self) -> bool {
        !self.external_id.is_empty() && !self.deleting
    }

    /// Whether one of the volume's capabilities covers `wanted`.
    pub fn allows(&self, wanted: CsiCapability) -> bool {
        self.capabilities.iter().any(|own| own.attachment_mode == wanted.attachment_mode && own.access_mode.includes(wanted.access_mode))
    }

    /// Whether the node plugin is in one of the volume's topologies.
    pub fn is_accessible_from(&self, plugin: &CsiNodeInfo) -> bool {
        let matches = |topology: &Topology| topology.segments.iter().all(|(key, value)| plugin.topology.segments.get(key) == Some(value));
        self.topologies.is_empty() || self.topologies.iter().any(matches)
    }

    /// The volume's mount options, overridden by the fields that `request` sets.
    pub fn mount_options_for(&self, request: &VolumeRequest) -> Option<CsiMountOptions> {
        let Some(wanted) = request.mount_options.clone() else { return self.mount_options.clone() };
        let own = self.mount_options.clone().unwrap_or_default();
        Some(CsiMountOptions {
            fs_type: if wanted.fs_type.is_empty() { own.fs_type } else { wanted.fs_type },
            mount_flags: if wanted.mount_flags.is_empty() { own.mount_flags } else { wanted.mount_flags },
        })
    }

    /// Redacts the values that may hold credentials.
    pub fn redact(&mut self) {
        let attachment_options = self.attachments.values_mut().flat_map(|attachment| {
            attachment.publish_context.clear();
            &mut attachment.mount_options
        });
        for options in attachment_options.chain(&mut self.mount_options).filter(|options| !options.mount_flags.is_empty()) {
            options.mount_flags = vec![REDACTED.to_owned()];
        }
    }

    /// Validates a specification.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn check(&self) -> Result<(), String> {
        for (field, value) in [("id", &self.id), ("name", &self.name), ("plugin_id", &self.plugin_id)] {
            if value.is_empty() || value.len() > MAX_NAME_BYTES || value.chars().any(char::is_control) {
                return Err(format!("{field} must have 1 to {MAX_NAME_BYTES} bytes, without control characters"));
            }
        }
        let bytes = serde_json::to_vec(self).map_or(0, |json| json.len());
        let is_redacted = self.mount_options.as_ref().is_some_and(|options| options.mount_flags == [REDACTED]);
        let problems = [
            (self.capabilities.is_empty(), "capability is missing: add a block with access_mode and attachment_mode"),
            (!self.clone_id.is_empty() && !self.snapshot_id.is_empty(), "clone_id and snapshot_id are mutually exclusive: remove one"),
            (self.min_bytes < 0 || self.max_bytes < 0, "capacity_min and capacity_max must not be negative"),
            (self.max_bytes > 0 && self.max_bytes < self.min_bytes, "capacity_min exceeds capacity_max: swap or correct them"),
            (is_redacted, "mount_flags has the placeholder of a status response: set the real flags"),
            (bytes > MAX_SPECIFICATION_BYTES, "the specification is larger than 64 KiB"),
        ];
        problems.into_iter().find(|(applies, _)| *applies).map_or(Ok(()), |(_, message)| Err(message.to_owned()))
    }
}

const REDACTED: &str = "[REDACTED]";

impl Node {
    /// The node plugin with this ID, if it is healthy.
    pub fn healthy_csi_plugin(&self, id: &str) -> Option<&CsiNodeInfo> {
        self.csi_node_plugins.get(id).filter(|info| info.healthy)?.node.as_ref()
    }
}

impl Task {
    /// Whether the task is a CSI plugin that mounts volumes.
    pub fn is_csi_node_plugin(&self) -> bool {
        self.csi_plugin_config.as_ref().is_some_and(|plugin| plugin.plugin_type != "controller")
    }
}

impl TaskGroup {
    /// Whether the group requests a CSI volume.
    pub fn has_csi_volumes(&self) -> bool {
        self.volumes.values().any(|request| request.volume_type == CSI)
    }
}

impl VolumeRequest {
    /// Whether tasks see the volume as a device.
    pub fn is_block_device(&self) -> bool {
        self.attachment_mode == AttachmentMode::BlockDevice.as_str()
    }
}
