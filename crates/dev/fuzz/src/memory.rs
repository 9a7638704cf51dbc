//! Measures the memory of a function. Each test that links this crate uses an allocator that counts per thread.
#![expect(unsafe_code, reason = "an allocator is unsafe by its trait; this one forwards every call to the system's")]

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
};

thread_local! {
    static USED: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

/// Runs the function. Returns its result, and the maximum number of bytes that this thread had allocated at the same
/// time.
pub fn peak_bytes<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = USED.get();
    PEAK.set(before);
    let done = work();
    (done, usize::try_from(PEAK.get() - before).unwrap_or_default())
}

/// The system's allocator with a counter.
struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn count(change: isize) {
    // A thread may free memory after its counters are gone. Nothing reads them then.
    let counted = USED.try_with(|used| {
        used.set(used.get() + change);
        used.get()
    });
    if let Ok(used) = counted {
        PEAK.try_with(|peak| peak.set(peak.get().max(used))).unwrap_or_default();
    }
}

fn size(layout: Layout) -> isize {
    isize::try_from(layout.size()).unwrap_or(isize::MAX)
}

// SAFETY: every call is forwarded unchanged to the system's allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(size(layout));
        // SAFETY: the caller keeps the contract of the same method.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(-size(layout));
        // SAFETY: the caller keeps the contract of the same method.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_peak_includes_freed_memory() {
        let (length, peak) = super::peak_bytes(|| {
            let large = vec![1_u8; 100_000];
            let length = large.len();
            drop(large);
            length + vec![2_u8; 10].len()
        });
        assert_eq!(length, 100_010);
        assert!((100_000..101_000).contains(&peak), "{peak}");
    }
}
