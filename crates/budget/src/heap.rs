//! Counts of allocated bytes. The global allocator reports to them; under another allocator they stay at zero.

use std::cell::Cell;
use std::sync::atomic::{AtomicIsize, Ordering};

/// A thread adds its count to the shared one in steps of this size, so that cores rarely write the same cache line.
const STEP: usize = 256 << 10;

static PROCESS: AtomicIsize = AtomicIsize::new(0);

thread_local! {
    static THREAD: Cell<isize> = const { Cell::new(0) };
    static PUBLISHED: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

/// Counts an allocation. It never allocates or unwinds.
#[inline]
pub fn note_allocated(bytes: usize) {
    crate::LEFT.set(crate::LEFT.get().saturating_sub(bytes));
    set(THREAD.get().wrapping_add_unsigned(bytes));
}

/// Counts a deallocation. It never allocates or unwinds.
#[inline]
pub fn note_freed(bytes: usize) {
    set(THREAD.get().wrapping_sub_unsigned(bytes));
}

#[inline]
fn set(bytes: isize) {
    THREAD.set(bytes);
    if bytes.abs_diff(PUBLISHED.get()) >= STEP {
        PROCESS.fetch_add(bytes.wrapping_sub(PUBLISHED.replace(bytes)), Ordering::Relaxed);
        PEAK.set(PEAK.get().max(bytes));
    }
}

/// Bytes that this thread has allocated, less those that it has freed. Only differences have a meaning.
pub fn thread_bytes() -> isize {
    THREAD.get()
}

/// The highest [`thread_bytes`] since the last call, to within 256 KB.
pub fn take_thread_peak() -> isize {
    PEAK.replace(THREAD.get()).max(THREAD.get())
}

/// The sum over all threads. A thread that ends takes its last step with it, so only recent differences have a meaning.
pub fn process_bytes() -> isize {
    PROCESS.load(Ordering::Relaxed)
}
