//! The leader's state: locks, registered transactions, assigned timestamps, proposals in flight, and waiting requests.
//!
//! All of it is volatile: it dies with the leadership (I-9 rests on the log alone).
//!
//! ```text
//!   a transaction at this shard
//!
//!   (no entry) --read, stage, write--> Active --Commit, Decide--> Deciding --applied--> (no entry)
//!       ^                                | \---Prepare, writes--> Preparing --> Prepared --Resolve--> (no entry)
//!       |                                |  \--Prepare, none----> Voted --Resolve, Rollback, silence--> (no entry)
//!       +-- wounded, silent, rollback ---+
//! ```
//! Invariants: a transaction that is not Active is pinned in the lock table, or has released its locks
//! (`overlay.rs`, `conclude.rs`). Every transaction with a proposal in flight is registered.

use std::collections::BTreeMap;

use meridian_locks::{LockTable, Ticket};
use meridian_types::{Ballot, Duration, Key, NodeId, Slot, Span, Timestamp, TxnId};
use smallvec::SmallVec;

use crate::deferred::Deferred;
use crate::load_files::FileStep;
use crate::loads::{Hiding, Load};
use crate::merge::Merging;
use crate::overlay::{Dependant, Overlay};
use crate::quiet::Quieting;
use crate::recent::Recent;
use crate::roll_call::RollCall;
use crate::{Outcome, ReadOp, ReadSet, Registration, Request, RequestId, TxnRef, Vote, WaitPolicy, Write};

/// Where a transaction stands at this shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// Takes locks.
    Active,
    /// Its commit is in flight.
    Deciding,
    /// Its prepare record is in flight.
    Preparing,
    /// Its prepare record is applied.
    Prepared,
    /// It wrote nothing here. Its vote guarantees its read locks up to this timestamp.
    Voted { until: Timestamp },
}

#[derive(Clone, Debug)]
pub(crate) struct Txn {
    pub(crate) registration: Registration,
    pub(crate) heir: Option<crate::passing::Heir>,
    /// When it registered or last followed its locks, by the monotonic clock.
    pub(crate) registered: Timestamp,
    pub(crate) last_heard: Timestamp,
    pub(crate) phase: Phase,
    /// It holds read locks, which last only as long as this leader's lease.
    pub(crate) has_reads: bool,
    /// `TT.now().latest` when it got its last lock.
    pub(crate) locked_at: Timestamp,
    /// When its `Commit` began to wait for another transaction, by the monotonic clock.
    pub(crate) blocked_since: Option<Timestamp>,
    /// The time from then until the commit was proposed.
    pub(crate) blocked: Duration,
    /// Chunks staged and applied.
    pub(crate) staged: u32,
    /// A chunk was proposed: dropping the transaction must be logged.
    pub(crate) may_have_staged: bool,
    /// The last slot whose writes it read from the overlay.
    pub(crate) after: Slot,
    /// The slot of its prepare record, where this leader has proposed one.
    pub(crate) prepared_in: Slot,
    /// It is prepared and known to be committed, and its writes are in the overlay.
    pub(crate) is_concluded: bool,
    /// Its hidden writes at this shard.
    pub(crate) load: Option<Load>,
    /// Its last search of long spans for the hidden versions of others.
    pub(crate) survey: Option<Box<crate::hidden_locks::Survey>>,
}

/// A request that works on locks and may have to wait for them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Work {
    Read {
        txn: TxnRef,
        mode: crate::LockMode,
        wait: WaitPolicy,
        below_layer: Option<u32>,
        ops: Vec<ReadOp>,
    },
    Stage {
        txn: TxnRef,
        chunk: u32,
        lock: Span,
        writes: Vec<Write>,
        by_keys: bool,
    },
    Hide {
        txn: TxnRef,
        chunk: u32,
        layer: u32,
        writes: Vec<Write>,
        into_void: bool,
    },
    /// A step of hiding sorted files.
    File {
        txn: TxnRef,
        chunk: u32,
        keys: Span,
        step: FileStep,
    },
    Commit {
        txn: TxnRef,
        writes: Vec<Write>,
        staged_chunks: u32,
        max_ts: Timestamp,
        since: Timestamp,
        reads: ReadSet,
    },
    Prepare {
        txn: TxnRef,
        writes: Vec<Write>,
        staged_chunks: u32,
        coordinator: Key,
        max_ts: Timestamp,
        since: Timestamp,
        participants: Vec<Key>,
        reads: ReadSet,
        is_prompt: bool,
        is_exact: bool,
    },
    Decide {
        txn: TxnRef,
        writes: Vec<Write>,
        staged_chunks: u32,
        window: Vote,
        reads: ReadSet,
        participants: Vec<Key>,
    },
}

