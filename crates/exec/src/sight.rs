//! The writes that a statement sees (docs/decisions/0199).
//!
//! | reader | sees | reads through |
//! |---|---|---|
//! | operators, subqueries, stable functions | the writes from before the statement | [`Statement::rows`] |
//! | a cursor | the writes from before its declaration | [`Statement::rows`] |
//! | each statement of volatile code | the writes from before that statement | its own [`Statement::rows`] |
//! | constraints and referential actions | all writes | [`Statement::written`] |

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_datum::Result;
use meridian_kv_api::{
    FragmentPage, KvError, KvTxn, KvWrite, Locking, Reads, ScanPage, ScanRequest, Sight, SpansRequest,
};
use meridian_plan::Accesses;
use meridian_tuning::shortcut;
use meridian_types::{Gate, Key, Span, Timestamp};
use parking_lot::Mutex;

use crate::context::Statement;
use crate::dml::SpanPages;

shortcut! {
    /// A statement writes its first rows before it has read the last.
    const WRITE_ALONG;
}

/// A sight that closes when it is dropped.
struct OpenSight {
    txn: Arc<dyn KvTxn>,
    sight: Sight,
    /// The plan keeps it when it begins to run.
    is_early: bool,
}

impl Drop for OpenSight {
    fn drop(&mut self) {
        self.txn.close_sight(self.sight);
    }
}

/// The sight of one statement. By default it shows all writes, until the statement opens its own.
#[derive(Default)]
pub(crate) struct StatementSight {
    /// The sight of an enclosing statement, which keeps it open.
    given: Sight,
    own: Mutex<Option<OpenSight>>,
    /// Keeps `given` open, if that is the sight of the arguments of an EXECUTE. A portal outlives those.
    _arguments: Option<Arc<Statement>>,
}

impl StatementSight {
    /// For a part of an enclosing statement, such as a stable function.
    pub(crate) fn given(sight: Sight) -> Self {
        StatementSight { given: sight, own: Mutex::default(), _arguments: None }
    }
}

/// The reads of a transaction at one sight. Its methods are those of [`KvTxn`].
#[derive(Clone, Copy)]
pub(crate) struct Sighted<'a> {
    txn: &'a dyn KvTxn,
    sight: Sight,
}

type Read<'a, T> = BoxFuture<'a, Result<T, KvError>>;

impl<'a> Sighted<'a> {
    /// Names the sight, for a read that goes to the transaction itself.
    pub(crate) fn locking(self, locking: Locking) -> Locking {
        Locking { sight: self.sight, ..locking }
    }

    pub(crate) fn get(self, key: Key, locking: Locking) -> Read<'a, Option<Bytes>> {
        self.txn.get(key, self.locking(locking))
    }

    pub(crate) fn multi_get(self, keys: Vec<Key>, locking: Locking) -> Read<'a, Vec<Option<Bytes>>> {
        self.txn.multi_get(keys, self.locking(locking))
    }

    pub(crate) fn lock_free(
        self,
        keys: Vec<Key>,
        locking: Locking,
        most: usize,
    ) -> Read<'a, Vec<Option<Bytes>>> {
        self.txn.lock_free(keys, self.locking(locking), most)
    }

    pub(crate) fn scan(self, request: ScanRequest) -> Read<'a, ScanPage> {
        self.txn.scan(ScanRequest { locking: self.locking(request.locking), ..request })
    }

    pub(crate) fn scan_spans(self, request: SpansRequest) -> Read<'a, Vec<ScanPage>> {
        self.txn.scan_spans(SpansRequest { locking: self.locking(request.locking), ..request })
    }

    pub(crate) fn scan_many(self, spans: Vec<Span>, locking: Locking) -> Read<'a, Vec<ScanPage>> {
        self.txn.scan_many(spans, self.locking(locking))
    }

    pub(crate) fn run_fragment(
        self,
        request: ScanRequest,
        fragment: Bytes,
    ) -> BoxFuture<'a, Option<FragmentPage>> {
        self.txn.run_fragment(ScanRequest { locking: self.locking(request.locking), ..request }, fragment)
    }

    /// The store shares no span with any write of the transaction, so the sight does not matter.
    pub(crate) async fn share_snapshot(self, spans: &[Span]) -> Option<Timestamp> {
        self.txn.share_snapshot(spans).await
    }
}

impl Statement {
    /// Even a stable function may call one that writes.
    pub(crate) fn may_write(&self) -> bool {
        !self.planned.is_read_only || self.planned.runs_routines
    }

    /// Hides all further writes from the statement. Call it when a plan that may write begins to run.
    pub fn open_sight(&self) {
        self.open_own_sight(false);
    }

    /// Hides all further writes from a cursor, whose plan runs only when rows are fetched.
    pub fn open_sight_early(&self) {
        self.open_own_sight(true);
    }

