//! Logs recorded by a released build must replay to the same state, or servers diverge during an upgrade.
//!
//! When this fails, gate the change to `apply` on the cluster version. Never record the fixture again; see `formats/README.md`.

use floe_state::{Digest, Entry, Outcome, State, digest::DIGEST_VERSION};
use std::io::Read;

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