impl Work {
    pub(crate) fn txn(&self) -> TxnRef {
        match self {
            Work::Read { txn, .. }
            | Work::Stage { txn, .. }
            | Work::Hide { txn, .. }
            | Work::File { txn, .. }
            | Work::Commit { txn, .. }
            | Work::Prepare { txn, .. }
            | Work::Decide { txn, .. } => *txn,
        }
    }

    pub(crate) fn is_inside(&self, span: &Span) -> bool {
        match self {
            Work::Read { ops, .. } => crate::reads::ops_inside(ops, span),
            Work::Stage { lock, writes, .. } => {
                span.contains_span(lock) && writes.iter().all(|w| lock.contains(w.key.as_bytes()))
            }
            Work::File { keys, .. } => span.contains_span(keys),
            Work::Commit { reads, .. } | Work::Prepare { reads, .. } | Work::Decide { reads, .. }
                if reads.expected.iter().any(|e| !span.contains(e.key.as_bytes())) =>
            {
                false
            }
            Work::Hide { writes, .. }
            | Work::Commit { writes, .. }
            | Work::Prepare { writes, .. }
            | Work::Decide { writes, .. } => writes.iter().all(|w| span.contains(w.key.as_bytes())),
        }
    }
}

/// Work that waits outside the lock table for the end of `owner`.
#[derive(Debug)]
pub(crate) struct Blocked {
    pub(crate) owner: TxnId,
    pub(crate) id: RequestId,
    pub(crate) work: Work,
    /// The keys at which it has met a hidden lock; `None` behind a hold.
    pub(crate) hidden: Option<Span>,
}

/// The event of a transaction that a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Await {
    /// Commit or Decide: `Committed`.
    Commit,
    Stage(u32),
    Vote,
    Resolve,
    /// QueryOutcome.
    Outcome,
    Forget,
}

impl Await {
    /// True if the request may still take effect after a leader change, so the reply must be `OutcomeUnknown`.
    pub(crate) fn is_doubtful(self) -> bool {
        match self {
            Await::Commit | Await::Vote => true,
            Await::Stage(_) | Await::Resolve | Await::Outcome | Await::Forget => false,
        }
    }
}

/// A proposal that the data engine does not have yet.
#[derive(Clone, Default, Debug)]
pub(crate) struct InFlight {
    /// The commit or prepare timestamp; `None` for other entries.
    pub(crate) ts: Option<Timestamp>,
    /// In the order of their keys.
    pub(crate) writes: Vec<Write>,
    pub(crate) spans: Vec<Span>,
    /// The writes are committed even if this entry is lost.
    pub(crate) is_concluded: bool,
    /// The transaction that the entry commits or prepares, with its window of timestamps.
    pub(crate) window: Option<(TxnId, Vote)>,
}

impl InFlight {
    /// A commit or a prepare record with this timestamp.
    pub(crate) fn new(ts: Timestamp, mut writes: Vec<Write>, spans: Vec<Span>) -> InFlight {
        // Gateways send sorted writes, so this is normally one linear pass.
        writes.sort_by(|a, b| a.key.cmp(&b.key));
        InFlight { ts: Some(ts), writes, spans, is_concluded: false, window: None }
    }

    pub(crate) fn write_of(&self, key: &Key) -> Option<&Write> {
        self.writes.binary_search_by(|w| w.key.cmp(key)).ok().map(|at| &self.writes[at])
    }

