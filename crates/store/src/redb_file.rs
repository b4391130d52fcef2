//! How the Raft log and the local state create and open their redb files.

use crate::PAGE_CACHE_BYTES;
use redb::{Builder, DatabaseError, StorageError};
use std::{io, path::Path};

pub(crate) fn builder() -> Builder {
    let mut builder = Builder::new();
    // Enable redb's integrity check: record checksums identify a corrupt record, but only redb's page checksums detect a missing record or
    // table.
    builder.set_cache_size(PAGE_CACHE_BYTES).set_check_integrity_on_open(true);
    builder
}

/// Initializes a missing file under a temporary name, so that a file without a header always means corruption.
pub(crate) fn create_if_missing<E>(
    path: &Path,
    initialize: impl FnOnce(&Path) -> Result<(), E>,
    io_error: impl Fn(io::Error) -> E,
) -> Result<(), E> {
    if path.try_exists().map_err(&io_error)? {
        return Ok(());
    }
    let temporary = path.with_extension("redb.new");
    floe_os::remove_file(&temporary).map_err(&io_error)?;
    initialize(&temporary)?;
    std::fs::rename(&temporary, path).and_then(|()| floe_os::sync_parent(path)).map_err(io_error)
}

/// Describes the damage, if the failure to open a file means that it is corrupt.
pub(crate) fn corruption(error: &DatabaseError) -> Option<String> {
    match error {
        DatabaseError::UpgradeRequired(_) | DatabaseError::RepairAborted => Some(error.to_string()),
        DatabaseError::Storage(StorageError::Corrupted(detail)) => Some(detail.clone()),
        // redb reports a wrong file header or a truncated file as these I/O errors.
        DatabaseError::Storage(StorageError::Io(e)) if matches!(e.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) => {
            Some(e.to_string())
        }
        _ => None,
    }
}
