//! Serializes writes to a task's files across restarts of the task.

use super::error::LaunchError;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Permission to write a task's templates and credentials. Writes run one at a time, and a cancelled permit allows none, so that a write of
/// older values never finishes after a write of newer values.
#[derive(Clone)]
pub(crate) struct WritePermit {
    /// Shared by all writers of the allocation's files.
    pub(crate) lock: Arc<Mutex<()>>,
    /// Cancelled when the task's process exits or its next launch begins.
    pub(crate) cancel: CancellationToken,
}

impl WritePermit {
    pub(crate) fn run<T>(&self, write: impl FnOnce() -> Result<T, LaunchError>) -> Result<T, LaunchError> {
        let _guard = self.lock.lock();
        if self.cancel.is_cancelled() { Err("the templates are no longer being watched".to_owned().into()) } else { write() }
    }
}
