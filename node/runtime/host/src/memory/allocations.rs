//! Counts allocations and allocated bytes, so that tests catch regressions.
//!
//! A test binary installs [`CountingAllocator`] as its global allocator. Counts are per thread, so parallel tests do not
//! interfere.
#![expect(unsafe_code, reason = "an allocator hands raw memory on")]

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};

thread_local! {
    static COUNT: Cell<u64> = const { Cell::new(0) };
    /// Current and peak allocated bytes.
    static HELD: Cell<(i64, i64)> = const { Cell::new((0, 0)) };
}

/// The system allocator with per-thread counters.
#[derive(Debug)]
pub struct CountingAllocator;

/// This thread's allocations and reallocations so far. 0 unless the global allocator is [`CountingAllocator`].
pub fn allocations() -> u64 {
    COUNT.get()
}

/// Runs `work` and also returns its peak memory use on this thread, in bytes. 0 unless the global allocator is
/// [`CountingAllocator`].
pub fn peak_bytes<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let (before, _) = HELD.get();
    HELD.set((before, before));
    let done = work();
    let (_, most) = HELD.get();
    (done, usize::try_from(most - before).unwrap_or_default())
}

fn count(bytes: usize) {
    COUNT.set(COUNT.get() + 1);
    hold(bytes as i64);
}

fn hold(bytes: i64) {
    let (held, most) = HELD.get();
    HELD.set((held + bytes, most.max(held + bytes)));
}

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: the caller upholds the contract for `layout`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: the caller upholds the contract for `layout`.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        count(bytes);
        hold(-(layout.size() as i64));
        // SAFETY: the pointer came from this allocator with this layout, and so from the system's.
        unsafe { System.realloc(pointer, layout, bytes) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        hold(-(layout.size() as i64));
        // SAFETY: the pointer came from this allocator with this layout, and so from the system's.
        unsafe { System.dealloc(pointer, layout) }
    }
}
