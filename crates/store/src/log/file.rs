//! The log's redb file: one transaction for a batch of writes, and reads. Everything here blocks on the disk.

use super::{ClusterSwitch, LogError, LogRecord, Position};
use crate::{
    Cause,
    fault_injection::{self, Bug},
    frame,
    panics::catch_silently,
    redb_file::{builder, corruption, create_if_missing},
};
use redb::{Database, DatabaseError, Durability, ReadableDatabase, ReadableTable, StorageBackend, Table, TableDefinition, TableError};
use std::{
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

/// The record format version. Raise it when an older build could not read what this one writes.
const FORMAT_VERSION: u32 = 1;

const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");

const KEY_FORMAT: &str = "format";
const KEY_VOTE: &str = "vote";
const KEY_COMMITTED: &str = "committed";
const KEY_PURGED: &str = "purged";
const KEY_SERVER_ID: &str = "server-id";
const KEY_CLUSTER_ID: &str = "cluster-id";
const KEY_SWITCH_POINT: &str = "sealed";

/// One write.
#[derive(Clone, Debug)]
pub(crate) enum Write {
    Append(Vec<LogRecord>),
    Vote(Vec<u8>),
    ServerId(String),
    ClusterId(String),
    /// Moves the log to another cluster and appends its entries, atomically.
    SwitchCluster(ClusterSwitch),
    /// Removes the entries from this index on.
    Truncate {
        from: u64,
    },
    /// Removes the entries up to and including this one.
    Purge(Position),
    /// Changes nothing, but forces a commit so that both of redb's commit slots include all earlier writes.
    NoOp,
}

/// The log's metadata: everything in the file except the entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogMeta {
    pub(crate) last: Option<Position>,
    pub(crate) purged: Option<Position>,
    pub(crate) committed: Option<Position>,
    pub(crate) vote: Option<Vec<u8>>,
    pub(crate) server_id: Option<String>,
    pub(crate) cluster_id: Option<String>,
    pub(crate) switch_point: Option<Position>,
}

#[derive(Debug)]
pub(crate) struct LogFile {
    database: Database,
    pub(crate) path: PathBuf,
}

/// Any failure of redb.
type BoxedRedbError = Box<redb::Error>;

impl LogFile {
    /// Opens or creates the file.
    pub(crate) fn open(path: &Path) -> Result<(Self, LogMeta), LogError> {
        let io_error = |e: std::io::Error| LogError::Open { path: path.to_owned(), cause: Arc::new(e) };
        create_if_missing(path, |new| Self::open_verified(path, || builder().create(new)).map(drop), io_error)?;
        Self::open_verified(path, || builder().open(path))
    }

    /// Opens or creates the log on any storage backend. `path` is only for messages.
    pub(crate) fn open_on(disk: impl StorageBackend, path: &Path) -> Result<(Self, LogMeta), LogError> {
        Self::open_verified(path, || builder().create_with_backend(disk))
    }

    /// Opens the file and verifies every record. redb promises errors for corrupt pages; if it panics anyway, that also becomes an error
    /// instead of ending the process.
    fn open_verified(path: &Path, open: impl FnOnce() -> Result<Database, DatabaseError>) -> Result<(Self, LogMeta), LogError> {
        let run = || {
            let database = open().map_err(|e| open_error(path, e))?;
            let file = Self { database, path: path.to_owned() };
            file.check_format()?;
            let meta = file.load()?;
            Ok((file, meta))
        };
        catch_silently(run).unwrap_or_else(|| Err(corrupt(path, "its pages are corrupt")))
    }

    fn check_format(&self) -> Result<(), LogError> {
        let found = match self.meta(KEY_FORMAT)? {
            None => return self.write_format(),
            Some(bytes) => u32::from_be_bytes(bytes.try_into().map_err(|_| corrupt(&self.path, "its format"))?),
        };
        if found > FORMAT_VERSION {
            return Err(LogError::FutureFormat { path: self.path.clone(), found, supported: FORMAT_VERSION });
        }
        Ok(())
    }

    fn write_format(&self) -> Result<(), LogError> {
        let run = || -> Result<(), BoxedRedbError> {
            let mut txn = self.database.begin_write().map_err(boxed)?;
            txn.set_durability(Durability::Immediate).map_err(boxed)?;
            {
                txn.open_table(LOG).map_err(boxed)?;
                put(&mut txn.open_table(META).map_err(boxed)?, KEY_FORMAT, &FORMAT_VERSION.to_be_bytes())?;
            }
            txn.commit().map_err(boxed)
        };
        run().map_err(|e| LogError::Open { path: self.path.clone(), cause: cause(e) })
    }

