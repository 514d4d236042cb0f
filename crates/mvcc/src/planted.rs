//! Bugs that are compiled into this crate's tests only, to prove that their model would find them.

/// One wrong behaviour. Those of members break N-1, and those of repairs I-8.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Planted {
    /// A member's scan reads all keys between its bounds.
    ScanTakesNeighbours,
    /// A cached page of one member answers for the keys that its scan has skipped.
    PageSpeaksForAll,
    /// The dead rows of one member make a gap for its neighbours too.
    GapSpeaksForAll,
    /// A repair reads the marks of its page before its filling begins.
    MarksBeforeFilling,
    /// A repair copies a page that has left the cache.
    RepairOfFormerPage,
    /// A repaired page serves reads from before its new rows.
    RepairKeepsSince,
    /// A repaired page has no marks for the versions that its read did not see.
    RepairForgetsNewer,
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<Planted>> = const { std::cell::Cell::new(None) };
    /// What other threads do at a [`pause`].
    pub(crate) static MEANWHILE: std::cell::Cell<Option<Box<dyn FnMut()>>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub(crate) fn has(bug: Planted) -> bool {
    PLANTED.get() == Some(bug)
}

#[cfg(not(test))]
pub(crate) const fn has(_bug: Planted) -> bool {
    false
}

/// A point between two steps, at which a model acts for other threads. The model's own reads do not pause.
#[cfg(test)]
pub(crate) fn pause() {
    if let Some(mut meanwhile) = MEANWHILE.take() {
        meanwhile();
        MEANWHILE.set(Some(meanwhile));
    }
}

#[cfg(not(test))]
pub(crate) const fn pause() {}
