//! Inputs and outputs of [`crate::Replica`]: what its driver feeds it and carries out for it.
//!
//! The driver owns a replica behind one short lock, steps it, and carries out the outputs in this order:
//!
//! 1. `send` goes to the transport at once;
//! 2. `persist` goes to the node's log writer, with `send_after_persist` released when it is durable, followed by
//!    [`Input::Persisted`];
//! 3. each of `apply` is written to the data engine with `Durability::Buffered`, in order, followed by one
//!    [`Input::Applied`] for the last of them;
//! 4. each of `serve` is read from the data engine outside of the lock and answered;
//! 5. `replies` are delivered.
//!
//! A read is served outside of the lock because it is already stable: its keys are locked, or its timestamp is closed.

use std::sync::Arc;

use meridian_paxos::{Envelope, HardState, LogEntry, Message, Persist, PersistToken};
use meridian_storage::WriteBatch;
use meridian_types::{Ballot, GroupId, Key, NodeId, Slot, Span, Timestamp, TxnId};

use crate::{Outcome, ReadOp, Registration, Request, Response, ShardDescriptor, ShardError};

/// Names a request between [`Input::Request`] and its reply. Unique per node while it runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct RequestId(pub u64);

/// What a replica is told.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// Time passed; also due at [`crate::Replica::next_wake`].
    Tick,
    /// A gateway or another shard asks.
    Request {
        /// Names the reply.
        id: RequestId,
        /// What.
        request: Request,
    },
    /// Nobody waits for this request any more (the client is gone). Locks it holds stay until `Rollback`.
    Cancel(RequestId),
    /// A Paxos message arrived.
    Paxos {
        /// Who sent it.
        from: NodeId,
        /// What.
        message: Message,
    },
    /// Log writes up to the token are durable.
    Persisted(PersistToken),
    /// The data engine holds everything up to this slot.
    Applied(Slot),
    /// The data engine has made everything up to this slot durable: the log may be truncated.
    DataDurable(Slot),
    /// The leader's closed timestamp, from the coalesced broadcast.
    Closed(ClosedTimestamp),
    /// A snapshot received from a peer has been written to the data engine. The driver reads the descriptor back.
    SnapshotInstalled {
        /// Covered through.
        applied: Slot,
    },
    /// Campaign at once (bootstrap, first leader of a split-off shard).
    Campaign,
    /// Versions that only reads below this timestamp can see are not kept any longer. Heeded by a leader alone.
    Collect(Timestamp),
    /// The replica of [`crate::Replica::awaited_neighbour`] on this node is stopped, and its rows are left in place. The
    /// batch of this step takes them over; once it is durable, the driver drops that group's log.
    NeighbourStopped,
    /// Stop leading at once, without a successor: what this leader has begun can't be applied here.
    Resign,
    /// A log write failed: no votes and no leading any more.
    StorageFailed,
}

/// No commit at or below `closed` is in a slot above `through`.
///
/// That stays true whoever leads later: a later leader proposes again what may have been chosen in the same slots, and
/// its own timestamps lie above the lease in which this was promised (I-4, I-5). So the ballot is told for display only.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClosedTimestamp {
    /// The leader that closed it.
    pub ballot: Ballot,
    /// The timestamp.
    pub closed: Timestamp,
    /// Apply this first.
    pub through: Slot,
}

/// One applied log entry's effect on the data engine. It holds the applied slot, so that a replay is idempotent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Apply {
    /// Which slot.
    pub slot: Slot,
    /// Its effect.
    pub batch: WriteBatch,
}

/// A read that may be done now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Serve {
    /// Whose reply it becomes.
    pub id: RequestId,
    /// What.
    pub ops: Vec<ReadOp>,
    /// At which timestamp; [`Timestamp::MAX`] reads the newest versions (under locks).
    pub at: Timestamp,
    /// Goes into the reply.
    pub registration: Option<Registration>,
    /// Under locks: values that are newer than what the data engine has, by position in `ops` (docs/decisions/0024).
    pub overlay: Vec<(usize, Option<bytes::Bytes>)>,
    /// Under locks: when the newest of these values got its timestamp.
    pub newest: Timestamp,
    /// The rows to leave out (SKIP LOCKED).
    pub skip: Vec<Key>,
    /// Which versions are hidden; `None` where none is.
    pub marks: Option<Arc<meridian_mvcc::Marks>>,
    /// For an operation that asks for changes: the only keys that can have any, where they are known, by position in `ops`.
    pub changed: Vec<(usize, Vec<Key>)>,
}

