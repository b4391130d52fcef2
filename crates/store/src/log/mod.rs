//! The Raft log, the vote, and the committed and purged positions, in one redb file.
//!
//! Writes are queued to one thread, which commits everything pending in one transaction, so concurrent proposals share one fdatasync. An
//! entry is readable as soon as [`LogStore::append`] returns; its callback runs once it is durable.
//!
//! Writes are applied in call order, and each batch is atomic. After a crash, the file reflects a prefix of the batches that includes every
//! batch whose callback ran. When a write or sync fails, that batch and all later ones fail with the same error until the file is reopened:
//! after a failed fsync, the kernel may have dropped the dirty pages and report success for the next one.

mod error;
mod file;
mod record;
mod tail;
mod writer;

pub use error::LogError;
pub use record::{LogRecord, Position};
pub use tail::TAIL_BYTES;
pub use writer::{IDLE_COMMIT_DELAY, LogWriter, MAX_BATCH_BYTES, MAX_BATCH_WRITES, PendingBatch, WriteCallback, WrittenBatch};

use crate::{
    DataDir,
    fault_injection::{self, Bug},
};
use file::{LogFile, LogMeta, Write};
use parking_lot::{Mutex, MutexGuard};
use redb::StorageBackend;
use std::{
    ops::Range,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::JoinHandle,
};
use tail::Tail;
use tokio::sync::{Semaphore, mpsc};
use writer::Job;

/// Maximum number of queued writes. [`LogStore::append`] waits when the queue is full.
pub const QUEUE_WRITES: usize = 4096;
/// Maximum number of queued bytes. [`LogStore::append`] waits for capacity; a larger write waits until the queue is empty.
pub const QUEUE_BYTES: usize = 64 << 20;

/// The file name in the server directory.
const FILE: &str = "raft.redb";
/// Maximum attempts for a read that races with a truncation or purge. Retries are rare, because each truncation requires a leader change.
const READ_RETRIES: u32 = 8;

/// A handle to the open log. Clones share it; after the last one is dropped, the writer thread finishes the queued writes and exits.
#[derive(Clone)]
pub struct LogStore {
    shared: Arc<Shared>,
}

/// The first and last positions of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The last entry that was purged.
    pub purged: Option<Position>,
    /// The last entry, or the last purged one when there is none.
    pub last: Option<Position>,
}

/// The writes that move a log to another cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSwitch {
    /// Entries that follow the last one.
    pub records: Vec<LogRecord>,
    /// The new vote.
    pub vote: Vec<u8>,
    /// The new cluster ID.
    pub cluster_id: String,
}

/// Counters since the log was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStats {
    /// Number of transactions, each with one fdatasync. Includes the no-op commits that the writer makes when the log goes idle.
    pub commits: u64,
    /// Entries written.
    pub entries: u64,
    /// Bytes of entries written.
    pub bytes: u64,
}

struct Shared {
    path: PathBuf,
    tail: Mutex<Tail>,
    queue: mpsc::Sender<Job>,
    queue_capacity: Arc<Semaphore>,
    failure: OnceLock<LogError>,
    /// The file, for reads. `None` once closed.
    file: Mutex<Option<Arc<LogFile>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Whether both of redb's commit slots (its last two commits) include every acknowledged write.
    both_commit_slots_current: AtomicBool,
    commits: AtomicU64,
    entries: AtomicU64,
    bytes: AtomicU64,
}

impl LogStore {
    /// Opens or creates the log in the data directory, and verifies every record. Blocks.
    ///
    /// # Errors
    /// If the file cannot be opened, is in use, is corrupt, or was written by a newer build.
    pub fn open(data_dir: &DataDir) -> Result<Self, LogError> {
        let path = data_dir.server().map_err(|e| LogError::DataDir(Arc::new(e)))?.join(FILE);
        Self::start(LogFile::open(&path)?, path, TAIL_BYTES)
    }

    /// Opens the log on any storage backend, such as [`crate::fake_disk::Disk`], with at most `tail_bytes` of durable entries in memory.
    ///
    /// # Errors
    /// As [`LogStore::open`].
    pub fn open_on(disk: impl StorageBackend, tail_bytes: usize) -> Result<Self, LogError> {
        let path = PathBuf::from(FILE);
        Self::start(LogFile::open_on(disk, &path)?, path, tail_bytes)
    }

