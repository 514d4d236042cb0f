//! The executor's cache for a part of a body, such as its plans. All sessions of a node share it.

use std::any::Any;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use meridian_tuning::tunable;

tunable! {
    /// The number of alternatives in one place. A trigger's function needs one for each table and event.
    const OTHERS_MAX: usize = 64, small = 1;
}

type Made = Arc<dyn Any + Send + Sync>;

/// A bounded cache. Most places have one entry, which is read without a lock.
#[derive(Default)]
pub struct Kept(OnceLock<Box<Entries>>);

struct Entries {
    first: Made,
    others: RwLock<Vec<Made>>,
}

/// An entry of a [`Kept`].
pub enum Found<'k, T> {
    /// One that stays.
    Borrowed(&'k T),
    /// One that may be evicted while it is in use.
    Shared(Arc<T>),
}

impl<T> std::ops::Deref for Found<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        match self {
            Found::Borrowed(made) => made,
            Found::Shared(made) => made,
        }
    }
}

impl Kept {
    /// An entry of this type that fits.
    pub fn find<T: Any + Send + Sync>(&self, mut fits: impl FnMut(&T) -> bool) -> Option<Found<'_, T>> {
        let entries = self.0.get()?;
        if let Some(first) = entries.first.downcast_ref::<T>()
            && fits(first)
        {
            return Some(Found::Borrowed(first));
        }
        let others = entries.others.read().unwrap_or_else(PoisonError::into_inner);
        let found = others.iter().rfind(|made| made.downcast_ref::<T>().is_some_and(&mut fits))?;
        found.clone().downcast().ok().map(Found::Shared)
    }

    /// Adds an entry. Evicts those that are outdated, or the oldest if there is no room.
    pub fn put<T: Any + Send + Sync>(&self, made: T, is_outdated: impl Fn(&T) -> bool) -> Found<'_, T> {
        let made = Arc::new(made);
        let other: Made = made.clone();
        let entries =
            self.0.get_or_init(|| Box::new(Entries { first: other.clone(), others: RwLock::default() }));
        if !Arc::ptr_eq(&entries.first, &other) {
            let mut others = entries.others.write().unwrap_or_else(PoisonError::into_inner);
            others.retain(|made| !made.downcast_ref::<T>().is_some_and(&is_outdated));
            if OTHERS_MAX.is_reached_by(others.len()) {
                others.remove(0);
            }
            others.push(other);
        }
        Found::Shared(made)
    }
}

impl std::fmt::Debug for Kept {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Kept")
    }
}
