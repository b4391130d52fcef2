//! What a runner tracks about the processes of its tasks.

use crate::task::permit::WritePermit;
use floe_runtime::TaskProcess;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use tokio_util::sync::{CancellationToken, DropGuard};

/// All maps are keyed by task name.
#[derive(Default)]
pub(super) struct Tasks {
    pub(super) running: BTreeMap<String, Arc<TaskProcess>>,
    /// Cancels the latest launch, as long as its process has not started.
    pub(super) starting: BTreeMap<String, CancellationToken>,
    /// Cancelled when the process exits, which a restart request waits for.
    pub(super) awaited_exits: BTreeMap<String, CancellationToken>,
    /// Removing an entry revokes the permit, and cancels the background work of that process.
    permits: BTreeMap<String, DropGuard>,
    /// Held while a task's files are written.
    write_lock: Arc<Mutex<()>>,
}

impl Tasks {
    /// Revokes the permit of the task's current process, and returns the one for its next.
    pub(super) fn next_permit(&mut self, task: &str) -> WritePermit {
        let cancel = CancellationToken::new();
        self.permits.insert(task.to_owned(), cancel.clone().drop_guard());
        WritePermit { lock: self.write_lock.clone(), cancel }
    }

    pub(super) fn exited(&mut self, task: &str) {
        self.running.remove(task);
        self.awaited_exits.remove(task).iter().for_each(CancellationToken::cancel);
        self.permits.remove(task);
    }
}
