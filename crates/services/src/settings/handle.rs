//! A session's access to its settings, which its functions may change from other threads.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{Mutex, MutexGuard};

use super::{Effective, Settings};

/// Reads the settings without their lock, for as long as they stay the same.
#[derive(Clone)]
pub struct SettingsHandle {
    settings: Arc<Mutex<Settings>>,
    known: Arc<Effective>,
}

impl SettingsHandle {
    pub fn new(settings: Arc<Mutex<Settings>>) -> Self {
        let known = settings.lock().effective().clone();
        SettingsHandle { settings, known }
    }

    /// The present values.
    #[inline]
    pub fn effective(&self) -> Cow<'_, Arc<Effective>> {
        match self.known.is_outdated.load(Ordering::Acquire) {
            false => Cow::Borrowed(&self.known),
            true => Cow::Owned(self.read()),
        }
    }

    #[cold]
    fn read(&self) -> Arc<Effective> {
        self.lock().effective().clone()
    }

    /// Reads the values again if they have changed. Only the speed of [`Self::effective`] depends on it.
    #[inline]
    pub fn catch_up(&mut self) {
        if self.known.is_outdated.load(Ordering::Acquire) {
            self.known = self.read();
        }
    }

    /// The settings themselves, for a change or for their texts.
    #[inline]
    pub fn lock(&self) -> MutexGuard<'_, Settings> {
        self.settings.lock()
    }
}
