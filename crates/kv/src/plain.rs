//! Plain reads of read-write transactions: lock-free snapshot reads, and their validation (docs/decisions/0041).
//!
//! ```text
//!   plain read -----------> reads the snapshot at `r`, and joins the read set
//!   row locked above `r` -> has the read set changed? no: `r` advances; yes: restart
//!   commit of writes -----> the leaders lock and compare the read set; the rest is as for locking reads
//! ```
//! A transaction that only read a fresh snapshot commits without a message. The rules are in [`View`], which the
//! in-memory store shares.

use bytes::Bytes;
use meridian_kv_api::{
    FragmentPage, KvError, KvTxn, LockWait, Locking, ReadCheck, ReadLock, Reads, RetryReason, ScanPage,
    ScanRequest, SpansRequest, View, covered,
};
use meridian_shard::ReadSet;
use meridian_tuning::shortcut;
use meridian_types::{Gate, Key, Span, Timestamp};

use crate::limits::CHUNK_BYTES;
use crate::load::reads::OwnReader;
use crate::read;
use crate::site::Keys;
use crate::snapshot::Snapshot;
use crate::txn::{LockingReader, Txn, TxnState};

shortcut! {
    /// The commit in one shard proves the reads there.
    const READS_BESIDE_WRITES;
}

pub(crate) const CHANGED: KvError = KvError::Retry { reason: RetryReason::Changed };

/// One attempt at a plain read.
struct Plain<'a> {
    keys: Keys<'a>,
    locking: Locking,
    at: Timestamp,
    /// Set if the read may meet the transaction's hidden writes, to the first layer that it must not see.
    below_layer: Option<u32>,
}

impl Txn {
    /// True if the read should first try the snapshot instead of locking.
    pub(crate) fn reads_plainly(&self, locking: Locking) -> bool {
        locking.lock == ReadLock::None
            || (locking.wait == LockWait::Wait && self.live().state.lock().view.leaves_locks())
    }

    /// True if a load must read under locks. At SERIALIZABLE it locks all reads, since a validation at the commit would
    /// lose much work. The reads of a SKIP LOCKED query are never validated. Older leaders show hidden writes only to
    /// locking reads.
    fn load_must_lock(&self, state: &TxnState, meets_hidden: bool, locking: Locking) -> bool {
        let is_validated = matches!(state.view.mode(), Reads::Proved | Reads::Locked)
            && locking.wait != LockWait::SkipLocked;
        state.load.is_begun() && (is_validated || (meets_hidden && !self.core().is_open(Gate::Replication6)))
    }

