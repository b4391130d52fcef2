//! The log writer: drains the queue into one transaction, syncs once, then runs the callbacks.
//!
//! redb retains the last two commits, and falls back to the older one if the newer fails verification, because a power loss may have torn
//! it. Later bit rot in the newer commit looks the same, and would silently lose acknowledged writes. So when the log is briefly idle, the
//! writer *settles* it with one extra commit. Both commits then include every acknowledged write, and corruption of such a write is
//! detected because neither verifies.

use super::{
    Position, Shared,
    error::LogError,
    file::{LogFile, Write},
};
use crate::planted::{self, Bug};
use std::{
    io,
    sync::{Arc, Weak, atomic::Ordering},
    thread::JoinHandle,
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::timeout,
};

/// Maximum number of writes per transaction.
pub const BATCH_WRITES: usize = 1024;
/// A batch accepts no more writes once it reaches this size.
pub const BATCH_BYTES: usize = 8 << 20;

/// Idle time after which the log is settled.
pub const SETTLES_AFTER: Duration = Duration::from_millis(200);

/// Called once, when a write is durable or has failed. Runs on the writer's thread, so it must be short and must not block.
pub type Done = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// A queued write.
pub(crate) struct Job {
    pub(crate) write: Option<Write>,
    pub(crate) bytes: usize,
    /// The tail's truncation count when the write was queued.
    pub(crate) truncations: u64,
    pub(crate) done: Done,
    /// The write's share of the queue capacity, released when it completes.
    pub(crate) _room: Option<OwnedSemaphorePermit>,
}

/// Executes a log's queued writes. It runs on its own thread, unless the log was opened with [`super::LogStore::open_driven`]: then the
/// caller runs it step by step, and may stop between any two steps to simulate a crash.
pub struct LogWriter {
    file: Arc<LogFile>,
    /// The readers' state. It is dropped with the last handle; queued writes are still completed.
    shared: Weak<Shared>,
    queue: mpsc::Receiver<Job>,
    failed: Option<LogError>,
}

/// Work that the writer has picked up but not yet written.
pub struct Waiting(Next);

enum Next {
    /// The first write of a batch.
    Write(Job),
    /// The log has been idle.
    Settle,
}

/// A batch that was written and synced, or failed, and whose callbacks have not run yet.
pub struct Written {
    batch: Vec<Job>,
    result: Result<(), LogError>,
}

impl Written {
    /// Runs the callbacks. Returns false if the log is to be closed.
    pub fn tell(self) -> bool {
        let ends = self.batch.iter().any(|job| job.write.is_none());
        for job in self.batch {
            (job.done)(self.result.clone());
        }
        !ends
    }
}

impl LogWriter {
    pub(super) fn new(file: Arc<LogFile>, shared: Weak<Shared>, queue: mpsc::Receiver<Job>) -> Self {
        Self { file, shared, queue, failed: None }
    }

    /// Spawns a thread that writes until every log handle is dropped, or a job without a write stops it.
    pub(crate) fn spawn(mut self) -> io::Result<JoinHandle<()>> {
        let waits = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let run = move || {
            while let Some(next) = waits.block_on(self.next()) {
                if !self.write(next).tell() {
                    break;
                }
            }
            self.finish();
        };
        std::thread::Builder::new().name("raft-log-writer".to_owned()).spawn(run)
    }

    /// Waits for work. Returns `None` when every log handle is dropped. Cancel-safe.
    pub async fn next(&mut self) -> Option<Waiting> {
        let job = if self.is_settled() {
            self.queue.recv().await
        } else {
            let Ok(job) = timeout(SETTLES_AFTER, self.queue.recv()).await else { return Some(Waiting(Next::Settle)) };
            job
        };
        job.map(|job| Waiting(Next::Write(job)))
    }

    /// Writes `next` and the writes queued behind it in one transaction, and syncs. Blocks on disk I/O.
    pub fn write(&mut self, next: Waiting) -> Written {
        let batch = match next.0 {
            Next::Write(first) => gather(first, &mut self.queue),
            Next::Settle => {
                self.settle();
                vec![]
            }
        };
        let result = self.commit(&batch);
        Written { batch, result }
    }

    fn is_settled(&self) -> bool {
        self.failed.is_some() || self.shared.upgrade().is_none_or(|shared| shared.is_settled.load(Ordering::Relaxed))
    }

    /// Commits once more, as the module documentation explains. A failure surfaces at the next write.
    fn settle(&mut self) {
        let Some(shared) = self.shared.upgrade() else { return };
        if self.transact(std::iter::once(&Write::Settle), shared.take_committed()).is_ok() {
            shared.is_settled.store(true, Ordering::Relaxed);
            shared.commits.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Persists the committed position and rejects all further writes. Blocks on disk I/O.
    pub fn finish(mut self) {
        let committed = self.shared.upgrade().and_then(|s| s.take_committed());
        if self.failed.is_none() && committed.is_some() {
            // Ignore a failure: a stale value is safe, and a disk problem surfaces at the next start.
            let _ = self.transact(std::iter::empty(), committed);
        }
        self.queue.close();
        while let Ok(late) = self.queue.try_recv() {
            (late.done)(Err(LogError::Closed { path: self.file.path.clone() }));
        }
    }

    fn commit(&mut self, batch: &[Job]) -> Result<(), LogError> {
        let writes = || batch.iter().filter_map(|job| job.write.as_ref());
        if let Some(failed) = &self.failed {
            return Err(failed.clone());
        }
        if writes().next().is_none() {
            return Ok(());
        }
        let shared = self.shared.upgrade();
        let committed = shared.as_ref().and_then(|s| s.take_committed());
        if let Some(shared) = &shared {
            shared.is_settled.store(false, Ordering::Relaxed);
        }
        self.transact(writes(), committed)?;
        if let Some(shared) = shared {
            shared.count(writes());
            shared.flushed(batch);
        }
        Ok(())
    }

    fn transact<'w>(&mut self, writes: impl Iterator<Item = &'w Write>, committed: Option<Position>) -> Result<(), LogError> {
        let written = self.file.commit(writes, committed);
        if planted::is_on(Bug::FailedSyncIgnored) {
            return Ok(());
        }
        written.map_err(|cause| {
            let path = self.file.path.clone();
            tracing::error!(path = %path.display(), %cause, "the raft log cannot be written any more");
            let failed = LogError::Failed { path, cause };
            if let Some(shared) = self.shared.upgrade() {
                let _ = shared.failed.set(failed.clone());
            }
            self.failed = Some(failed.clone());
            failed
        })
    }
}

fn gather(first: Job, queue: &mut mpsc::Receiver<Job>) -> Vec<Job> {
    let mut bytes = first.bytes;
    let mut batch = vec![first];
    while batch.len() < BATCH_WRITES && bytes < BATCH_BYTES {
        let Ok(job) = queue.try_recv() else { break };
        bytes += job.bytes;
        batch.push(job);
    }
    batch
}

impl Shared {
    fn flushed(&self, batch: &[Job]) {
        let mut tail = self.tail();
        for job in batch {
            if let Some(Write::Append(records)) = &job.write
                && let Some(last) = records.last()
            {
                tail.flushed(last.index(), job.truncations);
            }
        }
    }
}
