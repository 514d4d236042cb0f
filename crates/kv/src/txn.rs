//! Read-write transactions: their state and life cycle.
//!
//! ```text
//!   open --Retry from any shard--> dead --rollback, drop--> ended
//!     |                             ^                         ^
//!     +--big writes sent ahead--> sent -----------------------+     very large writes: see `load`
//!     |                                                       |
//!     +--commit (see `commit`) / rollback / drop--------------+
//! ```
//! A shard is recorded before the request is sent. If the caller stops waiting, the shard may still grant the lock, and
//! must then be told when the transaction ends.

mod far_locks;
mod gated;
mod held;
mod hold;
mod late_locks;
mod lead;
mod locking;
mod moved_locks;
mod operations;
mod relock;
mod routes;
mod stamped;
mod swap;
mod votes;
mod weak_locks;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use meridian_kv_api::{JobTxn, KvError, KvTxn, ReadWriteOptions, Reads, RetryReason, View, WriteBuffer};
use meridian_shard::{Registration, Request};
use meridian_types::{GroupId, TxnId};
use parking_lot::MutexGuard;
use smallvec::SmallVec;

use crate::commit::{Bounds, Sent};
use crate::gateway::Core;
use crate::heartbeat::LiveTxn;
use crate::load::Load;
use crate::planted::Planted;
use crate::router::Shard;
use crate::series::Series;
use crate::wait_limits::WaitLimits;
pub(crate) use far_locks::WarmKeys;
pub(crate) use locking::LockingReader;