    /// Chooses the snapshot for a plain read; `None` if the read must lock.
    fn plain<'a>(&self, keys: Keys<'a>, locking: Locking) -> Result<Option<Plain<'a>>, KvError> {
        if locking.wait != LockWait::SkipLocked && !self.may_read_unlocked(keys) {
            return Ok(None);
        }
        let mut state = self.live().state.lock();
        state.check_open()?;
        let below_layer = state.load.shown_below(keys, locking.sight);
        if self.load_must_lock(&state, below_layer.is_some(), locking) {
            return Ok(None);
        }
        let latest = || Ok(self.core().now()?.latest());
        let view: &mut View = &mut state.view;
        let at = match locking.wait {
            LockWait::SkipLocked => Some(view.skip_locked_snapshot(latest)?),
            LockWait::Wait | LockWait::NoWait if view.must_lock() => None,
            LockWait::Wait | LockWait::NoWait => view.snapshot(latest)?,
        };
        Ok(at.map(|at| Plain { keys, locking, at, below_layer }))
    }

    fn own_reader(&self, plain: &Plain<'_>) -> Option<OwnReader<'_>> {
        plain.below_layer.map(|below_layer| OwnReader { txn: self, at: plain.at, below_layer })
    }

    /// Adds `spans` to the read set. Returns `false` if the read must be repeated: the snapshot has moved, or writes
    /// that it shows have left the buffer meanwhile.
    fn note_read(&self, plain: &Plain<'_>, spans: impl IntoIterator<Item = Span>) -> bool {
        let Plain { keys, locking, at, below_layer } = *plain;
        let mut state = self.live().state.lock();
        state.load.shown_below(keys, locking.sight) == below_layer
            && !self.load_must_lock(&state, below_layer.is_some(), locking)
            && (locking.wait == LockWait::SkipLocked
                || spans.into_iter().all(|span| state.view.note(at, span)))
    }

    /// Reads a key without a lock; `None` where the transaction has to lock.
    pub(crate) async fn get_plainly(
        &self,
        key: &Key,
        locking: Locking,
    ) -> Result<Option<Option<Bytes>>, KvError> {
        while let Some(plain) = self.plain(Keys::Point(key), locking)? {
            let value = match self.own_reader(&plain) {
                Some(own) => {
                    self.note(Box::pin(read::points(&own, std::slice::from_ref(key))).await)?.remove(0)
                }
                None => self.series.get(&Snapshot::new_at(self, plain.at), key).await?,
            };
            if self.note_read(&plain, [Span::point(key)]) {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// Like [`Txn::get_plainly`], for several keys.
    pub(crate) async fn multi_get_plainly(
        &self,
        keys: &[Key],
        locking: Locking,
    ) -> Result<Option<Vec<Option<Bytes>>>, KvError> {
        while let Some(plain) = self.plain(Keys::Points(keys), locking)? {
            let values = match self.own_reader(&plain) {
                Some(own) => self.note(Box::pin(read::points(&own, keys)).await)?,
                None => self.series.points(&Snapshot::new_at(self, plain.at), keys).await?,
            };
            if self.note_read(&plain, keys.iter().map(Span::point)) {
                return Ok(Some(values));
            }
        }
        Ok(None)
    }

    /// Like [`Txn::get_plainly`], for one page of a scan.
    pub(crate) async fn scan_plainly(&self, request: &ScanRequest) -> Result<Option<ScanPage>, KvError> {
        while let Some(plain) = self.plain(Keys::Span(&request.span), request.locking)? {
            let page = match self.own_reader(&plain) {
                Some(own) => self.note(Box::pin(read::page(&own, request)).await)?,
                None => self.series.page(&Snapshot::new_at(self, plain.at), request).await?,
            };
            if self.note_read(&plain, [page.covered(&request.span, request.reverse)]) {
                return Ok(Some(page));
            }
        }
        Ok(None)
    }

    /// Runs a fragment on the snapshot. Declines if the span has own writes, which the fragment would not see.
    pub(crate) async fn run_fragment_plainly(
        &self,
        request: ScanRequest,
        fragment: Bytes,
    ) -> Option<FragmentPage> {
        let (span, reverse, locking) = (request.span.clone(), request.reverse, request.locking);
        let has_written = self.live().state.lock().buffer.seen_in(&span, locking.sight).next().is_some();
        if has_written || !self.reads_plainly(locking) {
            return None;
        }
        let plain =
            self.plain(Keys::Span(&span), locking).ok()?.filter(|plain| plain.below_layer.is_none())?;
        let page = Snapshot::new_at(self, plain.at).run_fragment(request, fragment).await?;
        self.note_read(&plain, [covered(&span, page.resume.as_ref(), reverse)]).then_some(page)
    }

    /// See [`KvTxn::share_snapshot`].
    pub(crate) async fn share_plainly(&self, spans: &[Span]) -> Option<Timestamp> {
        if spans.iter().any(|span| self.may_have_written(span)) {
            return None;
        }
        let plain = self
            .plain(Keys::Spans(spans), Locking::PLAIN)
            .ok()?
            .filter(|plain| plain.below_layer.is_none())?;
        Snapshot::new_at(self, plain.at).share_snapshot(spans).await?;
        self.note_read(&plain, spans.iter().cloned()).then_some(plain.at)
    }

    /// Like [`Txn::get_plainly`], for the first pages of many spans.
    pub(crate) async fn scan_spans_plainly(
        &self,
        request: &SpansRequest,
    ) -> Result<Option<Vec<ScanPage>>, KvError> {
        let SpansRequest { ref spans, reverse, locking, .. } = *request;
        while let Some(plain) = self.plain(Keys::Spans(spans), locking)? {
            let pages = match self.own_reader(&plain) {
                Some(own) => self.note(Box::pin(read::pages(&own, request, Vec::new())).await)?,
                None => self.series.pages(&Snapshot::new_at(self, plain.at), request).await?,
            };
            if self.note_read(&plain, pages.iter().zip(spans).map(|(page, span)| page.covered(span, reverse)))
            {
                return Ok(Some(pages));
            }
        }
        Ok(None)
    }

    /// Returns the locking for a plain read that cannot use the snapshot. First locks and validates the read set, so
    /// that earlier and later reads are consistent.
    pub(crate) async fn lock_plainly(&self, locking: Locking) -> Result<Locking, KvError> {
        if locking.lock != ReadLock::None {
            return Ok(locking);
        }
        // Reads that wait for a vote stay consistent with this one, which advances the snapshot if it has to.
        if !self.voting.locks_others() || self.live().state.lock().load.is_begun() {
            self.validate_reads().await?;
        }
        // The read stands in for one of the snapshot, so it must not return newer rows.
        Ok(locking.locked().found())
    }

    /// Checks a locking read against the snapshot. `newest` bounds the timestamps of the rows that it returned.
    pub(crate) async fn check_locked_read(&self, newest: Timestamp, locking: Locking) -> Result<(), KvError> {
        let check = self.live().state.lock().view.note_locked_read(newest, locking);
        if check == ReadCheck::Valid { Ok(()) } else { Box::pin(self.handle_newer_row(check)).await }
    }

    async fn handle_newer_row(&self, mut check: ReadCheck) -> Result<(), KvError> {
        if check == ReadCheck::Revalidate {
            if self.advance_snapshot().await? {
                return Ok(());
            }
            check = self.live().state.lock().view.invalidate();
        }
        if check == ReadCheck::RestartStatement { Err(CHANGED) } else { self.note(Err(CHANGED)) }
    }

    /// Advances the snapshot to the present. Returns `false` if a row in the read set has changed.
    pub(crate) async fn advance_snapshot(&self) -> Result<bool, KvError> {
        if self.live().state.lock().view.is_pinned() {
            return Ok(false);
        }
        loop {
            let latest = self.core().now()?.latest();
            let Some((from, read_set, to)) = self.live().state.lock().view.to_compare(latest) else {
                return Ok(true);
            };
            let present = Snapshot::new_at(self, to);
            if !read::is_unchanged(&present, read_set.iter().collect(), from).await? {
                return Ok(false);
            }
            if self.live().state.lock().view.advance_snapshot(from, to, &read_set) {
                return Ok(true);
            }
        }
    }

    /// Validates the read set: the leaders lock it and check that it is unchanged since the snapshot.
    ///
    /// # Errors
    /// [`KvError::Retry`] if a row has changed.
    pub(crate) async fn validate_reads(&self) -> Result<(), KvError> {
        let mut validated: Vec<Span> = Vec::new();
        loop {
            // The read set stays until it is validated, because a savepoint lets the transaction outlive a cancellation.
            let (at, spans) = {
                let view = &mut self.live().state.lock().view;
                let spans: Vec<Span> = view.read_set().iter().collect();
                if spans.is_empty() || spans == validated {
                    view.take();
                    return Ok(());
                }
                (view.at(), spans)
            };
            let validator = LockingReader::validator(self);
            let unchanged = read::is_unchanged(&validator, spans.clone(), at).await;
            self.note(unchanged.and_then(|unchanged| if unchanged { Ok(()) } else { Err(CHANGED) }))?;
            validated = spans;
        }
    }

    /// Takes the read set if `Commit` itself can validate it, which saves a round trip. All reads, locks and writes
    /// must be in one shard.
    pub(crate) fn reads_beside_writes(&self) -> Option<ReadSet> {
        let mut state = self.live().state.lock();
        if state.load.is_begun()
            || state.bounds.min > Timestamp::ZERO
            || state.buffer.bytes() > CHUNK_BYTES.get()
        {
            return None;
        }
        let (first, _) = state.buffer.iter().next()?;
        let shard = self.core().router.shard(first)?;
        let span = &shard.descriptor.span;
        let is_one = state.buffer.iter().all(|(key, _)| span.contains(key.as_bytes()))
            && state.touched.iter().all(|touched| touched.shard.group() == shard.group())
            && state.view.read_set().iter().all(|read_set| span.contains_span(&read_set));
        if !is_one || !READS_BESIDE_WRITES.is_allowed() {
            return None;
        }
        let (since, read_set) = state.view.take()?;
        Some(ReadSet { since, spans: read_set.iter().collect(), expected: Vec::new() })
    }

    /// True if the transaction wrote nothing, and read at a snapshot older than its start.
    pub(crate) fn has_read_old(&self) -> bool {
        let state = self.live().state.lock();
        state.check_open().is_ok() && state.buffer.is_empty() && !state.load.is_begun() && state.view.is_old()
    }

    /// True if the transaction has both writes and a read set.
    pub(crate) fn needs_validation(&self) -> bool {
        let state = self.live().state.lock();
        state.check_open().is_ok()
            && (!state.buffer.is_empty() || state.load.is_begun())
            && state.view.has_read_set()
    }
}
