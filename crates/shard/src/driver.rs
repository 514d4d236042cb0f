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
//! 5. each of `fetch` is run outside of the lock, followed by [`Input::Fetched`];
//! 6. `replies` are delivered.
//!
//! A read is served outside of the lock because it is already stable: its keys are locked, or its timestamp is closed.

use std::sync::Arc;

use meridian_paxos::{Envelope, HardState, LogEntry, Message, Persist, PersistToken, Recall};
use meridian_storage::WriteBatch;
use meridian_types::{Ballot, GroupId, Key, NodeId, Slot, Span, Timestamp, TxnId};

use crate::{Fetch, Fetched, Outcome, ReadOp, Registration, Request, Response, ShardDescriptor, ShardError};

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
        request: Request,
    },
    /// The client has given up on this request. Its locks stay until `Rollback`.
    Cancel(RequestId),
    /// A Paxos message arrived.
    Paxos { from: NodeId, message: Message },
    /// Log writes up to the token are durable.
    Persisted(PersistToken),
    /// The data engine holds everything up to this slot.
    Applied(Slot),
    /// The data engine has made everything up to this slot durable: the log may be truncated.
    DataDurable(Slot),
    /// The leader's closed timestamp, from the coalesced broadcast.
    Closed(ClosedTimestamp),
    /// A snapshot from a peer has been written to the data engine. This is the state that [`crate::recover`] finds there.
    SnapshotInstalled(Box<Recovered>),
    /// A [`Fetch`] has ended.
    Fetched(Fetched),
    /// Campaign at once (bootstrap, first leader of a split-off shard).
    Campaign,
    /// Raises the garbage-collection horizon to this timestamp. Followers ignore it.
    Collect(Timestamp),
    /// The replica of [`crate::Replica::awaited_neighbour`] on this node is sealed, so its state can be read. The driver
    /// says so again if a snapshot replaces that replica's data.
    NeighbourSealed,
    /// That state is read, the neighbour's replica is stopped, and its rows are left in place.
    /// The batch of this step takes them over; once it is durable, the driver drops that group's log.
    NeighbourStopped,
    /// Stop leading at once, without a hand-over, because this replica cannot apply its own proposals.
    Resign,
    /// Begins or ends giving way to voters with better disks or links; see [`meridian_paxos::Input::GiveWay`].
    GiveWay(bool),
    /// The connection to a node has broken, so it may be dead.
    Suspect(NodeId),
    /// The driver has met damage that only a snapshot mends: as [`Request::Rebuild`], without an answer.
    Distrust,
    /// A log write failed: no votes and no leading any more.
    StorageFailed,
}

/// No commit at or below `closed` is in a slot above `through`.
///
/// The promise survives leader changes. A later leader re-proposes possibly chosen entries in the same slots, and its
/// own timestamps lie above this leader's lease (I-4, I-5). The ballot is therefore only informational.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClosedTimestamp {
    /// The leader that closed it.
    pub ballot: Ballot,
    pub closed: Timestamp,
    /// A replica must apply this slot before it relies on `closed`.
    pub through: Slot,
}

/// One applied log entry's effect on the data engine. It holds the applied slot, so that a replay is idempotent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Apply {
    pub slot: Slot,
    /// Its effect.
    pub batch: WriteBatch,
}

/// A read that the replica has admitted, for the driver to execute.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Serve {
    /// The request to answer.
    pub id: RequestId,
    pub ops: Vec<ReadOp>,
    /// At which timestamp; [`Timestamp::MAX`] reads the newest versions (under locks).
    pub at: Timestamp,
    /// Goes into the reply.
    pub registration: Option<Registration>,
    /// Values that are newer than what the data engine has, by position in `ops` (docs/decisions/0024).
    pub overlay: Vec<(usize, Option<bytes::Bytes>)>,
    /// For locking reads: the greatest commit timestamp in `overlay`.
    pub newest: Timestamp,
    /// For SKIP LOCKED: the only rows to return.
    pub picked: Option<Box<crate::Picked>>,
    /// Which versions are hidden; `None` where none is.
    pub marks: Option<Arc<meridian_mvcc::Marks>>,
    /// For a plain read of a load: the marks with its own ones shown.
    pub own: Option<Arc<meridian_mvcc::Marks>>,
    /// For reads of changes and versions: the only keys that can have changed, if known, by position in `ops`.
    pub changed: Vec<(usize, Vec<Key>)>,
    /// For reads of versions without such keys: the only spans to scan, by position in `ops`.
    pub parts: Vec<(usize, ScanParts)>,
}

