//! The backup file format.
//!
//! ```text
//! magic      8 bytes   "floebkup"
//! format     4 bytes   1
//! length     4 bytes   of the metadata
//! metadata             MessagePack with field names, so that a newer build can add fields
//! body                 the state as `State::encode` writes it, compressed (DEFLATE)
//! digest    32 bytes   SHA-256 of everything before it
//! ```
//!
//! Numbers are big endian. Any truncation, insertion or modification invalidates the trailing digest, and the whole file is rejected. The
//! digest proves integrity only; it does not authenticate the writer.

pub mod envelope;
mod error;
mod metadata;
pub(crate) mod redact;
mod spooled;

pub use error::ArchiveError;
pub use metadata::{Metadata, Origin};
pub use redact::{REDACTED, RedactError};
pub use spooled::Spooled;

use crate::State;
use flate2::read::DeflateDecoder;
use sha2::{Digest, Sha256};
use std::io::{Cursor, Read};

/// The first bytes of every archive.
const MAGIC: &[u8; 8] = b"floebkup";
/// The archive format version.
pub const FORMAT: u32 = 1;
/// The size of the magic, the format version and the metadata length.
const HEADER_BYTES: usize = 16;
/// The size of the trailing digest.
const DIGEST_BYTES: usize = 32;
/// The maximum metadata size. Metadata has a fixed number of short fields.
const MAX_METADATA_BYTES: usize = 64 << 10;
/// The maximum archive size. An archive is replicated through the log in chunks and held in memory during a restore.
pub const MAX_ARCHIVE_BYTES: usize = 512 << 20;
/// The maximum uncompressed state size, equal to the limit for snapshots sent between servers.
pub const MAX_BODY_BYTES: u64 = 4 << 30;
/// The maximum index of an archived state. JSON numbers are exact up to this value, and no real log reaches it.
pub const MAX_INDEX: u64 = 1 << 53;

/// A decoded archive that passed its integrity checks.
#[derive(Clone, Debug)]
pub struct Archive {
    /// The archive's metadata.
    pub metadata: Metadata,
    /// The archived state.
    pub state: State,
    /// The file's digest, in hex.
    pub file_digest: String,
}

impl Archive {
    /// Whether its cluster version is later than this build's.
    pub fn is_newer(&self) -> bool {
        self.metadata.cluster_version > crate::command::CLUSTER_VERSION
    }

    /// Whether this build computes the content digest that the writer recorded.
    pub fn has_same_digest(&self) -> bool {
        self.metadata.digest == self.state.content_digest()
    }

    /// Verifies the recorded content digest, if this build uses the same digest version as the writer. Not part of [`decode`], which must
    /// give the same result on servers of all builds.
    ///
    /// # Errors
    /// If the digests have the same version and differ.
    pub fn check_digest(&self) -> Result<(), ArchiveError> {
        let is_comparable = self.metadata.digest_form == crate::digest::DIGEST_VERSION;
        if is_comparable { metadata::check_field("content's digest", self.metadata.digest, self.state.content_digest()) } else { Ok(()) }
    }
}

/// Encodes the state as an archive. Join tokens are excluded: they must not admit machines to another cluster, or become usable again in
/// their own.
///
/// # Errors
/// If the state exceeds the archive size limits.
pub fn encode(state: &State, origin: Origin) -> Result<Vec<u8>, ArchiveError> {
    Spooled::new(state, origin, Cursor::new(Vec::new())).map(Spooled::into_bytes)
}

/// Decodes an archive and verifies its metadata, except for the content digest: see [`Archive::check_digest`].
///
/// # Errors
/// If the input is not an archive, is from a newer build, is damaged, or does not match its metadata. No partial state is returned.
pub fn decode(bytes: &[u8]) -> Result<Archive, ArchiveError> {
    if bytes.len() > MAX_ARCHIVE_BYTES {
        return Err(ArchiveError::too_large(bytes.len()));
    }
    let (payload, digest) = verify_integrity(envelope::content(bytes)?)?;
    let (metadata, body) = split_payload(payload)?;
    let body = inflate(body, metadata.body_bytes)?;
    let state = State::decode_backup(&body)?;
    metadata.check(&state)?;
    Ok(Archive { metadata, state, file_digest: hex::encode(digest) })
}