impl Serve {
    /// A read without locks. `marks` are those of the replica that let it go.
    pub fn at(
        id: RequestId,
        ops: Vec<ReadOp>,
        at: Timestamp,
        marks: Option<Arc<meridian_mvcc::Marks>>,
    ) -> Self {
        let (overlay, skip, newest, changed) = (Vec::new(), Vec::new(), Timestamp::ZERO, Vec::new());
        Serve { id, ops, at, registration: None, overlay, newest, skip, marks, changed }
    }

    /// What its answer is worth under the horizon that the replica has when the read is done. That may have risen meanwhile.
    ///
    /// Below the horizon it is not known when a row came or went: tombstones are dropped, and the versions of a load count from
    /// their writing once its mark has gone. So under locks no row is said to be older than the horizon.
    ///
    /// # Errors
    /// Versions that it needed may have been gone.
    pub fn heed_horizon(&self, mut answer: Response, horizon: Timestamp) -> Result<Response, ShardError> {
        let at = self.oldest();
        if at < horizon {
            return Err(ShardError::BelowHorizon { at, horizon });
        }
        if let Response::Read { read_ts, registration: Some(_), .. } = &mut answer {
            *read_ts = horizon.max(*read_ts);
        }
        Ok(answer)
    }

    /// The oldest moment whose versions it needs.
    fn oldest(&self) -> Timestamp {
        let compared = self.ops.iter().filter_map(|op| match op {
            ReadOp::Changed { since, .. } => Some(*since),
            ReadOp::Changes { after, .. } => Some(after.snapshot()),
            ReadOp::Get(_) | ReadOp::Scan { .. } | ReadOp::Digest { .. } => None,
        });
        compared.fold(self.at, Timestamp::min)
    }
}

/// A new replica to create on this node, as the effect of a split.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateReplica {
    /// The new shard.
    pub descriptor: ShardDescriptor,
    /// Its timestamps start above this.
    pub floor: Timestamp,
    /// This node led the parent and campaigns for the child at once.
    pub campaign: bool,
}

/// Work that crosses shards and therefore needs routing, which a replica does not know.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Recovery {
    /// A prepared transaction heard nothing: send `QueryOutcome { abort_unknown: true }` to the shard of `coordinator`,
    /// then `Resolve` to this group with the answer.
    AskOutcome {
        /// Who.
        id: TxnId,
        /// Where the outcome is.
        coordinator: Key,
        /// A key of this shard, to which the outcome goes.
        here: Key,
    },
    /// A staged decision heard nothing. Send `QueryOutcome { abort_unknown: true }` to the shard of each participant: it
    /// answers with its vote, or that it will never prepare. With all votes the outcome is [`crate::Vote::outcome`] of what
    /// they and `own` have in common; with an abort among them it is an abort. Then send `Resolve` to this group, and to no
    /// other: another outcome may have been logged here before, and the participants ask.
    CollectVotes {
        /// Who.
        id: TxnId,
        /// What the coordinator's own record says.
        own: crate::Vote,
        /// Whom to ask.
        participants: Vec<Key>,
        /// A key of this shard, to which the outcome goes.
        here: Key,
    },
    /// This shard is sealed: send `Absorb` to the shard that holds the keys just before it. Where that one answers that it
    /// has not absorbed, send `Unseal` to this group.
    Merge {
        /// This shard.
        right: ShardDescriptor,
        /// What the seal names.
        left_generation: u64,
        /// A member lacks the seal.
        gives_up: bool,
    },
    /// A decided transaction was not forgotten: send `Resolve` to each participant, then `Forget` to this group.
    TellParticipants {
        /// Who.
        id: TxnId,
        /// How it ended.
        outcome: Outcome,
        /// Whom to tell.
        participants: Vec<Key>,
        /// A key of this shard, to which `Forget` goes.
        here: Key,
    },
}

/// What one step asks of the driver. Reused between steps: the driver drains it.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Outputs {
    /// For the log writer.
    pub persist: Vec<Persist>,
    /// Names this step's `persist`.
    pub token: PersistToken,
    /// To send at once.
    pub send: Vec<Envelope>,
    /// To send after `persist`.
    pub send_after_persist: Vec<Envelope>,
    /// For the data engine.
    pub apply: Vec<Apply>,
    /// Reads to do.
    pub serve: Vec<Serve>,
    /// Answers.
    pub replies: Vec<(RequestId, Result<Response, ShardError>)>,
    /// Replicas to create.
    pub create: Vec<CreateReplica>,
    /// Cross-shard work.
    pub recovery: Vec<Recovery>,
    /// Timestamps that readers wait for here: send `CloseTimestamp` to the leader, and feed a positive answer back as
    /// [`Input::Closed`] (the ballot in it is only a hint, see there).
    pub close_requests: Vec<Timestamp>,
    /// Members that need a snapshot, streamed by the driver from the data engine at the applied slot.
    pub snapshot_to: Vec<NodeId>,
    /// This node is no member any more: the replica is to be dropped with all that it has.
    pub removed: bool,
    /// The node now leads (`Some(true)`), or stopped leading (`Some(false)`) this group.
    pub leading: Option<bool>,
}

