//! The session's side: what it has, and how often.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_catalog::advisory::{LockOwner, LockRequest};
use meridian_datum::{SqlError, SqlState};
use meridian_exec::{Statement, is_victim, sql_error};
use meridian_keys::AdvisoryKey;
use meridian_kv_api::KvError;
use meridian_types::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::node::{Incarnation, Left, NodeLocks};
use crate::notices::Notices;
use crate::planted;
use crate::planted::Bug;

/// Locks that a session may have. Each is a row that all who wait for one read once a second.
const LOCKS_MAX: usize = 4096;

/// How often a session that waits looks at the lock.
const LOOK: Duration = Duration::from_millis(50);
/// How often it looks whether it waits for a dead node, or in a circle.
const LOOK_CLOSER: Duration = Duration::from_secs(1);

/// A lock and whether it is exclusive.
type Place = (AdvisoryKey, bool);

/// How often a session has a lock.
struct Held {
    request: LockRequest,
    by_session: u64,
    /// The number of the transaction's first call for it; `None` if it is not the transaction's.
    by_transaction: Option<u64>,
}

/// How often the running attempt has each session-level lock, as its statements see it. Zeros are not stored.
///
/// A count differs from the real one only while a retry has yet to repeat a call of an earlier attempt.
#[derive(Clone, Default)]
pub struct LockCounts(Arc<BTreeMap<Place, u64>>);

impl LockCounts {
    fn of(&self, place: Place) -> u64 {
        self.0.get(&place).copied().unwrap_or(0)
    }

    fn set(&mut self, place: Place, count: u64) {
        let counts = Arc::make_mut(&mut self.0);
        match count {
            0 => counts.remove(&place),
            _ => counts.insert(place, count),
        };
    }
}

#[derive(Default)]
struct State {
    incarnation: Option<Arc<Incarnation>>,
    held: BTreeMap<Place, Held>,
    /// What is asked for at the moment.
    asked: Option<Left>,
    /// A commit under the session's locks has an unknown outcome, and may take effect up to this timestamp.
    doubt: Timestamp,
    /// Counts requests.
    number: u64,
    /// Counts the calls for locks of transactions. A retry does not set it back, so the rollbacks that it repeats
    /// release no lock that the client has taken later.
    transaction_calls: u64,
    counts: LockCounts,
}

impl State {
    /// How often the session really has a lock for itself.
    fn by_session(&self, place: Place) -> u64 {
        self.held.get(&place).map_or(0, |held| held.by_session)
    }
}

/// The advisory locks of a session.
pub struct SessionLocks {
    node: Arc<NodeLocks>,
    session: u64,
    pid: i32,
    state: Mutex<State>,
    /// There is something for the transaction's end to do.
    has_end: AtomicBool,
}

/// What is asked of a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Wanted {
    pub key: AdvisoryKey,
    pub is_exclusive: bool,
    pub is_of_transaction: bool,
}

#[cold]
fn lost() -> SqlError {
    SqlError::new(
        SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
        "the advisory locks of this session were lost, since its node could not extend their lease",
    )
    .with_hint("Give them up with pg_advisory_unlock_all() and begin again.")
}

#[cold]
fn deadlock() -> SqlError {
    SqlError::new(SqlState::DEADLOCK_DETECTED, "deadlock detected")
        .with_detail("The session and others wait for each other's locks.")
}

#[cold]
fn timeout() -> SqlError {
    SqlError::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
}

#[cold]
fn too_many() -> SqlError {
    SqlError::new(SqlState::OUT_OF_MEMORY, "out of shared memory")
        .with_detail(format!("A session can have {LOCKS_MAX} advisory locks."))
}

#[cold]
fn not_owned(is_exclusive: bool) -> SqlError {
    let mode = if is_exclusive { "ExclusiveLock" } else { "ShareLock" };
    SqlError::new(SqlState::WARNING, format!("you don't own a lock of type {mode}"))
}

/// Whether an error is about the store's state of health and may be over in a moment.
fn is_passing(error: &KvError) -> bool {
    matches!(error, KvError::Unavailable { .. } | KvError::Retry { .. } | KvError::Ambiguous)
}