    /// As [`LogStore::open_on`], but without a writer thread, for simulations: the caller drives the returned writer. Drop the writer to
    /// close such a log; [`LogStore::close`] does nothing.
    ///
    /// # Errors
    /// As [`LogStore::open`].
    pub fn open_without_writer_thread(disk: impl StorageBackend, tail_bytes: usize) -> Result<(Self, LogWriter), LogError> {
        let path = PathBuf::from(FILE);
        Ok(Self::from_file(LogFile::open_on(disk, &path)?, path, tail_bytes))
    }

    fn start(opened: (LogFile, LogMeta), path: PathBuf, tail_bytes: usize) -> Result<Self, LogError> {
        let (log, writer) = Self::from_file(opened, path.clone(), tail_bytes);
        let thread = writer.spawn().map_err(|e| LogError::Open { path, cause: Arc::new(e) })?;
        *log.shared.thread.lock() = Some(thread);
        Ok(log)
    }

    fn from_file((file, meta): (LogFile, LogMeta), path: PathBuf, tail_bytes: usize) -> (Self, LogWriter) {
        let (queue, receiver) = mpsc::channel(QUEUE_WRITES);
        let file = Arc::new(file);
        let shared = Arc::new(Shared {
            path,
            tail: Mutex::new(Tail::new(meta, tail_bytes)),
            queue,
            queue_capacity: Arc::new(Semaphore::new(QUEUE_BYTES)),
            failure: OnceLock::new(),
            file: Mutex::new(Some(Arc::clone(&file))),
            thread: Mutex::new(None),
            both_commit_slots_current: AtomicBool::new(true),
            commits: AtomicU64::new(0),
            entries: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        });
        let writer = LogWriter::new(file, Arc::downgrade(&shared), receiver);
        (Self { shared }, writer)
    }

    /// Appends entries directly after the last one. They are readable when this returns, and `done` runs once they are durable. Waits while
    /// the queue is full. The caller must submit one write at a time, because concurrent calls are unordered.
    ///
    /// # Errors
    /// If the entries are not contiguous, or the log has failed or is closed. Then nothing was appended and `done` is not called.
    pub async fn append(&self, records: Vec<LogRecord>, done: WriteCallback) -> Result<(), LogError> {
        let bytes = records.iter().map(LogRecord::bytes).sum();
        self.submit(bytes, done, |tail| {
            self.check_contiguous(tail, &records)?;
            tail.append(&records);
            Ok(Write::Append(records))
        })
        .await
    }

    /// Persists the vote. It is durable once `done` runs.
    ///
    /// # Errors
    /// When the log has failed or is closed.
    pub async fn save_vote(&self, vote: Vec<u8>, done: WriteCallback) -> Result<(), LogError> {
        self.submit(vote.len(), done, |tail| {
            tail.meta.vote = Some(vote.clone());
            Ok(Write::Vote(vote))
        })
        .await
    }

    /// Persists this server's Raft ID. It is stored in the log file, so a server that loses its log comes back with a new ID.
    ///
    /// # Errors
    /// When the log has failed or is closed.
    pub async fn save_server_id(&self, id: String, done: WriteCallback) -> Result<(), LogError> {
        self.submit(id.len(), done, |tail| {
            tail.meta.server_id = Some(id.clone());
            Ok(Write::ServerId(id))
        })
        .await
    }

    /// Persists the ID of the cluster that the entries belong to.
    ///
    /// # Errors
    /// When the log has failed or is closed.
    pub async fn save_cluster_id(&self, id: String, done: WriteCallback) -> Result<(), LogError> {
        self.submit(id.len(), done, |tail| {
            tail.meta.cluster_id = Some(id.clone());
            Ok(Write::ClusterId(id))
        })
        .await
    }

    /// Moves the log to another cluster, atomically: after a crash, the file has all of these writes or none.
    ///
    /// # Errors
    /// If the entries are not contiguous, or the log has failed or is closed.
    pub async fn switch_cluster(&self, switch: ClusterSwitch, done: WriteCallback) -> Result<(), LogError> {
        let bytes = switch.records.iter().map(LogRecord::bytes).sum();
        self.submit(bytes, done, |tail| {
            self.check_contiguous(tail, &switch.records)?;
            tail.append(&switch.records);
            tail.meta.vote = Some(switch.vote.clone());
            tail.meta.cluster_id = Some(switch.cluster_id.clone());
            tail.meta.switch_point = switch.records.last().map(|r| r.position).or(tail.meta.switch_point);
            Ok(Write::SwitchCluster(switch))
        })
        .await
    }