/// The keys to which a read of versions confines itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScanParts {
    /// Ascending and disjoint.
    pub(crate) spans: Vec<Span>,
    /// Abandoned members, whose keys lie among the wanted ones.
    pub(crate) except: Vec<Span>,
}

impl Serve {
    /// A lock-free read. `marks` come from the replica that admitted it.
    pub fn at(
        id: RequestId,
        ops: Vec<ReadOp>,
        at: Timestamp,
        marks: Option<Arc<meridian_mvcc::Marks>>,
    ) -> Self {
        let (overlay, picked, newest, changed) = (Vec::new(), None, Timestamp::ZERO, Vec::new());
        Serve {
            id,
            ops,
            at,
            registration: None,
            overlay,
            newest,
            picked,
            marks,
            own: None,
            changed,
            parts: Vec::new(),
        }
    }

    /// At most `parts` reads that can run side by side. [`Serve::join`] makes one answer of theirs.
    pub fn divide(&self, parts: usize) -> Vec<Serve> {
        fn within<T: Clone>(all: &[(usize, T)], start: usize, size: usize) -> Vec<(usize, T)> {
            let inside = all.iter().filter(|(position, _)| (start..start + size).contains(position));
            inside.map(|(position, value)| (position - start, value.clone())).collect()
        }
        let size = self.ops.len().div_ceil(parts).max(1);
        let part = |(number, ops): (usize, &[ReadOp])| Serve {
            ops: ops.to_vec(),
            overlay: within(&self.overlay, number * size, size),
            changed: within(&self.changed, number * size, size),
            parts: within(&self.parts, number * size, size),
            picked: self.picked.clone(),
            marks: self.marks.clone(),
            own: self.own.clone(),
            ..*self
        };
        self.ops.chunks(size).enumerate().map(part).collect()
    }

    /// The answer to this read, given those to its parts in their order.
    pub fn join(&self, parts: impl IntoIterator<Item = Response>) -> Response {
        let (mut all, mut newest) = (Vec::with_capacity(self.ops.len()), Timestamp::ZERO);
        for part in parts {
            let Response::Read { results, read_ts, .. } = part else {
                unreachable!("a read was answered with {part:?}")
            };
            all.extend(results);
            newest = newest.max(read_ts);
        }
        assert!(all.len() == self.ops.len(), "a part of a read is missing");
        Response::Read { results: all, read_ts: newest, registration: self.registration, was_queued: false }
    }

    /// Checks a finished read against the garbage-collection horizon, which may have risen during the read.
    ///
    /// Modification times below the horizon are unreliable: tombstones are dropped, and a load's versions show their
    /// write time once its mark is gone. A locking read therefore reports at least the horizon as `read_ts`.
    ///
    /// # Errors
    /// [`ShardError::BelowHorizon`] if versions that the read needed may have been collected.
    pub fn check_horizon(&self, mut answer: Response, horizon: Timestamp) -> Result<Response, ShardError> {
        let at = self.oldest();
        if at < horizon {
            return Err(ShardError::BelowHorizon { at, horizon });
        }
        if let Response::Read { read_ts, registration: Some(_), .. } = &mut answer {
            *read_ts = horizon.max(*read_ts);
        }
        Ok(answer)
    }

