//! Reads a file from an offset, and follows it as it grows, is truncated or is replaced.

use super::open::find;
use bytes::Bytes;
use floe_api::node::{FileEvent, FilePiece, NodeError};
use nix::{sys::stat::fstat, unistd::lseek};
use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

/// Maximum size of one read.
const PIECE_BYTES: usize = 64 * 1024;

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
    left: Option<u64>,
}

/// The result of one read.
#[derive(Debug)]
pub(super) enum Look {
    Piece(FilePiece),
    /// At the end of the file; more data may be appended later.
    AtEnd,
    /// The requested number of bytes has been read.
    Over,
}

impl Cursor {
    /// Opens the file at `offset` bytes from its start or end.
    pub(super) fn open(root: &Path, path: &str, offset: u64, from_end: bool, limit: Option<u64>) -> Result<Cursor, NodeError> {
        let place = find(root, path)?;
        let file = File::from(place.read(path)?);
        let size = u64::try_from(place.about.st_size).unwrap_or(0);
        let offset = if from_end { size.saturating_sub(offset) } else { offset };
        let identity = (place.about.st_dev, place.about.st_ino);
        let mut cursor = Cursor { root: root.to_owned(), path: path.to_owned(), file, identity, offset: 0, left: limit };
        cursor.go_to(offset)?;
        Ok(cursor)
    }

    fn failed(&self, error: impl std::fmt::Display) -> NodeError {
        NodeError::Failed(format!("read {:?}: {error}", self.path))
    }

    fn go_to(&mut self, offset: u64) -> Result<(), NodeError> {
        let place = i64::try_from(offset).map_err(|_| NodeError::Invalid(format!("offset {offset} is too large")))?;
        lseek(&self.file, place, nix::unistd::Whence::SeekSet).map_err(|errno| self.failed(errno))?;
        self.offset = offset;
        Ok(())
    }

    /// Reads the next chunk, up to the current end of the file.
    pub(super) fn read(&mut self) -> Result<Look, NodeError> {
        let wanted = self.left.map_or(PIECE_BYTES, |left| usize::try_from(left).unwrap_or(PIECE_BYTES).min(PIECE_BYTES));
        if wanted == 0 {
            return Ok(Look::Over);
        }
        let mut buffer = vec![0; wanted];
        let read = self.file.read(&mut buffer).map_err(|e| self.failed(e))?;
        if read == 0 {
            return Ok(Look::AtEnd);
        }
        buffer.truncate(read);
        self.offset += read as u64;
        self.left = self.left.map(|left| left.saturating_sub(read as u64));
        Ok(Look::Piece(FilePiece { offset: self.offset, data: Bytes::from(buffer), event: None }))
    }

    /// Like [`Cursor::read`], but also detects truncation and, at the end of the file, whether the path now names another file.
    pub(super) fn follow(&mut self) -> Result<Look, NodeError> {
        let about = fstat(&self.file).map_err(|errno| self.failed(errno))?;
        if u64::try_from(about.st_size).unwrap_or(0) < self.offset {
            self.go_to(0)?;
            return Ok(self.event(FileEvent::Truncated));
        }
        match self.read()? {
            Look::AtEnd => self.look_at_name(),
            other => Ok(other),
        }
    }

    fn look_at_name(&mut self) -> Result<Look, NodeError> {
        match find(&self.root, &self.path) {
            Ok(place) if (place.about.st_dev, place.about.st_ino) == self.identity => Ok(Look::AtEnd),
            Ok(place) if place.is_file() => {
                // First return anything that was written to the old file since the last read.
                if let Look::Piece(rest) = self.read()? {
                    return Ok(Look::Piece(rest));
                }
                self.file = File::from(place.read(&self.path)?);
                (self.identity, self.offset) = ((place.about.st_dev, place.about.st_ino), 0);
                Ok(self.event(FileEvent::Truncated))
            }
            Ok(_) | Err(NodeError::NotFound(_)) => Ok(self.event(FileEvent::Deleted)),
            Err(error) => Err(error),
        }
    }

    fn event(&self, event: FileEvent) -> Look {
        Look::Piece(FilePiece { offset: self.offset, data: Bytes::new(), event: Some(event) })
    }
}