/// What the driver loads for a replica after a restart.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovered {
    /// From the log engine.
    pub hard: HardState,
    /// From the log engine: slots up to here are gone.
    pub truncated: Slot,
    /// From the log engine.
    pub entries: Vec<LogEntry>,
    /// From the data engine.
    pub applied: Slot,
    /// From the data engine.
    pub descriptor: ShardDescriptor,
    /// From the data engine: whether data is applied here. It is not by a witness.
    pub holds_data: bool,
    /// From the data engine: the greatest commit timestamp applied.
    pub last_commit: Timestamp,
    /// From the data engine: no leader assigns a timestamp at or below this one.
    pub floor: Timestamp,
    /// From the data engine: the greatest timestamp of any decision.
    pub decided: Timestamp,
    /// From the data engine: whose entries have an effect.
    pub epoch: crate::Epoch,
    /// From the data engine: reads below are refused.
    pub gc_horizon: Timestamp,
    /// From the data engine: encoded prepare records by transaction.
    pub prepared: Vec<(TxnId, bytes::Bytes)>,
    /// From the data engine: encoded outcome records of this group that wait for acknowledgements.
    pub outcomes: Vec<(TxnId, bytes::Bytes)>,
    /// From the data engine: the locked spans of staged chunks.
    pub staged: Vec<(TxnId, u32, Span)>,
    /// From the data engine: keys that nobody reaches at or above a timestamp.
    pub abandoned: Vec<(Timestamp, Span)>,
    /// From the data engine: encoded marks of hidden versions.
    pub marks: Vec<(Timestamp, bytes::Bytes)>,
    /// From the data engine: the shard waits to be merged.
    pub seal: Option<crate::Seal>,
    /// From the data engine: the generation at which a shard that came of a merge got its end.
    pub border_since: Option<u64>,
}

/// What an operator sees of a replica (`meridian.shards`, `meridian.leases`, `meridian.locks`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaStatus {
    /// The shard.
    pub descriptor: ShardDescriptor,
    /// Who leads, as far as is known here.
    pub leader: Option<NodeId>,
    /// True when this replica leads.
    pub is_leader: bool,
    /// The lease's end, on the leader.
    pub lease_end: Option<Timestamp>,
    /// The ballot promised.
    pub ballot: Ballot,
    /// Everything up to here is chosen.
    pub committed: Slot,
    /// Everything up to here is applied.
    pub applied: Slot,
    /// Reads at or below are possible here, prepared transactions aside.
    pub safe_time: Timestamp,
    /// Transactions that are prepared and undecided.
    pub prepared: usize,
    /// Transactions that hold locks.
    pub lock_holders: usize,
    /// Requests that wait for a lock.
    pub lock_waiters: usize,
    /// What the shard takes on this node's disk, roughly. The node knows it, not the replica.
    pub bytes: u64,
    /// What the leader is asked for. The node counts it.
    pub work: ShardWork,
}

/// What a leader is asked for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShardWork {
    /// Rows and pages that are read in a second.
    pub reads: u64,
    /// Rows that are written in a second.
    pub writes: u64,
    /// No single node asks for nearly all of it.
    pub is_shared: bool,
    /// A transaction has hidden versions there, and would end with this leadership.
    pub is_loading: bool,
    /// How it lies in the shard, if there is enough of it to tell.
    pub shape: Option<LoadShape>,
}

/// How a load lies in a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoadShape {
    /// Half of it is for one key, or for rows that stay with it.
    Key(Key),
    /// What comes is above all that came before; the highest key so far.
    Rising(Key),
    /// It halves at this key.
    Spread(Key),
}

/// Used by status pages: a lock that is held or waited for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockStatus {
    /// The group.
    pub group: GroupId,
    /// What is locked.
    pub span: Span,
    /// Who.
    pub txn: TxnId,
    /// How.
    pub mode: crate::LockMode,
    /// False for a waiter.
    pub granted: bool,
}

/// A data engine as replicas see it: read-only.
pub type SharedReader = Arc<dyn meridian_storage::Reader>;
