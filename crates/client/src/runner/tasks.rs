//! A runner's per-task state: processes, launches in progress and write permits.

use crate::task::permit::WritePermit;
use floe_runtime::TaskProcess;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The state of an allocation's tasks. All maps are keyed by task name.
#[derive(Default)]
pub(super) struct Tasks {
    pub(super) running: BTreeMap<String, Arc<TaskProcess>>,
    /// Cancels the latest launch, as long as its process has not started.
    pub(super) starting: BTreeMap<String, CancellationToken>,
    /// Tokens that are cancelled when the task's process exits.
    awaited_exits: BTreeMap<String, CancellationToken>,
    /// Guards for the tasks' [`WritePermit`]s. Removing an entry revokes the permit, and cancels the background work for that process.
    permits: BTreeMap<String, DropGuard>,
    /// Held while a task's files are written.
    write_lock: Arc<Mutex<()>>,
}

impl Tasks {
    /// Revokes the write permit of the task's current process, and returns a permit for its next process.
    pub(super) fn next_permit(&mut self, task: &str) -> WritePermit {
        let cancel = CancellationToken::new();
        self.permits.insert(task.to_owned(), cancel.clone().drop_guard());
        WritePermit { lock: self.write_lock.clone(), cancel }
    }

    /// A token that is cancelled when the running task's process exits. Every delayed action on the process must end with it.
    pub(super) fn exit_token(&mut self, task: &str) -> CancellationToken {
        self.awaited_exits.entry(task.to_owned()).or_default().clone()
    }

    pub(super) fn record_exit(&mut self, task: &str) {
        self.running.remove(task);
        self.awaited_exits.remove(task).iter().for_each(CancellationToken::cancel);
        self.permits.remove(task);
    }
}
