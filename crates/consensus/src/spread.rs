//! Runs startup-critical work in parallel on all cores.

use floe_state::encode::Work;
use std::{
    num::NonZeroUsize,
    sync::{Mutex, PoisonError},
    thread,
};

/// With more threads the work would be bound by memory rather than CPU.
const THREADS: usize = 8;

/// Runs all work items and returns when they are done. The calling thread takes part, so the work finishes even if no thread can be
/// spawned.
pub(crate) fn side_by_side(work: Vec<Work<'_>>) {
    let processors = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let helpers = work.len().min(processors).min(THREADS).saturating_sub(1);
    let left = Mutex::new(work.into_iter());
    let next = || left.lock().unwrap_or_else(PoisonError::into_inner).next();
    let help = || {
        while let Some(each) = next() {
            each();
        }
    };
    thread::scope(|scope| {
        for _ in 0..helpers {
            if let Err(error) = thread::Builder::new().name("restore".to_owned()).spawn_scoped(scope, help) {
                tracing::debug!("cannot start a thread to restore the state: {error}");
            }
        }
        help();
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn all_of_it_is_done() {
        for count in [0, 1, 100] {
            let done = AtomicUsize::new(0);
            let work = || -> Work<'_> { Box::new(|| _ = done.fetch_add(1, Ordering::Relaxed)) };
            side_by_side((0..count).map(|_| work()).collect());
            assert_eq!(done.into_inner(), count);
        }
    }
}
