//! The binary's memory allocator: mimalloc in an agent, and the C library's in every other process.
//!
//! A busy agent would spend a fifth of its time in the C library's allocator. Shims allocate little, and with mimalloc each would be larger.

use mimalloc::{Arena, MiMalloc, ReserveOptions, sys};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// Only a heap beyond this size gets huge pages, which speed up a large server but would multiply an idle agent's memory.
const SMALL_PAGES_BYTES: usize = 1 << 30;

/// Never reset. A thread that gets a block from another also sees the value with which that one allocated it.
static USES_MIMALLOC: AtomicBool = AtomicBool::new(false);

/// How many more threads of a pool may use mimalloc.
static FREE_HEAPS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static IS_EXCLUDED: Cell<bool> = const { Cell::new(false) };
}

/// The global allocator.
pub struct Allocator;

impl Allocator {
    /// Makes later allocations use mimalloc. Call it before starting threads.
    pub fn use_mimalloc() {
        reserve_small_pages();
        // Enough for the runtime's workers, the schedulers and some file I/O.
        FREE_HEAPS.store(2 * std::thread::available_parallelism().map_or(1, usize::from) + 12, Relaxed);
        USES_MIMALLOC.store(true, Relaxed);
    }

    /// To be called by each new thread of a pool. mimalloc takes about 500 KiB per thread, and a burst of tasks starts hundreds, so only
    /// the first ones use it.
    pub fn thread_started() {
        IS_EXCLUDED.set(FREE_HEAPS.try_update(Relaxed, Relaxed, |free| free.checked_sub(1)).is_err());
    }

    /// The counterpart of [`Allocator::thread_started`].
    pub fn thread_stopped() {
        FREE_HEAPS.fetch_add(usize::from(!IS_EXCLUDED.get()), Relaxed);
    }

    /// Returns free memory to the kernel. By itself, mimalloc does that only while the process is busy, and glibc only at a heap's end.
    pub fn release_free_memory() {
        // It does nothing on a thread that has never allocated.
        drop(std::hint::black_box(Box::new(0_u8)));
        mimalloc::collect(true);
        // SAFETY: it has no preconditions, and locks each arena while it works on it.
        #[cfg(target_env = "gnu")]
        unsafe {
            libc::malloc_trim(0);
        }
    }
}

/// Reserves the addresses that mimalloc uses first. The crate's `no_thp` feature would disable huge pages for tasks too, by `prctl`.
fn reserve_small_pages() {
    mimalloc::option_set(sys::mi_option_allow_thp, 0);
    let Some(arena) = Arena::reserve_from_os(SMALL_PAGES_BYTES, ReserveOptions::default()) else { return };
    let mut size = 0;
    // SAFETY: the arena is never freed, and this advice changes no content. It fails only on a kernel without huge pages.
    unsafe { libc::madvise(sys::mi_arena_area(arena.as_raw(), &raw mut size), size, libc::MADV_NOHUGEPAGE) };
    mimalloc::option_set(sys::mi_option_allow_thp, 1);
}

#[inline]
fn uses_mimalloc() -> bool {
    USES_MIMALLOC.load(Relaxed) && !IS_EXCLUDED.get()
}

#[inline]
fn is_from_mimalloc(block: *mut u8) -> bool {
    // SAFETY: the function accepts any address, and does not read from it.
    USES_MIMALLOC.load(Relaxed) && unsafe { sys::mi_any_heap_contains(block.cast()) }
}

// SAFETY: both allocators meet the contract, and a block is resized and freed only by the one that it came from.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe { if uses_mimalloc() { MiMalloc.alloc(layout) } else { System.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe { if uses_mimalloc() { MiMalloc.alloc_zeroed(layout) } else { System.alloc_zeroed(layout) } }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on to the block's allocator.
        unsafe { if is_from_mimalloc(block) { MiMalloc.realloc(block, layout, size) } else { System.realloc(block, layout, size) } }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's guarantees are passed on to the block's allocator.
        unsafe { if is_from_mimalloc(block) { MiMalloc.dealloc(block, layout) } else { System.dealloc(block, layout) } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    #[test]
    fn blocks_stay_with_their_allocator_and_tasks_keep_huge_pages() {
        let blocks = || [1, 100, 100_000, 20 << 20].map(|size| vec![7_u8; size]);
        let before = blocks();
        Allocator::use_mimalloc();
        let from_pool = |stops: bool| {
            let thread = std::thread::spawn(move || {
                Allocator::thread_started();
                (blocks(), stops.then(Allocator::thread_stopped)).0
            });
            thread.join().expect("no panic")
        };
        FREE_HEAPS.store(1, Relaxed);
        let pooled = [(true, true), (false, true), (true, false), (true, false)].map(|(stops, expected)| (from_pool(stops), expected));
        for (blocks, expected) in [(before, false), (blocks(), true)].into_iter().chain(pooled) {
            for mut block in blocks {
                block.reserve(block.len());
                assert_eq!((is_from_mimalloc(block.as_mut_ptr()), block.last()), (expected, Some(&7)));
            }
        }
        let has_huge_pages = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/status")).expect("status").contains("THP_enabled:\t1");
        assert_eq!(has_huge_pages(std::process::id()), has_huge_pages(std::os::unix::process::parent_id()));
    }
}
