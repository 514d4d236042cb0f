//! A lock whose short holders do not queue.
//!
//! A fair lock passes from one sleeping task to the next, and so lets one through in each round of a crowded loop. Once
//! a line has formed, every newcomer joins it.

use std::ops::{Deref, DerefMut};

use tokio::sync::{Mutex, MutexGuard, Notify};

#[derive(Default)]
pub(super) struct BargingLock<T> {
    value: Mutex<T>,
    freed: Notify,
}

/// Invariant: `_freed` is dropped after `value`, so each release is followed by a wake-up.
pub(super) struct Guard<'a, T> {
    value: MutexGuard<'a, T>,
    _freed: WakeAll<'a>,
}

struct WakeAll<'a>(&'a Notify);

impl Drop for WakeAll<'_> {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl<T> BargingLock<T> {
    pub(super) fn get_mut(&mut self) -> &mut T {
        self.value.get_mut()
    }

    pub(super) fn try_lock(&self) -> Option<Guard<'_, T>> {
        let value = self.value.try_lock().ok()?;
        Some(Guard { value, _freed: WakeAll(&self.freed) })
    }

    /// Takes the lock when it finds it free. All such callers wake at a release.
    pub(super) async fn barge(&self) -> Guard<'_, T> {
        loop {
            let freed = self.freed.notified();
            if let Some(guard) = self.try_lock() {
                return guard;
            }
            freed.await;
        }
    }

    /// Takes the lock before those that barge.
    pub(super) async fn lock(&self) -> Guard<'_, T> {
        // A call that is dropped may have been given the lock already.
        let freed = WakeAll(&self.freed);
        let value = self.value.lock().await;
        Guard { value, _freed: freed }
    }
}

impl<T> Deref for Guard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Guard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_sleeping_waiter_holds_up_no_other() {
        let lock = BargingLock::<u8>::default();
        let held = lock.try_lock().unwrap();
        let [mut first, mut second] = [(); 2].map(|()| Box::pin(lock.barge()));
        let mut fair = Box::pin(lock.lock());
        assert!((&mut first).now_or_never().is_none() && (&mut fair).now_or_never().is_none());
        drop(held);
        assert!((&mut second).now_or_never().is_none(), "the fair waiter has the lock");
        drop(fair);
        assert!(second.now_or_never().is_some());
        assert!(lock.try_lock().is_some());
        assert!(first.now_or_never().is_some());
    }
}