    /// True when a read of `op` at `t` must wait for it.
    pub(crate) fn blocks(&self, op: &ReadOp, t: Timestamp) -> bool {
        if self.ts.is_none_or(|ts| ts > t) {
            return false;
        }
        match op {
            ReadOp::Get(key) => {
                self.write_of(key).is_some() || self.spans.iter().any(|s| s.contains(key.as_bytes()))
            }
            ReadOp::Scan { span, .. }
            | ReadOp::Changed { span, .. }
            | ReadOp::Changes { span, .. }
            | ReadOp::Versions { span, .. }
            | ReadOp::Unchanged { span, .. }
            | ReadOp::Digest { span, .. } => {
                let first = self.writes.partition_point(|w| w.key < span.start);
                let keys = self.writes[first..].iter().map(|w| w.key.as_bytes());
                keys.take_while(|key| span.encloses(key)).any(|key| span.contains(key))
                    || self.spans.iter().any(|s| s.overlaps(span))
            }
        }
    }
}

/// Schedules a transaction's next recovery attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timer {
    pub(crate) due: Timestamp,
    pub(crate) pause: Duration,
}

#[derive(Debug)]
pub(crate) struct Splitting {
    pub(crate) id: RequestId,
    pub(crate) at: Key,
    pub(crate) new_group: meridian_types::GroupId,
    pub(crate) is_lean: bool,
    pub(crate) deadline: Timestamp,
    pub(crate) proposed: bool,
    pub(crate) passes_locks: bool,
}

#[derive(Debug)]
pub(crate) struct HandingOver {
    pub(crate) id: RequestId,
    pub(crate) to: NodeId,
    pub(crate) deadline: Timestamp,
    pub(crate) sent: bool,
    pub(crate) passes_locks: bool,
}

/// A change of members in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Changing {
    pub(crate) id: RequestId,
    pub(crate) slot: Slot,
}

type Replies = SmallVec<[(RequestId, Await); 1]>;

/// The leader's part of a replica.
#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) ballot: Ballot,
    pub(crate) ready_at: Slot,
    /// Its own first entry is proposed, at `ready_at`.
    pub(crate) has_begun: bool,
    /// Applied through `ready_at`, prepared transactions locked again.
    pub(crate) serving: bool,
    /// Every later timestamp is above this (I-5). Covers assigned commits and prepares, closed timestamps, and reads.
    pub(crate) floor: Timestamp,
    /// `TT.now().latest` when a strong read was last admitted, or a read-only vote was dropped. Later commits are not
    /// backdated below it.
    pub(crate) read_at: Timestamp,
    /// The greatest commit or prepare timestamp assigned by this leader.
    pub(crate) assigned: Timestamp,
    /// The greatest timestamp told to followers, which may show commits up to it before this replica has applied them.
    pub(crate) closed: Timestamp,
    /// A cap on the floor, announced by a split or a hand-over. No timestamp is assigned while it is set.
    pub(crate) frozen: Option<Timestamp>,
    /// The greatest horizon that this leader has proposed.
    pub(crate) horizon: Timestamp,
    pub(crate) last_slot: Slot,
    pub(crate) locks: LockTable,
    pub(crate) wounds: crate::wounds::Wounds,
    /// The right half of the last split, for each transaction that has ended here before its gateway knew of that half.
    pub(crate) unclaimed: BTreeMap<TxnId, crate::passing::Heir>,
    pub(crate) txns: BTreeMap<TxnId, Txn>,
    pub(crate) next_number: u64,
    pub(crate) in_flight: BTreeMap<Slot, InFlight>,
    /// Writes in flight whose locks are already released.
    pub(crate) overlay: Overlay,
    /// Recently written keys, for read validation.
    pub(crate) recent: Recent,
    /// Committing transactions whose locks are released before the step ends.
    pub(crate) released: Vec<TxnId>,
    /// Requests that wait for a slot to be applied.
    pub(crate) dependants: Vec<Dependant>,
    /// Requests that wait for a fetch, in the order of their arrival.
    pub(crate) deferred: Vec<Deferred>,
    pub(crate) lock_waits: BTreeMap<Ticket, Work>,
    /// Work that holds its locks (or needs none) but can't be proposed at the moment.
    pub(crate) retry: Vec<(RequestId, Work, Timestamp)>,
    /// Requests that arrived before the leader was ready, or that it holds back for a quiet moment.
    pub(crate) stalled: Vec<(RequestId, Request, Timestamp)>,
    /// Some of `stalled` wait for the renewal of a short lease.
    pub(crate) awaits_renewal: bool,
    pub(crate) awaits: BTreeMap<TxnId, Replies>,
    /// Abort records in flight.
    pub(crate) aborting: BTreeMap<TxnId, Slot>,
    /// Outcomes to apply. The flag is `true` once the outcome is proposed.
    pub(crate) resolving: BTreeMap<TxnId, (Outcome, bool)>,
    /// The slot of the last outcome whose transaction keeps its locks until the entry is applied.
    pub(crate) last_resolve: Option<Slot>,
    /// Transactions whose `Forget` is in flight.
    pub(crate) forgetting: BTreeMap<TxnId, Slot>,
    /// Staged chunks to be dropped as soon as something can be proposed.
    pub(crate) orphans: Vec<TxnId>,
    pub(crate) recovery: BTreeMap<TxnId, Timer>,
    pub(crate) quieting: Option<Quieting>,
    /// How long it may hold new transactions back.
    pub(crate) hold: Duration,
    pub(crate) roll_call: Option<RollCall>,
    pub(crate) splitting: Option<Splitting>,
    pub(crate) merging: Option<Merging>,
    pub(crate) handing_over: Option<HandingOver>,
    pub(crate) changing: Option<Changing>,
    /// Fills in flight, with their requests.
    pub(crate) fills: BTreeMap<Slot, RequestId>,
    /// Chunks of loads in flight.
    pub(crate) hiding: BTreeMap<Slot, Hiding>,
    /// The staged spans of prepared transactions that this leader could not lock again; see `stage.rs`.
    pub(crate) fences: Vec<(Span, TxnId)>,
    /// Work that is blocked by hidden versions or by a hold.
    pub(crate) behind_loads: Vec<Blocked>,
    /// The entry in flight that erases versions of a load.
    pub(crate) erasing: Option<Slot>,
    pub(crate) next_scan: Timestamp,
    /// The commits that waited for an older voter at the last scan, each with that voter.
    pub(crate) behind_voters: Vec<(TxnId, TxnId)>,
}

