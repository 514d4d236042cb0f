//! Bugs that are compiled in under the feature `planted-bugs` only, so that the simulation can prove that it would find
//! them. Without the feature every question is answered `false` at compile time.

use crate::gateway::Core;

/// One wrong behaviour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(feature = "planted-bugs"), expect(unreachable_pub, reason = "public only under the feature"))]
pub enum Planted {
    /// A search for a leader asks the members that the cache names, and nobody else (a shard whose replicas have moved
    /// is out of reach).
    AskOldMembers,
    /// At its start a node takes the shards that the cluster began with for the newest ones, although the shard map has
    /// refused them (the same).
    LearnRefused,
    /// A gateway does not report the shards that fail its calls (an outage without an alert).
    FailInSilence,
    /// A node keeps no copy of the shard map (a shard without a replica is not listed).
    ForgetMap,
    /// A move has no plan, and removes the old replica whenever the new node votes (two moves to one node cost a voter).
    MoveUnplanned,
    /// The first write of new storage does not wait for its move (breaks W-1).
    WriteBeforeMove,
    /// The files of a member are settled only in the first shard of its family (an index lacks entries).
    SettleFirstShard,
    /// Nobody heeds that a node is being decommissioned (it is given replicas while it is emptied).
    ForgetLeaving,
    /// A schema change does not compare the lessees that it has told with the stored ones (a node that has started
    /// meanwhile goes on with the old schema).
    LesseesNotCompared,
    /// Nodes get the descriptors of an attempt that has failed (they plan on a schema that was never committed).
    FailedAttemptIsAdopted,
    /// The answer of a twin that has yielded counts as an empty page (breaks I-8).
    YieldedIsEmpty,
    /// A twin that has yielded is not asked again (a read hangs on a replica that stalls).
    NoTimerAfterYield,
    /// A gateway asks one voter of its region for the accepts, whatever quorum the leader has named (breaks I-9).
    CountOwnVoters,
    /// A commit does not prove the rows that were guessed from a near replica (an update is lost).
    TrustFarGuess,
    /// A commit ignores the end of a replica's window (a child that has waited outlives its parent).
    CommitBeyondVote,
    /// A commit ignores the start of that window (breaks I-7: it precedes a row that it has read).
    CommitBelowVote,
    /// PREPARE TRANSACTION takes the near replica's word for its parents, and locks none (it prepares an orphan).
    PrepareTrustsReplica,
    /// FOR UPDATE of a GLOBAL parent locks no span of its children (a child in another region passes the lock).
    ChildrenAreNotLocked,
    /// A node that starts trusts its clock (a jump between two starts destroys the past).
    TrustAtStart,
    /// A time shift leaves the timestamps inside records (the catalog never takes effect).
    ShiftSkipsRecords,
    /// A time shift keeps the runs (breaks H-2: a backup continues one of the old history).
    ShiftKeepsRuns,
    /// The past before a time shift can be read (breaks I-8: it shows the rows of another moment).
    ShiftKeepsPast,
    /// The parts of a lost request count as refused (breaks I-9: a commit is reported as aborted).
    LostIsRefused,
    /// A transaction updates the value that it has read under a key-share lock (it misses another update).
    RememberKeySharedValue,
    /// A transaction remembers the locks of the last one that was rolled back (a child outlives its parent).
    RememberReleasedLocks,
    /// A gateway confirms the right half of a split without adding it to the transaction (breaks two-phase locking).
    ConfirmSplitBlindly,
    /// The timestamp in a transaction's rows is only a lower bound of its commit (breaks O-3: a poller misses rows).
    StampIsLowerBound,
    /// Rows have the commit timestamp without its nanoseconds (breaks O-3: a read at a row's value lacks the row).
    StampRoundedLater,
    /// A read groups a span under its shard's route from before a merge (the scan resumes before the span).
    GroupUnderOlderRoute,
}

impl Core {
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn has(&self, bug: Planted) -> bool {
        self.planted.get() == Some(&bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[expect(clippy::unused_self, reason = "the question is the same with and without the feature")]
    pub(crate) const fn has(&self, _bug: Planted) -> bool {
        false
    }
}
