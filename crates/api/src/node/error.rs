//! Errors of requests to a node about its allocations.

use floe_model::AllocId;

/// Why a node rejected or failed a request. The messages are user-facing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeError {
    /// The node does not have the allocation.
    #[error("allocation {0:?} is not on this node")]
    UnknownAlloc(AllocId),
    /// The allocation has no such task.
    #[error("task {task:?} not found in allocation {alloc:?}; its tasks are: {tasks}")]
    UnknownTask {
        /// The allocation.
        alloc: AllocId,
        /// The requested task.
        task: String,
        /// The allocation's tasks.
        tasks: String,
    },
    /// The object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The object exists, but access is forbidden.
    #[error("{0}")]
    Forbidden(String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The node's concurrency limit is reached.
    #[error("{0}")]
    Busy(String),
    /// The operation failed on the host.
    #[error("{0}")]
    Failed(String),
}
