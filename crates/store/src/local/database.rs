//! Tables of serde values in one redb file. A row's key is a pair of strings, and every row carries a checksum.

use super::LocalError;
use crate::{
    frame,
    panics::catch_silently,
    redb_file::{builder, corruption, create_if_missing},
};
use redb::{
    Database, DatabaseError, Durability, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, TableError, TableHandle,
    WriteTransaction,
};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The file format version. Raise it when an older build could not read what this one writes.
const FORMAT_VERSION: u32 = 1;
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
const KEY_FORMAT: &str = "format";

type Key<'a> = (&'a str, &'a str);
type Definition<'a> = TableDefinition<'a, (&'static str, &'static str), &'static [u8]>;

fn table(name: &str) -> Definition<'_> {
    TableDefinition::new(name)
}

/// The table name and row key, as covered by the row's checksum.
fn frame_key(table: &str, (first, second): Key<'_>) -> Vec<u8> {
    [table, first, second].join("\0").into_bytes()
}

#[derive(Debug)]
pub(super) struct Store {
    database: Database,
    path: PathBuf,
}

impl Store {
    pub(super) fn open(path: &Path, tables: &[&'static str], added_tables: &[&'static str]) -> Result<Self, LocalError> {
        let io_error = |e: io::Error| LocalError::Open { path: path.to_owned(), cause: Arc::new(e) };
        create_if_missing(path, |new| Self::open_verified(path, tables, added_tables, || builder().create(new)).map(drop), io_error)?;
        Self::reopen(path, tables, added_tables)
    }

