//! RPCs that sign and verify workload identities.

use floe_model::{AllocId, NodeId};
use serde::{Deserialize, Serialize};

/// A node requests a token for one of its tasks.
pub const SIGN_IDENTITY: &str = "/rpc/v1/node/sign-identity";
/// A client agent asks a server to authenticate the token of a task API request.
pub const AUTHENTICATE: &str = "/rpc/v1/node/authenticate";

/// A request to sign a workload identity; see [`SIGN_IDENTITY`]. The JWT claims come from the servers' copy of the job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SignIdentity {
    /// The node.
    pub node_id: NodeId,
    /// An allocation on that node.
    pub alloc: AllocId,
    /// The task.
    pub task: String,
    /// The name of the identity.
    pub name: String,
}

/// A signed workload identity; see [`SIGN_IDENTITY`]. It does not implement `Debug`, so that it cannot be logged.
#[derive(Clone, Serialize, Deserialize)]
pub struct SignedIdentity {
    /// The JWT.
    pub token: String,
}
