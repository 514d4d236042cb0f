//! Inputs that record whether they were read. A plan is shared among sessions that agree in the inputs that it has read.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering};

/// A value that can be reached only by dereferencing, which marks it as read. The mark is never cleared.
#[derive(Debug)]
pub struct Observed<T> {
    value: T,
    was_read: AtomicBool,
}

impl<T> Observed<T> {
    /// A value that has not been read.
    pub const fn new(value: T) -> Self {
        Observed { value, was_read: AtomicBool::new(false) }
    }

    /// `true` once the value was dereferenced.
    pub fn was_read(&self) -> bool {
        self.was_read.load(Ordering::Relaxed)
    }

    /// The value without a mark. Only estimates may use it, because a wrong estimate changes no answer.
    pub fn for_estimates(&self) -> &T {
        &self.value
    }
}

impl<T> Deref for Observed<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        // The threads of a statement share the mark, so a store at each read would contend for its cache line.
        if !self.was_read() {
            self.was_read.store(true, Ordering::Relaxed);
        }
        &self.value
    }
}

impl<T> DerefMut for Observed<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}
