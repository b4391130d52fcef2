//! The log writer: drains the queue into one transaction, syncs once, then runs the callbacks.
//!
//! redb keeps its last two commits in two commit slots, and falls back to the older one if the newer fails verification, because a power
//! loss may have torn it. Later bit rot in the newer commit looks the same, and would silently lose acknowledged writes. So when the log is
//! briefly idle, the writer makes one extra no-op commit, the *idle commit*. Both slots then include every acknowledged write, and
//! corruption of such a write is detected because neither verifies.

use super::{
    Position, Shared,
    error::LogError,
    file::{LogFile, Write},
};
use crate::fault_injection::{self, Bug};
use std::{
    io,
    sync::{Arc, Weak, atomic::Ordering},
    thread::JoinHandle,
    time::{Duration, Instant},
};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::timeout,
};

/// Maximum number of writes per transaction.
pub const MAX_BATCH_WRITES: usize = 1024;
/// A batch accepts no more writes once it reaches this size.
pub const MAX_BATCH_BYTES: usize = 8 << 20;

/// Idle time after which the writer makes a no-op commit, so that both of redb's commit slots include every write.
pub const IDLE_COMMIT_DELAY: Duration = Duration::from_millis(200);

/// A transaction that takes this long is logged, because it can cause an election.
const SLOW_WRITE: Duration = Duration::from_millis(500);
/// Minimum time between two such messages.
const SLOW_WRITE_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Called once, when a write is durable or has failed. Runs on the writer's thread, so it must be short and must not block.
pub type WriteCallback = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// A queued write.
pub(crate) struct Job {
    pub(crate) write: Option<Write>,
    pub(crate) bytes: usize,
    /// The tail's truncation count when the write was queued.
    pub(crate) truncations: u64,
    pub(crate) done: WriteCallback,
    /// The write's share of the queue capacity, released when it completes.
    pub(crate) _permit: Option<OwnedSemaphorePermit>,
}

/// Storing the committed position dirties a second tree, so most appends leave it to a later write or to the idle commit.
const APPENDS_PER_COMMITTED: usize = 16;

/// Executes a log's queued writes. It runs on its own thread, unless the log was opened with [`super::LogStore::open_without_writer_thread`]: then the
/// caller runs it step by step, and may stop between any two steps to simulate a crash.
pub struct LogWriter {
    file: Arc<LogFile>,
    /// The state shared with the log handles. It is dropped with the last handle; queued writes are still completed.
    shared: Weak<Shared>,
    queue: mpsc::Receiver<Job>,
    failure: Option<LogError>,
    appends_since_committed: usize,
}

/// Work that the writer has picked up but not yet written.
pub struct PendingBatch(Work);

enum Work {
    /// The first write of a batch.
    Write(Job),
    /// The log has been idle, so the idle commit is due.
    IdleCommit,
}

/// A batch that was written and synced, or failed, and whose callbacks have not run yet.
pub struct WrittenBatch {
    batch: Vec<Job>,
    result: Result<(), LogError>,
}

impl WrittenBatch {
    /// Runs the callbacks. Returns false if the log is to be closed.
    pub fn notify(self) -> bool {
        let should_close = self.batch.iter().any(|job| job.write.is_none());
        for job in self.batch {
            (job.done)(self.result.clone());
        }
        !should_close
    }
}

impl LogWriter {
    pub(super) fn new(file: Arc<LogFile>, shared: Weak<Shared>, queue: mpsc::Receiver<Job>) -> Self {
        Self { file, shared, queue, failure: None, appends_since_committed: 0 }
    }

