//! Archive tests that need access to private items.

#![allow(clippy::unwrap_used, clippy::indexing_slicing)]
use super::*;
use floe_model::{Job, Node};
use std::{io::Write, sync::Arc};

fn encode_with_limits(state: &State, origin: Origin, body: u64, total: usize) -> Result<Vec<u8>, ArchiveError> {
    Spooled::with_limits(state, origin, Cursor::default(), (body, total as u64)).map(Spooled::into_bytes)
}

fn compress(body: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(body).and_then(|()| encoder.finish()).unwrap()
}

fn state() -> State {
    let mut state = State::default().with(|state| state.cluster_version = 1);
    state.skip(7);
    state.set_node(Arc::new(Node { id: "n".into(), modify_index: 7, ..Node::default() }));
    let job = Arc::new(Job { id: "j".into(), ..Job::default() });
    state.jobs.insert(job.key(), job);
    state
}

fn origin() -> Origin {
    Origin { cluster_id: "c".to_owned(), term: 3, floe_version: "0.1.0".to_owned(), ..Origin::default() }
}

#[test]
fn an_archive_is_refused_when_it_is_one_byte_too_large() {
    let (body, total) = (state().encode().len() as u64, encode(&state(), origin()).unwrap().len());
    assert_eq!(encode_with_limits(&state(), origin(), body, total).unwrap().len(), total);
    let error = encode_with_limits(&state(), origin(), body - 1, total).unwrap_err();
    assert_eq!(error.to_string(), format!("write snapshot: the state takes {body} bytes, more than the limit of {}", body - 1));
    assert!(matches!(encode_with_limits(&state(), origin(), body, total - 1), Err(ArchiveError::StateTooLarge { .. })));
}

#[test]
fn an_intact_archive_of_a_newer_cluster_can_be_transferred() {
    let bytes = encode(&state().with(|state| state.cluster_version = crate::command::CLUSTER_VERSION + 1), origin()).unwrap();
    assert!(decode(&bytes).is_err());
    assert_eq!(verify_for_transfer(&bytes).unwrap().index, 7);
    assert!(decode_if_known(&bytes).unwrap().is_newer());
    assert!(verify_for_transfer(&bytes[..bytes.len() - 1]).is_err());
}

#[test]
fn an_envelope_gives_its_archive_unless_it_is_damaged() {
    let inner = encode(&state(), origin()).unwrap();
    let outer = Metadata { digest_form: "envelope".to_owned(), ..decode(&inner).unwrap().metadata }.to_bytes();
    let body = [&inner[..], &(inner.len() as u64).to_be_bytes()].concat();
    assert_eq!(decode(&forged(&outer, &body)).unwrap().state.jobs().count(), 1);
    for damaged in [&[][..], &[0; 8], &[0xff; 8], &body[..body.len() - 1]] {
        assert!(decode(&forged(&outer, damaged)).is_err());
    }
}

/// Builds an archive from arbitrary metadata and body, with a valid digest.
fn forged(metadata: &[u8], compressed: &[u8]) -> Vec<u8> {
    let mut bytes = [MAGIC.as_slice(), &FORMAT.to_be_bytes(), &u32::try_from(metadata.len()).unwrap().to_be_bytes()].concat();
    bytes.extend(metadata);
    bytes.extend(compressed);
    let digest = Sha256::digest(&bytes);
    [bytes, digest.to_vec()].concat()
}

fn decode_error(metadata: &Metadata, state: &State) -> String {
    let body = state.encode();
    let metadata =
        Metadata { body_bytes: if metadata.body_bytes == 0 { body.len() as u64 } else { metadata.body_bytes }, ..metadata.clone() };
    let error = decode(&forged(&metadata.to_bytes(), &compress(&body))).unwrap_err();
    error.to_string()
}

#[test]
fn rejects_decompression_bombs_and_false_metadata() {
    let good = Metadata { body_bytes: 0, ..decode(&encode(&state(), origin()).unwrap()).unwrap().metadata };
    let body = state().encode().len() as u64;
    let error_for = |change: fn(&mut Metadata)| {
        let mut metadata = good.clone();
        change(&mut metadata);
        decode_error(&metadata, &state())
    };
    assert!(error_for(|m| m.body_bytes = 10).contains("another length"), "decompression stops at the declared length");
    assert!(error_for(|m| m.body_bytes = MAX_BODY_BYTES).contains("another length"));
    assert!(error_for(|m| m.body_bytes = MAX_BODY_BYTES + 1).contains("too long"));
    assert!(error_for(|m| m.index = 8).contains("says that its index is 8, but that is 7"));
    assert!(error_for(|m| m.cluster_version = 0).contains("cluster version"));
    assert!(error_for(|m| _ = m.counts.insert("jobs".to_owned(), 2)).contains("2 jobs, but that is 1 jobs"));
    assert!(error_for(|m| _ = m.counts.insert("ghosts".to_owned(), 1)).contains("1 ghosts, but that is 0 ghosts"));
    assert!(error_for(|m| _ = m.counts.remove("nodes")).contains("nodes"));
    let older = Metadata { body_bytes: body, counts: good.counts.clone().into_iter().filter(|(_, n)| *n > 0).collect(), ..good };
    assert!(decode(&forged(&older.to_bytes(), &compress(&state().encode()))).is_ok(), "tables that a writer did not know are empty");
}

