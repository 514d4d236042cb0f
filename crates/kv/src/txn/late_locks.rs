//! Locks that a statement asks for one by one, and gets in batches (docs/decisions/0079).
//!
//! ```text
//!   many small locking reads --> further ones are *guessed* from a fresh snapshot, without a lock
//!   a full batch, the statement's end --> the leaders lock and read these keys; another value: the transaction restarts
//! ```
//! A guess that holds is what a locking read at that later moment returns, and its lock stays until the commit.
//!
//! An INSERT that is a whole transaction *assumes* that its checks pass, and its commit makes them (docs/decisions/0096).
//!
//! Invariant: no write leaves the gateway while a guess is open.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_kv_api::{
    KvError, LockWait, Locking, ReadLock, Reads, ScanPage, ScanRequest, SpanSet, SpansRequest,
};
use meridian_shard::{Expectation, Write};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Duration, Gate, Key, KeyValues, Span, Timestamp};

use super::{LockingReader, Txn, TxnState};
use crate::plain::CHANGED;
use crate::series::index_of;
use crate::snapshot::Snapshot;
use crate::{read, sweep};

shortcut! {
    /// Small locking reads get their locks later, in batches.
    const GUESSES;
    /// The commit makes the checks of a lone INSERT.
    const ASSUMPTIONS;
}

tunable! {
    /// Small locking reads that a statement makes at once. Short statements thus queue for hot rows, and never restart.
    const PROMPT_READS: usize = 64, eager = 0;
    /// A read of more keys is worth its own request.
    const SMALL_READ_KEYS: usize = 8, small = 2;
    /// The leader looks assumed keys up under the replica's lock.
    const ASSUMPTIONS_MAX: usize = 32, small = 2;
    const BATCH_KEYS: usize = 1024, small = 3;
    const BATCH_BYTES: usize = 1 << 20, small = 200;
    /// Guesses from an older snapshot would be wrong more often.
    const SNAPSHOT_AGE_MAX: Duration = Duration::from_millis(200), small = Duration::from_millis(1);
}

/// The guesses of a transaction's current statement.
#[derive(Default)]
pub(crate) struct LateLocks {
    pub(super) is_allowed: bool,
    pub(super) may_assume: bool,
    /// These outlast the statement.
    assumptions: Vec<Expectation>,
    small_reads: usize,
    /// The snapshot of the current batch.
    at: Option<Timestamp>,
    guesses: Vec<(Locking, BTreeMap<Key, Option<Bytes>>)>,
    /// Guessed spans, each with all of its rows.
    spans: Vec<(Locking, Span, KeyValues)>,
    guessed_bytes: usize,
    /// Covers the transaction's hidden writes, which no snapshot shows.
    hidden: SpanSet,
}

impl LateLocks {
    pub(super) fn is_empty(&self) -> bool {
        self.guesses.is_empty() && self.spans.is_empty()
    }

    fn is_full(&self) -> bool {
        BATCH_BYTES.is_reached_by(self.guessed_bytes)
            || BATCH_KEYS.is_reached_by(self.spans.len())
            || self.guesses.iter().any(|(_, keys)| BATCH_KEYS.is_reached_by(keys.len()))
    }

    pub(super) fn end_statement(&mut self) {
        let (hidden, assumptions) = (std::mem::take(&mut self.hidden), self.take_assumptions());
        *self = LateLocks { hidden, assumptions, ..LateLocks::default() };
    }

    pub(crate) fn take_assumptions(&mut self) -> Vec<Expectation> {
        std::mem::take(&mut self.assumptions)
    }

    /// Turns the assumptions into guesses, because no commit message will carry them.
    pub(crate) fn stop_assuming(&mut self) {
        self.may_assume = false;
        for Expectation { key, exists } in self.take_assumptions() {
            self.add(
                key,
                exists.then(Bytes::new),
                if exists { Locking::KEY_SHARE } else { Locking::EXCLUSIVE },
            );
        }
    }

    /// Notes ascending writes that are about to be hidden at the shards.
    pub(crate) fn note_hidden(&mut self, writes: &[Write]) {
        // The indexes of a family alternate, so each has many runs of keys.
        let mut ends = BTreeMap::new();
        for Write { key, .. } in writes {
            if let Some(index) = meridian_keys::family::owner(key.as_bytes()) {
                ends.entry(index).or_insert((key, key)).1 = key;
            }
        }
        ends.into_values().for_each(|(first, last)| self.hidden.insert(Span::around(first, last)));
    }

    /// True if the transaction may have a write of the key that is not in its buffer any more.
    pub(super) fn may_have_hidden(&self, key: &Key) -> bool {
        self.hidden.contains(key)
    }

    fn guessed(&self, key: &Key, locking: Locking) -> Option<Option<Bytes>> {
        self.guesses.iter().find(|(of, _)| *of == locking)?.1.get(key).cloned()
    }

