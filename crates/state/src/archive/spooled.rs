//! Writes an archive without holding it in memory. Its header has the size of its body, so the body is written first, to a spool.

use super::{ArchiveError, DIGEST_BYTES, FORMAT, MAGIC, MAX_ARCHIVE_BYTES, MAX_BODY_BYTES, Metadata, Origin};
use crate::State;
use flate2::{Compression, CrcReader, CrcWriter, write::DeflateEncoder};
use sha2::{Digest, Sha256};
use std::io::{self, Cursor, Read, Seek, Write};

/// An archive that consists of `head`, the content of `spool`, and `tail`.
pub struct Spooled<S> {
    head: Vec<u8>,
    spool: S,
    spooled_bytes: u64,
    /// The CRC of what was written to the spool, so that no digest covers a damaged copy.
    crc: u32,
    tail: Vec<u8>,
}

impl<S: Read + Write + Seek> Spooled<S> {
    /// Like [`encode`](super::encode), with an empty `spool` for the compressed state.
    ///
    /// # Errors
    /// If the state exceeds the size limits, or the spool fails.
    pub fn new(state: &State, origin: Origin, spool: S) -> Result<Self, ArchiveError> {
        Self::with_limits(state, origin, spool, (MAX_BODY_BYTES, MAX_ARCHIVE_BYTES as u64))
    }

    pub(super) fn with_limits(
        state: &State,
        origin: Origin,
        mut spool: S,
        (max_body, max_archive): (u64, u64),
    ) -> Result<Self, ArchiveError> {
        let check = |bytes, limit| if bytes > limit { Err(ArchiveError::StateTooLarge { bytes, limit }) } else { Ok(bytes) };
        let mut writer = CrcWriter::new(&mut spool);
        let metadata = Metadata::of(state, origin, check(compress(&state.for_backup(), &mut writer)?, max_body)?);
        let crc = writer.crc().sum();
        let mut archive = Self { head: header(&metadata), spooled_bytes: spool.stream_position()?, spool, crc, tail: Vec::new() };
        archive.append_digest()?;
        check(archive.size(), max_archive).map(|_| archive)
    }

    /// The size of the whole file.
    pub fn size(&self) -> u64 {
        (self.head.len() + self.tail.len()) as u64 + self.spooled_bytes
    }

    /// The SHA-256 of the whole file.
    ///
    /// # Errors
    /// If the spool fails.
    pub fn sha256(&mut self) -> Result<[u8; DIGEST_BYTES], ArchiveError> {
        let (mut hasher, mut chunk) = (Sha256::new_with_prefix(&self.head), Vec::new());
        self.spool.rewind()?;
        let mut reader = CrcReader::new(&mut self.spool);
        while (&mut reader).take(256 << 10).read_to_end(&mut chunk)? > 0 {
            hasher.update(&chunk);
            chunk.clear();
        }
        if reader.crc().sum() != self.crc {
            return Err(io::Error::other("it does not contain what was written").into());
        }
        Ok(hasher.chain_update(&self.tail).finalize().into())
    }

    fn append_digest(&mut self) -> Result<(), ArchiveError> {
        self.sha256().map(|digest| self.tail.extend(digest))
    }

    /// A reader of the whole file.
    ///
    /// # Errors
    /// If the spool fails.
    pub fn into_reader(mut self) -> Result<impl Read, ArchiveError> {
        self.spool.rewind()?;
        Ok(Cursor::new(self.head).chain(self.spool).chain(Cursor::new(self.tail)))
    }
}

impl Spooled<Cursor<Vec<u8>>> {
    pub(super) fn into_bytes(self) -> Vec<u8> {
        let mut bytes = self.spool.into_inner();
        bytes.splice(..0, self.head);
        bytes.extend(self.tail);
        bytes
    }
}

/// Everything before the body.
pub(super) fn header(metadata: &Metadata) -> Vec<u8> {
    let metadata = metadata.to_bytes();
    [MAGIC.as_slice(), &FORMAT.to_be_bytes(), &u32::try_from(metadata.len()).unwrap_or(u32::MAX).to_be_bytes(), &metadata].concat()
}

/// Writes a body, and returns its size before compression.
pub(super) fn compress(state: &State, out: &mut dyn Write) -> io::Result<u64> {
    let mut encoder = DeflateEncoder::new(out, Compression::default());
    let size = state.write_backup(&mut encoder)?;
    encoder.finish().map(|_| size)
}