impl Leader {
    pub(crate) fn new(ballot: Ballot, ready_at: Slot, floor: Timestamp) -> Self {
        Leader {
            ballot,
            ready_at,
            has_begun: false,
            serving: false,
            floor,
            read_at: Timestamp::ZERO,
            assigned: Timestamp::ZERO,
            closed: Timestamp::ZERO,
            frozen: None,
            horizon: Timestamp::ZERO,
            last_slot: ready_at,
            locks: LockTable::new(),
            txns: BTreeMap::new(),
            next_number: 1,
            wounds: Default::default(),
            unclaimed: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            overlay: Overlay::default(),
            recent: Recent::new(Timestamp::MAX),
            released: Vec::new(),
            dependants: Vec::new(),
            deferred: Vec::new(),
            lock_waits: BTreeMap::new(),
            retry: Vec::new(),
            stalled: Vec::new(),
            awaits_renewal: false,
            awaits: BTreeMap::new(),
            aborting: BTreeMap::new(),
            resolving: BTreeMap::new(),
            last_resolve: None,
            forgetting: BTreeMap::new(),
            orphans: Vec::new(),
            recovery: BTreeMap::new(),
            quieting: None,
            hold: crate::quiet::HOLD,
            roll_call: None,
            splitting: None,
            merging: None,
            handing_over: None,
            changing: None,
            fills: BTreeMap::new(),
            hiding: BTreeMap::new(),
            fences: Vec::new(),
            behind_loads: Vec::new(),
            erasing: None,
            next_scan: Timestamp::ZERO,
            behind_voters: Vec::new(),
        }
    }

    /// True while a split, merge or hand-over holds back new proposals.
    pub(crate) fn is_draining(&self) -> bool {
        self.splitting.is_some() || self.merging.is_some() || self.handing_over.is_some()
    }

