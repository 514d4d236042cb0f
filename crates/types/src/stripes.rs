//! State that all threads of a node use, without a cache line that they all write.
//!
//! Even a shared lock writes its count of readers, so cores that only read still take turns. Here each thread has a
//! stripe. No result may depend on which stripe that is, so that simulations stay reproducible.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// A writer visits every stripe, so on larger machines a few cores share one.
const STRIPES_MAX: usize = 16;

static STRIPES: LazyLock<usize> = LazyLock::new(|| crate::cores().next_power_of_two().min(STRIPES_MAX));

static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static THREAD: usize = THREADS.fetch_add(1, Ordering::Relaxed);
}

/// Processors fetch cache lines in pairs.
#[derive(Debug)]
#[repr(align(128))]
struct Padded<T>(T);

/// One value for each core.
#[derive(Debug)]
pub struct Striped<T>(Box<[Padded<T>]>);

impl<T> Striped<T> {
    /// Makes the value of each stripe.
    pub fn new(mut make: impl FnMut() -> T) -> Self {
        Striped((0..*STRIPES).map(|_| Padded(make())).collect())
    }

    /// The index of this thread's stripe, for a task that may come back to it from another thread.
    #[inline]
    pub fn index(&self) -> usize {
        THREAD.with(|thread| *thread) & (self.0.len() - 1)
    }

    /// The stripe at an [index](Striped::index).
    #[inline]
    pub fn at(&self, index: usize) -> &T {
        &self.0[index].0
    }

    /// This thread's stripe.
    #[inline]
    pub fn own(&self) -> &T {
        self.at(self.index())
    }

    /// All stripes, always in the same order.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|padded| &padded.0)
    }
}

impl<T: Default> Default for Striped<T> {
    fn default() -> Self {
        Striped::new(T::default)
    }
}

/// A reader-writer lock whose readers lock only their own stripe. A writer locks all, so writes should be rare.
///
/// Invariant: outside of a write, every stripe points to the one value, and nothing else does.
#[derive(Debug)]
pub struct ReadMostly<T>(Striped<RwLock<Option<Arc<T>>>>);

/// Shared access to the value of a [`ReadMostly`].
pub struct ReadGuard<'a, T>(RwLockReadGuard<'a, Option<Arc<T>>>);

/// Exclusive access to the value of a [`ReadMostly`].
pub struct WriteGuard<'a, T> {
    stripes: [Option<RwLockWriteGuard<'a, Option<Arc<T>>>>; STRIPES_MAX],
}

impl<T> ReadMostly<T> {
    /// Puts a value under the lock.
    pub fn new(value: T) -> Self {
        let value = Arc::new(value);
        ReadMostly(Striped::new(|| RwLock::new(Some(Arc::clone(&value)))))
    }

    /// Waits for a writer only.
    #[inline]
    pub fn read(&self) -> ReadGuard<'_, T> {
        ReadGuard(self.0.own().read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Waits for all readers and writers.
    pub fn write(&self) -> WriteGuard<'_, T> {
        let mut locked = self.0.iter().map(|stripe| stripe.write().unwrap_or_else(PoisonError::into_inner));
        let mut guard = WriteGuard { stripes: std::array::from_fn(|_| locked.next()) };
        for stripe in guard.stripes.iter_mut().flatten().skip(1) {
            **stripe = None;
        }
        guard
    }
}

impl<T: Default> Default for ReadMostly<T> {
    fn default() -> Self {
        ReadMostly::new(T::default())
    }
}

impl<T> Deref for ReadGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.0.as_deref().expect("a writer puts the value back")
    }
}

impl<T> Deref for WriteGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.stripes[0].as_ref().and_then(|first| first.as_deref()).expect("the first stripe keeps the value")
    }
}

impl<T> DerefMut for WriteGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        let value = self.stripes[0].as_mut().and_then(|first| first.as_mut());
        value.and_then(Arc::get_mut).expect("the other stripes have let go of the value")
    }
}

impl<T> Drop for WriteGuard<'_, T> {
    fn drop(&mut self) {
        let mut stripes = self.stripes.iter_mut().flatten();
        let Some(first) = stripes.next() else { return };
        stripes.for_each(|stripe| **stripe = Option::clone(first));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_of_every_stripe_see_whole_writes() {
        let pair = ReadMostly::new((0, 0));
        std::thread::scope(|scope| {
            for _ in 0..5 {
                scope.spawn(|| {
                    for round in 1..=2_000 {
                        let mut written = pair.write();
                        written.0 += 1;
                        written.1 += 1;
                        drop(written);
                        let read = *pair.read();
                        assert!(read.0 == read.1 && read.0 >= round);
                    }
                });
            }
        });
        assert_eq!(*pair.read(), (10_000, 10_000));
    }
}
