//! Orders the writes to a task's files across its processes.

use super::error::LaunchError;
use std::sync::{Arc, Mutex, PoisonError};
use tokio_util::sync::CancellationToken;

/// Permission to write a task's files. Passes run one at a time, and a cancelled watcher runs none, so that a pass over older values never
/// finishes after one over newer values.
#[derive(Clone)]
pub(crate) struct WritePermit {
    /// Shared by all writers of the allocation's files.
    pub(crate) lock: Arc<Mutex<()>>,
    /// Cancelled when the process exits, or the task's next launch begins.
    pub(crate) cancel: CancellationToken,
}

impl WritePermit {
    pub(crate) fn run<T>(&self, pass: impl FnOnce() -> Result<T, LaunchError>) -> Result<T, LaunchError> {
        // Poisoning is harmless: a panic leaves at most a temporary file.
        let _guard = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        if self.cancel.is_cancelled() { Err("the templates are no longer being watched".to_owned().into()) } else { pass() }
    }
}
