//! Reads the envelopes in which servers of cluster versions 15 to 17 have saved their snapshots, so that earlier CLIs could transfer them.
//!
//! An envelope is an archive of an empty state. Its body is followed by the real archive, and by that archive's length in 8 bytes. The
//! file's digest covers both.

use super::{ArchiveError, split_payload, verify_integrity};

/// The most envelopes that a server has put around an archive.
const MAX_DEPTH: usize = 3;
/// Identifies an envelope.
const DIGEST_FORM: &str = "envelope";

/// The archive in its envelopes, or the input if it is no envelope.
///
/// # Errors
/// If the input is not an intact archive.
pub fn content(mut bytes: &[u8]) -> Result<&[u8], ArchiveError> {
    for _ in 0..=MAX_DEPTH {
        let Some(inner) = open(bytes)? else { return Ok(bytes) };
        bytes = inner;
    }
    Err(ArchiveError::Damaged("it has too many envelopes"))
}

fn open(bytes: &[u8]) -> Result<Option<&[u8]>, ArchiveError> {
    let (metadata, body) = split_payload(verify_integrity(bytes)?.0)?;
    if metadata.digest_form != DIGEST_FORM {
        return Ok(None);
    }
    let inner = body.split_last_chunk::<8>().and_then(|(rest, length)| {
        let start = rest.len().checked_sub(usize::try_from(u64::from_be_bytes(*length)).ok()?)?;
        rest.get(start..)
    });
    inner.map(Some).ok_or(ArchiveError::Damaged("its envelope has another length"))
}