    /// The oldest timestamp at which the read needs versions.
    fn oldest(&self) -> Timestamp {
        let compared = self.ops.iter().filter_map(|op| match op {
            ReadOp::Changed { since, .. } => Some(*since),
            ReadOp::Changes { after, .. } => Some(after.snapshot()),
            ReadOp::Versions { after, .. } => *after,
            ReadOp::Get(_) | ReadOp::Scan { .. } | ReadOp::Digest { .. } | ReadOp::Unchanged { .. } => None,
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
    /// The locks of open transactions, for [`crate::Replica::inherit_locks`]. Without them those are aborted.
    pub locks: Option<bytes::Bytes>,
}

/// Work that crosses shards and therefore needs routing, which a replica does not know.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Recovery {
    /// A prepared transaction got no outcome in time. Send `QueryOutcome { abort_unknown: true }` to the shard of
    /// `coordinator`, then `Resolve` to this group with the answer.
    AskOutcome {
        id: TxnId,
        /// A key of the coordinator's shard.
        coordinator: Key,
        /// A key of this shard, to which the outcome goes.
        here: Key,
    },
    /// A staged decision got no outcome in time. Send `QueryOutcome { abort_unknown: true }` to each participant, which
    /// returns its vote or an abort. Any abort decides; otherwise the outcome is [`crate::Vote::outcome`] of the
    /// intersection of all votes and `own`. Send `Resolve` to this group only, because it may have logged another
    /// outcome first. The participants learn the outcome from this group.
    CollectVotes {
        id: TxnId,
        /// The coordinator's own vote.
        own: crate::Vote,
        /// One key of each other participant.
        participants: Vec<Key>,
        /// A key of this shard, to which the outcome goes.
        here: Key,
    },
    /// This shard is sealed: send `Absorb` to the shard that holds the keys just before it. Where that one answers that
    /// it has not absorbed, send `Unseal` to this group.
    Merge {
        /// This shard.
        right: ShardDescriptor,
        /// The left neighbour's generation, as recorded in the seal.
        left_generation: u64,
        /// A member lacks the seal.
        gives_up: bool,
    },
    /// A decided transaction was not forgotten: send `Resolve` to each participant, then `Forget` to this group.
    /// The first participant must answer before the others are told: it may be the coordinator, which needs their votes
    /// until it has logged the outcome.
    TellParticipants {
        id: TxnId,
        outcome: Outcome,
        /// One key of each participant.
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
    /// Reads that the step could not make from memory.
    pub fetch: Vec<Fetch>,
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
    /// Members that need archived entries, which the driver reads from the log engine.
    pub recalls: Vec<Recall>,
    /// This node is no longer a member: drop the replica and its data.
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
    /// From the data engine: whether this replica stores rows. A witness does not.
    pub holds_data: bool,
    /// From the data engine: the greatest commit timestamp applied.
    pub last_commit: Timestamp,
    /// From the data engine: no leader assigns a timestamp at or below this one.
    pub floor: Timestamp,
    /// From the data engine: the greatest timestamp of any decision.
    pub decided: Timestamp,
    /// From the data engine: the leader epoch whose entries take effect.
    pub epoch: crate::Epoch,
    /// From the data engine: reads below are refused.
    pub gc_horizon: Timestamp,
    /// From the data engine: encoded prepare records by transaction.
    pub prepared: Vec<(TxnId, bytes::Bytes)>,
    /// From the data engine: encoded outcome records of this group that wait for acknowledgements.
    pub outcomes: Vec<(TxnId, bytes::Bytes)>,
    /// From the data engine: the places of the records of aborts.
    pub aborts: Vec<TxnId>,
    /// From the data engine: the locked spans of staged chunks.
    pub staged: Vec<(TxnId, u32, Span)>,
    /// From the data engine: abandoned spans, each with the timestamp from which it is unreachable.
    pub abandoned: Vec<(Timestamp, Span)>,
    /// From the data engine: encoded marks of hidden versions.
    pub marks: Vec<(Timestamp, bytes::Bytes)>,
    /// From the data engine: the shard waits to be merged.
    pub seal: Option<crate::Seal>,
    /// From the data engine: the generation at which a merge set the shard's end key.
    pub border_since: Option<u64>,
    /// The records of durable locks.
    pub holds: Vec<bytes::Bytes>,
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
    /// Its rows are odd or damaged, and it waits for a snapshot. Nodes of version 5 do not say so.
    pub is_distrusted: bool,
    /// Approximate size on this node's disk. The node fills it in.
    pub bytes: u64,
    /// The leader's request load. The node fills it in.
    pub work: ShardWork,
}

/// The request load on a leader.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShardWork {
    /// Rows and pages that are read in a second.
    pub reads: u64,
    /// Rows that are written in a second.
    pub writes: u64,
    /// An estimate of the processor time that these take in a second. Nodes of version 4 report none.
    pub micros: u64,
    /// The leader's node is full, and this shard has a part in that.
    pub is_overloaded: bool,
    /// No single node sends nearly all of the requests.
    pub is_shared: bool,
    /// An open transaction has hidden versions here, and a leader change would abort it.
    pub is_loading: bool,
    /// The distribution over keys, if there are enough requests to tell.
    pub shape: Option<LoadShape>,
    /// The key at which a split would share the load out, if there is one.
    pub split_at: Option<Key>,
}

/// The distribution of requests over a shard's keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoadShape {
    /// Half of the requests go to one key, or to rows that cannot be split from it.
    Key(Key),
    /// The keys ascend; this is the highest so far.
    Rising(Key),
    /// This key divides the requests in half.
    Spread(Key),
}

/// Used by status pages: a lock that is held or waited for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockStatus {
    pub group: GroupId,
    /// What is locked.
    pub span: Span,
    pub txn: TxnId,
    pub mode: crate::LockMode,
    /// A key-share lock, or an exclusive one that keeps its key. These two do not conflict.
    pub keeps_key: bool,
    /// False for a waiter.
    pub granted: bool,
}
