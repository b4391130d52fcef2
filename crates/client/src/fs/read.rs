//! Reads a file from an offset, and follows it as it grows, is truncated or is replaced.

use super::open::resolve;
use bytes::Bytes;
use floe_api::node::{FileEvent, FilePiece, NodeError};
use nix::{sys::stat::fstat, unistd::lseek};
use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

/// Maximum size of one read.
const CHUNK_BYTES: usize = 64 * 1024;

/// A reader's position in a file.
#[derive(Debug)]
pub(super) struct Cursor {
    root: PathBuf,
    path: String,
    file: File,
    /// Device and inode.
    identity: (u64, u64),
    offset: u64,
    /// The number of bytes left to read; `None` for no limit.
    remaining: Option<u64>,
}

/// The result of one read.
#[derive(Debug)]
pub(super) enum ReadOutcome {
    Chunk(FilePiece),
    /// At the end of the file; more data may be appended later.
    Eof,
    /// The requested number of bytes has been read.
    LimitReached,
}

impl Cursor {
    /// Opens the file at `offset` bytes from its start or end.
    pub(super) fn open(root: &Path, path: &str, offset: u64, from_end: bool, limit: Option<u64>) -> Result<Cursor, NodeError> {
        let resolved = resolve(root, path)?;
        let file = File::from(resolved.open_file(path)?);
        let size = u64::try_from(resolved.stat.st_size).unwrap_or(0);
        let offset = if from_end { size.saturating_sub(offset) } else { offset };
        let identity = (resolved.stat.st_dev, resolved.stat.st_ino);
        let mut cursor = Cursor { root: root.to_owned(), path: path.to_owned(), file, identity, offset: 0, remaining: limit };
        cursor.seek(offset)?;
        Ok(cursor)
    }

    fn read_error(&self, error: impl std::fmt::Display) -> NodeError {
        NodeError::Failed(format!("read {:?}: {error}", self.path))
    }

    fn seek(&mut self, offset: u64) -> Result<(), NodeError> {
        let position = i64::try_from(offset).map_err(|_| NodeError::Invalid(format!("offset {offset} is too large")))?;
        lseek(&self.file, position, nix::unistd::Whence::SeekSet).map_err(|errno| self.read_error(errno))?;
        self.offset = offset;
        Ok(())
    }

    /// Reads the next chunk, up to the current end of the file.
    pub(super) fn read(&mut self) -> Result<ReadOutcome, NodeError> {
        let size = self.remaining.map_or(CHUNK_BYTES, |remaining| usize::try_from(remaining).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES));
        if size == 0 {
            return Ok(ReadOutcome::LimitReached);
        }
        let mut buffer = vec![0; size];
        let read = self.file.read(&mut buffer).map_err(|e| self.read_error(e))?;
        if read == 0 {
            return Ok(ReadOutcome::Eof);
        }
        buffer.truncate(read);
        self.offset += read as u64;
        self.remaining = self.remaining.map(|remaining| remaining.saturating_sub(read as u64));
        Ok(ReadOutcome::Chunk(FilePiece { offset: self.offset, data: Bytes::from(buffer), event: None }))
    }

    /// Like [`Cursor::read`], but also detects truncation and, at the end of the file, whether the path now names another file.
    pub(super) fn follow(&mut self) -> Result<ReadOutcome, NodeError> {
        let stat = fstat(&self.file).map_err(|errno| self.read_error(errno))?;
        if u64::try_from(stat.st_size).unwrap_or(0) < self.offset {
            self.seek(0)?;
            return Ok(self.event(FileEvent::Truncated));
        }
        match self.read()? {
            ReadOutcome::Eof => self.check_replaced(),
            other => Ok(other),
        }
    }

    fn check_replaced(&mut self) -> Result<ReadOutcome, NodeError> {
        match resolve(&self.root, &self.path) {
            Ok(resolved) if (resolved.stat.st_dev, resolved.stat.st_ino) == self.identity => Ok(ReadOutcome::Eof),
            Ok(resolved) if resolved.is_file() => {
                // First return anything that was written to the old file since the last read.
                if let ReadOutcome::Chunk(rest) = self.read()? {
                    return Ok(ReadOutcome::Chunk(rest));
                }
                self.file = File::from(resolved.open_file(&self.path)?);
                (self.identity, self.offset) = ((resolved.stat.st_dev, resolved.stat.st_ino), 0);
                Ok(self.event(FileEvent::Truncated))
            }
            Ok(_) | Err(NodeError::NotFound(_)) => Ok(self.event(FileEvent::Deleted)),
            Err(error) => Err(error),
        }
    }

    fn event(&self, event: FileEvent) -> ReadOutcome {
        ReadOutcome::Chunk(FilePiece { offset: self.offset, data: Bytes::new(), event: Some(event) })
    }
}
