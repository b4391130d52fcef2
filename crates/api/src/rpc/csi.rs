//! CSI between agents: nodes claim volumes at a server, and servers call plugins through nodes.

use floe_model::{
    AllocId, NodeId, StringMap,
    csi::{AttachmentState, CsiAttachment, CsiKey, CsiSnapshot, CsiVolume, Topology},
};
use serde::{Deserialize, Serialize};

/// A node claims or releases a volume: [`AskCsi`], answered by [`CsiAnswer`].
pub const CSI: &str = "/rpc/v1/node/csi";

/// See [`CSI`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AskCsi {
    /// The caller.
    pub node_id: NodeId,
    /// The request.
    pub request: ClaimRequest,
}

/// See [`CSI`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ClaimRequest {
    /// Claims the volume that an allocation requests under this label. It is repeated until granted.
    Claim(AllocId, String),
    /// The volume is unmounted for this allocation.
    Release(AllocId, CsiKey),
    /// Lists the node's claims.
    List,
}

/// See [`CSI`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CsiAnswer {
    /// The volume with its secrets, and its attachment to the node.
    Granted(Box<(CsiVolume, CsiAttachment)>),
    /// Why the claim is not granted yet.
    Waiting(String),
    /// The node's claims. Empty in the response to a release.
    Claims(Vec<CsiClaim>),
}

/// What a node needs to know to release a claim.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CsiClaim {
    /// The allocation.
    pub alloc: AllocId,
    /// The volume.
    pub key: CsiKey,
    /// Its plugin.
    pub plugin_id: String,
    /// The provider's ID of the volume.
    pub external_id: String,
    /// The create index of the attachment, or `None` if it has not been attached yet.
    pub attachment: Option<u64>,
}

impl CsiClaim {
    /// An allocation's claim on an attachment.
    pub fn of(volume: &CsiVolume, attachment: &CsiAttachment, alloc: &AllocId) -> Self {
        Self {
            alloc: alloc.clone(),
            key: volume.key(),
            plugin_id: volume.plugin_id.clone(),
            external_id: volume.external_id.clone(),
            attachment: (attachment.state == AttachmentState::Attached).then_some(attachment.create_index),
        }
    }
}

/// A call of the plugin that `volume` names, with the volume's secrets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CsiCall {
    /// The volume.
    pub volume: CsiVolume,
    /// The operation.
    pub operation: CsiOperation,
}

/// See [`CsiCall`]. All but `ExpandOnNode` go to a controller.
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

/// The fields of a plugin's response that the operation has.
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

/// A failed call of a plugin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct CsiError {
    /// The call and the cause.
    pub message: String,
    /// The call may have had an effect.
    pub in_doubt: bool,
}

impl CsiError {
    /// A failure without effect.
    pub fn refused(message: impl Into<String>) -> Self {
        Self { message: message.into(), in_doubt: false }
    }
}