    /// Records the committed position. It is written with a later batch or on close, never with its own sync. After a crash it may be
    /// stale, which is safe because the next leader re-establishes the commit index.
    pub fn save_committed(&self, committed: Option<Position>) {
        let mut tail = self.shared.tail();
        tail.meta.committed = committed;
        tail.committed_unsaved = true;
    }

    /// Removes the entries after `last`, or all entries for `None`.
    ///
    /// # Errors
    /// When the log has failed or is closed.
    pub async fn truncate_after(&self, last: Option<Position>, done: WriteCallback) -> Result<(), LogError> {
        self.submit(0, done, |tail| {
            tail.truncate(last);
            Ok(Write::Truncate { from: last.map_or(0, |p| p.index.saturating_add(1)) })
        })
        .await
    }

    /// Removes the entries up to and including `upto`.
    ///
    /// # Errors
    /// When the log has failed or is closed.
    pub async fn purge(&self, upto: Position, done: WriteCallback) -> Result<(), LogError> {
        self.submit(0, done, |tail| {
            tail.purge(upto);
            Ok(Write::Purge(tail.meta.purged.unwrap_or(upto)))
        })
        .await
    }

    /// The entries in the range when all of them are in memory. Never waits for the disk.
    pub fn read_cached(&self, range: Range<u64>) -> Option<Vec<LogRecord>> {
        let (on_disk, records) = self.shared.tail().read(range);
        on_disk.is_empty().then_some(records)
    }

    /// The entries in the range, omitting those that are purged or not yet appended. May block on disk I/O.
    ///
    /// # Errors
    /// If an entry is corrupt or missing, or the disk cannot be read.
    pub fn read(&self, range: Range<u64>) -> Result<Vec<LogRecord>, LogError> {
        for _ in 0..READ_RETRIES {
            let (on_disk, cached, before) = {
                let tail = self.shared.tail();
                let (on_disk, cached) = tail.read(range.clone());
                (on_disk, cached, (tail.truncations, tail.meta.purged))
            };
            if on_disk.is_empty() {
                return Ok(cached);
            }
            let mut records = self.shared.file()?.read(on_disk.clone())?;
            let after = {
                let tail = self.shared.tail();
                (tail.truncations, tail.meta.purged)
            };
            if after == before {
                self.check_complete(&on_disk, &records)?;
                records.extend(cached);
                return Ok(records);
            }
        }
        let detail = format!("entries {}..{} changed {READ_RETRIES} times while they were read", range.start, range.end);
        Err(LogError::Corrupt { path: self.shared.path.clone(), detail })
    }

    /// The last purged position and the last position.
    pub fn bounds(&self) -> Bounds {
        let tail = self.shared.tail();
        Bounds { purged: tail.meta.purged, last: tail.meta.last }
    }

    /// The vote that was saved last.
    pub fn vote(&self) -> Option<Vec<u8>> {
        self.shared.tail().meta.vote.clone()
    }

    /// The last recorded committed position.
    pub fn committed(&self) -> Option<Position> {
        self.shared.tail().meta.committed
    }

    /// This server's Raft ID.
    pub fn server_id(&self) -> Option<String> {
        self.shared.tail().meta.server_id.clone()
    }

    /// The ID of the cluster that the entries belong to.
    pub fn cluster_id(&self) -> Option<String> {
        self.shared.tail().meta.cluster_id.clone()
    }

    /// The last entry that a cluster switch appended. Entries up to it must not be replicated to other servers.
    pub fn switch_point(&self) -> Option<Position> {
        self.shared.tail().meta.switch_point
    }

    /// The error that stopped the log from accepting writes, if any.
    pub fn failure(&self) -> Option<LogError> {
        self.shared.failure.get().cloned()
    }

    /// Whether both of redb's commit slots (its last two commits) include every acknowledged write, so that corruption of any such write
    /// would be detected at the next start. The latest batch is in only one slot until the log has been idle for [`IDLE_COMMIT_DELAY`].
    pub fn both_commit_slots_current(&self) -> bool {
        self.shared.both_commit_slots_current.load(Ordering::Relaxed)
    }

