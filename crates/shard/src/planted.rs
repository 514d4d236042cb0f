//! Bugs that are compiled in under the feature `planted-bugs` only, so that the simulation can prove that it would
//! find them. Without the feature every question is answered `false` at compile time.

/// One wrong behaviour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(feature = "planted-bugs"), expect(unreachable_pub, reason = "public only under the feature"))]
pub enum Planted {
    /// Entries apply, and commits are answered, before their timestamp has passed (breaks I-7).
    SkipCommitWait,
    /// Reads do not wait for prepared transactions (breaks I-8).
    ReadBelowPrepared,
    /// A copy's base passes over prepared transactions (breaks A-2).
    BaseAbovePrepared,
    /// Followers serve reads whatever was closed (breaks I-8).
    IgnoreClosed,
    /// Prepared transactions are wounded like others (breaks two-phase commit).
    WoundPrepared,
    /// A commit does not ask whether its locks still stand (breaks two-phase locking).
    ForgetRegistration,
    /// A late decision overrides a recorded abort (breaks I-9).
    LateDecide,
    /// An abort is answered to whoever finds no outcome, and not recorded (breaks I-9).
    AbortUnrecorded,
    /// A new leader does not lock what is prepared (breaks two-phase locking).
    ForgetPrepared,
    /// A closed timestamp is told without the slots that are in flight (breaks I-8).
    CloseInFlight,
    /// Timestamps are closed ahead of the clock, and commits get lower ones all the same (breaks I-8).
    CloseUnpromised,
    /// A vote by a closed timestamp overlooks the entries behind the apply gate (breaks I-7).
    VoteOverlooksGated,
    /// A vote by a closed timestamp overlooks staged chunks, whose commit names no keys (breaks I-7).
    VoteOverlooksStaged,
    /// A vote by a closed timestamp overlooks the prepare records that are applied (breaks I-7).
    VoteOverlooksOldPrepare,
    /// A change of members is answered although a quorum of them may not know that it is chosen (breaks availability:
    /// whoever left may be needed still).
    AnswerUnknownChange,
    /// What ends without an entry is answered before what it depends on is applied (breaks I-7 when that is lost).
    AnswerOnOverlay,
    /// What was proposed behind a hole takes effect (a dependant outlives what it depends on).
    CountBehindHoles,
    /// Locking reads see what is applied instead of what was locked before (breaks two-phase locking).
    ReadUnderOverlay,
    /// A leader that is elected again goes on with the overlay that it had.
    KeepOverlay,
    /// A commit whose locks are released does not raise the floor: its dependants may get less (breaks I-5).
    ForgetReleased,
    /// A leader goes on locking keys that a split is about to take from it (breaks two-phase locking).
    LockBesideSplit,
    /// Who asks about a staged decision hears that it was aborted, whatever the participants have (breaks I-9).
    AbortStaged,
    /// Strong reads pass over commits in flight, which may be older than what was answered elsewhere (breaks I-7).
    PassOverInFlight,
    /// Commits do not ask for strong reads that came after the transaction was done with all but its end (breaks I-7).
    ForgetStrongReads,
    /// Reads that did not lock the replica leave its floor as it is.
    WindowForgetsReads,
    /// What is abandoned goes at once, though reads of the past may want it (breaks I-8).
    EraseReadable,
    /// The record of an abandoned member has only its bounds (breaks N-2).
    AbandonTakesNeighbours,
    /// The record of an abandoned member ends with the first step of its purge (rows stay for ever).
    PurgeEndsEarly,
    /// A sorted file of one member claims all keys between its bounds (breaks N-1: neighbours refuse it).
    FileClaimsNeighbours,
    /// The writes of a load are seen from when they were hidden, and not from its commit (breaks I-8).
    ShowEarly,
    /// The horizon passes hidden versions, and the vacuum deletes what they seem to hide (breaks I-8).
    CollectHidden,
    /// Hidden versions are no locks (breaks two-phase locking).
    OverwriteHidden,
    /// Chunks that are on their way into the data are no locks (breaks two-phase locking).
    PassOverChunks,
    /// A plain read of a load shows all its layers, also those of the reading statement (breaks Q-6).
    ShowAllLayers,
    /// A sorted file is taken where its keys have versions, which may be newer than its own (breaks two-phase locking).
    FileAmongRows,
    /// The right half of a split does not know what is hidden in it (breaks atomicity).
    LoseMarks,
    /// The scan of a family's member locks all keys between its bounds (breaks N-1).
    LockTakesNeighbours,
    /// A commit does not look whether its plain reads still hold (breaks I-7).
    BelieveReads,
    /// A proof passes over transactions that are prepared (breaks I-7).
    PassOverPrepared,
    /// A proof does not know of what was resolved (breaks I-7).
    ForgetResolved,
    /// A new leader takes what it has not seen for unchanged (breaks I-7).
    TrustPredecessor,
    /// What was read is compared and not locked (breaks two-phase locking).
    CompareUnlocked,
    /// Commits overwrite what others are proving (breaks two-phase locking).
    PassOverProofs,
    /// A merged shard gives the vote of one part of a transaction for the part of the absorbed shard, too (breaks atomicity).
    VoteForAbsorbed,
    /// A merged shard takes its own first key for the name of another part (breaks I-9 in a database with regions).
    DisownBorder,
    /// An ingest is taken after the end of its lease, and may follow the rewind (breaks S-4).
    IngestAfterRewind,
    /// A rewind dates a load's versions by when they were written, not by when they were shown (breaks S-4).
    RewindIgnoresShown,
    /// A rewind keeps the abandonments above the cut, which later erase rows that are in use (breaks S-1).
    AbandonOutlivesRewind,
    /// An ingest does not raise `last_commit`, so rewinds and strong reads miss its versions (breaks S-4).
    IngestLeavesLastCommit,
    /// A look of the result cache does not wait for prepared transactions (breaks C-1).
    LookPassesOverPrepared,
    /// Keys that a replica does not remember count as unchanged (breaks C-1).
    ForgottenIsUnchanged,
    /// A look does not count the commits from before a split (breaks C-1).
    SplitResetsLastCommit,
    /// A participant resolves a commit before the coordinator has logged it, and keeps no record (breaks I-9).
    ConcludeWithoutRecord,
    /// The reads that come with `Prepare` are proved and not locked (breaks two-phase locking).
    PrepareProvesUnlocked,
    /// The keys that a commit expects are looked up without the commits in flight (breaks two-phase locking).
    ExpectApplied,
    /// A commit whose record was dropped counts as aborted (breaks I-9).
    DroppedCommitIsAborted,
    /// A split or a hand-over holds new transactions back for five seconds (breaks the limit of 750 ms).
    HoldTooLong,
}

