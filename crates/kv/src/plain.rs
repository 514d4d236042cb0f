//! Plain reads of read-write transactions: a snapshot without locks, and the proof that it still holds (docs/decisions/0041).
//!
//! ```text
//!   plain read ----------> the snapshot at `r`, and what was read is noted
//!   row locked above `r` -> has anything changed that was noted? no: `r` moves up; yes: again
//!   commit of writes ----> the shards lock what was noted, and compare it: from then on the transaction is one that has
//!                          read under locks
//! ```
//! A transaction that has only read ends without a word. What [`View`] knows is what both implementations of the seam share.

use bytes::Bytes;
use meridian_kv_api::{
    FragmentPage, KvError, KvTxn, LockWait, Locking, Met, Newer, ReadLock, Reads, RetryReason, ScanPage,
    ScanRequest, View, covered,
};
use meridian_shard::ReadSet;
use meridian_types::{Key, Span, Timestamp};

use crate::limits::CHUNK_BYTES;
use crate::read;
use crate::snapshot::Snapshot;
use crate::txn::{LockingReader, Txn};

pub(crate) const CHANGED: KvError = KvError::Retry { reason: RetryReason::Changed };

impl Txn {
    /// Whether a read tries to do without a lock.
    pub(crate) fn reads_plainly(&self, locking: Locking) -> bool {
        locking.lock == ReadLock::None
            || (locking.wait == LockWait::Wait && self.live().state.lock().view.leaves_locks())
    }

    /// What a plain read sees, and when; `None` where it has to lock.
    fn plain(&self, locking: Locking) -> Result<Option<(Timestamp, Snapshot)>, KvError> {
        let mut state = self.live().state.lock();
        state.check_open()?;
        // What it has hidden at the shards itself is in no snapshot.
        if state.load.is_begun() {
            return Ok(None);
        }
        let latest = || Ok(self.core().now()?.latest());
        let view: &mut View = &mut state.view;
        let at = match locking.wait {
            LockWait::SkipLocked => Some(view.skim(latest)?),
            LockWait::Wait | LockWait::NoWait => view.snapshot(latest)?,
        };
        Ok(at.map(|at| (at, Snapshot::new_at(self, at))))
    }

    /// Notes what was read at `at`. False where it has to be read again.
    fn note_read(&self, at: Timestamp, locking: Locking, span: Span) -> bool {
        locking.wait == LockWait::SkipLocked || self.live().state.lock().view.note(at, span)
    }