    /// Counters since the log was opened.
    pub fn stats(&self) -> LogStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        LogStats { commits: read(&self.shared.commits), entries: read(&self.shared.entries), bytes: read(&self.shared.bytes) }
    }

    /// Finishes the queued writes and releases the file. Blocks. Later calls on other clones fail with [`LogError::Closed`].
    pub fn close(&self) {
        let thread = self.shared.thread.lock().take();
        let Some(thread) = thread else { return };
        let mut stop_job = Job { write: None, bytes: 0, truncations: 0, done: Box::new(|_| {}), _permit: None };
        // Spin while the queue is full, until the writer drains it. `blocking_send` would panic on an async runtime thread.
        while let Err(mpsc::error::TrySendError::Full(unsent)) = self.shared.queue.try_send(stop_job) {
            stop_job = unsent;
            std::thread::yield_now();
        }
        if thread.join().is_err() {
            tracing::error!(path = %self.shared.path.display(), "the writer of the raft log panicked");
        }
        self.shared.file.lock().take();
    }

    async fn submit(
        &self,
        bytes: usize,
        done: WriteCallback,
        change: impl FnOnce(&mut Tail) -> Result<Write, LogError>,
    ) -> Result<(), LogError> {
        let closed = || LogError::Closed { path: self.shared.path.clone() };
        let permits = u32::try_from(bytes.clamp(1, QUEUE_BYTES)).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.shared.queue_capacity).acquire_many_owned(permits).await.map_err(|_| closed())?;
        let slot = self.shared.queue.reserve().await.map_err(|_| closed())?;
        if let Some(failure) = self.failure() {
            return Err(failure);
        }
        // Update the tail and enqueue under one lock, so that both see the same order.
        let mut tail = self.shared.tail();
        let write = change(&mut tail)?;
        let done = if has_early_ack_bug(&write) { ack_early(done) } else { done };
        slot.send(Job { write: Some(write), bytes, truncations: tail.truncations, done, _permit: Some(permit) });
        Ok(())
    }

    fn check_contiguous(&self, tail: &Tail, records: &[LogRecord]) -> Result<(), LogError> {
        let mut expected = tail.next_index();
        for record in records {
            let found = record.index();
            if let Some(expected) = expected.filter(|e| *e != found) {
                return Err(LogError::Gap { path: self.shared.path.clone(), expected, found });
            }
            expected = Some(found.saturating_add(1));
        }
        Ok(())
    }

    /// Checks that no entry in `range` is missing from `records`. Keys are unique and ordered, so comparing the count is enough. Only a log
    /// that was never purged may start later than requested, because it never held the earlier entries.
    fn check_complete(&self, range: &Range<u64>, records: &[LogRecord]) -> Result<(), LogError> {
        let first = records.first().map_or(range.end, LogRecord::index);
        let is_valid_start = first == range.start || self.bounds().purged.is_none();
        if is_valid_start && records.len() as u64 == range.end - first {
            return Ok(());
        }
        let detail = format!("of entries {}..{} only {} are there", range.start, range.end, records.len());
        Err(LogError::Corrupt { path: self.shared.path.clone(), detail })
    }
}

fn has_early_ack_bug(write: &Write) -> bool {
    matches!(write, Write::Append(_)) && fault_injection::is_on(Bug::AckBeforeFsync)
}

fn ack_early(done: WriteCallback) -> WriteCallback {
    done(Ok(()));
    Box::new(|_| {})
}

impl Shared {
    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock()
    }

    fn file(&self) -> Result<Arc<LogFile>, LogError> {
        let file = self.file.lock().clone();
        file.ok_or_else(|| LogError::Closed { path: self.path.clone() })
    }

    fn take_committed(&self) -> Option<Position> {
        let mut tail = self.tail();
        std::mem::take(&mut tail.committed_unsaved).then_some(tail.meta.committed).flatten()
    }

    fn record_stats<'a>(&self, writes: impl Iterator<Item = &'a Write>) {
        self.commits.fetch_add(1, Ordering::Relaxed);
        for write in writes {
            if let Write::Append(records) = write {
                self.entries.fetch_add(records.len() as u64, Ordering::Relaxed);
                self.bytes.fetch_add(records.iter().map(|r| r.bytes() as u64).sum(), Ordering::Relaxed);
            }
        }
    }
}
