//! The snapshot file format: a header with a checksum over everything, the caller's metadata, and the body. Does no I/O.
//!
//! ```text
//! magic 8 | format 4 | term 8 | index 8 | length of meta 8 | length of body 8 | SHA-256 of all the rest 32 | meta | body
//! ```
//!
//! The numbers are field sizes in bytes. The format uses SHA-256 rather than a short checksum, because snapshots travel between servers and
//! through backups, and operators compare them.

use super::SnapshotId;
use sha2::{Digest, Sha256};

const MAGIC: &[u8; 8] = b"floe-snp";
/// The format version.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// Size of the header without the digest.
const HEAD_BYTES: usize = 8 + 4 + 4 * 8;
const DIGEST_BYTES: usize = 32;

/// Why a file is not a usable snapshot.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FormatError {
    #[error("it is not a snapshot file")]
    NotASnapshot,
    #[error("it has format {0}, but this build reads up to {FORMAT_VERSION}")]
    FutureVersion(u32),
    #[error("it is shorter than its recorded length")]
    Truncated,
    #[error("it is longer than its recorded length")]
    TooLong,
    #[error("its checksum is wrong")]
    WrongDigest,
}

pub(crate) fn header(id: SnapshotId, meta: &[u8], body: &[u8]) -> Vec<u8> {
    let mut head = Vec::with_capacity(HEAD_BYTES + DIGEST_BYTES);
    head.extend(MAGIC);
    head.extend(FORMAT_VERSION.to_be_bytes());
    for number in [id.term, id.index, meta.len() as u64, body.len() as u64] {
        head.extend(number.to_be_bytes());
    }
    let digest = digest(&head, &[meta, body]);
    head.extend(digest);
    head
}

pub(crate) struct Parsed<'a> {
    pub(crate) id: SnapshotId,
    pub(crate) meta: &'a [u8],
    pub(crate) body: &'a [u8],
}

/// Parses and verifies a whole file.
pub(crate) fn parse(file: &[u8]) -> Result<Parsed<'_>, FormatError> {
    let rest = file.strip_prefix(MAGIC.as_slice()).ok_or(FormatError::NotASnapshot)?;
    let (format, rest) = rest.split_first_chunk::<4>().ok_or(FormatError::Truncated)?;
    let format = u32::from_be_bytes(*format);
    if format > FORMAT_VERSION {
        return Err(FormatError::FutureVersion(format));
    }
    let (term, rest) = read_u64(rest)?;
    let (index, rest) = read_u64(rest)?;
    let (meta_len, rest) = read_u64(rest)?;
    let (body_len, rest) = read_u64(rest)?;
    let (sum, rest) = rest.split_first_chunk::<DIGEST_BYTES>().ok_or(FormatError::Truncated)?;
    let length = meta_len.checked_add(body_len).ok_or(FormatError::Truncated)?;
    match (rest.len() as u64).cmp(&length) {
        std::cmp::Ordering::Less => return Err(FormatError::Truncated),
        std::cmp::Ordering::Greater => return Err(FormatError::TooLong),
        std::cmp::Ordering::Equal => {}
    }
    let split = usize::try_from(meta_len).map_err(|_| FormatError::Truncated)?;
    let (meta, body) = rest.split_at_checked(split).ok_or(FormatError::Truncated)?;
    let head = file.get(..HEAD_BYTES).ok_or(FormatError::Truncated)?;
    if digest(head, &[rest]) != *sum {
        return Err(FormatError::WrongDigest);
    }
    Ok(Parsed { id: SnapshotId { index, term }, meta, body })
}

fn read_u64(bytes: &[u8]) -> Result<(u64, &[u8]), FormatError> {
    let (value, rest) = bytes.split_first_chunk::<8>().ok_or(FormatError::Truncated)?;
    Ok((u64::from_be_bytes(*value), rest))
}

fn digest(head: &[u8], parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    let mut hasher = Sha256::new();
    hasher.update(head);
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize().into()
}