impl crate::Config {
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn has(&self, bug: Planted) -> bool {
        self.planted == Some(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[expect(clippy::unused_self, reason = "the question is the same with and without the feature")]
    pub(crate) const fn has(&self, _bug: Planted) -> bool {
        false
    }
}

impl crate::Config {
    pub(crate) fn mark_bugs(&self) -> crate::marks::MarkBugs {
        crate::marks::MarkBugs {
            shows_early: self.has(Planted::ShowEarly),
            collects_hidden: self.has(Planted::CollectHidden),
            forgets_at_split: self.has(Planted::LoseMarks),
        }
    }
}

impl crate::Replica {
    /// Gives a running replica a bug.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Planted) {
        self.config.planted = Some(bug);
        self.state.marks.bugs = self.config.mark_bugs();
    }

    /// [`Planted::KeepOverlay`]: what a leader had is what it has when it is elected again.
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn plant_overlay(&mut self, leader: &mut crate::leader::Leader) {
        leader.overlay = std::mem::take(&mut self.kept_overlay);
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[expect(clippy::unused_self, reason = "the call is the same with and without the feature")]
    pub(crate) const fn plant_overlay(&self, _leader: &mut crate::leader::Leader) {}

    /// A leader is no leader any more.
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn keep_overlay(&mut self, leader: &crate::leader::Leader) {
        if self.config.has(Planted::KeepOverlay) {
            self.kept_overlay = leader.overlay.clone();
        }
    }

    #[cfg(not(feature = "planted-bugs"))]
    pub(crate) fn keep_overlay(&self, _leader: &crate::leader::Leader) {
        assert!(!self.config.has(Planted::KeepOverlay), "no bug is compiled in");
    }
}
