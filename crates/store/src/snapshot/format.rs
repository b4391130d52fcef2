//! The snapshot file format: a header with a checksum over everything, the caller's metadata, and the body.
//!
//! ```text
//! magic 8 | format 4 | term 8 | index 8 | length of meta 8 | length of body 8 | SHA-256 of all the rest 32 | meta | body
//! ```
//!
//! The numbers are field sizes in bytes. The format uses SHA-256 rather than a short checksum, because snapshots travel between servers and
//! through backups, and operators compare them.

use super::{SnapshotId, directory::NewFile};
use sha2::{Digest, Sha256};
use std::io::{self, Read, SeekFrom, Write};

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

/// Writes a snapshot's body.
pub(crate) type Body<'a> = &'a mut dyn FnMut(&mut dyn Write) -> io::Result<()>;

/// Writes a whole file. The digest starts with the body's length, so the body is read back for it. A CRC shows that it is still the same.
pub(crate) fn write(file: &mut dyn NewFile, id: SnapshotId, meta: &[u8], body: Body<'_>) -> io::Result<()> {
    file.write_all(&[&[0; HEAD_BYTES + DIGEST_BYTES], meta].concat())?;
    let start = file.stream_position()?;
    let (mut written, mut read) = (crc32fast::Hasher::new(), crc32fast::Hasher::new());
    body(&mut Summed(file, &mut written))?;
    let numbers = [id.term, id.index, meta.len() as u64, file.stream_position()? - start].map(u64::to_be_bytes);
    let head = [MAGIC.as_slice(), &FORMAT_VERSION.to_be_bytes(), numbers.as_flattened()].concat();
    let (mut digest, mut chunk) = (Sha256::new_with_prefix(&head).chain_update(meta), Vec::new());
    file.seek(SeekFrom::Start(start))?;
    while (&mut *file).take(256 << 10).read_to_end(&mut chunk)? > 0 {
        digest.update(&chunk);
        read.update(&chunk);
        chunk.clear();
    }
    if read.finalize() != written.finalize() {
        return Err(io::Error::other("the disk returned other data than was written"));
    }
    file.rewind()?;
    file.write_all(&[head, digest.finalize().to_vec()].concat())
}

struct Summed<'a>(&'a mut dyn NewFile, &'a mut crc32fast::Hasher);

impl Write for Summed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.update(bytes);
        self.0.write_all(bytes).map(|()| bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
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
    if Sha256::new_with_prefix(head).chain_update(rest).finalize().as_slice() != sum {
        return Err(FormatError::WrongDigest);
    }
    Ok(Parsed { id: SnapshotId { index, term }, meta, body })
}

fn read_u64(bytes: &[u8]) -> Result<(u64, &[u8]), FormatError> {
    let (value, rest) = bytes.split_first_chunk::<8>().ok_or(FormatError::Truncated)?;
    Ok((u64::from_be_bytes(*value), rest))
}