/// A shard that was asked for a lock.
#[derive(Clone, Debug)]
pub(crate) struct Touched {
    pub(crate) shard: Arc<Shard>,
    /// `None` until the shard answers. Until then the transaction has read nothing there under locks.
    pub(crate) registration: Option<Registration>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Phase {
    Open,
    /// Its writes are staged at the shards, or are being staged.
    Sent,
    /// It must be retried, or never had an id. Every call returns this error.
    Dead(KvError),
    Ended,
}

/// The mutable part of a transaction.
///
/// Invariant: `touched` has one entry per group.
pub(crate) struct TxnState {
    pub(crate) buffer: WriteBuffer,
    pub(crate) touched: SmallVec<[Touched; 2]>,
    pub(crate) bounds: Bounds,
    /// The snapshot and read set of plain reads.
    pub(crate) view: View,
    /// `Some` if the buffer has placeholders, which must not leave the gateway.
    stamper: Option<Arc<dyn meridian_kv_api::Stamper>>,
    /// Writes staged ahead of the commit.
    sent: Option<Sent>,
    /// Writes already hidden at the shards, and the savepoints.
    pub(crate) load: Load,
    pub(crate) late: late_locks::LateLocks,
    parents: votes::DeferredParents,
    far: far_locks::FarLocks,
    held: held::HeldRows,
    weak: weak_locks::WeakLocks,
    /// See [`meridian_kv_api::Batching::stamps_again`].
    locked_reads: Option<Box<relock::LockedReads>>,
    lock_timeout: Option<Duration>,
    /// See [`meridian_kv_api::Batching::is_last_attempt`].
    is_last_attempt: bool,
    phase: Phase,
    is_listed: bool,
}

impl TxnState {
    pub(crate) fn buffered_bytes(&self) -> u64 {
        self.buffer.bytes() as u64
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = &Arc<Shard>> {
        self.touched.iter().map(|touched| &touched.shard)
    }

    pub(crate) fn check_open(&self) -> Result<(), KvError> {
        match &self.phase {
            Phase::Open => Ok(()),
            Phase::Dead(error) => Err(error.clone()),
            Phase::Sent | Phase::Ended => {
                Err(KvError::Internal { detail: "a transaction was used after its end".into() })
            }
        }
    }

    /// Records a shard before a request to it. Returns the known registration there.
    fn touch(&mut self, shard: &Arc<Shard>) -> Option<Registration> {
        match self.touched.iter_mut().find(|touched| touched.shard.group() == shard.group()) {
            Some(touched) => {
                // PREPARE TRANSACTION takes the recorded span for the reach of the locks.
                Shard::widen(&mut touched.shard, shard);
                touched.registration
            }
            None => {
                self.touched.push(Touched { shard: Arc::clone(shard), registration: None });
                None
            }
        }
    }

    /// Records a shard's registration. A changed registration means that the earlier locks are lost, so the transaction
    /// must be retried.
    pub(crate) fn register(&mut self, group: GroupId, registration: Registration) -> Result<(), KvError> {
        // A load runs on another thread, where an answer may arrive just after the rollback.
        if self.phase == Phase::Ended && self.touched.is_empty() {
            return self.check_open();
        }
        let touched = self.touched.iter_mut().find(|touched| touched.shard.group() == group);
        let touched = touched.expect("a shard is noted before it is asked");
        match touched.registration {
            Some(known) if known != registration => {
                let error = KvError::Retry { reason: RetryReason::LocksLost };
                self.phase = Phase::Dead(error.clone());
                Err(error)
            }
            _ => {
                touched.registration = Some(registration);
                Ok(())
            }
        }
    }
}

/// A read-write transaction.
pub(crate) struct Txn {
    core: Arc<Core>,
    /// The id assigned at begin. `None` if the node has never had a bounded clock; the transaction then starts in
    /// [`Phase::Dead`].
    id: Option<TxnId>,
    live: Arc<LiveTxn>,
    /// Its age is that of `id`, and not the time of its first lock request.
    keeps_age: bool,
    /// Below SERIALIZABLE a transaction waits for younger lock holders, because clients there seldom retry.
    is_patient: bool,
    /// See [`ReadWriteOptions::has_session`].
    has_session: bool,
    /// Shows its waits as those of the job that has begun it.
    job: Option<JobTxn>,
    /// The current statement has met a deadlock, and wounds after all.
    is_deadlocked: AtomicBool,
    pub(crate) voting: votes::Voting,
    /// The plain reads.
    pub(crate) series: Series,
    /// The reads behind [guesses](late_locks), which have their own snapshot.
    guess_series: Series,
    /// The site's epoch at the start; `None` if the gate does not apply.
    epoch: Option<u64>,
    /// The gate has checked a read or a write.
    has_entered: AtomicBool,
    /// Spares the reads of other transactions a look at their [far guesses](far_locks).
    has_guessed_far: AtomicBool,
    /// The same for the [record of locking reads](relock).
    records_locks: AtomicBool,
}

impl Txn {
    pub(crate) fn begin(core: Arc<Core>, options: ReadWriteOptions, epoch: Option<u64>) -> Self {
        let is_patient = matches!(options.reads, Reads::Snapshot | Reads::Statement);
        let id = core.next_id(options.retry_of).map(|id| match options.retry_of {
            Some(_) => id,
            None => TxnId { first_start: options.priority.age(id.first_start), ..id }.spared_if(is_patient),
        });
        let unborn = || KvError::Unavailable { detail: "the node can't bound its clock".into() };
        let voting = votes::Voting::new(&core, options);
        let mut state = TxnState {
            buffer: WriteBuffer::new(),
            touched: SmallVec::new(),
            bounds: Bounds::NONE,
            view: View::starting_at(voting.mode_of(options.reads), options.old).pinned_to(options.pinned),
            sent: None,
            stamper: None,
            load: Load::default(),
            late: Default::default(),
            parents: Default::default(),
            far: Default::default(),
            held: Default::default(),
            weak: Default::default(),
            locked_reads: None,
            lock_timeout: None,
            is_last_attempt: false,
            phase: if id.is_some() { Phase::Open } else { Phase::Dead(unborn()) },
            is_listed: false,
        };
        if core.has(Planted::RememberReleasedLocks) {
            state.held.pass_on();
        }
        let live = LiveTxn::new(state, options.priority);
        let keeps_age = options.retry_of.is_some() || options.reads == Reads::Locked;
        Txn {
            core,
            id,
            live,
            keeps_age,
            is_patient,
            has_session: options.has_session,
            job: id.and_then(JobTxn::of),
            is_deadlocked: AtomicBool::new(false),
            voting,
            series: Series::default(),
            guess_series: Series::default(),
            epoch,
            has_entered: AtomicBool::new(false),
            has_guessed_far: AtomicBool::new(false),
            records_locks: AtomicBool::new(false),
        }
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    pub(crate) fn live(&self) -> &Arc<LiveTxn> {
        &self.live
    }

    fn begun_id(&self) -> TxnId {
        self.id.expect("a transaction without an id is never open")
    }

    /// The id sent to shards. The wound-wait age of a first attempt is the time of its first lock request, not of its
    /// begin. It therefore waits for earlier lock holders instead of wounding them.
    pub(crate) fn open_id(&self) -> TxnId {
        *self.live.aged.get_or_init(|| {
            let begun = self.begun_id();
            let now = if self.keeps_age { None } else { self.core.next_id(None) };
            now.map_or(begun, |now| {
                TxnId { first_start: self.live.priority.age(now.first_start), ..begun }
                    .spared_if(self.is_patient)
            })
        })
    }

    /// The state of an open transaction. The first use lists it for heartbeats and status pages.
    pub(crate) fn open(&self) -> Result<MutexGuard<'_, TxnState>, KvError> {
        let mut state = self.live.state.lock();
        state.check_open()?;
        if !state.is_listed {
            state.is_listed = true;
            drop(state);
            self.core.live.add(self.begun_id(), Arc::clone(&self.live));
            state = self.live.state.lock();
            state.check_open()?;
        }
        Ok(state)
    }