    fn add(&mut self, key: Key, value: Option<Bytes>, locking: Locking) -> Option<Bytes> {
        let at = self.guesses.iter().position(|(of, _)| *of == locking).unwrap_or_else(|| {
            self.guesses.push((locking, BTreeMap::new()));
            self.guesses.len() - 1
        });
        self.guessed_bytes += key.as_bytes().len() + value.as_ref().map_or(0, Bytes::len);
        self.guesses[at].1.entry(key).or_insert(value).clone()
    }
}

impl Txn {
    /// The answer for each of `keys` if the read is a check that may be left to the commit. That pays only if it saves
    /// a message.
    pub(super) fn assume(&self, keys: &[Key], locking: Locking) -> Option<Option<Bytes>> {
        let exists = locking == Locking::KEY_SHARE;
        if !exists && locking != Locking::EXCLUSIVE {
            return None;
        }
        let late = &mut self.live.state.lock().late;
        let is_remote = |key: &Key| {
            let leader = self.core.router.shard(key).and_then(|shard| shard.leader());
            leader.is_some_and(|leader| leader != self.core.node)
        };
        let assumes = late.may_assume
            && late.guesses.is_empty()
            && !ASSUMPTIONS_MAX.is_exceeded_by(late.assumptions.len() + keys.len())
            && self.core.is_open(Gate::Replication3)
            && keys.iter().any(is_remote)
            && keys.iter().all(|key| index_of(key).is_some())
            && ASSUMPTIONS.is_allowed();
        assumes.then(|| {
            late.assumptions.extend(keys.iter().map(|key| Expectation { key: key.clone(), exists }));
            exists.then(Bytes::new)
        })
    }

    /// Counts a locking read of so many keys. Returns `true` if [`Txn::guess`] is worth a try.
    pub(super) fn may_guess(&self, keys: usize, locking: Locking) -> bool {
        if locking.wait != LockWait::Wait
            || locking.lock == ReadLock::None
            || SMALL_READ_KEYS.is_exceeded_by(keys)
        {
            return false;
        }
        let late = &mut self.live.state.lock().late;
        late.small_reads += usize::from(late.is_allowed);
        // A guess must not contradict an assumption about the same key.
        late.is_allowed
            && PROMPT_READS.is_exceeded_by(late.small_reads)
            && late.assumptions.is_empty()
            && GUESSES.is_allowed()
    }

    /// True if this node has a replica of the key, and another one leads it.
    fn saves_a_trip(&self, key: &Key) -> bool {
        let local = self.core.node;
        self.core
            .router
            .shard(key)
            .is_some_and(|shard| shard.leader() != Some(local) && shard.has_data_on(local))
    }

    fn guess_timestamp(&self, state: &mut TxnState) -> Result<Timestamp, KvError> {
        let now = self.core.now()?.latest();
        let at = state.late.at.filter(|at| !SNAPSHOT_AGE_MAX.is_exceeded_by(now.since(*at))).unwrap_or(now);
        Ok(*state.late.at.insert(at.max(state.view.newest_seen())))
    }

    /// Answers a locking read without its lock; `None` if the caller has to take the lock now.
    pub(super) async fn guess(&self, key: &Key, locking: Locking) -> Result<Option<Option<Bytes>>, KvError> {
        let saves_a_trip = self.saves_a_trip(key);
        let is_check = locking == Locking::EXCLUSIVE || locking == Locking::KEY_SHARE;
        let (at, guesses_rows) = {
            let mut state = self.open()?;
            if let Some(value) = state.late.guessed(key, locking) {
                return Ok(Some(value));
            }
            // At the weaker levels a concurrent change of a row must not restart the transaction.
            let guesses_rows = saves_a_trip && state.view.mode() == Reads::Proved;
            let is_of_table = meridian_keys::IndexKey::parse(key.as_bytes()).is_ok();
            if !(is_check || guesses_rows) || !is_of_table || state.late.hidden.contains(key) {
                return Ok(None);
            }
            (self.guess_timestamp(&mut state)?, guesses_rows)
        };
        let snapshot = Snapshot::new_at(self, at);
        let value = match saves_a_trip {
            true => Some(self.guess_series.get(&snapshot, key).await?),
            false => self.guess_series.get_ahead(&snapshot, key).await?,
        };
        // Otherwise a check that would fail waits for its lock: the holder may be about to make it pass.
        let is_usable =
            |value: &Option<Bytes>| guesses_rows || value.is_some() == (locking == Locking::KEY_SHARE);
        let Some(value) = value.filter(is_usable) else { return Ok(None) };
        let (value, is_full) = {
            let mut state = self.open()?;
            if value.is_some() {
                state.weak.note_row(key, locking);
            }
            (state.late.add(key.clone(), value, locking), state.late.is_full())
        };
        if is_full {
            self.confirm_guesses().await?;
        }
        Ok(Some(value))
    }

