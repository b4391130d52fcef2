//! Bounds the whole of a project. Each file has its own limit, but references multiply a file or a value at will.

use crate::Error;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// How much text loading a project, and converting it, may each read, copy or substitute.
pub const MAX_PROJECT_BYTES: usize = 64 << 20;
/// The services of all files together. Merging them takes quadratic time.
pub const MAX_SERVICES: usize = 2_000;
/// What a line or a value costs beside its text, so that many short ones count too.
pub(crate) const ENTRY_BYTES: usize = 128;

/// The bytes that have been used. It is shared by reference, because the interpolation library's lookups cannot borrow it mutably.
#[derive(Default)]
pub(crate) struct Budget(AtomicUsize);

impl Budget {
    /// Counts the bytes, and returns whether they fit. A caller that cannot fail relies on a later [`Self::check`].
    pub(crate) fn take(&self, bytes: usize) -> bool {
        self.0.store(self.0.load(Relaxed).saturating_add(bytes), Relaxed);
        self.0.load(Relaxed) <= MAX_PROJECT_BYTES
    }

    pub(crate) fn spend(&self, bytes: usize, place: &str) -> Result<(), Error> {
        if self.take(bytes) {
            return Ok(());
        }
        let limit = MAX_PROJECT_BYTES >> 20;
        let advice = "each use of a variable or file counts, so mount a large value as a file, or split the project";
        Err(Error::new(place, format!("the project expands to more than {limit} MiB; {advice}")))
    }

    pub(crate) fn check(&self, place: &str) -> Result<(), Error> {
        self.spend(0, place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_ends_after_its_last_byte_for_good() {
        let budget = Budget::default();
        assert_eq!([MAX_PROJECT_BYTES, 1, usize::MAX, 0].map(|bytes| budget.take(bytes)), [true, false, false, false]);
    }
}
