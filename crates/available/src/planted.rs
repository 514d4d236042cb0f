//! Bugs that exist in this crate's tests only, so that its simulation can prove that it would find them.

/// One wrong behaviour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// The committer is given writes that are applied already.
    CommittedTwice,
    /// The committer takes writes by origin, and ignores their contexts.
    CommittedBeforeContext,
    /// A copy applies writes that its base has.
    AppliesWhatBaseHas,
    /// A copy shows a write whose context it does not cover.
    NoneHeldBack,
    /// A copy drops writes that only a peer's base has.
    DropsForLaterBase,
    /// A start uses the dots of the one before.
    DotsUsedAgain,
    /// A stamp is the clock's reading, whatever the write has seen.
    RawClock,
    /// A quorum read asks one copy too few.
    ReadAsksTooFew,
    /// A quorum read passes over writes that a copy holds back.
    ReadSkipsHeldBack,
    /// A node keeps a hint without its predecessors.
    HintLacksPredecessors,
    /// An update of a missing row inserts it.
    UpdateInserts,
    /// A deletion takes a row that it never saw.
    DeletesUnseenRow,
    /// A row is taken for another one of the same insertion, whose key it has got.
    KnownByStampAlone,
    /// A counter is merged as a value.
    CounterAsValue,
}

#[cfg(test)]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Sets the bug of this thread.
#[cfg(test)]
pub fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

/// True if this thread has the bug.
#[cfg(test)]
pub fn is_planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Always false in this build.
#[cfg(not(test))]
#[inline]
pub const fn is_planted(_bug: Bug) -> bool {
    false
}
