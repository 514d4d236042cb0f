//! Charges a routine's variables to its statement's memory.
//!
//! Measuring walks through arrays, so it is repeated only when the variables may have grown by a good part of their size.

use std::thread::ThreadId;

use meridian_budget::thread_bytes;
use meridian_datum::Result;

use super::variables::Frame;
use crate::memory::{MemoryAccount, Reservation};

/// Variables up to this size are not charged, and smaller changes are not looked at.
const GRAIN: usize = 1 << 20;

pub(super) struct Meter {
    memory: Option<Reservation>,
    /// The size at the last measurement, and how much it may have changed since.
    measured: usize,
    drift: usize,
    /// The count of allocated bytes at the last look, and the thread whose count that is.
    count: isize,
    thread: Option<ThreadId>,
}

impl Meter {
    pub(super) fn new() -> Meter {
        Meter { memory: None, measured: 0, drift: 0, count: thread_bytes(), thread: None }
    }

    /// Counts a value that an array has taken in without a copy. It takes that room once the array is printed or stored.
    pub(super) fn note_shared(&mut self, bytes: usize) {
        self.count = self.count.wrapping_sub_unsigned(bytes);
    }

    #[inline]
    pub(super) fn is_due(&self) -> bool {
        thread_bytes().abs_diff(self.count) >= GRAIN
    }

    #[cold]
    pub(super) fn look(&mut self, frame: &Frame<'_>, account: &MemoryAccount) -> Result<()> {
        let (count, thread) = (thread_bytes(), Some(std::thread::current().id()));
        // The counts of two threads cannot be compared.
        self.drift += if thread == self.thread { count.abs_diff(self.count) } else { GRAIN };
        (self.count, self.thread) = (count, thread);
        if self.drift < self.measured / 4 {
            return Ok(());
        }
        (self.measured, self.drift) = (frame.heap_size(), 0);
        self.memory.get_or_insert_with(|| account.reservation()).resize(self.measured.saturating_sub(GRAIN))
    }
}