    /// Hides from a prepared query what the `arguments` of its EXECUTE have written.
    ///
    /// It does nothing after a schema change, since the sight would also hide the entries of a new index or storage.
    #[must_use]
    pub fn at_sight_of(mut self, arguments: Arc<Statement>) -> Self {
        // Any command counts, because the TRUNCATE of a small table leaves the catalog as it is.
        let has_same_catalog =
            self.catalog.version() == arguments.catalog.version() && arguments.present().is_none();
        if has_same_catalog && Arc::ptr_eq(&self.txn, &arguments.txn) && self.keeps_sight_in_load() {
            let given = arguments.sight();
            self.sight = StatementSight { given, own: Mutex::default(), _arguments: Some(arguments) };
        }
        self
    }

    fn open_own_sight(&self, is_early: bool) {
        if self.sight.given == Sight::Latest {
            let mut own = self.sight.own.lock();
            if !own.as_ref().is_some_and(|own| own.is_early) {
                *own = Some(OpenSight { txn: self.txn.clone(), sight: self.txn.open_sight(), is_early });
            }
        }
    }

    /// Shows all writes again, once the plan has run.
    pub fn close_sight(&self) {
        *self.sight.own.lock() = None;
    }

    pub(crate) fn sight(&self) -> Sight {
        self.sight.own.lock().as_ref().map_or(self.sight.given, |own| own.sight)
    }

    /// The tables as the statement's operators see them.
    pub(crate) fn rows(&self) -> Sighted<'_> {
        Sighted { txn: &*self.txn, sight: self.sight() }
    }

    /// `false` if older leaders cannot hide the writes of a load. The store then refuses a later read of a written table.
    pub(crate) fn keeps_sight_in_load(&self) -> bool {
        self.catalog.has(Gate::Replication6)
    }

    /// `false` if the statement should read all its input before the first write. The rows are the same either way, but
    /// its writes may make the transaction a load, whose reads can need locks.
    pub fn writes_while_reading(&self) -> bool {
        self.keeps_sight_in_load() && !self.load_would_lock_input() && WRITE_ALONG.is_allowed()
    }

    /// A load reads tables with earlier writes only at their leaders, and without fragments. At SERIALIZABLE it locks all
    /// that it reads, which is accepted for the scan of a single table.
    fn load_would_lock_input(&self) -> bool {
        let has_written = self.txn.written_bytes() > 0 || self.txn.is_large();
        let locks_all = self.txn.reads() == Reads::Proved;
        if !has_written && !locks_all {
            return false;
        }
        // The plan does not tell which tables a function reads.
        if self.planned.runs_routines {
            return true;
        }
        let accesses = Accesses::of(&self.planned);
        let tables = || accesses.reads.iter().map(|read| read.table).filter(|table| !table.id.is_temporary());
        let first = tables().next().map(|table| table.id);
        (locks_all && tables().any(|table| Some(table.id) != first))
            || (has_written
                && tables()
                    .flat_map(|table| table.storage_spans())
                    .any(|span| self.txn.may_have_written(&span)))
    }

    pub(crate) async fn write(&self, writes: Vec<KvWrite>) -> Result<()> {
        self.nested_writes.record(&writes);
        if let Some(stats) = &self.stats {
            let size =
                |write: &KvWrite| write.key.as_bytes().len() + write.value.as_ref().map_or(0, Bytes::len);
            stats.lock().add_writes(writes.len() as u64, writes.iter().map(size).sum::<usize>() as u64);
        }
        self.wait(self.txn.write(writes)).await?;
        self.hold_writes()
    }

    /// Follows a write: counts the session's pending writes and temporary tables against `role_memory_limit`.
    pub(crate) fn hold_writes(&self) -> Result<()> {
        if self.memory.role().memory.limit().is_none() {
            return Ok(());
        }
        crate::supervisor::hold_writes(self.txn.held_bytes())
    }

    /// The values at keys, with the statement's own writes.
    pub(crate) async fn written(&self, keys: Vec<Key>, locking: Locking) -> Result<Vec<Option<Bytes>>> {
        self.wait(self.txn.multi_get(keys, locking)).await
    }

    /// The value at a key, with the statement's own writes.
    pub(crate) async fn written_at(&self, key: Key, locking: Locking) -> Result<Option<Bytes>> {
        self.wait(self.txn.get(key, locking)).await
    }

    /// All entries of each span, with the statement's own writes.
    pub(crate) async fn written_in_each(
        &self,
        spans: &[Span],
        locking: Locking,
    ) -> Result<Vec<Vec<(Key, Bytes)>>> {
        let mut found: Vec<Vec<(Key, Bytes)>> = vec![Vec::new(); spans.len()];
        let mut scans = SpanPages::new(spans.iter().cloned().enumerate().collect(), usize::MAX, locking);
        while let Some(pages) = scans.next(self).await? {
            pages.into_iter().for_each(|(at, rows)| found[at].extend(rows));
        }
        Ok(found)
    }
}
