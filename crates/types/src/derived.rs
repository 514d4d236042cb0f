//! What readers have made of rows that stay in memory.

use std::any::Any;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The bytes that the pages of one cache take, with all that was derived from them.
pub type HeldBytes = Arc<AtomicUsize>;

/// Other forms of some rows, such as their columns. Whoever keeps the rows need not know what these are: they go with the rows.
///
/// Invariant: its own bytes and those of its forms are in `held` for as long as it is there.
pub struct Derived {
    forms: Mutex<Vec<Form>>,
    bytes: usize,
    held: HeldBytes,
}

struct Form {
    value: Arc<dyn Any + Send + Sync>,
    bytes: usize,
}

impl Derived {
    /// Nothing yet, of rows that take so many bytes.
    pub(crate) fn new(bytes: usize, held: HeldBytes) -> Self {
        held.fetch_add(bytes, Ordering::Relaxed);
        Derived { forms: Mutex::default(), bytes, held }
    }

    fn forms(&self) -> MutexGuard<'_, Vec<Form>> {
        self.forms.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A form that somebody has added.
    pub fn find<T: Any + Send + Sync>(&self, is_it: impl Fn(&T) -> bool) -> Option<Arc<T>> {
        let forms = self.forms();
        let form = forms.iter().find(|form| form.value.downcast_ref().is_some_and(&is_it))?;
        Arc::clone(&form.value).downcast().ok()
    }

    /// Adds a form of so many bytes, in the place of those that it `replaces`.
    pub fn add<T: Any + Send + Sync>(&self, value: T, bytes: usize, replaces: impl Fn(&T) -> bool) {
        let mut forms = self.forms();
        for old in forms.extract_if(.., |form| form.value.downcast_ref().is_some_and(&replaces)) {
            self.held.fetch_sub(old.bytes, Ordering::Relaxed);
        }
        self.held.fetch_add(bytes, Ordering::Relaxed);
        forms.push(Form { value: Arc::new(value), bytes });
    }
}

impl Drop for Derived {
    fn drop(&mut self) {
        let forms: usize = self.forms().iter().map(|form| form.bytes).sum();
        self.held.fetch_sub(self.bytes + forms, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_count_until_they_are_replaced_or_their_rows_go() {
        let held = HeldBytes::default();
        let derived = Derived::new(100, held.clone());
        derived.add(("a", 1), 10, |_| false);
        derived.add(("b", 2), 20, |_| false);
        derived.add("another kind", 5, |_| true);
        derived.add(("a", 3), 40, |(name, _): &(&str, i32)| *name == "a");
        assert_eq!(derived.find(|(name, _): &(&str, i32)| *name == "a").as_deref(), Some(&("a", 3)));
        assert_eq!(held.load(Ordering::Relaxed), 165);
        drop(derived);
        assert_eq!(held.load(Ordering::Relaxed), 0);
    }
}
