//! CSI RPCs: nodes claim volumes from a server, and servers call plugins through nodes.

use floe_model::{
    AllocId, NodeId, StringMap,
    csi::{AttachmentState, CsiAttachment, CsiKey, CsiSnapshot, CsiVolume, Topology},
};
use serde::{Deserialize, Serialize};

/// A node claims or releases a volume. The request is [`AskCsi`] and the response is [`CsiAnswer`].
pub const CSI: &str = "/rpc/v1/node/csi";

/// A node's claim request; see [`CSI`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AskCsi {
    /// The calling node.
    pub node_id: NodeId,
    /// The request.
    pub request: ClaimRequest,
}

/// An operation on a node's volume claims; see [`CSI`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ClaimRequest {
    /// Claims the volume of the allocation's `volume` block with this label. The node repeats the request until it is granted.
    Claim(AllocId, String),
    /// Releases the allocation's claim, once the volume is unmounted.
    Release(AllocId, CsiKey),
    /// Lists the node's claims.
    List,
}

/// The response to a claim request; see [`CSI`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CsiAnswer {
    /// The volume with its secrets, and its attachment to the node.
    Granted(Box<(CsiVolume, CsiAttachment)>),
    /// Why the claim is not granted yet.
    Waiting(String),
    /// The node's claims. Empty in the response to a release.
    Claims(Vec<CsiClaim>),
}

/// A volume claim, with the data that a node needs to release it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CsiClaim {
    /// The allocation.
    pub alloc: AllocId,
    /// The volume.
    pub key: CsiKey,
    /// The ID of the volume's plugin.
    pub plugin_id: String,
    /// The provider's ID of the volume.
    pub external_id: String,
    /// The create index of the attachment, or `None` if it has not been attached yet.
    pub attachment: Option<u64>,
    /// In a list, whether the claim is that of a backup or restore that has not ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_of_running_operation: bool,
}

impl CsiClaim {
    /// Builds an allocation's claim on a volume attachment.
    pub fn of(volume: &CsiVolume, attachment: &CsiAttachment, alloc: &AllocId) -> Self {
        Self {
            alloc: alloc.clone(),
            key: volume.key(),
            plugin_id: volume.plugin_id.clone(),
            external_id: volume.external_id.clone(),
            attachment: (attachment.state == AttachmentState::Attached).then_some(attachment.create_index),
            is_of_running_operation: false,
        }
    }
}

/// A call to the CSI plugin of `volume`, made with the volume's secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CsiCall {
    /// The volume.
    pub volume: CsiVolume,
    /// The operation.
    pub operation: CsiOperation,
}

/// The operation of a [`CsiCall`]. All except `ExpandOnNode` go to a controller plugin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each is a call of the CSI specification")]
pub enum CsiOperation {
    Create,
    Validate,
    Delete,
    Attach(CsiAttachment),
    Detach(CsiAttachment),
    Expand,
    ExpandOnNode,
    CreateSnapshot { name: String, parameters: StringMap },
    DeleteSnapshot { id: String },
    ListSnapshots { per_page: i32, next_token: String },
}

/// A plugin's response. Only the fields that apply to the operation are set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs, reason = "each is a field of the CSI specification")]
pub struct CsiReply {
    pub external_id: String,
    pub capacity_bytes: i64,
    pub context: StringMap,
    pub topologies: Vec<Topology>,
    pub expand_on_node: bool,
    pub snapshots: Vec<CsiSnapshot>,
    pub next_token: String,
}

/// A failed plugin call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct CsiError {
    /// The error message, which names the call and the cause.
    pub message: String,
    /// Whether the call may have taken effect despite the error.
    pub in_doubt: bool,
}

impl CsiError {
    /// Creates an error for a call that had no effect.
    pub fn refused(message: impl Into<String>) -> Self {
        Self { message: message.into(), in_doubt: false }
    }
}