/// Verifies an archive that is only passed on, and returns its metadata. The state of a newer cluster version is not decoded, so that a
/// CLI can still save and restore the snapshots of upgraded servers.
///
/// # Errors
/// As [`decode`] and [`Archive::check_digest`].
pub fn verify_for_transfer(bytes: &[u8]) -> Result<Metadata, ArchiveError> {
    decode_if_known(bytes).map(|archive| archive.metadata)
}

/// Decodes and verifies an archive. The state of a [newer](Archive::is_newer) one is left empty.
///
/// # Errors
/// As [`decode`] and [`Archive::check_digest`].
pub fn decode_if_known(bytes: &[u8]) -> Result<Archive, ArchiveError> {
    let (payload, digest) = verify_integrity(envelope::content(bytes)?)?;
    let unread = Archive { metadata: split_payload(payload)?.0, state: State::default(), file_digest: hex::encode(digest) };
    if unread.is_newer() {
        return Ok(unread);
    }
    let archive = decode(bytes)?;
    archive.check_digest().map(|()| archive)
}

/// Verifies the header and the trailing digest. Returns the bytes before the digest, and the digest.
fn verify_integrity(bytes: &[u8]) -> Result<(&[u8], &[u8]), ArchiveError> {
    let Some(rest) = bytes.strip_prefix(MAGIC.as_slice()) else {
        let is_truncated = !bytes.is_empty() && MAGIC.starts_with(bytes);
        let foreign = || ArchiveError::BadMagic(bytes.iter().take(MAGIC.len()).copied().collect());
        return Err(if is_truncated { ArchiveError::Damaged("it ends within its head") } else { foreign() });
    };
    let format = rest.first_chunk::<4>().ok_or(ArchiveError::Damaged("it ends within its head"))?;
    match u32::from_be_bytes(*format) {
        0 => return Err(ArchiveError::Damaged("there is no format 0")),
        FORMAT => {}
        future => return Err(ArchiveError::FutureFormat(future)),
    }
    let (payload, digest) = bytes.split_last_chunk::<DIGEST_BYTES>().ok_or(ArchiveError::Damaged("it ends within its head"))?;
    if Sha256::digest(payload).as_slice() != digest {
        return Err(ArchiveError::Damaged("its digest does not fit"));
    }
    Ok((payload, digest))
}

/// Splits the payload into the metadata and the compressed body.
fn split_payload(payload: &[u8]) -> Result<(Metadata, &[u8]), ArchiveError> {
    const TRUNCATED: ArchiveError = ArchiveError::Damaged("its metadata does not end");
    let rest = payload.get(HEADER_BYTES - 4..).ok_or(TRUNCATED)?;
    let (length, rest) = rest.split_first_chunk::<4>().ok_or(TRUNCATED)?;
    let length = u32::from_be_bytes(*length) as usize;
    if length > MAX_METADATA_BYTES {
        return Err(ArchiveError::Damaged("its metadata is too long"));
    }
    let (metadata, body) = rest.split_at_checked(length).ok_or(TRUNCATED)?;
    let metadata = floe_model::msgpack::from_slice(metadata).map_err(|_| ArchiveError::Damaged("its metadata cannot be read"))?;
    Ok((metadata, body))
}

/// Decompresses the body, which must be exactly `length` bytes. Decompression stops once that length is exceeded.
fn inflate(compressed: &[u8], length: u64) -> Result<Vec<u8>, ArchiveError> {
    if length > MAX_BODY_BYTES {
        return Err(ArchiveError::Damaged("its body is too long"));
    }
    let mut body = Vec::new();
    let read = DeflateDecoder::new(compressed).take(length + 1).read_to_end(&mut body);
    read.map_err(|_| ArchiveError::Damaged("its body cannot be unpacked"))?;
    if body.len() as u64 != length {
        return Err(ArchiveError::Damaged("its body has another length"));
    }
    Ok(body)
}

#[cfg(test)]
mod tests;
