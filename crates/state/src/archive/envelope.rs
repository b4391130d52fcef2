//! Lets the CLIs of cluster versions 12 to 15 save, verify and restore the snapshots of newer servers.
//!
//! Those decode every snapshot that they transfer, and refuse a newer one. An envelope is an archive of an empty state that they accept. Its
//! body is followed by the real archive, which they ignore, and by that archive's length in 8 bytes. The file's digest covers both.

use super::{
    ArchiveError, Metadata, Origin, split_payload,
    spooled::{compress, header},
    verify_integrity,
};
use crate::{
    State,
    keyring::{KeyState, WrappedKey},
};
use floe_model::keyring::Wrapped;
use std::sync::Arc;

/// The CLI of version 15 removes one envelope when it saves a file, and another when it reads it.
const MAX_DEPTH: usize = 3;
/// The cluster version of the first release.
const OUTER_VERSION: u32 = 12;
/// Identifies an envelope. Readers do not compare a content digest whose version they do not know.
const DIGEST_FORM: &str = "envelope";
/// One more than the servers of those versions accept.
const TOO_MANY_WRAPS: usize = 17;

/// How many envelopes the archive needs, one inside the other.
pub(super) fn depth(inner: &Metadata) -> usize {
    match inner.cluster_version {
        ..15 => 0,
        15 => 1,
        _ => MAX_DEPTH,
    }
}

/// The part of an envelope that precedes the archive.
pub(super) fn head(inner: &Metadata) -> Result<Vec<u8>, ArchiveError> {
    let (state, mut body) = (outer_state(inner), Vec::new());
    let floe_version = format!("{} (use that version to read the content)", inner.floe_version);
    // `operator recover` refuses a redacted snapshot.
    let outer = Metadata::of(&state, Origin { floe_version, redacted: true, ..inner.origin() }, compress(&state, &mut body)?);
    let outer = Metadata { digest: inner.digest, digest_form: DIGEST_FORM.to_owned(), ..outer };
    Ok([header(&outer), body].concat())
}

/// An older server must never restore this empty state. An oversized root key is the only thing that it refuses even with `force`.
fn outer_state(inner: &Metadata) -> State {
    let key = WrappedKey {
        id: "none".into(),
        state: KeyState::Inactive,
        since: inner.created,
        create_time: inner.created,
        create_index: 0,
        modify_index: 0,
        wraps: vec![Wrapped { kek: "-".to_owned(), bytes: Vec::new() }; TOO_MANY_WRAPS],
        signing: None,
    };
    let mut state = State::default().with(|state| (state.cluster_version, state.log_index) = (OUTER_VERSION, inner.index));
    state.root_keys.insert(key.id.clone(), Arc::new(key));
    state
}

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
