//! A task that changes what a path leads to while the node works with it.
#![allow(clippy::unwrap_used)]

use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
use std::{
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

/// How often each place is tried.
const ROUNDS: usize = 10_000;

/// Tells the other thread that it is over, also when a round panics.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Does something again and again while `one` and `other` change places without a pause; in the end they are where they were. `round` tells whether it
/// met the one that it may use: both must have been met, else nothing was tried.
pub(crate) fn while_swapped(one: &Path, other: &Path, mut round: impl FnMut() -> bool) {
    let over = AtomicBool::new(false);
    let met = thread::scope(|scope| {
        scope.spawn(|| {
            let swap = || renameat2(AT_FDCWD, one, AT_FDCWD, other, RenameFlags::RENAME_EXCHANGE).unwrap();
            while !over.load(Ordering::Relaxed) {
                swap();
                swap();
            }
        });
        let _over = Over(&over);
        (0..ROUNDS).filter(|_| round()).count()
    });
    assert!((1..ROUNDS).contains(&met), "{met} of {ROUNDS} rounds met what they may use");
}
