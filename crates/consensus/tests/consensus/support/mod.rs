//! Test support for running a single server in its own directory.
#![allow(unreachable_pub)]

pub mod net;

use floe_consensus::{Config, Consensus, DataDir, ServerAddress};
use floe_model::Node;
use floe_state::{Command, State};
use floe_store::{LogRecord, LogStore};
use sha2::{Digest, Sha256};
use std::{path::Path, time::Duration};

pub fn config(dir: &Path) -> Config {
    Config::single("one".to_owned().into(), DataDir::open(dir).unwrap(), ServerAddress::new("one".to_owned(), "127.0.0.1:4647".to_owned()))
}

pub async fn open(dir: &Path) -> Consensus {
    Consensus::open(config(dir)).await.unwrap()
}

pub fn register_node(id: &str) -> Command {
    Command::RegisterNode { node: Box::new(Node { id: id.into(), name: id.to_owned(), ..Node::default() }) }
}

/// Hashes a state. Equal states have equal hashes.
pub fn hash(state: &State) -> Vec<u8> {
    Sha256::digest(state.encode()).to_vec()
}

/// All records in a stopped server's log.
pub fn read_log(dir: &Path) -> Vec<LogRecord> {
    let log = LogStore::open(&DataDir::open(dir).unwrap()).unwrap();
    let records = log.read(0..u64::MAX).unwrap();
    log.close();
    records
}

/// Decodes the record's command, if it has one.
pub fn command_of(record: &LogRecord) -> Option<floe_state::Entry> {
    (record.payload[0] == 1).then(|| rmp_serde::from_slice(&record.payload[1..]).unwrap())
}

/// Rebuilds the state from a complete log.
pub fn replay(records: &[LogRecord]) -> State {
    let mut state = State::default();
    for record in records {
        match command_of(record) {
            Some(entry) => drop(state.apply(record.index(), &entry)),
            None => state.skip(record.index()),
        }
    }
    state
}

/// Polls until `poll` returns a value. Panics on timeout.
pub async fn wait_for<T>(what: &str, poll: impl Fn() -> Option<T>) -> T {
    const TIMEOUT: Duration = Duration::from_secs(60);
    const POLL_INTERVAL: Duration = Duration::from_millis(5);
    let found = tokio::time::timeout(TIMEOUT, async {
        loop {
            match poll() {
                Some(found) => return found,
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    });
    found.await.unwrap_or_else(|_| panic!("waited {TIMEOUT:?} for {what}"))
}
