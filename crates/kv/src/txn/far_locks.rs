//! Writes by key that do not wait for a distant leader (docs/decisions/0140).
//!
//! ```text
//!   locking read --> the row is *guessed* from a replica of this region; the lock request leaves in the background
//!   a read of the buffer, rows for the client, an error --> the lock is awaited; another value: the transaction restarts
//!   COMMIT --> guesses whose locks have not arrived join the read set, which the commit's own messages prove
//! ```
//! Invariant: a transaction commits only if each guess was confirmed under its lock, or is in the read set at or above
//! the timestamp at which it was read.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::FutureExt;
use meridian_kv_api::{FarWrites, Geography, KvError, LockWait, Locking, Newer, ReadLock, Reads, trips};
use meridian_rpc::Call;
use meridian_shard::{ReadOp, Request};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Duration, Gate, Key, Span, Timestamp};
use parking_lot::Mutex;

use super::{LockingReader, Txn};
use crate::plain::CHANGED;
use crate::planted::Planted;
use crate::read::{self, value_of};
use crate::router::Shard;
use crate::site::Keys;
use crate::snapshot::Snapshot;

shortcut! {
    /// A near replica answers a locking read, while its lock is on the way.
    const FAR_GUESSES;
}

tunable! {
    /// Open guesses of one transaction. Further reads wait for their locks.
    const GUESSES_MAX: usize = 128, small = 2;
    /// A row that this gateway has locked more recently is probably newer than the replica's closed timestamp.
    const WARM_FOR: Duration = Duration::from_millis(600), eager = Duration::ZERO;
}

const WARM_SLOTS: usize = 4096;

/// A row that was read without its lock.
struct Guess {
    key: Key,
    value: Bytes,
    at: Timestamp,
    locking: Locking,
    shard: Arc<Shard>,
    /// The lock request; `None` after it has failed.
    call: Option<Call>,
}

/// The open guesses of a transaction. They outlast their statements.
#[derive(Default)]
pub(crate) struct FarLocks {
    pub(super) mode: FarWrites,
    open: Vec<Guess>,
}

impl FarLocks {
    /// True if the session asks for the locks, and some are missing.
    pub(super) fn is_due(&self) -> bool {
        self.mode == FarWrites::Confirm && !self.open.is_empty()
    }
}

/// Hashes of the distant keys that a gateway has locked, each with the time. A collision only costs a wrong guess.
#[derive(Default)]
pub(crate) struct WarmKeys(Mutex<Vec<(u64, Timestamp)>>);

impl WarmKeys {
    /// Notes a lock. Returns `true` if the last one was taken a moment ago.
    fn note(&self, key: &Key, now: Timestamp) -> bool {
        let mut hasher = DefaultHasher::new();
        key.as_bytes().hash(&mut hasher);
        let hash = hasher.finish();
        let mut slots = self.0.lock();
        slots.resize(WARM_SLOTS, (0, Timestamp::ZERO));
        let (known, then) = std::mem::replace(&mut slots[hash as usize % WARM_SLOTS], (hash, now));
        known == hash && !WARM_FOR.is_reached_by(now.since(then))
    }
}

impl Txn {
    /// True if [`Txn::guess_far`] is worth a try.
    pub(super) fn may_guess_far(&self, key: &Key, locking: Locking) -> bool {
        self.core.spans_regions()
            && locking.lock >= ReadLock::NoKeyExclusive
            && locking.wait == LockWait::Wait
            && locking.newer == Newer::Counts
            && self.core.is_led_abroad(key)
            && self.core.is_stored_nearby(key)
            && self.core.is_open(Gate::Regions4)
    }

    /// The timestamp for a guess of `key`; `None` if the read must wait for its lock.
    fn far_timestamp(&self, key: &Key) -> Result<Option<Timestamp>, KvError> {
        let now = self.core.now()?;
        let (is_warm, closed) =
            (self.core.warm_keys.note(key, now.earliest()), self.core.closed_everywhere(now));
        let state = self.open()?;
        let FarWrites::Guess { from } = state.far.mode else { return Ok(None) };
        // The commit proves all reads from the oldest one on, so a guess must not be older than those of the snapshot.
        let at = if state.view.has_read_set() { closed.max(state.view.at()) } else { closed };
        let is_fit = state.view.mode() == Reads::Proved
            && !state.load.is_begun()
            && !GUESSES_MAX.is_reached_by(state.far.open.len())
            && at >= from.max(self.core.site.beginning()).max(self.core.past_begins());
        Ok((is_fit && !is_warm && FAR_GUESSES.is_allowed()).then_some(at))
    }

