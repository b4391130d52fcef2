//! Runs work on several cores, to speed up snapshot decoding.

use floe_state::encode::WorkItem;
use parking_lot::Mutex;
use std::{num::NonZeroUsize, thread};

/// Thread limit. With more threads the work would be bound by memory rather than CPU.
const MAX_THREADS: usize = 8;

/// Runs all work items and returns when they are done. The calling thread takes part, so the work finishes even if no thread can be
/// spawned.
pub(crate) fn run_parallel(work: Vec<WorkItem<'_>>) {
    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let extra_threads = work.len().min(cores).min(MAX_THREADS).saturating_sub(1);
    let queue = Mutex::new(work.into_iter());
    let next = || queue.lock().next();
    let worker = || {
        while let Some(item) = next() {
            item();
        }
    };
    thread::scope(|scope| {
        for _ in 0..extra_threads {
            if let Err(error) = thread::Builder::new().name("restore".to_owned()).spawn_scoped(scope, worker) {
                tracing::debug!("cannot start a thread to restore the state: {error}");
            }
        }
        worker();
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn runs_every_work_item() {
        for count in [0, 1, 100] {
            let done = AtomicUsize::new(0);
            let work = || -> WorkItem<'_> { Box::new(|| _ = done.fetch_add(1, Ordering::Relaxed)) };
            run_parallel((0..count).map(|_| work()).collect());
            assert_eq!(done.into_inner(), count);
        }
    }
}