#[test]
fn rejects_malformed_archive_with_valid_digest() {
    assert!(decode(&forged(b"rubbish", b"")).unwrap_err().to_string().contains("metadata cannot be read"));
    let metadata = Metadata { body_bytes: 1, ..Metadata::default() }.to_bytes();
    assert!(decode(&forged(&metadata, b"\xff\xff")).unwrap_err().to_string().contains("cannot be unpacked"));
    assert!(decode(&forged(&metadata, &compress(b"x"))).unwrap_err().to_string().contains("read snapshot"));
    let mut long = forged(&metadata, b"");
    long[12..16].copy_from_slice(&u32::try_from(MAX_METADATA_BYTES + 1).unwrap().to_be_bytes());
    let digest_start = long.len() - DIGEST_BYTES;
    let digest = Sha256::digest(&long[..digest_start]).to_vec();
    long[digest_start..].copy_from_slice(&digest);
    assert!(decode(&long).unwrap_err().to_string().contains("metadata is too long"));
}

#[test]
fn rejects_impossible_indexes() {
    let mut state = state();
    state.skip(MAX_INDEX);
    assert!(decode(&encode(&state, origin()).unwrap()).is_ok());
    state.skip(MAX_INDEX + 1);
    assert!(decode(&encode(&state, origin()).unwrap()).unwrap_err().to_string().contains("indexes make no sense"));
    state.skip(6);
    assert!(decode(&encode(&state, origin()).unwrap()).unwrap_err().to_string().contains("indexes make no sense"), "a row is newer");
}

#[test]
fn digest_mismatch_is_an_error_only_within_one_digest_version() {
    let mut archive = decode(&encode(&state(), origin()).unwrap()).unwrap();
    assert!(archive.check_digest().is_ok() && archive.has_same_digest());
    archive.metadata.digest = crate::Digest::default();
    assert!(archive.check_digest().unwrap_err().to_string().contains("content's digest"));
    archive.metadata.digest_form = "0.0.9/1".to_owned();
    assert!(archive.check_digest().is_ok() && !archive.has_same_digest());
}

/// Records each write, and fails the one at this position.
struct Writes(Vec<Vec<u8>>, usize);

impl Write for Writes {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.push(bytes.to_vec());
        if self.0.len() == self.1 { Err(std::io::ErrorKind::StorageFull.into()) } else { Ok(bytes.len()) }
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_large_state_is_written_in_parts_and_no_failure_is_lost() {
    let (mut state, name) = (state(), "x".repeat(10_000));
    for id in (0..100).map(|number| number.to_string()) {
        state.set_node(Arc::new(Node { id: id.as_str().into(), name: name.clone(), ..Node::default() }));
        state.set_job(Arc::new(Job { id: id.as_str().into(), name: name.clone(), ..Job::default() }));
        state.set_alloc(Arc::new(floe_model::Allocation { id: id.into(), name: name.clone(), ..Default::default() }));
    }
    let (whole, mut writes) = (state.encode(), Writes(Vec::new(), 0));
    assert_eq!(state.write(&mut writes).unwrap(), whole.len() as u64);
    assert!(writes.0.concat() == whole && writes.0.iter().all(|part| part.len() < whole.len() / 10));
    assert!((1..=writes.0.len()).all(|failing| state.write(&mut Writes(Vec::new(), failing)).is_err()));
    assert_eq!(decode(&encode(&state, origin()).unwrap()).unwrap().state.content_digest(), state.content_digest());
    assert!(matches!(Spooled::new(&state, origin(), Cursor::new([0; 100])), Err(ArchiveError::Spool(_))));
}

#[test]
fn a_spool_that_reads_back_other_bytes_is_an_error() {
    let with_leftovers = Cursor::new(vec![1; 1 << 16]);
    assert!(matches!(Spooled::new(&state(), origin(), with_leftovers), Err(ArchiveError::Spool(_))));
}