    fn load(&self) -> Result<LogMeta, LogError> {
        let position = |key| -> Result<Option<Position>, LogError> {
            let found = self.meta(key)?;
            found.map(|bytes| Position::decode(&bytes).ok_or_else(|| corrupt(&self.path, format!("record {key}")))).transpose()
        };
        let text = |key| -> Result<Option<String>, LogError> {
            let found = self.meta(key)?.map(String::from_utf8).transpose();
            found.map_err(|_| corrupt(&self.path, format!("record {key}")))
        };
        let purged = position(KEY_PURGED)?;
        Ok(LogMeta {
            last: self.check_entries(purged)?.or(purged),
            purged,
            committed: position(KEY_COMMITTED)?,
            vote: self.meta(KEY_VOTE)?,
            server_id: text(KEY_SERVER_ID)?,
            cluster_id: text(KEY_CLUSTER_ID)?,
            switch_point: position(KEY_SWITCH_POINT)?,
        })
    }

    /// Verifies every entry, so that corruption shows at startup and not during an election. Snapshots keep the log short.
    fn check_entries(&self, purged: Option<Position>) -> Result<Option<Position>, LogError> {
        let mut last: Option<Position> = None;
        let mut expected = purged.map(|p| p.index.saturating_add(1));
        self.scan(0..u64::MAX, |index, bytes| {
            let position = LogRecord::check(index, bytes).ok_or_else(|| self.checksum_error(index))?;
            if expected.is_some_and(|e| e != index) {
                return Err(corrupt(&self.path, format!("entry {} is missing", expected.unwrap_or_default())));
            }
            if last.is_some_and(|l| l.term > position.term) {
                return Err(corrupt(&self.path, format!("the term of entry {index} is lower than the one before")));
            }
            last = Some(position);
            expected = Some(index.saturating_add(1));
            Ok(())
        })?;
        Ok(last)
    }

    /// Writes the batch in one transaction and syncs it. A redb panic becomes an error, so that no caller waits forever.
    pub(crate) fn commit<'a>(&self, writes: impl Iterator<Item = &'a Write>, committed: Option<Position>) -> Result<(), Cause> {
        let run = AssertUnwindSafe(|| self.transact(writes, committed));
        catch_unwind(run).unwrap_or_else(|_| Err(boxed(std::io::Error::other("redb panicked")))).map_err(cause)
    }

    fn transact<'a>(&self, writes: impl Iterator<Item = &'a Write>, committed: Option<Position>) -> Result<(), BoxedRedbError> {
        let mut txn = self.database.begin_write().map_err(boxed)?;
        txn.set_durability(Durability::Immediate).map_err(boxed)?;
        {
            let mut log = txn.open_table(LOG).map_err(boxed)?;
            let mut meta = txn.open_table(META).map_err(boxed)?;
            for write in writes {
                apply(write, &mut log, &mut meta)?;
            }
            if let Some(position) = committed {
                put(&mut meta, KEY_COMMITTED, &position.encode())?;
            }
        }
        txn.commit().map_err(boxed)
    }

    /// The stored entries in the range.
    pub(crate) fn read(&self, range: Range<u64>) -> Result<Vec<LogRecord>, LogError> {
        let mut records = Vec::new();
        self.scan(range, |index, bytes| {
            records.push(LogRecord::read(index, bytes).ok_or_else(|| self.checksum_error(index))?);
            Ok(())
        })?;
        Ok(records)
    }

    fn checksum_error(&self, index: u64) -> LogError {
        corrupt(&self.path, format!("entry {index}: wrong checksum"))
    }

    fn scan(&self, range: Range<u64>, mut visit: impl FnMut(u64, &[u8]) -> Result<(), LogError>) -> Result<(), LogError> {
        let fail = |e: redb::Error| read_error(&self.path, e);
        let txn = self.database.begin_read().map_err(|e| fail(e.into()))?;
        let table = match txn.open_table(LOG) {
            Err(TableError::TableDoesNotExist(_)) => return Err(corrupt(&self.path, "the table of entries is missing")),
            other => other.map_err(|e| fail(e.into()))?,
        };
        for row in table.range(range).map_err(|e| fail(e.into()))? {
            let (key, value) = row.map_err(|e| fail(e.into()))?;
            visit(key.value(), value.value())?;
        }
        Ok(())
    }

    fn meta(&self, key: &str) -> Result<Option<Vec<u8>>, LogError> {
        let fail = |e: redb::Error| read_error(&self.path, e);
        let txn = self.database.begin_read().map_err(|e| fail(e.into()))?;
        let table = match txn.open_table(META) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            other => other.map_err(|e| fail(e.into()))?,
        };
        let Some(found) = table.get(key).map_err(|e| fail(e.into()))? else { return Ok(None) };
        let body = frame::decode(key.as_bytes(), found.value());
        Ok(Some(body.ok_or_else(|| corrupt(&self.path, format!("record {key}: wrong checksum")))?.to_vec()))
    }
}

