//! floe's on-disk storage. The only crate that depends on redb.
//!
//! | module | holds | in the data directory |
//! |---|---|---|
//! | [`data_dir`] | [`DataDir`]: the data directory, locked by one agent at a time | `lock` |
//! | [`log`] | [`LogStore`]: the Raft log, the vote, and the committed and purged positions | `server/raft.redb` |
//! | [`snapshot`] | [`SnapshotStore`]: the two newest state snapshots | `server/snapshots/<index>-<term>.snap` |
//! | [`local`] | [`LocalState`]: client state that persists across restarts | `client/state.redb` |
//! | [`rings`] | [`rings::Rings`]: a node's usage history | `client/history.redb` |
//! | [`fault_injection`] | injected bugs for testing the simulation | |
//! | [`fake_disk`] | an in-memory disk and directory with fault injection | |
//!
//! | thread | input | output |
//! |---|---|---|
//! | `raft-log-writer`, one per open log | a bounded queue of writes | one transaction and one fdatasync per batch, then the callbacks |
//!
//! Invariants:
//! - An acknowledged write is durable and survives a crash.
//! - Every record has its own checksum. A mismatch is reported, and the record is never served.
//! - After a failed write or sync, nothing more is written until the file is reopened, because the state of the page cache is unknown.
//! - Votes, entries and snapshots are opaque to this crate.
#![forbid(unsafe_code)]

pub mod data_dir;
pub mod fake_disk;
pub mod fault_injection;
mod frame;
pub mod local;
pub mod log;
mod panics;
mod redb_file;
pub mod rings;
pub mod snapshot;

pub use data_dir::{DataDir, DataDirError};
pub use local::{LocalError, LocalState};
pub use log::{LogError, LogRecord, LogStore, Position};
pub use snapshot::{SnapshotError, SnapshotFile, SnapshotId, SnapshotStore};

/// A shared, type-erased error source, which hides the library that it came from.
pub type Cause = std::sync::Arc<dyn std::error::Error + Send + Sync>;

/// The remedy for a corrupt server file.
pub(crate) const SERVER_RECOVERY_HINT: &str = "stop the agent and run `floe operator reset -data-dir DIR`, which keeps host volumes and shows how to \
                                        rejoin the cluster or restore a backup";

/// redb's page cache size per file, in bytes. Its default of 1 GiB suits a database, but here all hot data is already in memory.
pub(crate) const PAGE_CACHE_BYTES: usize = 4 << 20;
