//! Logs recorded by a released build must replay to the same state, or servers diverge during an upgrade.
//!
//! When this fails, gate the change to `apply` on the cluster version. Never record the fixture again; see `formats/README.md`.

use crate::support::{StateMachine, recording};
use floe_state::{Command, Digest, Entry, Outcome, State, command::CLUSTER_VERSION, digest::DIGEST_VERSION};
use serde::{Serialize, Serializer};
use std::{
    fs,
    io::{Read, Write},
    path::Path,
};

const FORMATS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../formats");

/// A log index, its entry, and the outcome and state digest that the released build computed.
type Step = (u64, Entry, Outcome, Digest);
/// A name, the digest version, the steps from an empty state, and the snapshot after the last one.
type Log<'a> = (&'a str, &'a str, Vec<Step>, &'a [u8]);

#[test]
fn logs_of_version_12_replay_to_the_same_state() {
    replay(include_bytes!("../../../../formats/12.logs.gz"));
}

#[test]
fn logs_of_version_13_replay_to_the_same_state() {
    replay(include_bytes!("../../../../formats/13.logs.gz"));
}

#[test]
fn logs_of_version_14_replay_to_the_same_state() {
    replay(&fs::read(format!("{FORMATS}/14.logs.gz")).unwrap());
}

#[test]
fn logs_of_version_15_replay_to_the_same_state() {
    replay(&fs::read(format!("{FORMATS}/15.logs.gz")).unwrap());
}

#[test]
fn logs_of_version_16_replay_to_the_same_state() {
    replay(&fs::read(format!("{FORMATS}/16.logs.gz")).unwrap());
}

#[test]
fn logs_of_version_17_replay_to_the_same_state() {
    replay(&fs::read(format!("{FORMATS}/17.logs.gz")).unwrap());
}

/// With `FLOE_RECORD_LOGS`, this also saves the logs of a new release.
#[test]
fn a_new_recording_replays() {
    replay(&encode(vec![("sample".to_owned(), StateMachine::with_jobs(2).log)]));
    if let Some(directory) = recording::directory() {
        let mut files: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.sort();
        let recorded = encode(files.iter().filter_map(|file| longest_current_log(file)).collect());
        replay(&recorded);
        fs::File::create_new(format!("{FORMATS}/{CLUSTER_VERSION}.logs.gz")).unwrap().write_all(&recorded).unwrap();
    }
}

/// A test's name and the entries that it applied to one state.
type Entries = (String, Vec<(u64, Entry)>);

/// The longest of a test's logs that reaches the current cluster version.
fn longest_current_log(file: &Path) -> Option<Entries> {
    let bytes = fs::read(file).unwrap();
    let (mut rest, mut entries) = (bytes.as_slice(), Vec::<(u64, Entry)>::new());
    while !rest.is_empty() {
        let start = rest;
        rmp_serde::from_read::<_, serde::de::IgnoredAny>(&mut rest).unwrap();
        // Entries of a real server have packed fields, which only this reader accepts.
        let entry: (u64, Entry) = floe_model::msgpack::from_stored(&start[..start.len() - rest.len()]).unwrap();
        entries.push(rmp_serde::from_slice(&floe_model::msgpack::to_vec(&entry).unwrap()).unwrap());
    }
    let upgrades = |(_, entry): &(u64, Entry)| matches!(entry.command, Command::SetClusterVersion { version: CLUSTER_VERSION });
    let log = entries.chunk_by(|a, b| a.0 < b.0).filter(|log| log.iter().any(upgrades)).max_by_key(|log| log.len())?;
    Some((file.file_name()?.to_str()?.to_owned(), log.to_vec()))
}

struct Binary(Vec<u8>);

impl Serialize for Binary {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

/// Applies each log to an empty state, and returns the compressed list of [`Log`]s.
fn encode(logs: Vec<Entries>) -> Vec<u8> {
    let apply = |(name, entries): Entries| {
        let mut state = State::default();
        let mut steps = Vec::<Step>::new();
        for (index, entry) in entries {
            let outcome = state.apply(index, &entry).outcome;
            steps.push((index, entry, outcome, state.digest()));
        }
        (name, DIGEST_VERSION, steps, Binary(state.encode()))
    };
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    gzip.write_all(&rmp_serde::to_vec_named(&logs.into_iter().map(apply).collect::<Vec<_>>()).unwrap()).unwrap();
    gzip.finish().unwrap()
}

fn replay(recorded: &[u8]) {
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(recorded).read_to_end(&mut bytes).unwrap();
    let logs: Vec<Log<'_>> = rmp_serde::from_slice(&bytes).unwrap();
    assert!(!logs.is_empty());
    for (name, version, steps, snapshot) in logs {
        let mut state = State::default();
        for (index, entry, outcome, digest) in steps {
            assert_eq!(state.apply(index, &entry).outcome, outcome, "{name}, entry {index} ({entry})");
            // Servers only compare digests of the same version.
            if version == DIGEST_VERSION {
                assert_eq!(
                    state.digest(),
                    digest,
                    "{name}, entry {index} ({entry}): apply changed, or a row's encoding did without a new DIGEST_VERSION"
                );
            }
        }
        let released = State::decode(snapshot).unwrap();
        assert!(version != DIGEST_VERSION || state.encode() == snapshot, "{name}: the snapshot encoding changed");
        assert_eq!(state.table_digests(), released.table_digests(), "{name}");
        assert_eq!(state.digest(), released.digest(), "{name}");
    }
}