    /// Reads a key without a lock; `None` where the transaction has to lock.
    pub(crate) async fn get_plainly(
        &self,
        key: &Key,
        locking: Locking,
    ) -> Result<Option<Option<Bytes>>, KvError> {
        while let Some((at, snapshot)) = self.plain(locking)? {
            let value = snapshot.read_key(key).await?;
            if self.note_read(at, locking, Span::point(key)) {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    /// The same of several keys.
    pub(crate) async fn multi_get_plainly(
        &self,
        keys: &[Key],
        locking: Locking,
    ) -> Result<Option<Vec<Option<Bytes>>>, KvError> {
        while let Some((at, snapshot)) = self.plain(locking)? {
            let values = read::points(&snapshot, keys).await?;
            if keys.iter().all(|key| self.note_read(at, locking, Span::point(key))) {
                return Ok(Some(values));
            }
        }
        Ok(None)
    }

    /// The same of a page.
    pub(crate) async fn scan_plainly(&self, request: &ScanRequest) -> Result<Option<ScanPage>, KvError> {
        while let Some((at, snapshot)) = self.plain(request.locking)? {
            let page = read::page(&snapshot, request).await?;
            if self.note_read(at, request.locking, page.covered(&request.span, request.reverse)) {
                return Ok(Some(page));
            }
        }
        Ok(None)
    }

    /// The same of a fragment, which would not see the transaction's own writes.
    pub(crate) async fn run_fragment_plainly(
        &self,
        request: ScanRequest,
        fragment: Bytes,
    ) -> Option<FragmentPage> {
        let (span, reverse, locking) = (request.span.clone(), request.reverse, request.locking);
        let has_written = self.live().state.lock().buffer.range(&span).next().is_some();
        if has_written || !self.reads_plainly(locking) {
            return None;
        }
        let (at, snapshot) = self.plain(locking).ok()??;
        let page = snapshot.run_fragment(request, fragment).await?;
        self.note_read(at, locking, covered(&span, page.resume.as_ref(), reverse)).then_some(page)
    }

    /// The same of the first pages of many spans.
    pub(crate) async fn scan_many_plainly(
        &self,
        spans: &[Span],
        locking: Locking,
    ) -> Result<Option<Vec<ScanPage>>, KvError> {
        while let Some((at, snapshot)) = self.plain(locking)? {
            let pages = read::pages(&snapshot, spans).await?;
            if pages
                .iter()
                .zip(spans)
                .all(|(page, span)| self.note_read(at, locking, page.covered(span, false)))
            {
                return Ok(Some(pages));
            }
        }
        Ok(None)
    }

    /// How a plain read locks that has to. What was read before without locks is locked, too, so that all of it is of one moment.
    pub(crate) async fn lock_plainly(&self, locking: Locking) -> Result<Locking, KvError> {
        if locking.lock != ReadLock::None {
            return Ok(locking);
        }
        self.prove().await?;
        // What it sees besides must be of the same moment.
        let is_one = self.live().state.lock().view.mode() == Reads::Snapshot;
        let newer = if is_one { Newer::Counts } else { Newer::Fits };
        Ok(Locking { newer, ..locking.locked() })
    }

    /// Something was read under a lock, of which nothing is newer than `newest`.
    pub(crate) async fn meet(&self, newest: Timestamp, locking: Locking) -> Result<(), KvError> {
        let met = self.live().state.lock().view.meet(newest, locking.newer);
        if met == Met::Fits { Ok(()) } else { Box::pin(self.meet_newer(met)).await }
    }

    async fn meet_newer(&self, mut met: Met) -> Result<(), KvError> {
        if met == Met::Compare {
            if self.move_up().await? {
                return Ok(());
            }
            met = self.live().state.lock().view.outdate();
        }
        if met == Met::Statement { Err(CHANGED) } else { self.note(Err(CHANGED)) }
    }

    /// Moves the snapshot to the present, if what was read at it is the same there.
    pub(crate) async fn move_up(&self) -> Result<bool, KvError> {
        loop {
            let latest = self.core().now()?.latest();
            let Some((from, noted, to)) = self.live().state.lock().view.to_compare(latest) else {
                return Ok(true);
            };
            let present = Snapshot::new_at(self, to);
            if !read::is_unchanged(&present, noted.iter().collect(), from).await? {
                return Ok(false);
            }
            if self.live().state.lock().view.move_up(from, to, &noted) {
                return Ok(true);
            }
        }
    }

    /// Has the shards lock what was read without locks, and compare it.
    ///
    /// # Errors
    /// [`KvError::Retry`] where it has changed.
    pub(crate) async fn prove(&self) -> Result<(), KvError> {
        let taken = self.live().state.lock().view.take();
        let Some((at, noted)) = taken else { return Ok(()) };
        let prover = LockingReader::prover(self);
        let unchanged = read::is_unchanged(&prover, noted.iter().collect(), at).await;
        self.note(unchanged.and_then(|unchanged| if unchanged { Ok(()) } else { Err(CHANGED) }))
    }

    /// What the commit itself can prove: reads that are all in the shard that holds everything else, too.
    pub(crate) fn reads_beside_writes(&self) -> Option<ReadSet> {
        let mut state = self.live().state.lock();
        if state.load.is_begun() || state.bounds.min > Timestamp::ZERO || state.buffer.bytes() > CHUNK_BYTES {
            return None;
        }
        let (first, _) = state.buffer.iter().next()?;
        let shard = self.core().router.shard(first)?;
        let span = &shard.descriptor.span;
        let is_one = state.buffer.iter().all(|(key, _)| span.contains(key.as_bytes()))
            && state.touched.iter().all(|touched| touched.shard.group() == shard.group())
            && state.view.noted().iter().all(|noted| span.contains_span(&noted));
        if !is_one {
            return None;
        }
        let (since, noted) = state.view.take()?;
        Some(ReadSet { since, spans: noted.iter().collect() })
    }

    /// True when nothing was written, and something was read that may have been outdated from the start.
    pub(crate) fn has_read_old(&self) -> bool {
        let state = self.live().state.lock();
        state.check_open().is_ok() && state.buffer.is_empty() && !state.load.is_begun() && state.view.is_old()
    }

    /// True when the commit has something to prove.
    pub(crate) fn has_to_prove(&self) -> bool {
        let state = self.live().state.lock();
        state.check_open().is_ok()
            && (!state.buffer.is_empty() || state.load.is_begun())
            && state.view.has_noted()
    }
}