impl SessionLocks {
    /// The locks that end with the open transaction, in the order of their keys.
    ///
    /// # Errors
    /// 0A000 if the session has one of them for itself too, so that it cannot pass to a prepared transaction.
    pub fn of_transaction(&self) -> Result<Vec<Left>, SqlError> {
        let state = self.state.lock();
        let own = state.held.iter().filter(|(_, held)| held.by_transaction.is_some());
        let own: Vec<Left> = own.map(|((key, _), held)| (*key, held.request)).collect();
        let is_of_session = |place: Place| state.held.get(&place).is_some_and(|held| held.by_session > 0);
        if own.iter().any(|(key, _)| is_of_session((*key, true)) || is_of_session((*key, false))) {
            let message = "cannot PREPARE while holding both session-level and transaction-level locks on the same object";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(own)
    }

    pub fn new(node: Arc<NodeLocks>, session: u64, pid: i32) -> Arc<Self> {
        Arc::new(SessionLocks {
            node,
            session,
            pid,
            state: Mutex::default(),
            has_end: AtomicBool::new(false),
        })
    }

    /// The locks that are held, each with the number of times that the session has taken it for itself.
    pub fn counts(&self) -> Vec<(Wanted, u64)> {
        let count = |(&(key, is_exclusive), held): (&Place, &Held)| {
            (Wanted { key, is_exclusive, is_of_transaction: held.by_transaction.is_some() }, held.by_session)
        };
        self.state.lock().held.iter().map(count).collect()
    }

    pub fn holds_any(&self) -> bool {
        !self.state.lock().held.is_empty()
    }

    /// Until when the session has its locks for certain; `None` where it has none.
    ///
    /// # Errors
    /// 55000 when they are lost.
    pub fn bound(&self) -> Result<Option<Timestamp>, SqlError> {
        let state = self.state.lock();
        let Some(incarnation) = state.incarnation.as_ref().filter(|_| !state.held.is_empty()) else {
            return Ok(None);
        };
        if self.node.is_over(incarnation).map_err(sql_error)? {
            Err(lost())
        } else {
            Ok(Some(incarnation.lease_end()))
        }
    }

    /// Takes a lock. False where others are in the way and it does not wait.
    pub async fn lock(
        &self,
        wanted: Wanted,
        waits: bool,
        patience: Option<Duration>,
        stmt: &Statement,
    ) -> Result<bool, SqlError> {
        self.bound()?;
        let cancel = &stmt.cancel;
        let place = (wanted.key, wanted.is_exclusive);
        {
            let mut state = self.state.lock();
            if state.held.contains_key(&place) {
                self.count(&mut state, wanted);
                return Ok(true);
            }
            if state.held.len() >= LOCKS_MAX {
                return Err(too_many());
            }
        }
        let incarnation = cancel.guard(self.incarnation()).await?.map_err(sql_error)?;
        let request = {
            let mut state = self.state.lock();
            state.number += 1;
            let request = LockRequest {
                owner: LockOwner { holder: incarnation.holder, session: self.session },
                is_exclusive: wanted.is_exclusive,
                is_granted: false,
                number: state.number,
                pid: self.pid,
            };
            state.asked = Some((wanted.key, request));
            request
        };
        let got = cancel.guard(self.wait(wanted.key, request, &incarnation, waits, patience, stmt)).await;
        let got = got.and_then(|got| got);
        // A request that was refused may have been written all the same.
        if got.is_err() || waits && !matches!(got, Ok(true)) {
            self.give_up(vec![(wanted.key, request)]).await;
            if self.node.is_far() {
                // An interrupted command holds no lock on the row, so it can arrive after the withdrawal.
                self.node.release_later(vec![(wanted.key, request)], incarnation.lease_end());
            }
        }
        let mut state = self.state.lock();
        state.asked = None;
        if let Ok(true) = got {
            state.held.insert(place, Held { request, by_session: 0, by_transaction: None });
            self.count(&mut state, wanted);
        } else if state.held.is_empty() {
            state.incarnation = None;
        }
        got
    }

    /// Notes that a commit has ended without a known outcome. The end of the holder's lease bounds its timestamp.
    pub fn note_unknown_outcome(&self) {
        let state = &mut *self.state.lock();
        if let Some(incarnation) = &state.incarnation
            && !planted::has(Bug::ReleaseBeforeOutcome)
        {
            state.doubt = incarnation.lease_end();
        }
    }

    async fn give_up(&self, left: Vec<Left>) {
        let doubt = self.state.lock().doubt;
        self.node.give_up(left, doubt).await;
    }

    /// Counts a call that asks for a lock which is held.
    fn count(&self, state: &mut State, wanted: Wanted) {
        let place = (wanted.key, wanted.is_exclusive);
        let held = state.held.get_mut(&place).expect("the lock is held");
        if wanted.is_of_transaction {
            state.transaction_calls += 1;
            held.by_transaction.get_or_insert(state.transaction_calls);
            self.has_end.store(true, Ordering::SeqCst);
        } else {
            let count = state.counts.of(place);
            held.by_session += u64::from(count >= held.by_session);
            state.counts.set(place, count + 1);
        }
    }

    async fn incarnation(&self) -> Result<Arc<Incarnation>, KvError> {
        {
            let mut state = self.state.lock();
            if state.held.is_empty() {
                state.incarnation = None;
            }
            if let Some(known) = &state.incarnation {
                return Ok(known.clone());
            }
        }
        let incarnation = self.node.incarnation().await?;
        self.state.lock().incarnation = Some(incarnation.clone());
        Ok(incarnation)
    }

    async fn wait(
        &self,
        key: AdvisoryKey,
        request: LockRequest,
        incarnation: &Incarnation,
        waits: bool,
        patience: Option<Duration>,
        stmt: &Statement,
    ) -> Result<bool, SqlError> {
        let (end, mut is_suspect) = (patience.map(|patience| Instant::now() + patience), false);
        loop {
            match self.node.request(key, request, waits, incarnation.lease_end()).await {
                Ok(is_granted) if is_granted || !waits => return Ok(is_granted),
                Ok(_) => {}
                Err(error) if waits && is_passing(&error) => {
                    tracing::debug!(%error, "an advisory lock is asked for again");
                }
                Err(error) => return Err(sql_error(error)),
            }
            let closer = Instant::now() + LOOK_CLOSER;
            let pause_end = end.map_or(closer, |end| end.min(closer));
            let is_granted = self.await_grant(key, &request, Some(pause_end)).await;
            if !is_granted && end.is_some_and(|end| end <= Instant::now()) {
                return Err(timeout());
            }
            if self.node.is_over(incarnation).unwrap_or(false) {
                return Err(lost());
            }
            if is_granted && self.node.is_far() {
                return Ok(true);
            }
            // The search asks every node. One that hangs must delay neither the grant nor the timeout.
            let must_yield = !is_granted
                && tokio::select! {
                    biased;
                    found = is_victim(stmt, request.owner) => matches!(found, Ok(true)),
                    _ = self.await_grant(key, &request, end) => false,
                };
            if std::mem::replace(&mut is_suspect, must_yield) && must_yield {
                return Err(deadlock());
            }
        }
    }

    /// Returns `true` once the request is granted, or `false` at `end`.
    async fn await_grant(&self, key: AdvisoryKey, request: &LockRequest, end: Option<Instant>) -> bool {
        loop {
            let left = end.map_or(LOOK, |end| end.saturating_duration_since(Instant::now()));
            if left.is_zero() {
                return false;
            }
            // Whoever gives it up on another node wakes nobody here.
            let _ = tokio::time::timeout(left.min(LOOK), self.node.given_up.notified()).await;
            if matches!(self.node.is_granted(key, request).await, Ok(true)) {
                return true;
            }
        }
    }

    /// Gives up a lock of the session, once. False where it has none.
    pub async fn unlock(
        &self,
        key: AdvisoryKey,
        is_exclusive: bool,
        notices: &Notices,
    ) -> Result<bool, SqlError> {
        self.bound()?;
        let place = (key, is_exclusive);
        let gone = {
            let mut state = self.state.lock();
            let count = state.counts.of(place);
            if count == 0 {
                drop(state);
                notices.warn(not_owned(is_exclusive));
                return Ok(false);
            }
            state.counts.set(place, count - 1);
            // An earlier attempt may have made this release.
            if let Some(held) = state.held.get_mut(&place).filter(|held| held.by_session >= count) {
                held.by_session -= 1;
            }
            take_unused(&mut state)
        };
        self.give_up(gone).await;
        Ok(true)
    }

    /// Gives up all locks of the session, also those that are lost.
    pub async fn unlock_all(&self) {
        let gone = {
            let mut state = self.state.lock();
            state.held.values_mut().for_each(|held| held.by_session = 0);
            state.counts = LockCounts::default();
            take_unused(&mut state)
        };
        self.give_up(gone).await;
    }

    /// The present counts, for [`Self::rewind`].
    #[inline]
    pub fn mark(&self) -> LockCounts {
        self.state.lock().counts.clone()
    }

    /// Sets the counts back for work that runs again. The locks stay.
    pub fn rewind(&self, mark: &LockCounts) {
        let mut state = self.state.lock();
        if !Arc::ptr_eq(&state.counts.0, &mark.0) {
            state.counts = mark.clone();
            self.has_end.store(true, Ordering::SeqCst);
        }
    }

    /// `true` if a lock that the session had at the mark is free now. Work from before its release cannot run again,
    /// because it would lack the lock.
    #[inline]
    pub fn has_released(&self, mark: &LockCounts) -> bool {
        !mark.0.is_empty() && {
            let state = self.state.lock();
            !Arc::ptr_eq(&state.counts.0, &mark.0) && mark.0.keys().any(|place| state.by_session(*place) == 0)
        }
    }

    /// The present moment, for [`Self::roll_back_to`].
    pub fn savepoint(&self) -> u64 {
        self.state.lock().transaction_calls
    }

    /// Releases the locks that the transaction has first taken since a savepoint.
    pub async fn roll_back_to(&self, savepoint: u64) {
        let gone = {
            let mut state = self.state.lock();
            if state.transaction_calls == savepoint {
                return;
            }
            for held in state.held.values_mut() {
                held.by_transaction = held.by_transaction.filter(|call| *call <= savepoint);
            }
            take_unused(&mut state)
        };
        Box::pin(self.give_up(gone)).await;
    }

    /// The transaction has ended, and its locks with it. So have those that an earlier attempt at its statement took, and
    /// the last one did not.
    pub async fn end_transaction(&self) {
        if !self.has_end.load(Ordering::SeqCst) {
            return;
        }
        let gone = {
            let mut state = self.state.lock();
            self.has_end.store(false, Ordering::SeqCst);
            let State { held, counts, .. } = &mut *state;
            for (place, held) in held.iter_mut() {
                (held.by_session, held.by_transaction) = (held.by_session.min(counts.of(*place)), None);
            }
            let kept = held.iter().map(|(place, held)| (*place, held.by_session));
            *counts = LockCounts(Arc::new(kept.filter(|(_, count)| *count > 0).collect()));
            take_unused(&mut state)
        };
        // Apart, so that the future of every other commit stays small.
        Box::pin(self.give_up(gone)).await;
    }
}

/// Takes out what is not held any more, to be given up.
fn take_unused(state: &mut State) -> Vec<Left> {
    let mut unused = Vec::new();
    state.held.retain(|(key, _), held| {
        let is_used = held.by_session > 0 || held.by_transaction.is_some();
        if !is_used {
            unused.push((*key, held.request));
        }
        is_used
    });
    if state.held.is_empty() && state.asked.is_none() {
        state.incarnation = None;
    }
    unused
}

impl Drop for SessionLocks {
    /// A session that is gone has no locks, however it went.
    fn drop(&mut self) {
        let state = self.state.get_mut();
        for ((key, _), held) in &state.held {
            self.node.leave((*key, held.request));
        }
        if let Some(asked) = state.asked {
            self.node.leave(asked);
        }
    }
}
