//! Requests to a shard, and its responses.
//!
//! Requests come from gateways (over gRPC, or by a direct call on the same node) and from other shards' leaders. They
//! are addressed by key: the group in the envelope is only the gateway's cached guess, and a replica that does not
//! cover the keys, or does not lead, answers with a typed redirect.
//!
//! ```text
//!  gateway                       participants                 coordinator
//!     | Read (locks) ------------->|                               |
//!     | <---- values, registration |                               |
//!     |                            |                               |
//!     |                  several written shards: one round         |
//!     | Prepare ------------------>| log Prepare                   |
//!     | Prepare(participants) ------------------------------------>| log Prepare: a staged decision
//!     | <-- Votes: committed at the greatest prepare_ts ---------- |
//!     | Conclude(s) -------------->|------------------------------>| unlock; log Resolve with the next entry
//!     | ForgetAll (all answered) ->|------------------------------>| log ForgetAll with the next entry
//!     |                            |                               |
//!     |           big writes, or a least timestamp: two rounds     |
//!     | Stage* ------------------->|                               |
//!     | Prepare ------------------>| log Prepare                   |
//!     | <-- Vote [prepare_ts,max]  |                               |
//!     | Decide(votes, own writes) -------------------------------->| log Commit at s; commit wait
//!     | <---------------------------------------------- Committed s|
//!     | Resolve(s) --------------->| log Resolve, apply at s, unlock
//!     | Forget (all acknowledged) -------------------------------->| log Forget
//! ```
//! A transaction whose written keys all lie in one shard, and which read no other, sends `Commit` alone.

mod error;
mod read;
mod standby;

use bytes::Bytes;
use meridian_paxos::{Accepts, MemberKind};
use meridian_types::{Ballot, Duration, GroupId, Key, NodeId, Slot, Span, Timestamp, TxnId};

pub use error::{AbortReason, ShardError, UnfitReason};
pub use read::{Digest, LockMode, ReadMode, ReadOp, ReadResult, WaitPolicy};
pub use standby::{Census, Rewrite};

/// A shard's key span and replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardDescriptor {
    /// Its Paxos group.
    pub group: GroupId,
    /// Its keys.
    pub span: Span,
    /// Grows with every split, merge and membership change. The greater generation wins.
    pub generation: u64,
    /// Where its replicas live, in ascending order of node.
    pub replicas: Vec<(NodeId, MemberKind)>,
}

/// A replica's view of its shard, by which gateways choose where to read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Description {
    pub descriptor: ShardDescriptor,
    /// The last leader that the replica has heard of.
    pub leader: Option<NodeId>,
    /// The newest timestamp at which the replica serves reads without a wait.
    pub servable: Timestamp,
    /// The shard's closed timestamps lie in the future, as those of GLOBAL tables do.
    pub closes_ahead: bool,
    /// How far ahead a leader closes timestamps. Zero at a follower.
    pub ahead: meridian_types::Duration,
}

/// Identifies a transaction's set of locks at one leader, which issues it at the first request. Later requests carry
/// it. If the locks were dropped meanwhile (wound, expiry, leader change, split), it no longer matches and the
/// transaction aborts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Registration {
    /// The leader's ballot when the first lock was taken.
    pub ballot: Ballot,
    /// Unique under this ballot.
    pub number: u64,
}

/// A transaction as a request names it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TxnRef {
    pub id: TxnId,
    /// The registration that this shard answered earlier, `None` at the first contact.
    pub registration: Option<Registration>,
}

/// One buffered write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    pub key: Key,
    /// The value, `None` for a deletion.
    pub value: Option<Bytes>,
}

/// The spans that a transaction read without locks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReadSet {
    /// The snapshot timestamp.
    pub since: Timestamp,
    /// Empty if there is nothing to validate.
    pub spans: Vec<Span>,
    /// Keys that were not read at all. Needs `Gate::Replication3`.
    pub expected: Vec<Expectation>,
}

impl ReadSet {
    /// True if there is nothing to check.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty() && self.expected.is_empty()
    }
}

/// A key that must exist, or must not, for a transaction to commit. It aborts too if the key's lock is not free.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Expectation {
    pub key: Key,
    pub exists: bool,
}

/// The window in which a participant can commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Vote {
    /// The commit timestamp must be at or above this.
    pub prepare_ts: Timestamp,
    /// And at or below this.
    pub max_ts: Timestamp,
}

impl Vote {
    /// Any timestamp.
    pub const ANY: Vote = Vote { prepare_ts: Timestamp::ZERO, max_ts: Timestamp::MAX };

