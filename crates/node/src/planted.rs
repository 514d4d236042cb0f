//! Bugs that are compiled in under the feature `planted-bugs` only, so that the simulation can prove that it would find
//! them. Without the feature every question is answered `false` at compile time.

#[cfg(feature = "planted-bugs")]
use std::sync::{Arc, OnceLock};

use crate::inner::Inner;

/// One wrong behaviour.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(feature = "planted-bugs"), expect(unreachable_pub, reason = "public only under the feature"))]
pub enum Planted {
    /// A node that went back in time votes on (breaks I-3: what it had accepted is forgotten).
    TrustFolder,
    /// A tied request tells its twin that it has started while it still waits (breaks C-2).
    StartedOnArrival,
    /// It does so although its replica cannot serve the timestamp yet (the read waits for the replica that lags).
    StartedBeforeSafeTime,
    /// A copy's base is used before it is durable (breaks A-5).
    UnsyncedBase,
    /// A read is answered although its replica's rows were removed or replaced meanwhile (breaks I-8).
    IgnoreRowsEpoch,
    /// Snapshot reads count as no work (a table that is only read never reaches new nodes).
    SnapshotReadsAreFree,
    /// Any load overloads a node (new nodes make a light load dearer).
    AlwaysOverloaded,
    /// A turn sends the messages of a batch before its sync (breaks I-3).
    AnswerBeforeSync,
    /// A turn takes the sync of another's batch for that of its own, which is still queued (breaks I-3).
    AnotherTurnsSync,
    /// A message that has no write of its own overtakes the earlier writes of its group (breaks I-3).
    MessageOvertakesWrite,
    /// A batch goes to the apply thread while a turn's thread still writes the one before it.
    ApplyOvertakes,
    /// A leader keeps its lease on a disk that hangs (no write to its shard commits).
    IgnoreDisk,
    /// A node takes all other disks for quick (leaders move although all disks are equally slow).
    IgnorePeersDisks,
    /// A leader keeps its lease on links that lose packets.
    IgnoreLinks,
    /// A probe counts as lost after a fixed time (leaders leave a far region).
    JudgeByDistance,
    /// A probe counts as lost if it is late, although no packet was sent again (leaders leave a busy link).
    BlameQueues,
    /// A node ignores what its peers' probes say about the way to it.
    JudgeOneDirection,
    /// A node takes the links between its peers for clean (leaders move although all links are bad).
    IgnorePeersLinks,
    /// A link that was lossy counts as sound at once (leaders flap).
    ForgetLoss,
    /// A node dials its peers only directly.
    NoDetour,
    /// A time shift leaves the entries of the log as they are (a replica that lags waits for the future).
    ShiftSkipsLog,
    /// A time shift that was interrupted begins anew (breaks I-6: some versions are shifted twice).
    #[cfg(feature = "planted-bugs")]
    ShiftBeginsAnew,
    /// A bad block is removed, so that compactions pass it, while its hole is only in memory (breaks I-10).
    UnrecordedHole,
    /// Reads pass holes (breaks I-10).
    ServeHoles,
    /// Snapshots and pieces are read across holes (breaks I-10).
    SendHoles,
    /// A hole is filled from a replica that has applied less (breaks I-6).
    RepairFromBehind,
    /// The keys of a hole are deleted before their replacement has arrived (breaks I-10).
    EraseBeforeRepair,
    /// A hole leaves the record before its repair is durable (breaks I-10).
    UnmarkBeforeSync,
    /// A group stays awake while a member is away.
    RestOnlyWithAll,
    /// A group rests on after its quorum has ended (breaks I-8: beats close timestamps beyond its lease).
    RestWithoutQuorum,
    /// A node that returns is invited into all groups at once (they all wake).
    InviteAllAtOnce,
    /// All elections begin as soon as they are due (a node with many groups ends none).
    UnboundedElections,
    /// A shard with waiting clients queues for its election like any other.
    ElectInOrder,
    /// The system shard counts as busy only by its requests (a quiet one fails over after a full lease).
    SystemShardRests,
    /// Reads make no leader busy (a shard that is only read fails over after a full lease).
    ReadLeadersRest,
    /// Any number of leaders is in demand (a node with many shards that are read lets none rest).
    AllReadLeadersWake,
    /// A leader that has lost its lease waits for another lease, while the votes for it block its rivals.
    SitOutLease,
    /// No log is kept on disk for an absent member (it needs a snapshot).
    ArchiveNothing,
    /// The log is kept for a member that never returns.
    ArchiveForEver,
    /// A log drops entries whose effects the data engine has not synced (breaks I-9).
    TruncateUnsynced,
    /// The rows of an odd replica are erased without a copy (breaks I-13).
    EraseOddRows,
    /// All replicas of the node have this bug.
    #[cfg(feature = "planted-bugs")]
    Shard(meridian_shard::Planted),
}

/// The bug of a node, shared by its parts.
#[derive(Clone, Default)]
pub(crate) struct Bugs {
    #[cfg(feature = "planted-bugs")]
    bug: Arc<OnceLock<Planted>>,
}

#[cfg(feature = "planted-bugs")]
impl Bugs {
    pub(crate) fn set(&self, bug: Planted) -> Result<(), Planted> {
        self.bug.set(bug)
    }

    pub(crate) fn get(&self) -> Option<&Planted> {
        self.bug.get()
    }

    pub(crate) fn has(&self, bug: Planted) -> bool {
        self.get() == Some(&bug)
    }
}

#[cfg(not(feature = "planted-bugs"))]
impl Bugs {
    #[expect(clippy::unused_self, reason = "the question is the same with and without the feature")]
    pub(crate) const fn has(&self, _bug: Planted) -> bool {
        false
    }
}

impl Inner {
    pub(crate) fn has(&self, bug: Planted) -> bool {
        self.planted.has(bug)
    }
}
