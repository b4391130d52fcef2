//! The event log of a run and a hash of everything that happened. Two runs of a seed must produce the same hash.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    fmt,
};
use tokio::time::Instant;

/// Number of recent events to retain.
const MAX_RECENT: usize = 400;

/// The event trace of one run.
pub(crate) struct Trace {
    start: Instant,
    verbose: bool,
    inner: RefCell<Inner>,
}

#[derive(Default)]
struct Inner {
    hash: u64,
    events: u64,
    recent: VecDeque<String>,
    counts: BTreeMap<&'static str, u64>,
}

impl Trace {
    pub(crate) fn new(verbose: bool) -> Self {
        Self { start: Instant::now(), verbose, inner: RefCell::new(Inner { hash: 0xcbf2_9ce4_8422_2325, ..Inner::default() }) }
    }

    /// Logs a human-readable event.
    pub(crate) fn log(&self, text: fmt::Arguments<'_>) {
        let line = format!("{:>9.3} {text}", self.start.elapsed().as_secs_f64());
        self.add_to_hash(line.as_bytes());
        if self.verbose {
            #[allow(clippy::print_stdout, reason = "prints the trace when a single seed is run")]
            {
                println!("{line}");
            }
        }
        let mut inner = self.inner.borrow_mut();
        inner.events += 1;
        if inner.recent.len() == MAX_RECENT {
            inner.recent.pop_front();
        }
        inner.recent.push_back(line);
    }

    /// Adds data to the hash without logging it.
    pub(crate) fn add_to_hash(&self, bytes: &[u8]) {
        let mut inner = self.inner.borrow_mut();
        // FNV-1a, because it is short and platform-independent.
        inner.hash = bytes.iter().fold(inner.hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    }

    /// Increments a coverage counter.
    pub(crate) fn count(&self, event: &'static str) {
        *self.inner.borrow_mut().counts.entry(event).or_default() += 1;
    }

    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.inner.borrow().counts.clone()
    }

    pub(crate) fn hash(&self) -> u64 {
        self.inner.borrow().hash
    }

    pub(crate) fn events(&self) -> u64 {
        self.inner.borrow().events
    }

    /// The most recent events, oldest first.
    pub(crate) fn recent(&self) -> Vec<String> {
        self.inner.borrow().recent.iter().cloned().collect()
    }
}

/// A 64-bit FNV-1a hash.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
