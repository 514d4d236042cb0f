//! Bugs that only tests can switch on, to show that the checks of J-1, J-2, M-1 and M-2 find them.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// The first schema change of a block commits by itself (M-3).
    ChangeRunsAlone,
    /// A rollback leaves the block's scaffolds, and their lease is renewed for ever (M-4).
    ScaffoldsAreKept,
    /// This one and the next seven break O-4.
    IdHasTimeOfBegin,
    /// A node lists only the ids that are open now, and not those that ended above the snapshot.
    EndedIdIsForgotten,
    UnknownOutcomeEndsId,
    PreparedIdIsFinished,
    SilentNodeIsPassed,
    LapsedIdCommits,
    LapsedIdIsListed,
    /// A node answers for a time at which its former process could commit.
    RestartedNodeAnswers,
    /// A batch is repeated after a commit whose outcome was unknown.
    CheckpointIsNotCompared,
    DoneKeysAreNotSkipped,
    DueKeysAreLeft,
    InterruptedRunIsRepeated,
    /// A schedule's statement may commit after the end of its runner's lease.
    RunIsNotFenced,
    /// A block reads rows without locking the tables that it guards.
    GuardsLockNothing,
    /// A guard locks the span that a family's table would have apart.
    GuardMissesFamily,
    /// Rows that a block's locked reads have missed are carried over it.
    BlockLeavesNoBarrier,
    /// Changes and table locks do not wait for open writers (M-5).
    WritersAreNotListed,
    /// An answered write is carried or replayed over a barrier.
    BarrierIsCrossed,
    /// A transaction moves to the new catalog, and its rows get no new entries.
    RowsAreNotCarried,
    Executor(meridian_exec::Planted),
    /// An advisory lock is released while a commit under it may still take effect.
    ReleaseBeforeOutcome,
    /// A node gives values of a batch whose lease has ended.
    ValueAfterLease,
    /// Each node takes its own batches of an ordered sequence (O-1).
    EachNodeHasBatches,
    /// A node draws while the lease of a silent holder lasts.
    LeaseIsNotOutwaited,
    /// A holder tells its position to a recall, and goes on giving values.
    RecalledHolderGoesOn,
    /// Values that were drawn for later rows are given after a trigger has waited for a lock.
    RunOutlastsWait,
    /// A retry keeps its values after it has lost their locks (O-2).
    RetryKeepsAllValues,
    /// A `setval` that moves forward in one region sets the others back.
    SetvalResetsAllParts,
    /// A region goes on with the counters that it had before the buckets were dealt anew.
    CounterStaysWithRegion,
    /// A listener takes a lane for silent that has only kept it waiting for a moment.
    LiveLaneIsPassed,
    /// A statement that has run past an activation is not run again.
    StatementIsNotUndone,
    /// Schema changes do not wait for work that cannot run again.
    RelianceHoldsNothing,
    /// Such work begins on a table that a committing change has closed.
    ClosureStopsNobody,
    /// A sender that has lost a reply reads the answer's key, and does not fill it.
    SenderOnlyReads,
    /// A sender trusts an empty key that may have been swept.
    SweptKeyIsTrusted,
    /// A visit commits above the bound that its sender has given, when its filled key may have been swept.
    VisitHasNoBound,
    /// A run of row TTL goes on deleting by a rule that has changed.
    ExpiryKeepsOldRule,
    /// A node does not ask again for an analysis that came within a minute of the last one.
    PostponedAnalysisIsForgotten,
}

#[cfg(any(test, feature = "planted-bugs"))]
thread_local! {
    /// Each test has a runtime of one thread.
    pub static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

#[cfg(any(test, feature = "planted-bugs"))]
pub fn has(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

#[cfg(not(any(test, feature = "planted-bugs")))]
pub const fn has(_bug: Bug) -> bool {
    false
}
