//! The tentative state: a base with writes applied in the order of their stamps.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use meridian_available::{Context, Dot, VersionVector, Write};
use meridian_catalog::DatabaseId;
use meridian_datum::SqlError;
use meridian_exec::available::{Reconciler, Turn};
use meridian_exec::{contained, sql_error};
use meridian_kv_api::{KvError, KvWrite, Locking, ScanPage, ScanRequest, WriteBuffer, write_bytes};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Key, Span, Timestamp};
use rpds::{RedBlackTreeMapSync, VectorSync};

use super::base::{Base, Schema};
use super::txn::CopyTxn;
use crate::node::Services;

tunable! {
    /// A page over tentative rows has at most this many, because they are copied for it.
    const PAGE_ROWS: usize = 1024, small = 2;

    /// Other tasks get the thread after this many writes.
    const WRITES_PER_TURN: usize = 16, small = 1;
}
shortcut! {
    /// Two states on one base are compared by their changes alone.
    const SAME_CHANGES;
    /// A state without changes has the pages of its base.
    const PAGES_OF_BASE;
}

/// A clone shares all rows, so a transaction's snapshot costs nothing.
#[derive(Clone)]
pub struct State {
    pub base: Arc<Base>,
    /// The tentative writes, including those that this state rejects.
    pub shown: VersionVector,
    /// `None` hides a row of the base.
    changes: RedBlackTreeMapSync<Key, Option<Bytes>>,
    steps: VectorSync<Step>,
    /// The approximate memory of `changes` and `steps`.
    pub(super) bytes: usize,
}

/// An applied write, with the entries of [`State::changes`] that it has replaced.
#[derive(Clone)]
struct Step {
    write: Arc<Write>,
    undo: Vec<(Key, Option<Option<Bytes>>)>,
    bytes: usize,
}

impl State {
    pub(super) fn new(base: Arc<Base>) -> State {
        let (changes, steps) = (RedBlackTreeMapSync::new_sync(), VectorSync::new_sync());
        State { base, shown: VersionVector::default(), changes, steps, bytes: 0 }
    }

    pub(super) fn context(&self) -> Context {
        Context { base: self.base.at, seen: self.shown.clone() }
    }

    pub(super) fn shows(&self, dot: Dot) -> bool {
        self.shown.contains(dot) || self.base.applied.contains(dot)
    }

    pub fn covers(&self, context: &Context) -> bool {
        self.base.at >= context.base && context.seen.dots().all(|dot| self.shows(dot))
    }

    /// The number of tentative writes.
    pub(super) fn writes(&self) -> usize {
        self.steps.len()
    }

    /// The greatest stamp of a tentative write.
    pub(super) fn newest(&self) -> Timestamp {
        self.steps.last().map_or(Timestamp::ZERO, |step| step.write.stamp.at)
    }

    pub(super) async fn get(&self, key: Key) -> Result<Option<Bytes>, KvError> {
        match self.changes.get(&key) {
            Some(value) => Ok(value.clone()),
            None => self.base.rows.get(key, Locking::PLAIN).await,
        }
    }

    /// True if the key has another value in `other`.
    pub(super) async fn differs(&self, other: &State, key: &Key) -> Result<bool, KvError> {
        if self.base.at == other.base.at
            && self.changes.get(key) == other.changes.get(key)
            && SAME_CHANGES.is_allowed()
        {
            return Ok(false);
        }
        Ok(self.get(key.clone()).await? != other.get(key.clone()).await?)
    }

    /// The changes in a span, in the order of a scan, up to the one that adds the `rows`th row.
    fn changes_in(&self, span: &Span, reverse: bool, mut rows: usize) -> Vec<KvWrite> {
        let mut found = Vec::new();
        if span.is_empty() {
            return found;
        }
        let end = span.end.clone().map_or(Bound::Unbounded, Bound::Excluded);
        let mut range = self.changes.range::<Key, _>((Bound::Included(span.start.clone()), end));
        while rows > 0 {
            let Some((key, value)) = (if reverse { range.next_back() } else { range.next() }) else { break };
            rows -= usize::from(value.is_some());
            found.push(KvWrite { key: key.clone(), value: value.clone() });
        }
        found
    }

