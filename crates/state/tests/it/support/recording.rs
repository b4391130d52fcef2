//! Collects the entries that tests apply, from which `replay.rs` makes the logs of a release. Tests of other crates include this file.

use floe_state::Entry;
use std::{fs::File, io::Write, path::PathBuf};

/// Maximum size of one test's entries. Property tests would write far more.
const MAX_BYTES: u64 = 256 << 10;

/// The directory for the entries, if this run records them.
pub(crate) fn directory() -> Option<PathBuf> {
    std::env::var_os("FLOE_RECORD_LOGS").map(PathBuf::from)
}

/// Appends an entry to the current test's file.
pub(crate) fn record(index: u64, entry: &Entry) {
    let Some(directory) = directory() else { return };
    let name = format!("{} {}", env!("CARGO_PKG_NAME"), std::thread::current().name().unwrap_or_default());
    let mut file = File::options().create(true).append(true).open(directory.join(name)).unwrap();
    if file.metadata().unwrap().len() < MAX_BYTES {
        file.write_all(&floe_model::msgpack::to_vec(&(index, entry)).unwrap()).unwrap();
    }
}