    /// Spawns a thread that writes until every log handle is dropped, or a job without a write stops it.
    pub(crate) fn spawn(mut self) -> io::Result<JoinHandle<()>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let run = move || {
            let mut warned: Option<Instant> = None;
            while let Some(next) = runtime.block_on(self.next()) {
                let started = Instant::now();
                if !self.write(next).notify() {
                    break;
                }
                let took = started.elapsed();
                if took >= SLOW_WRITE && warned.is_none_or(|at| at.elapsed() >= SLOW_WRITE_LOG_INTERVAL) {
                    warned = Some(Instant::now());
                    tracing::warn!(took_ms = took.as_millis(), "slow write to the Raft log; the disk or the processors are overloaded");
                }
            }
            self.finish();
        };
        std::thread::Builder::new().name("raft-log-writer".to_owned()).spawn(|| floe_os::Work::Essential("Raft log").supervise_call(run))
    }

    /// Waits for work. Returns `None` when every log handle is dropped. Cancel-safe.
    pub async fn next(&mut self) -> Option<PendingBatch> {
        let job = if self.can_skip_idle_commit() {
            self.queue.recv().await
        } else {
            let Ok(job) = timeout(IDLE_COMMIT_DELAY, self.queue.recv()).await else { return Some(PendingBatch(Work::IdleCommit)) };
            job
        };
        job.map(|job| PendingBatch(Work::Write(job)))
    }

    /// Writes `next` and the writes queued behind it in one transaction, and syncs. Blocks on disk I/O.
    pub fn write(&mut self, next: PendingBatch) -> WrittenBatch {
        let batch = match next.0 {
            Work::Write(first) => collect_batch(first, &mut self.queue),
            Work::IdleCommit => {
                self.commit_idle();
                vec![]
            }
        };
        let result = self.commit(&batch);
        WrittenBatch { batch, result }
    }

    fn can_skip_idle_commit(&self) -> bool {
        self.failure.is_some() || self.shared.upgrade().is_none_or(|shared| shared.both_commit_slots_current.load(Ordering::Relaxed))
    }

    /// Makes the no-op commit that brings both of redb's commit slots up to date. A failure surfaces at the next write.
    fn commit_idle(&mut self) {
        let Some(shared) = self.shared.upgrade() else { return };
        if self.transact(std::iter::once(&Write::NoOp), shared.take_committed()).is_ok() {
            shared.both_commit_slots_current.store(true, Ordering::Relaxed);
            shared.commits.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Persists the committed position and rejects all further writes. Blocks on disk I/O.
    pub fn finish(mut self) {
        let committed = self.shared.upgrade().and_then(|s| s.take_committed());
        if self.failure.is_none() && committed.is_some() {
            // Ignore a failure: a stale value is safe, and a disk problem surfaces at the next start.
            let _ = self.transact(std::iter::empty(), committed);
        }
        self.queue.close();
        while let Ok(job) = self.queue.try_recv() {
            (job.done)(Err(LogError::Closed { path: self.file.path.clone() }));
        }
    }

    fn commit(&mut self, batch: &[Job]) -> Result<(), LogError> {
        let writes = || batch.iter().filter_map(|job| job.write.as_ref());
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        if writes().next().is_none() {
            return Ok(());
        }
        let shared = self.shared.upgrade();
        self.appends_since_committed += batch.len();
        let mut committed = None;
        if self.appends_since_committed >= APPENDS_PER_COMMITTED || writes().any(|write| !matches!(write, Write::Append(_))) {
            self.appends_since_committed = 0;
            committed = shared.as_ref().and_then(|s| s.take_committed());
        }
        if let Some(shared) = &shared {
            shared.both_commit_slots_current.store(false, Ordering::Relaxed);
        }
        self.transact(writes(), committed)?;
        if let Some(shared) = shared {
            shared.record_stats(writes());
            shared.mark_durable(batch);
        }
        Ok(())
    }

    fn transact<'w>(&mut self, writes: impl Iterator<Item = &'w Write>, committed: Option<Position>) -> Result<(), LogError> {
        let written = self.file.commit(writes, committed);
        if fault_injection::is_on(Bug::FailedSyncIgnored) {
            return Ok(());
        }
        written.map_err(|cause| {
            let path = self.file.path.clone();
            tracing::error!(path = %path.display(), %cause, "the raft log cannot be written any more");
            let failure = LogError::Failed { path, cause };
            if let Some(shared) = self.shared.upgrade() {
                let _ = shared.failure.set(failure.clone());
            }
            self.failure = Some(failure.clone());
            failure
        })
    }
}

fn collect_batch(first: Job, queue: &mut mpsc::Receiver<Job>) -> Vec<Job> {
    let mut bytes = first.bytes;
    let mut batch = vec![first];
    while batch.len() < MAX_BATCH_WRITES && bytes < MAX_BATCH_BYTES {
        let Ok(job) = queue.try_recv() else { break };
        bytes += job.bytes;
        batch.push(job);
    }
    batch
}

impl Shared {
    fn mark_durable(&self, batch: &[Job]) {
        let mut tail = self.tail();
        for job in batch {
            if let Some(Write::Append(records)) = &job.write
                && let Some(last) = records.last()
            {
                tail.mark_durable(last.index(), job.truncations);
            }
        }
    }
}