    /// Answers a locking read from a near replica, and asks for the lock. `None` if the caller has to wait for it, as
    /// for a row that seems to be missing.
    pub(super) async fn guess_far(&self, key: &Key, locking: Locking) -> Result<Option<Bytes>, KvError> {
        let Some(at) = self.far_timestamp(key)? else { return Ok(None) };
        let Ok(Some(value)) = Snapshot::new_at(self, at).read_key(key).await else { return Ok(None) };
        let Some(shard) = self.core.router.shard(key) else { return Ok(None) };
        let registration = self.open()?.touch(&shard);
        let request =
            Request::Read { mode: self.mode(locking, registration), ops: vec![ReadOp::Get(key.clone())] };
        let leader = self.core.leader_or_guess(&shard);
        // The statement does not wait for this call, so it counts no trip.
        let call =
            trips::unmetered(async { Some(self.core.client.call(leader, shard.group(), request)) }).await;
        self.open()?.far.open.push(Guess {
            key: key.clone(),
            value: value.clone(),
            at,
            locking,
            shard,
            call,
        });
        self.open()?.weak.note_row(key, locking);
        self.has_guessed_far.store(true, Ordering::Relaxed);
        Ok(Some(value))
    }

    /// True if a read could return a write that rests on a guess of an earlier statement.
    pub(super) fn shows_far_guess(&self, keys: Keys<'_>) -> bool {
        let state = self.live.state.lock();
        let has_key = |key: &Key| state.buffer.get(key).is_some();
        let has_span = |span: &Span| state.buffer.range(span).next().is_some();
        !state.far.open.is_empty()
            && !matches!(state.far.mode, FarWrites::Guess { .. })
            && match keys {
                Keys::Point(key) => has_key(key),
                Keys::Points(keys) => keys.iter().any(has_key),
                Keys::Span(span) => has_span(span),
                Keys::Spans(spans) => spans.iter().any(has_span),
                Keys::Writes(_) => false,
            }
    }

    /// Confirms the guesses whose locks have arrived. Sends no message unless the snapshot has to move.
    async fn take_arrived_locks(&self) -> Result<(), KvError> {
        let mut arrived = Vec::new();
        for guess in &mut self.open()?.far.open {
            if let Some(answer) = guess.call.as_mut().and_then(|call| call.now_or_never()) {
                guess.call = None;
                let Guess { key, value, locking, shard, .. } = guess;
                arrived.extend(
                    answer.ok().map(|ok| (key.clone(), value.clone(), *locking, Arc::clone(shard), ok)),
                );
            }
        }
        for (key, guessed, locking, shard, response) in arrived {
            let (mut results, newest) = self.accept(&shard, response)?;
            let found = results.pop().map(value_of).transpose()?.flatten();
            self.confirm_far_guess((&key, &guessed), found, newest, locking).await?;
        }
        Ok(())
    }

    async fn confirm_far_guess(
        &self,
        (key, guessed): (&Key, &Bytes),
        found: Option<Bytes>,
        newest: Timestamp,
        locking: Locking,
    ) -> Result<(), KvError> {
        if found.as_ref() != Some(guessed) {
            return Err(CHANGED);
        }
        self.check_locked_read(newest, locking).await?;
        self.open()?.far.open.retain(|guess| guess.key != *key || guess.value != *guessed);
        Ok(())
    }

    /// Takes the locks of all open guesses.
    ///
    /// # Errors
    /// [`KvError::Retry`] if a guess was wrong.
    pub(super) async fn confirm_far_guesses(&self) -> Result<(), KvError> {
        if self.live.state.lock().far.open.is_empty() {
            return Ok(());
        }
        self.note(Box::pin(self.lock_far_guesses()).await)
    }

    async fn lock_far_guesses(&self) -> Result<(), KvError> {
        self.take_arrived_locks().await?;
        loop {
            // Asking again follows redirects and heeds the wait limits. The guesses stay in place meanwhile, because
            // the statement may be cancelled.
            let (locking, (keys, guessed)): (Locking, (Vec<Key>, Vec<Bytes>)) = {
                let state = self.open()?;
                let Some(locking) = state.far.open.first().map(|guess| guess.locking) else { return Ok(()) };
                let alike = state.far.open.iter().filter(|guess| guess.locking == locking);
                (locking, alike.map(|guess| (guess.key.clone(), guess.value.clone())).unzip())
            };
            let reader = LockingReader::new(self, locking);
            let found = read::points(&reader, &keys).await?;
            for ((key, guessed), found) in keys.iter().zip(&guessed).zip(found) {
                self.confirm_far_guess((key, guessed), found, reader.newest(), locking).await?;
            }
        }
    }

    /// Begins a commit: moves the open guesses into the read set, or confirms them if no read set will be proved.
    pub(super) async fn leave_far_guesses_to_commit(&self) -> Result<(), KvError> {
        if self.live.state.lock().far.open.is_empty() {
            return Ok(());
        }
        self.note(self.take_arrived_locks().await)?;
        {
            let state = &mut *self.open()?;
            if state.view.mode() == Reads::Proved && !state.buffer.is_empty() {
                for guess in std::mem::take(&mut state.far.open) {
                    if !self.core.has(Planted::TrustFarGuess) {
                        state.view.note_earlier(guess.at, Span::point(&guess.key));
                    }
                }
            }
        }
        self.confirm_far_guesses().await
    }
}
