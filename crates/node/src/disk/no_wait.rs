//! The threads that must not wait for the disk (docs/decisions/0116).
//!
//! A loop that waits holds up all its sessions. The holder of a replica's mutex holds up every request, message and
//! tick of that shard, and the threads that bring them.

use std::cell::Cell;
use std::marker::PhantomData;

thread_local! {
    static SECTIONS: Cell<u32> = const { Cell::new(0) };
}

/// Until it is dropped, its thread must not wait for the disk.
pub(crate) struct NoWait(PhantomData<*const ()>);

impl NoWait {
    #[inline]
    pub(crate) fn begin() -> NoWait {
        SECTIONS.set(SECTIONS.get() + 1);
        NoWait(PhantomData)
    }
}

impl Drop for NoWait {
    #[inline]
    fn drop(&mut self) {
        SECTIONS.set(SECTIONS.get() - 1);
    }
}

pub(crate) fn is_on_loop() -> bool {
    meridian_loops::current().is_some()
}

/// # Panics
/// On a loop, and under a replica's mutex.
#[track_caller]
pub(super) fn assert_may_wait() {
    assert!(SECTIONS.get() == 0, "the holder of a replica's mutex waits for the disk");
    assert!(!is_on_loop(), "a loop waits for the disk");
}
