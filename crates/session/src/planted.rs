//! Bugs that only tests can switch on, to show that the checks of J-1 and J-2 find them.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Bug {
    /// The first schema change of a block commits by itself (M-3).
    ChangeRunsAlone,
    /// A rollback leaves the block's scaffolds, and their lease is renewed for ever (M-4).
    ScaffoldsAreKept,
    /// A batch is repeated after a commit whose outcome was unknown.
    CheckpointIsNotCompared,
    DoneKeysAreNotSkipped,
    DueKeysAreLeft,
    InterruptedRunIsRepeated,
    /// A schedule's statement may commit after the end of its runner's lease.
    RunIsNotFenced,
}

#[cfg(test)]
thread_local! {
    /// Each test has a runtime of one thread.
    pub(crate) static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub(crate) fn has(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

#[cfg(not(test))]
pub(crate) const fn has(_bug: Bug) -> bool {
    false
}