    /// Like [`Txn::guess`], for all of the keys or none.
    pub(super) async fn guess_all(
        &self,
        keys: &[Key],
        locking: Locking,
    ) -> Result<Option<Vec<Option<Bytes>>>, KvError> {
        let mut values = Vec::with_capacity(keys.len());
        for key in keys {
            let Some(value) = self.guess(key, locking).await? else { return Ok(None) };
            values.push(value);
        }
        Ok(Some(values))
    }

    /// Like [`Txn::guess_all`], for spans that each fit into their page.
    pub(super) async fn guess_spans(&self, request: &SpansRequest) -> Result<Option<Vec<ScanPage>>, KvError> {
        let SpansRequest { ref spans, reverse, limit, locking } = *request;
        let locking = Locking { sight: meridian_kv_api::Sight::Latest, ..locking };
        if reverse || !spans.iter().all(|span| self.saves_a_trip(&span.start)) {
            return Ok(None);
        }
        let at = {
            let mut state = self.open()?;
            if state.view.mode() != Reads::Proved || state.load.is_begun() {
                return Ok(None);
            }
            self.guess_timestamp(&mut state)?
        };
        let (snapshot, mut pages) = (Snapshot::new_at(self, at), Vec::with_capacity(spans.len()));
        for span in spans {
            let page = self
                .guess_series
                .page(&snapshot, &ScanRequest { span: span.clone(), reverse, limit, locking })
                .await?;
            if page.resume.is_some() {
                return Ok(None);
            }
            pages.push(page);
        }
        let is_full = {
            let mut state = self.open()?;
            for (span, page) in spans.iter().zip(&pages) {
                state.late.guessed_bytes += page.rows.bytes();
                // A copy, since the rows may be a small part of a large page.
                state.late.spans.push((locking, span.clone(), page.rows.iter().collect()));
            }
            state.late.is_full()
        };
        if is_full {
            self.confirm_guesses().await?;
        }
        Ok(Some(pages))
    }

    /// Takes the locks of all open guesses.
    ///
    /// # Errors
    /// [`KvError::Retry`] if a guess was wrong.
    pub(crate) async fn confirm_guesses(&self) -> Result<(), KvError> {
        self.confirm_far_guesses().await?;
        if self.live.state.lock().late.is_empty() {
            return Ok(());
        }
        self.note(Box::pin(self.lock_guessed()).await)?;
        self.note(Box::pin(self.lock_guessed_spans()).await)
    }

    async fn lock_guessed_spans(&self) -> Result<(), KvError> {
        loop {
            let mut guesses = self.open()?.late.spans.clone();
            let Some(&(locking, ..)) = guesses.first() else { return Ok(()) };
            guesses.retain(|guess| guess.0 == locking);
            let spans = guesses.iter().map(|guess| guess.1.clone()).collect();
            let (reader, reverse, limit) = (LockingReader::new(self, locking), false, usize::MAX);
            let pages =
                sweep::pages(&reader, &SpansRequest { spans, reverse, limit, locking }, false).await?;
            for (mut page, (_, _, guessed)) in pages.into_iter().zip(&guesses) {
                while let Some(span) = page.resume.take()
                    && page.rows.len() <= guessed.len()
                {
                    let next = read::page(&reader, &ScanRequest { span, reverse, limit, locking }).await?;
                    page = ScanPage {
                        rows: page.rows.iter().chain(next.rows.iter()).collect(),
                        resume: next.resume,
                    };
                }
                if page.rows != *guessed {
                    return Err(CHANGED);
                }
            }
            self.check_locked_read(reader.newest(), locking).await?;
            self.open()?
                .late
                .spans
                .extract_if(.., |guess| guess.0 == locking)
                .take(guesses.len())
                .for_each(drop);
        }
    }

    async fn lock_guessed(&self) -> Result<(), KvError> {
        loop {
            // The guesses stay in place meanwhile, because a handler may catch a cancellation and go on.
            let (locking, keys, guessed) = {
                let mut state = self.open()?;
                let Some((locking, guesses)) = state.late.guesses.first() else {
                    (state.late.at, state.late.guessed_bytes) = (None, 0);
                    return Ok(());
                };
                let keys: Vec<Key> = guesses.keys().cloned().collect();
                (*locking, keys, guesses.values().cloned().collect::<Vec<_>>())
            };
            let reader = LockingReader::new(self, locking);
            let found = read::points(&reader, &keys).await?;
            let holds = if locking == Locking::KEY_SHARE {
                found.iter().map(Option::is_some).eq(guessed.iter().map(Option::is_some))
            } else {
                found == guessed
            };
            if !holds {
                return Err(CHANGED);
            }
            // These keys were guessed to be free, and are written by now. At REPEATABLE READ a newer deletion counts.
            let checked = if locking == Locking::EXCLUSIVE { Locking::ROW } else { locking };
            self.check_locked_read(reader.newest(), checked).await?;
            self.note_held(&keys, &found, locking, reader.newest());
            self.open()?.late.guesses.retain(|(of, guesses)| *of != locking || !guesses.keys().eq(&keys));
        }
    }
}
