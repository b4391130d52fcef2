//! Messages for the blobs of pushed images and closures.

use floe_model::{AllocId, Namespace, NodeId};
use serde::{Deserialize, Serialize};

/// A node reads a blob for one of its allocations. The response is the content from the offset on.
pub const BLOB: &str = "/rpc/v1/node/blob";
/// A server reads a blob from another server's disk.
pub const BLOB_HERE: &str = "/rpc/v1/server/blob";
/// A server asks another to copy the blobs of an [`Upload`](floe_model::upload::Upload). The status is 200 once it has all of them, and
/// 202 until then.
pub const COPY_UPLOAD: &str = "/rpc/v1/server/copy-upload";

/// See [`BLOB`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FetchBlob {
    /// The calling node.
    pub node_id: NodeId,
    /// An allocation on that node whose job uses the blob.
    pub alloc: AllocId,
    /// The blob's digest.
    pub digest: String,
    /// The first byte to send.
    pub offset: u64,
}

/// See [`BLOB_HERE`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReadBlob {
    /// The blob's namespace.
    pub namespace: Namespace,
    /// The blob's digest.
    pub digest: String,
    /// The first byte to send.
    pub offset: u64,
}
