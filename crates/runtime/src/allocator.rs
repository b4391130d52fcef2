//! The binary's memory allocator: mimalloc in an agent, and the C library's in every other process.
//!
//! A busy agent would spend a fifth of its time in the C library's allocator. Shims allocate little, and with mimalloc each would be larger.

use mimalloc::{MiMalloc, sys};
use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Never reset. A thread that gets a block from another also sees the value with which that one allocated it.
static USES_MIMALLOC: AtomicBool = AtomicBool::new(false);

/// The global allocator.
pub struct Allocator;

impl Allocator {
    /// Makes later allocations use mimalloc. Call it before starting threads.
    pub fn use_mimalloc() {
        // Huge pages would multiply an idle agent's memory. The crate's `no_thp` feature would disable them for tasks too, by `prctl`.
        mimalloc::option_set(sys::mi_option_allow_thp, 0);
        USES_MIMALLOC.store(true, Relaxed);
    }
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
        unsafe { if USES_MIMALLOC.load(Relaxed) { MiMalloc.alloc(layout) } else { System.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe { if USES_MIMALLOC.load(Relaxed) { MiMalloc.alloc_zeroed(layout) } else { System.alloc_zeroed(layout) } }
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
        let blocks = || [1, 100, 100_000, 40 << 20].map(|size| vec![7_u8; size]);
        let before = blocks();
        Allocator::use_mimalloc();
        for (blocks, expected) in [(before, false), (blocks(), true)] {
            for mut block in blocks {
                block.reserve(block.len());
                assert_eq!((is_from_mimalloc(block.as_mut_ptr()), block.last()), (expected, Some(&7)));
            }
        }
        let has_huge_pages = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/status")).expect("status").contains("THP_enabled:\t1");
        assert_eq!(has_huge_pages(std::process::id()), has_huge_pages(std::os::unix::process::parent_id()));
    }
}