    /// True when nothing is locked, under way or waited for.
    pub(crate) fn is_idle(&self) -> bool {
        self.serving
            && !self.is_draining()
            && self.quieting.is_none()
            && self.frozen.is_none()
            && self.changing.is_none()
            && self.txns.is_empty()
            && self.in_flight.is_empty()
            && self.dependants.is_empty()
            && self.deferred.is_empty()
            && self.lock_waits.is_empty()
            && self.retry.is_empty()
            && self.stalled.is_empty()
            && self.awaits.is_empty()
            && self.orphans.is_empty()
            && self.recovery.is_empty()
    }

    pub(crate) fn registration(&self, txn: &TxnId) -> Option<Registration> {
        Some(self.txns.get(txn)?.registration)
    }

    /// True if the transaction is registered here, and the request's registration, if it has one, matches.
    pub(crate) fn is_registered(&self, txn: &TxnRef) -> bool {
        match (self.registration(&txn.id), txn.registration) {
            (Some(current), Some(known)) => current == known,
            (Some(_), None) => true,
            (None, _) => false,
        }
    }

    pub(crate) fn register(&mut self, txn: TxnId, phase: Phase, mono: Timestamp) -> &mut Txn {
        let number = self.next_number;
        self.next_number += 1;
        let fresh = Txn {
            registration: Registration { ballot: self.ballot, number },
            heir: None,
            registered: mono,
            last_heard: mono,
            phase,
            has_reads: false,
            locked_at: Timestamp::ZERO,
            blocked_since: None,
            blocked: Duration::ZERO,
            staged: 0,
            may_have_staged: false,
            after: Slot::ZERO,
            prepared_in: Slot::ZERO,
            is_concluded: false,
            load: None,
            survey: None,
        };
        let previous = self.txns.insert(txn, fresh);
        assert!(previous.is_none(), "transaction {txn} is registered twice");
        self.txns.get_mut(&txn).expect("it was just inserted")
    }

    /// Starts timing the wait of a commit. A locking read needs none of this, since its answer follows its wait at once.
    pub(crate) fn begin_block(&mut self, work: &Work, mono: Timestamp) {
        if let Work::Commit { txn, .. } = work
            && let Some(state) = self.txns.get_mut(&txn.id)
        {
            state.blocked_since = state.blocked_since.or(Some(mono));
        }
    }

    pub(crate) fn end_block(&mut self, txn: &TxnId, mono: Timestamp) {
        if let Some(state) = self.txns.get_mut(txn) {
            state.blocked = state.blocked_since.map_or(Duration::ZERO, |since| mono.since(since));
        }
    }

    pub(crate) fn wait_for(&mut self, txn: TxnId, id: RequestId, what: Await) {
        self.awaits.entry(txn).or_default().push((id, what));
    }

    /// Removes and returns the transaction's requests whose awaited event matches `is`.
    pub(crate) fn take_awaits(
        &mut self,
        txn: &TxnId,
        is: impl Fn(Await) -> bool,
    ) -> SmallVec<[RequestId; 1]> {
        let mut taken = SmallVec::new();
        if let Some(replies) = self.awaits.get_mut(txn) {
            replies.retain(|(id, what)| {
                let take = is(*what);
                if take {
                    taken.push(*id);
                }
                !take
            });
            if replies.is_empty() {
                self.awaits.remove(txn);
            }
        }
        taken
    }

    pub(crate) fn check_invariants(&self) {
        self.locks.check_invariants();
        for (txn, state) in &self.txns {
            if state.phase == Phase::Deciding {
                assert!(!self.in_flight.is_empty(), "{txn} decides and nothing is in flight");
            }
        }
        assert!(self.released.is_empty(), "locks of what is proposed are released within the step");
        self.overlay.check_invariants(|slot| self.in_flight.contains_key(&slot));
        let assigned = self.in_flight.values().filter_map(|f| f.ts).max();
        assert!(assigned.is_none_or(|ts| ts <= self.floor), "I-5: a timestamp in flight is above the floor");
        assert!(self.frozen.is_none_or(|f| self.floor <= f), "the floor moved while it was frozen");
        for ticket in self.lock_waits.keys() {
            assert!(ticket.0 != u64::MAX, "a request id is used up");
        }
    }
}
