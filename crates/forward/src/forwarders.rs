//! Starts, reconfigures and stops a node's forwarders to match the configuration.

use crate::{Config, LogSource, forwarder::Forwarder, table::LogTable};
use floe_model::AllocId;
use floe_os::Work;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, task::JoinHandle, time::timeout};
use tokio_util::sync::CancellationToken;

/// Gives forwarders access to a node's allocations.
pub trait Allocations: Send + Sync + 'static {
    /// All allocations that have a directory, each with whether it has stopped running.
    fn all(&self) -> BTreeMap<AllocId, bool>;
    /// The log outputs of one allocation.
    fn outputs(&self, alloc: &AllocId) -> Option<Outputs>;
}

/// Location of an allocation's log files.
#[derive(Clone, Debug)]
pub struct Outputs {
    /// The allocation directory, which only the agent can modify.
    pub root: PathBuf,
    /// The log directory, relative to `root`.
    pub log_dir: PathBuf,
    /// The tasks that log there.
    pub tasks: Vec<TaskOutput>,
}

/// A task's log files.
#[derive(Clone, Debug)]
pub struct TaskOutput {
    /// File name prefix, followed by `.stdout.0` and so on.
    pub stem: String,
    /// Size at which a file is rotated.
    pub max_file_bytes: u64,
    /// Identifies the task.
    pub source: Arc<LogSource>,
}

/// A forwarder's counters and state since the agent started or its configuration changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The forwarder's configured name.
    pub name: String,
    /// Lines accepted by the sink.
    pub sent_lines: u64,
    /// Lines permanently rejected by the sink.
    pub refused_lines: u64,
    /// Bytes removed before they were read.
    pub lost_bytes: u64,
    /// Bytes not yet read.
    pub behind_bytes: u64,
    /// Why delivery is currently failing, if it is.
    pub problem: Option<String>,
}

/// State published by a running forwarder.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) status: Status,
    /// Terminal allocations whose logs have been sent completely.
    pub(crate) finished: BTreeSet<AllocId>,
}

struct Running {
    config: Config,
    progress: watch::Receiver<Progress>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

/// All forwarders of a node. Clones share them.
#[derive(Clone)]
pub struct Forwarders {
    allocations: Arc<dyn Allocations>,
    checkpoint_dir: PathBuf,
    running: Arc<Mutex<BTreeMap<String, Running>>>,
}

impl Forwarders {
    /// Creates an empty set. Checkpoints are stored in `checkpoint_dir`.
    pub fn new(allocations: Arc<dyn Allocations>, checkpoint_dir: PathBuf) -> Self {
        Self { allocations, checkpoint_dir, running: Arc::default() }
    }

    /// Replaces the set of forwarders, keyed by name. A forwarder whose configuration changed resumes from its checkpoint.
    pub fn configure(&self, wanted: &BTreeMap<String, Config>) {
        self.remove_stale_checkpoints(wanted);
        let mut running = self.running.lock();
        running.retain(|name, forwarder| {
            let keep = wanted.contains_key(name);
            if !keep {
                forwarder.stop.cancel();
            }
            keep
        });
        for (name, config) in wanted {
            if running.get(name).is_some_and(|forwarder| forwarder.config == *config) {
                continue;
            }
            let previous = running.remove(name).map(|forwarder| {
                forwarder.stop.cancel();
                forwarder.task
            });
            running.insert(name.clone(), self.start(name, config, previous));
        }
    }

    /// Removes the checkpoints of forwarders that are no longer configured, so that they start fresh if they are added again.
    fn remove_stale_checkpoints(&self, wanted: &BTreeMap<String, Config>) {
        for file in fs::read_dir(&self.checkpoint_dir).into_iter().flatten().flatten() {
            if !file.path().file_stem().and_then(|name| name.to_str()).is_some_and(|name| wanted.contains_key(name)) {
                // A leftover file is only a few bytes, and removal is retried at the next change.
                let _ = fs::remove_file(file.path());
            }
        }
    }

    fn start(&self, name: &str, config: &Config, previous: Option<JoinHandle<()>>) -> Running {
        let status = Status { name: name.to_owned(), ..Status::default() };
        let (progress_tx, progress) = watch::channel(Progress { status, finished: BTreeSet::new() });
        let (allocations, path, stop) =
            (self.allocations.clone(), self.checkpoint_dir.join(format!("{name}.json")), CancellationToken::new());
        let (name, owned_config, stopped) = (name.to_owned(), config.clone(), stop.clone());
        let task = tokio::spawn(Work::Reported("log forwarding").supervise(async move {
            // Two concurrent instances would write the same checkpoint file.
            if let Some(previous) = previous {
                let _ = previous.await;
            }
            if let Ok(table) = tokio::task::spawn_blocking(move || LogTable::open(allocations, path)).await {
                Forwarder::new(name, owned_config, table, progress_tx, stopped).run().await;
            }
        }));
        Running { config: config.clone(), progress, stop, task }
    }

    /// The status of each forwarder.
    pub fn status(&self) -> Vec<Status> {
        self.running.lock().values().map(|forwarder| forwarder.progress.borrow().status.clone()).collect()
    }

    /// Whether every forwarder has sent all logs of a terminal allocation.
    pub fn has_sent(&self, alloc: &AllocId) -> bool {
        self.running.lock().values().all(|forwarder| forwarder.progress.borrow().finished.contains(alloc))
    }

    /// Waits up to `limit` until every forwarder has sent all logs of the given terminal allocations. Returns `false` on timeout.
    pub async fn wait_until_sent(&self, allocs: &[AllocId], limit: Duration) -> bool {
        let all: Vec<_> = self.running.lock().values().map(|forwarder| forwarder.progress.clone()).collect();
        let sent = async {
            for mut progress in all {
                // A stopped forwarder sends nothing more, so there is nothing to wait for.
                let is_sent = |progress: &Progress, id| progress.finished.contains(id) || self.allocations.outputs(id).is_none();
                let _ = progress.wait_for(|progress| allocs.iter().all(|id| is_sent(progress, id))).await;
            }
        };
        timeout(limit, sent).await.is_ok()
    }

    /// Stops all forwarders. In-flight batches get a short grace period.
    pub async fn stop(&self) {
        let running = std::mem::take(&mut *self.running.lock());
        running.values().for_each(|forwarder| forwarder.stop.cancel());
        for forwarder in running.into_values() {
            let _ = forwarder.task.await;
        }
    }
}

#[cfg(test)]
mod tests;
