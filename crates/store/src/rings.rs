//! Compressed records in numbered slots. The caller reuses its slots, so the file has a maximum size. All methods block.

use crate::{frame, panics::catch_silently, redb_file};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use std::path::Path;

/// Another record format gets another table.
const SLOTS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("slots-1");
/// A record of this size still fits a page of 64 KiB.
const MAX_RECORD_BYTES: usize = 63 << 10;
/// Reads are scans, which a cache does not help.
const CACHE_BYTES: usize = 256 << 10;

/// Why the file cannot be used. It must be opened again afterwards.
#[derive(Debug, thiserror::Error)]
pub enum RingsError {
    /// The file's structure is corrupt.
    #[error("the file is damaged: {0}")]
    Damaged(String),
    /// The disk is full or fails.
    #[error("{0}")]
    Io(String),
}

fn classify(error: impl Into<redb::Error>) -> RingsError {
    match error.into() {
        redb::Error::Corrupted(detail) => RingsError::Damaged(detail),
        error => RingsError::Io(error.to_string()),
    }
}

fn guarded<T>(run: impl FnOnce() -> Result<T, RingsError>) -> Result<T, RingsError> {
    catch_silently(run).unwrap_or_else(|| Err(RingsError::Damaged("a page is invalid".to_owned())))
}

/// A compressed record for one slot.
pub struct Record(u64, Vec<u8>);

impl Record {
    /// `None` if `bytes` do not fit a slot.
    pub fn new(slot: u64, bytes: &[u8]) -> Option<Self> {
        let record = frame::encode(&slot.to_be_bytes(), &lz4_flex::block::compress_prepend_size(bytes));
        (record.len() <= MAX_RECORD_BYTES).then_some(Self(slot, record))
    }
}

/// An open file.
pub struct Rings(Database);

impl Rings {
    /// Opens or creates the file, and verifies its pages.
    ///
    /// # Errors
    /// If it is damaged or cannot be opened.
    pub fn open(path: &Path) -> Result<Self, RingsError> {
        guarded(|| {
            let opened = redb_file::builder().set_cache_size(CACHE_BYTES).create(path);
            opened.map(Self).map_err(|error| redb_file::corruption(&error).map_or_else(|| classify(error), RingsError::Damaged))
        })
    }

    /// The bytes in a slot.
    ///
    /// # Errors
    /// If the file is damaged or cannot be read.
    pub fn get(&self, slot: u64) -> Result<Option<Vec<u8>>, RingsError> {
        guarded(|| {
            let table = match self.0.begin_read().map_err(classify)?.open_table(SLOTS) {
                Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
                table => table.map_err(classify)?,
            };
            let Some(record) = table.get(slot).map_err(classify)? else { return Ok(None) };
            let body = frame::decode(&slot.to_be_bytes(), record.value());
            let bytes = body.and_then(|body| lz4_flex::block::decompress_size_prepended(body).ok());
            bytes.map(Some).ok_or_else(|| RingsError::Damaged("a record has a wrong checksum".to_owned()))
        })
    }

    /// Replaces slots in one durable transaction.
    ///
    /// # Errors
    /// If the file is damaged or cannot be written.
    pub fn put(&self, records: &[Record]) -> Result<(), RingsError> {
        guarded(|| {
            let transaction = self.0.begin_write().map_err(classify)?;
            let mut table = transaction.open_table(SLOTS).map_err(classify)?;
            for Record(slot, bytes) in records {
                table.insert(slot, bytes.as_slice()).map_err(classify)?;
            }
            drop(table);
            transaction.commit().map_err(classify)
        })
    }

    /// Closes the file after an error. Closing writes to it, which may panic on the same damage.
    pub fn close(self) {
        catch_silently(|| drop(self));
    }
}