    /// The intersection of two windows.
    #[must_use]
    pub fn and(self, other: Vote) -> Vote {
        Vote { prepare_ts: self.prepare_ts.max(other.prepare_ts), max_ts: self.max_ts.min(other.max_ts) }
    }

    /// The outcome of a one-round commit, given the intersection of *all* its prepare records' windows. The gateway and
    /// recovery both compute it, with the same result.
    pub fn outcome(self) -> Outcome {
        if self.prepare_ts <= self.max_ts { Outcome::Committed(self.prepare_ts) } else { Outcome::Aborted }
    }
}

/// How a transaction ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// At this timestamp.
    Committed(Timestamp),
    /// Without effect.
    Aborted,
}

/// A request to one shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Reads, all under one mode and at one timestamp. All keys lie in one shard.
    Read {
        /// Isolation.
        mode: ReadMode,
        /// What to read; answered in order.
        ops: Vec<ReadOp>,
    },
    /// Replicates a part of a big transaction's writes ahead of its commit or prepare, and locks them.
    /// Answered with [`Response::Staged`] once chosen.
    Stage {
        txn: TxnRef,
        /// Ascending from 0 at each shard.
        chunk: u32,
        /// Covers the writes.
        lock: Span,
        writes: Vec<Write>,
        /// The leader need lock only the writes, and not all of `lock`. Needs `Gate::Replication6`.
        by_keys: bool,
    },
    /// Replicates a chunk of writes of a large, still open transaction. They are stored as hidden versions, which also
    /// lock their keys until the transaction ends (docs/decisions/0037). Answered with [`Response::Staged`] once
    /// applied.
    Hide {
        txn: TxnRef,
        /// Unique per chunk.
        chunk: u32,
        /// Ascending. Savepoints lie between layers.
        layer: u32,
        /// The writes, at least one.
        writes: Vec<Write>,
        /// Requires that the chunk's key range holds no version, which proves that all keys are new. Otherwise the
        /// answer is [`ShardError::WouldBlock`], and the chunk may be sent again.
        into_void: bool,
    },
    /// Opens a mark under which a transaction is about to send sorted files (docs/decisions/0063). Answered with
    /// [`Response::MarkOpened`] once applied, or with [`ShardError::WouldBlock`] where the span has versions or others'
    /// locks.
    OpenMark {
        txn: TxnRef,
        /// As in [`Request::Hide`].
        chunk: u32,
        /// As in [`Request::Hide`].
        layer: u32,
        /// Covers the keys of all files.
        keys: Span,
    },
    /// Like [`Request::Hide`] with `into_void`, for a sorted file. Also refused if another transaction holds a lock in
    /// its span.
    HideFile {
        txn: TxnRef,
        /// As in [`Request::Hide`].
        chunk: u32,
        /// The mark that its versions name, and their timestamp.
        mark: Timestamp,
        /// From its least key to its greatest.
        keys: Span,
        file: Bytes,
    },
    /// Undoes what a transaction hid in some layers. Answered with [`Response::Closed`] once applied.
    Withdraw {
        txn: TxnRef,
        /// Layer numbers are not reused, so a late duplicate of this request is harmless.
        layers: std::ops::Range<u32>,
    },
    /// Commit of a transaction that touched only this shard. Locks not yet held on written keys are taken first, under
    /// wound-wait. Idempotent by transaction id.
    Commit {
        /// Needs no registration if nothing was read under locks.
        txn: TxnRef,
        /// The writes that were not staged.
        writes: Vec<Write>,
        /// Chunks staged before.
        staged_chunks: u32,
        /// The commit timestamp must be at or below this (schema lease of the gateway, schema barriers).
        max_ts: Timestamp,
        /// `TT.now().latest` at a time when the transaction had finished its reads and writes; [`Timestamp::MAX`] for
        /// the present. The commit timestamp may be as low as this, which shortens commit wait (docs/decisions/0033).
        since: Timestamp,
        /// The read set to validate. If it has changed, the transaction aborts. If the leader cannot tell, the answer
        /// is [`ShardError::Unproven`].
        reads: ReadSet,
    },
    /// Phase one at a participant: takes missing write locks, logs a prepare record, and votes. It aborts instead of
    /// waiting for an older unprepared holder, which could deadlock. Without writes it votes without logging, with
    /// `max_ts` below the end of the lease.
    Prepare {
        txn: TxnRef,
        /// The writes that were not staged.
        writes: Vec<Write>,
        /// Chunks staged before.
        staged_chunks: u32,
        /// A written key of the coordinator's shard, by which recovery finds the outcome.
        coordinator: Key,
        /// Upper bound from the gateway.
        max_ts: Timestamp,
        /// As in `Commit`.
        since: Timestamp,
        /// At the coordinator of a commit in one round: a written key of each other shard that is asked to prepare. The
        /// record is a staged decision: when all are prepared the transaction is committed ([`Vote::outcome`]). Empty
        /// everywhere else.
        participants: Vec<Key>,
        /// As in `Commit`, but the leader also locks them. Needs `Gate::Replication3`.
        reads: ReadSet,
        /// The commit timestamp will be close to the present, so a vote under a short lease will do.
        is_prompt: bool,
        /// The transaction commits at `max_ts` or not at all, because its writes contain that timestamp.
        is_exact: bool,
    },
    /// Second phase at the coordinator, with its own writes and all votes. Answered after commit wait.
    Decide {
        txn: TxnRef,
        /// The coordinator shard's own writes beside the staged ones.
        writes: Vec<Write>,
        /// Chunks staged before.
        staged_chunks: u32,
        /// The intersection of all votes and of the gateway's bound.
        window: Vote,
        /// One key of each participant with a prepare record, by which recovery sends it the outcome.
        participants: Vec<Key>,
        /// As in `Prepare`.
        reads: ReadSet,
    },
    /// Tells the outcome to a participant, or to a shard that only holds locks. At the coordinator of a one-round
    /// commit, the first `Resolve` puts the outcome on record. Answered once applied. Idempotent: a shard that holds
    /// `key` and does not know the transaction also reports success.
    Resolve {
        id: TxnId,
        outcome: Outcome,
        /// A key of the participant, to detect a misrouted request; `None` if there are only locks to release.
        key: Option<Key>,
    },
    /// Every participant has applied: the outcome record may go.
    Forget {
        id: TxnId,
        /// A key of the coordinator's shard.
        key: Key,
    },
    /// Tells a written shard that all parts of a one-round commit have voted. Unlike `Resolve`, it may reach the
    /// coordinator last. Answered once applied. Idempotent. Needs `Gate::Replication3`.
    Conclude {
        id: TxnId,
        /// The commit timestamp.
        at: Timestamp,
        /// A written key of this part.
        key: Key,
        /// A written key of each other part, including the coordinator's.
        others: Vec<Key>,
    },
    /// Asks the leader for the accepts of the transaction's commit or prepare record. Answered with
    /// [`Response::Proposed`] as soon as the voters `beside` the gateway would complete a quorum. Needs `Gate::Regions4`.
    Proposal { id: TxnId, beside: Vec<NodeId> },
    /// Answered with [`Response::Done`] once this replica has accepted the slots durably. Needs `Gate::Regions4`.
    Accepted(Accepts),
    /// `Forget` for many transactions, answered before it is logged. Needs `Gate::Replication3`.
    ForgetAll { ids: Vec<TxnId> },
    /// Drops an unprepared transaction's locks and staged chunks. A prepared one is left alone.
    Rollback { id: TxnId },
    /// Fails the transaction's requests that are waiting for a lock with [`ShardError::LockTimeout`]. Granted locks
    /// stay.
    CancelWaits { id: TxnId },
    /// Ends a transaction that wrote nothing: confirms that it still holds its locks, and releases them.
    EndReads { txn: TxnRef },
    /// Keeps the locks of these transactions from expiring.
    Heartbeat { ids: Vec<TxnId> },
    /// Asks the coordinator's shard for a transaction's outcome. With `abort_unknown`:
    /// - a shard without a record first logs an abort, so that a late `Decide`, `Commit` or `Prepare` fails;
    /// - a shard with a staged decision answers once recovery has determined the outcome;
    /// - a prepared participant answers with its vote.
    QueryOutcome {
        id: TxnId,
        /// A key of the coordinator's shard.
        key: Key,
        /// Decide it if undecided.
        abort_unknown: bool,
        /// A time before the commit was sent. A shard that has no record of a commit, and may have dropped records of
        /// that time, answers [`ShardError::BelowHorizon`]. Recovery passes `None`: a commit's record stays while a part
        /// is prepared (I-9).
        sent: Option<Timestamp>,
    },
    /// A follower asks the leader to close `at`: no commit at or below it will be proposed after the slot answered.
    CloseTimestamp {
        /// The timestamp that a reader needs.
        at: Timestamp,
    },
    /// Asks any replica for the window of timestamps in which `spans` stay as its newest applied commit has left them.
    /// Answered at once, with [`Response::Voted`] or [`ShardError::Unproven`]. Needs `Gate::Regions4`.
    VoteClosed { spans: Vec<Span> },
    /// Asks any replica for its [`Description`]. Needs `Gate::Regions4`.
    Describe,
    /// Splits the shard: `[start, at)` stays, `[at, end)` becomes `new_group`. Drains prepared transactions first;
    /// unprepared ones that hold locks at or above `at` are aborted.
    Split {
        /// First key of the right half.
        at: Key,
        /// Its group, allocated by the caller.
        new_group: GroupId,
        /// The shard's generation in the shard map. The leader refuses the change if its own differs, so that the map
        /// is never more than one change behind. `None` skips the check.
        generation: Option<u64>,
        /// The records of finished commits stay with the left half alone. Needs `Gate::Replication3`.
        is_lean: bool,
    },
    /// Writes versions at a timestamp of the past, beneath whatever is newer, without locks: the backfill of an index
    /// that nobody reads yet (see `fill.rs`). Answered with [`Response::Closed`] once applied. Idempotent.
    Fill {
        /// The versions' timestamp.
        at: Timestamp,
        /// Not proposed any more when absolute time may be past this: the end of the writer's lease.
        until: Timestamp,
        /// The versions.
        writes: Vec<Write>,
    },
    /// Like `Fill`, with the versions in a sorted file (`meridian_storage::Engine::sorted_file`). Answered once a
    /// quorum has the file. The versions are readable after a later [`Request::Settle`].
    FillFile {
        /// The versions' timestamp.
        at: Timestamp,
        /// As in `Fill`.
        until: Timestamp,
        /// Where the versions' keys are.
        keys: Span,
        file: Bytes,
    },
    /// Ingests the files of earlier `FillFile` requests. Answered with [`Response::Closed`]. Idempotent.
    Settle {
        /// Must lie within this shard.
        keys: Span,
    },
    /// Removes all versions in a span once no read can need them (see `abandon.rs`). The caller guarantees that no
    /// schema version at or after `at` refers to the keys, so they get no more writes. Answered with
    /// [`Response::Closed`] once applied. Idempotent.
    Abandon {
        /// The keys: all must be in this shard.
        span: Span,
        /// The versions stay for reads below this timestamp, until the garbage-collection horizon passes it.
        at: Timestamp,
        /// The keys were never readable, so they are removed at once.
        unread: bool,
    },
    /// Adds a replica, changes its kind, or removes it. Answered once the change is in effect. Idempotent.
    ChangeReplica {
        node: NodeId,
        /// The new kind; `None` removes the replica.
        kind: Option<MemberKind>,
        /// As in `Split`.
        generation: Option<u64>,
    },
    /// Starts a merge at the right-hand shard, and ends its transactions. Answered with [`Response::Done`] once the
    /// shard is sealed. Its leader drives the remaining steps (see `merge.rs`).
    Seal {
        /// The left neighbour, as the shard map has it. Both must have the same members, all of them with data.
        left: ShardDescriptor,
        /// The generation that the shard map has of the right shard.
        generation: u64,
    },
    /// Asks the shard that holds the keys just before a sealed one to decide the merge. Idempotent.
    Absorb {
        /// The sealed shard.
        right: ShardDescriptor,
        /// The left neighbour's generation, as recorded in the seal.
        left_generation: u64,
        /// Refuse the merge, unless it is already decided.
        gives_up: bool,
    },
    /// Lifts a seal, after the left neighbour has answered that it does not absorb. Idempotent.
    Unseal {
        /// The left neighbour's generation, as recorded in the seal.
        left_generation: u64,
    },
    /// Tells any replica that its rows differ from the others'. It serves no more until a snapshot has replaced them.
    Rebuild,
    /// Tells a voter that members are lost for good, so that it leads with those that are left (see `survival.rs`).
    /// Answered with [`Response::Done`] once it leads and has the generation.
    Survive {
        /// The nodes that are lost.
        lost: Vec<NodeId>,
        /// Above any generation that the lost nodes may have given the shard's keys.
        generation: u64,
    },
    /// Makes the transaction's locks durable; they must lie within `keys`. They count once a later `EndReads` succeeds.
    /// Fails with [`ShardError::WouldBlock`] if they are too many. Needs `Gate::Transactions3`.
    Hold { txn: TxnRef, keys: Span },
    /// Ends the transaction's durable locks at the shard that has `keys`. Idempotent.
    Release { id: TxnId, keys: Span },
    /// Changes the past of shared keys (see `standby`). Answered with [`Response::Rewritten`] once applied.
    Rewrite {
        /// Not empty, and within this shard.
        keys: Span,
        /// The request is refused once absolute time may be past this.
        lease_end: Timestamp,
        how: Rewrite,
    },
    /// Asks a node, whichever group is addressed, for the shards with commits in `(after, until]` among those that it
    /// leads. Needs `Gate::Standby`.
    Census {
        after: Timestamp,
        until: Timestamp,
        /// Name the unchanged shards too.
        lists: bool,
    },
    /// Hands leadership to a voter.
    TransferLeader { to: NodeId },
    /// Runs a `TransferLeader`, `Split` or `Seal` at a moment when it costs no transaction its locks. Fails with
    /// [`ShardError::WouldBlock`] if no such moment comes soon.
    WhenQuiet(Box<Request>),
    /// Runs a `TransferLeader` or `Split`, and passes the locks of open transactions on. Needs `Gate::Replication5`.
    /// Around a `WhenQuiet`, it fails with [`ShardError::WouldBlock`] if locks cannot move. That needs
    /// `Gate::Replication6`.
    WithLocks(Box<Request>),
    /// Asks whether a split has moved locks of a transaction. The answer is [`Response::Split`] until the right half is
    /// `known`, and otherwise [`Response::Changed`]. Until then, `Heartbeat` and `Rollback` also answer with the split.
    FollowLocks { id: TxnId, known: Option<GroupId> },
}

