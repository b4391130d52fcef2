//! Simulates a task that swaps a path's target while the node is using it.
#![allow(clippy::unwrap_used)]

use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

/// Number of attempts per test.
const ROUNDS: usize = 10_000;

/// Stops the swapping thread on drop, even if a round panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Calls `round` repeatedly while `one` and `other` are continuously exchanged; afterwards both are back in place. `round` returns whether
/// it found the legitimate target. Both outcomes must occur, or the race was not exercised.
pub(crate) fn while_swapped(one: &Path, other: &Path, mut round: impl FnMut() -> bool) {
    let stop = AtomicBool::new(false);
    let hits = thread::scope(|scope| {
        scope.spawn(|| {
            let swap = || renameat2(AT_FDCWD, one, AT_FDCWD, other, RenameFlags::RENAME_EXCHANGE).unwrap();
            while !stop.load(Ordering::Relaxed) {
                swap();
                swap();
            }
        });
        let _guard = StopOnDrop(&stop);
        (0..ROUNDS).filter(|_| round()).count()
    });
    assert!((1..ROUNDS).contains(&hits), "{hits} of {ROUNDS} rounds found the legitimate target");
}