    /// Wait limits for a read: the lock timeout.
    pub(crate) fn wait_limits(&self, state: &TxnState) -> WaitLimits {
        let locks = state.lock_timeout.map(|timeout| (self.open_id(), timeout));
        WaitLimits { locks, commit: None }
    }

    /// Wait limits for a commit: the lock timeout and cancellation.
    fn commit_wait_limits(&self, state: &TxnState) -> WaitLimits {
        WaitLimits { commit: Some(Arc::clone(&self.live)), ..self.wait_limits(state) }
    }

    /// Marks the transaction dead if `result` demands a retry.
    pub(crate) fn note<T>(&self, result: Result<T, KvError>) -> Result<T, KvError> {
        if let Err(error @ KvError::Retry { .. }) = &result {
            let mut state = self.live.state.lock();
            if state.phase == Phase::Open {
                state.phase = Phase::Dead(error.clone());
            }
        }
        result
    }

    /// Sends `Rollback` to all touched shards without waiting. It follows earlier requests on the same connections, and
    /// if it is lost the locks expire.
    fn abandon(&self) {
        let touched = {
            let mut state = self.live.state.lock();
            if state.phase == Phase::Ended {
                return;
            }
            state.phase = Phase::Ended;
            state.buffer = WriteBuffer::new();
            state.sent = None;
            state.late.end_statement();
            state.far = Default::default();
            if self.core.has(Planted::RememberReleasedLocks) {
                state.held.pass_on();
            }
            std::mem::take(&mut state.touched)
        };
        self.unlist();
        if let Some(id) = self.id() {
            self.core.roll_back(id, touched);
        }
    }

    fn unlist(&self) {
        if std::mem::take(&mut self.live.state.lock().is_listed) {
            self.core.live.remove(self.begun_id());
        }
    }
}

impl Core {
    /// Sends `Rollback` to shards without waiting.
    pub(crate) fn roll_back(&self, id: TxnId, touched: impl IntoIterator<Item = Touched>) {
        for Touched { shard, registration } in touched {
            let request = Request::Rollback { id };
            match registration {
                Some(_) => self.tell(shard, request),
                // Such a shard is also told after a commit, whose parts the rollback must not reach.
                None => drop(self.client.call(self.leader_or_guess(&shard), shard.group(), request)),
            }
        }
    }
}

impl Drop for Txn {
    fn drop(&mut self) {
        self.abandon();
        // If the commit's future was dropped, the transaction is still listed.
        self.unlist();
    }
}
