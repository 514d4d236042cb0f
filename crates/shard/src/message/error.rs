//! The errors with which a shard refuses a request.

use meridian_types::{GroupId, Key, NodeId, Timestamp, TxnId};

use super::{Outcome, ShardDescriptor};

/// Why a shard did not do what it was asked. A variant exists where some caller reacts differently.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ShardError {
    /// Not the leader (any more), or its lease is in doubt. Ask `leader`.
    #[error("replica does not lead group {group}")]
    NotLeader {
        group: GroupId,
        /// The probable leader.
        leader: Option<NodeId>,
    },
    /// The keys are not (all) in this shard. The descriptor corrects the caller's map.
    #[error("keys are outside of shard {}", .descriptor.group)]
    WrongShard {
        /// The current descriptor.
        descriptor: ShardDescriptor,
    },
    /// The change rests on an older generation of the shard: write this descriptor into the shard map, and ask again.
    #[error("shard {} has changed since", .descriptor.group)]
    Outdated {
        /// The current descriptor.
        descriptor: ShardDescriptor,
    },
    /// No replica of this group lives here.
    #[error("no replica of group {group} lives on this node")]
    UnknownGroup { group: GroupId },
    /// The transaction must be tried again (keeping its age).
    #[error("transaction aborted: {reason:?}")]
    Aborted { reason: AbortReason },
    /// A lock is held and the policy is not to wait.
    #[error("lock not available")]
    WouldBlock,
    /// The gateway cancelled the lock wait.
    #[error("lock timeout")]
    LockTimeout,
    /// The transaction is decided already, differently from what the request wants (a late commit after an abort).
    #[error("transaction is already decided")]
    AlreadyDecided { outcome: Outcome },
    /// The commit was proposed and then leadership was lost: ask for the outcome.
    #[error("outcome is not known")]
    OutcomeUnknown,
    /// The membership change is not allowed. It would add a voter that was not a read-only replica first, remove the
    /// leader or the last voter, take the data from a member, or let witnesses alone form a quorum.
    #[error("members can't be changed so")]
    UnsoundChange,
    /// The timestamp is below the garbage-collection horizon.
    #[error("timestamp {at} is below the garbage-collection horizon {horizon}")]
    BelowHorizon {
        at: Timestamp,
        /// The oldest that can be read.
        horizon: Timestamp,
    },
    /// The leader cannot validate the read set from memory. Nothing was committed, and the locks stay. The gateway must
    /// [compare](super::ReadOp::Changed) the reads under locks and commit again.
    #[error("reads have to be compared under locks")]
    Unproven,
    /// Queues are full; try again after a random delay.
    #[error("shard is overloaded")]
    Overloaded,
    /// The shard can't make this timestamp safe, for it lies too far in the future.
    #[error("timestamp {at} is in the future")]
    InFuture { at: Timestamp },
    /// A bad block has taken keys of the request, and no replica that answers has them. Needs `Gate::Machines4`.
    #[error("keys are damaged, and no replica has a sound copy")]
    Damaged {
        /// At or near the first of them; empty if it is not known.
        key: Key,
    },
    /// The node can't bound its clock, or its disk failed.
    #[error("node is not fit to serve: {reason:?}")]
    Unfit { reason: UnfitReason },
}

/// Why a transaction was aborted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AbortReason {
    /// An older transaction needed a lock.
    Wounded {
        by: TxnId,
        /// The contended key, or the start of the span. `None` for a conflict with a load's hidden writes.
        key: Option<Key>,
    },
    /// The locks are gone: the leader changed, the shard split, or the gateway was silent for too long.
    LocksLost,
    /// While preparing, a lock was held by an older unprepared transaction.
    WouldDeadlock,
    /// No timestamp lies in the window (lease end, schema bound).
    NoTimestamp,
    /// Recovery found no outcome and logged an abort.
    ByRecovery,
    /// A row that the transaction read has changed.
    Changed,
}

/// Why a node serves nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnfitReason {
    /// TrueTime cannot bound the clock's error.
    Clock,
    /// A write to the log failed.
    Disk,
}