/// An answer of a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Response {
    /// To `Read`.
    Read {
        /// In the order of the request.
        results: Vec<ReadResult>,
        /// For a lock-free read, its timestamp. For a locking read, an upper bound on when the rows were last written
        /// or deleted.
        read_ts: Timestamp,
        /// The transaction's registration, under locking.
        registration: Option<Registration>,
        /// The read had to wait at the replica, as for a lock. The driver sets this.
        was_queued: bool,
    },
    /// To `Stage`, `Hide` and `HideFile`.
    Staged {
        /// The transaction's registration.
        registration: Registration,
    },
    /// To `OpenMark`.
    MarkOpened {
        /// The transaction's registration.
        registration: Registration,
        /// The mark that the versions in the files must carry.
        mark: Timestamp,
    },
    /// To `Commit` and `Decide`.
    Committed {
        /// Already in the past: commit wait is over.
        commit_ts: Timestamp,
        /// How much of the commit wait was left when a quorum had the commit.
        waited: Duration,
        /// How long a `Commit` has waited for the locks of other transactions.
        blocked: Duration,
    },
    /// To `Prepare` and `VoteClosed`, and to `QueryOutcome` where the transaction is prepared.
    Voted(Vote),
    /// To `Proposal`: the entry is chosen if all `voters` confirm the accepts. A commit's window is one timestamp.
    Proposed { accepts: Accepts, window: Vote, voters: Vec<NodeId> },
    /// To `QueryOutcome`; `None` where undecided and `abort_unknown` was not set.
    Outcome(Option<Outcome>),
    /// To `CloseTimestamp`: all commits at or below `closed` are in slots up to `through`. To `Fill`, `FillFile`,
    /// `Settle`, `Withdraw` and `Abandon`: the entry is in slot `through`, which a replica applies before it serves
    /// reads above `closed`.
    Closed {
        /// At or above the timestamp asked for.
        closed: Timestamp,
        /// A replica must apply this slot before it relies on `closed`.
        through: Slot,
    },
    /// To `Split`.
    Split {
        /// Keeps the original group.
        left: ShardDescriptor,
        /// The new group.
        right: ShardDescriptor,
    },
    /// To `Absorb` and `Unseal`.
    Merge {
        /// The shard that answers.
        descriptor: ShardDescriptor,
        /// True when the sealed shard is gone; false when this attempt will never merge it.
        is_absorbed: bool,
    },
    /// To `ChangeReplica`.
    Changed {
        /// The shard with its new members.
        descriptor: ShardDescriptor,
    },
    /// To `Rewrite`.
    Rewritten {
        /// A replica whose safe time is above this has applied the change.
        closed: Timestamp,
        /// The key at which a rewind has to go on.
        rest: Option<Key>,
    },
    /// To `Describe`.
    Described(Description),
    /// To `Census`.
    Census(Census),
    /// To everything else.
    Done,
    /// The node has dropped a tied read, because its twin has started.
    Yielded,
}

impl Response {
    /// The answer to a commit that had nothing to wait for.
    pub(crate) fn committed(commit_ts: Timestamp) -> Response {
        Response::Committed { commit_ts, waited: Duration::ZERO, blocked: Duration::ZERO }
    }
}