    /// Opens a file that must exist.
    pub(super) fn reopen(path: &Path, tables: &[&'static str], added_tables: &[&'static str]) -> Result<Self, LocalError> {
        Self::open_verified(path, tables, added_tables, || builder().open(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn open_on(
        disk: impl StorageBackend,
        path: &Path,
        tables: &[&'static str],
        added_tables: &[&'static str],
    ) -> Result<Self, LocalError> {
        Self::open_verified(path, tables, added_tables, || builder().create_with_backend(disk))
    }

    /// Opens the database and verifies every record. A redb panic on corrupt pages becomes an error instead of ending the process.
    fn open_verified(
        path: &Path,
        tables: &[&'static str],
        added_tables: &[&'static str],
        open: impl FnOnce() -> Result<Database, DatabaseError>,
    ) -> Result<Self, LocalError> {
        let run = || {
            let store = Self { database: open().map_err(|e| open_error(path, e))?, path: path.to_owned() };
            store.check_format(tables)?;
            store.create_missing_tables(added_tables)?;
            for name in tables {
                store.scan(name, None, |_, _| Ok(()))?;
            }
            Ok(store)
        };
        catch_silently(run).unwrap_or_else(|| Err(corrupt(path, "its pages are corrupt")))
    }

    fn check_format(&self, tables: &[&'static str]) -> Result<(), LocalError> {
        let txn = self.database.begin_read().map_err(|e| self.disk_error(e))?;
        let meta = match txn.open_table(META) {
            Err(TableError::TableDoesNotExist(_)) => return self.write_format(tables),
            other => other.map_err(|e| self.disk_error(e))?,
        };
        let found = meta.get(KEY_FORMAT).map_err(|e| self.disk_error(e))?;
        let body = found.as_ref().and_then(|record| frame::decode(KEY_FORMAT.as_bytes(), record.value()));
        let format = body.and_then(|b| b.try_into().ok()).map(u32::from_be_bytes).ok_or_else(|| corrupt(&self.path, "its format"))?;
        if format > FORMAT_VERSION {
            return Err(LocalError::FutureFormat { path: self.path.clone(), found: format, supported: FORMAT_VERSION });
        }
        Ok(())
    }

    /// Creates the tables that an older build lacked. That build ignores them after a downgrade.
    fn create_missing_tables(&self, added_tables: &[&'static str]) -> Result<(), LocalError> {
        let txn = self.database.begin_read().map_err(|e| self.disk_error(e))?;
        let existing: Vec<String> = txn.list_tables().map_err(|e| self.disk_error(e))?.map(|t| t.name().to_owned()).collect();
        drop(txn);
        if added_tables.iter().all(|name| existing.iter().any(|t| t == name)) {
            return Ok(());
        }
        let mut txn = self.database.begin_write().map_err(|e| self.disk_error(e))?;
        txn.set_durability(Durability::Immediate).map_err(|e| self.disk_error(e))?;
        for name in added_tables {
            txn.open_table(table(name)).map_err(|e| self.disk_error(e))?;
        }
        txn.commit().map_err(|e| self.disk_error(e))
    }

    fn write_format(&self, tables: &[&'static str]) -> Result<(), LocalError> {
        let mut txn = self.database.begin_write().map_err(|e| self.disk_error(e))?;
        txn.set_durability(Durability::Immediate).map_err(|e| self.disk_error(e))?;
        for name in tables {
            txn.open_table(table(name)).map_err(|e| self.disk_error(e))?;
        }
        let record = frame::encode(KEY_FORMAT.as_bytes(), &FORMAT_VERSION.to_be_bytes());
        txn.open_table(META).map_err(|e| self.disk_error(e))?.insert(KEY_FORMAT, record.as_slice()).map_err(|e| self.disk_error(e))?;
        txn.commit().map_err(|e| self.disk_error(e))
    }

    /// Runs `change` in one durable transaction. On failure the transaction is rolled back.
    pub(super) fn write<T, E: From<LocalError>>(&self, change: impl FnOnce(&mut Rows) -> Result<T, E>) -> Result<T, E> {
        let mut txn = self.database.begin_write().map_err(|e| self.disk_error(e))?;
        txn.set_durability(Durability::Immediate).map_err(|e| self.disk_error(e))?;
        let mut rows = Rows { txn, path: self.path.clone() };
        let result = change(&mut rows)?;
        rows.txn.commit().map_err(|e| self.disk_error(e))?;
        Ok(result)
    }

    pub(super) fn get<V: DeserializeOwned>(&self, name: &'static str, key: Key<'_>) -> Result<Option<V>, LocalError> {
        let txn = self.database.begin_read().map_err(|e| self.disk_error(e))?;
        let rows = txn.open_table(table(name)).map_err(|e| self.disk_error(e))?;
        let found = rows.get(key).map_err(|e| self.disk_error(e))?;
        found.map(|record| self.decode(name, key, self.verify_record(name, key, record.value())?)).transpose()
    }

    /// Every row, with the first part of its key.
    pub(super) fn all<V: DeserializeOwned>(&self, name: &'static str) -> Result<Vec<(String, V)>, LocalError> {
        let mut rows = Vec::new();
        self.scan(name, None, |key, body| {
            rows.push((key.0.to_owned(), self.decode(name, key, body)?));
            Ok(())
        })?;
        Ok(rows)
    }

    /// Passes each row to `visit`, without holding all of them in memory.
    pub(super) fn for_each<V: DeserializeOwned>(&self, name: &'static str, mut visit: impl FnMut(V)) -> Result<(), LocalError> {
        self.scan(name, None, |key, body| self.decode(name, key, body).map(&mut visit))
    }

    /// Every row whose first key part is `first`, with the second part of its key.
    pub(super) fn rows_with_prefix<V: DeserializeOwned>(&self, name: &'static str, first: &str) -> Result<Vec<(String, V)>, LocalError> {
        let mut rows = Vec::new();
        self.scan(name, Some(first), |key, body| {
            rows.push((key.1.to_owned(), self.decode(name, key, body)?));
            Ok(())
        })?;
        Ok(rows)
    }

    fn scan(
        &self,
        name: &'static str,
        first: Option<&str>,
        mut visit: impl FnMut(Key<'_>, &[u8]) -> Result<(), LocalError>,
    ) -> Result<(), LocalError> {
        let txn = self.database.begin_read().map_err(|e| self.disk_error(e))?;
        let rows = txn.open_table(table(name)).map_err(|e| self.disk_error(e))?;
        for row in rows.range((first.unwrap_or(""), "")..).map_err(|e| self.disk_error(e))? {
            let (key, record) = row.map_err(|e| self.disk_error(e))?;
            if first.is_some_and(|f| f != key.value().0) {
                break;
            }
            visit(key.value(), self.verify_record(name, key.value(), record.value())?)?;
        }
        Ok(())
    }

    fn verify_record<'r>(&self, name: &str, key: Key<'_>, record: &'r [u8]) -> Result<&'r [u8], LocalError> {
        let detail = || format!("record {}/{} in table {name}: wrong checksum", key.0, key.1);
        frame::decode(&frame_key(name, key), record).ok_or_else(|| corrupt(&self.path, detail()))
    }

    fn decode<V: DeserializeOwned>(&self, table: &'static str, key: Key<'_>, body: &[u8]) -> Result<V, LocalError> {
        floe_model::msgpack::from_slice(body).map_err(|cause| LocalError::Decode { table, key: format!("{}/{}", key.0, key.1), cause })
    }

    fn disk_error(&self, e: impl Into<redb::Error>) -> LocalError {
        disk_error(&self.path, e.into())
    }
}

/// Row access within a write transaction.
pub(super) struct Rows {
    txn: WriteTransaction,
    path: PathBuf,
}

impl Rows {
    pub(super) fn put<V: Serialize>(&mut self, name: &'static str, key: Key<'_>, value: &V) -> Result<(), LocalError> {
        let body = floe_model::msgpack::to_vec(value).map_err(|cause| LocalError::Encode { table: name, cause })?;
        let record = frame::encode(&frame_key(name, key), &body);
        let mut rows = self.txn.open_table(table(name)).map_err(|e| disk_error(&self.path, e.into()))?;
        rows.insert(key, record.as_slice()).map_err(|e| disk_error(&self.path, e.into()))?;
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &'static str, key: Key<'_>) -> Result<(), LocalError> {
        let mut rows = self.txn.open_table(table(name)).map_err(|e| disk_error(&self.path, e.into()))?;
        rows.remove(key).map_err(|e| disk_error(&self.path, e.into()))?;
        Ok(())
    }

    /// Removes every row whose first key part is `first`.
    pub(super) fn remove_all(&mut self, name: &'static str, first: &str) -> Result<(), LocalError> {
        let mut rows = self.txn.open_table(table(name)).map_err(|e| disk_error(&self.path, e.into()))?;
        // Appending a zero byte gives the smallest string greater than `first`.
        let end = format!("{first}\0");
        rows.retain_in((first, "")..(end.as_str(), ""), |_, _| false).map_err(|e| disk_error(&self.path, e.into()))
    }
}

fn corrupt(path: &Path, detail: impl Into<String>) -> LocalError {
    LocalError::Corrupt { path: path.to_owned(), detail: detail.into() }
}

fn open_error(path: &Path, e: DatabaseError) -> LocalError {
    match (corruption(&e), e) {
        (_, DatabaseError::DatabaseAlreadyOpen) => LocalError::InUse { path: path.to_owned() },
        (Some(detail), _) => corrupt(path, detail),
        (None, other) => LocalError::Open { path: path.to_owned(), cause: Arc::new(other) },
    }
}

fn disk_error(path: &Path, e: redb::Error) -> LocalError {
    match e {
        redb::Error::Corrupted(detail) => corrupt(path, detail),
        redb::Error::TableDoesNotExist(name) => corrupt(path, format!("table {name} is missing")),
        redb::Error::Io(e) if e.kind() == io::ErrorKind::UnexpectedEof => corrupt(path, e.to_string()),
        other => LocalError::Disk { path: path.to_owned(), cause: Arc::new(other) },
    }
}