    pub(super) async fn scan(&self, span: &Span, reverse: bool, limit: usize) -> Result<ScanPage, KvError> {
        let request = |limit| ScanRequest { span: span.clone(), reverse, limit, locking: Locking::PLAIN };
        if self.changes.is_empty() && PAGES_OF_BASE.is_allowed() {
            return self.base.rows.scan(request(limit)).await;
        }
        let limit = PAGE_ROWS.cap(limit);
        let page = self.base.rows.scan(request(limit)).await?;
        // With one row too many, the overlay ends the page before the changes that are left out.
        let mut changes = WriteBuffer::new();
        changes.write(self.changes_in(&page.covered(span, reverse), reverse, limit + 1))?;
        Ok(changes.overlay(page, span, reverse, limit, meridian_kv_api::Sight::Latest))
    }

    fn set(&mut self, key: Key, entry: Option<Option<Bytes>>) {
        match entry {
            Some(value) => self.changes.insert_mut(key, value),
            None => {
                self.changes.remove_mut(&key);
            }
        }
    }

    /// Appends a write with the changes that it makes to this state.
    async fn push(&mut self, write: Arc<Write>, changes: WriteBuffer) -> Result<(), KvError> {
        let mut step = Step { write, undo: Vec::with_capacity(changes.len()), bytes: 0 };
        for (key, value) in changes.into_writes() {
            let former = self.changes.get(&key).cloned();
            // Scans would otherwise pass every row that was inserted and deleted during a partition.
            let hides_nothing = value.is_none()
                && former.is_some()
                && self.base.rows.get(key.clone(), Locking::PLAIN).await?.is_none();
            step.bytes += 2 * write_bytes(&key, value.as_ref());
            self.set(key.clone(), (!hides_nothing).then_some(value));
            step.undo.push((key, former));
        }
        self.bytes += step.bytes;
        self.shown.add(step.write.dot);
        self.steps.push_back_mut(step);
        Ok(())
    }

    /// Undoes the last write if it belongs after `first`. It stays in `shown`, because the caller applies it again.
    fn undo_after(&mut self, first: &Write) -> Option<Arc<Write>> {
        let step = self.steps.last().filter(|step| step.write.stamp > first.stamp)?.clone();
        self.steps.drop_last_mut();
        self.bytes -= step.bytes;
        step.undo.into_iter().for_each(|(key, entry)| self.set(key, entry));
        Some(step.write)
    }
}

/// Applies writes to states with the committer's code. After an error the caller must discard the state.
pub(super) struct Applier {
    shared: Arc<Services>,
    database: DatabaseId,
    reconciler: Option<(Arc<Schema>, Reconciler)>,
}

impl Applier {
    pub(super) fn new(shared: Arc<Services>, database: DatabaseId) -> Applier {
        Applier { shared, database, reconciler: None }
    }

    /// Appends a write whose stamp exceeds those of the state. Returns the reason if the state rejects it.
    pub(super) async fn append(
        &mut self,
        state: &mut State,
        write: Arc<Write>,
    ) -> Result<Option<SqlError>, SqlError> {
        let base = state.base.clone();
        let mut reconciler = match self.reconciler.take() {
            Some((schema, reconciler)) if Arc::ptr_eq(&schema, &base.schema) => reconciler,
            _ => {
                let unused = Arc::new(CopyTxn::over(Arc::new(State::new(base.clone()))));
                self.shared.reconciler(base.catalog().clone(), self.database, unused)?
            }
        };
        let txn = Arc::new(CopyTxn::over(Arc::new(state.clone())));
        let turn = Turn::tentative(write.stamp);
        let merged = contained(reconciler.apply(txn.clone(), &write.payload, turn)).await?;
        self.reconciler = Some((base.schema.clone(), reconciler));
        let changes = txn.take_writes();
        // Without the transaction's clone, the state changes in place.
        drop(txn);
        state.push(write, changes).await.map_err(sql_error)?;
        Ok(merged.rejection)
    }

    /// Adds writes, given in the order of their stamps, and repeats the later ones. Returns how many it has applied.
    pub(super) async fn insert(
        &mut self,
        state: &mut State,
        mut writes: Vec<Arc<Write>>,
    ) -> Result<usize, SqlError> {
        let Some(first) = writes.first().cloned() else { return Ok(0) };
        while let Some(later) = state.undo_after(&first) {
            writes.push(later);
            give_way(writes.len()).await;
        }
        writes.sort_by_key(|write| write.stamp);
        for (done, write) in writes.iter().enumerate() {
            self.append(state, write.clone()).await?;
            give_way(done + 1).await;
        }
        Ok(writes.len())
    }
}

async fn give_way(done: usize) {
    if done.is_multiple_of(WRITES_PER_TURN.get()) {
        WRITES_PER_TURN.note_crossing();
        tokio::task::yield_now().await;
    }
}