fn apply(
    write: &Write,
    log: &mut Table<'_, u64, &'static [u8]>,
    meta: &mut Table<'_, &'static str, &'static [u8]>,
) -> Result<(), BoxedRedbError> {
    match write {
        Write::Append(records) => {
            let count = if fault_injection::is_on(Bug::AppendLosesEntry) { records.len().saturating_sub(1) } else { records.len() };
            for record in records.iter().take(count) {
                let mut slot = log.insert_reserve(record.index(), record.bytes()).map_err(boxed)?;
                record.write(slot.as_mut());
            }
        }
        Write::SwitchCluster(switch) => {
            for record in &switch.records {
                let mut slot = log.insert_reserve(record.index(), record.bytes()).map_err(boxed)?;
                record.write(slot.as_mut());
            }
            put(meta, KEY_VOTE, &switch.vote)?;
            put(meta, KEY_CLUSTER_ID, switch.cluster_id.as_bytes())?;
            if let Some(last) = switch.records.last() {
                put(meta, KEY_SWITCH_POINT, &last.position.encode())?;
            }
        }
        Write::Vote(_) if fault_injection::is_on(Bug::VoteNotSynced) => {}
        Write::Vote(vote) => put(meta, KEY_VOTE, vote)?,
        Write::ServerId(id) => put(meta, KEY_SERVER_ID, id.as_bytes())?,
        Write::ClusterId(id) => put(meta, KEY_CLUSTER_ID, id.as_bytes())?,
        Write::Truncate { .. } if fault_injection::is_on(Bug::TruncationNotWritten) => {}
        Write::Truncate { from } => log.retain_in(*from.., |_, _| false).map_err(boxed)?,
        Write::Purge(upto) => {
            log.retain_in(..=upto.index, |_, _| false).map_err(boxed)?;
            put(meta, KEY_PURGED, &upto.encode())?;
        }
        Write::NoOp => put(meta, KEY_FORMAT, &FORMAT_VERSION.to_be_bytes())?,
    }
    Ok(())
}

fn put(meta: &mut Table<'_, &'static str, &'static [u8]>, key: &str, body: &[u8]) -> Result<(), BoxedRedbError> {
    meta.insert(key, frame::encode(key.as_bytes(), body).as_slice()).map_err(boxed)?;
    Ok(())
}

fn boxed(e: impl Into<redb::Error>) -> BoxedRedbError {
    Box::new(e.into())
}

#[allow(clippy::boxed_local, reason = "callers pass redb's error boxed because it is large")]
fn cause(e: BoxedRedbError) -> Cause {
    Arc::new(*e)
}

fn corrupt(path: &Path, detail: impl Into<String>) -> LogError {
    LogError::Corrupt { path: path.to_owned(), detail: detail.into() }
}

fn open_error(path: &Path, e: DatabaseError) -> LogError {
    match (corruption(&e), e) {
        (_, DatabaseError::DatabaseAlreadyOpen) => LogError::InUse { path: path.to_owned() },
        (Some(detail), _) => corrupt(path, detail),
        (None, other) => LogError::Open { path: path.to_owned(), cause: Arc::new(other) },
    }
}

fn read_error(path: &Path, e: redb::Error) -> LogError {
    match e {
        redb::Error::Corrupted(detail) => corrupt(path, detail),
        redb::Error::Io(e) if e.kind() == std::io::ErrorKind::UnexpectedEof => corrupt(path, e.to_string()),
        other => LogError::Read { path: path.to_owned(), cause: Arc::new(other) },
    }
}
