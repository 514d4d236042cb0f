//! The holes of the data engine, and the fence around them (docs/decisions/0121).
//!
//! The two engines differ in what their damage means. The log engine is the node's memory of its promises (I-3): a node
//! that can't read a part of it may not vote as the node that it was. The data engine is a function of the log, so a
//! bad block there only leaves a hole, which another replica fills (`repair`).
//!
//! The holes are recorded in the log engine, where no damage of the data can reach them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use meridian_keys::local::{self, NODE_DAMAGED};
use meridian_keys::version;
use meridian_storage::{
    Cursor, Durability, Engine, Family, Hole, Holes, Mutation, NextRow, Reader, Scope, Space, StorageError,
    Verified, WriteBatch,
};
use meridian_types::{Key, Span};
use parking_lot::{Mutex, RwLock};

use crate::disk::{groups, log_store};
use crate::peers::marks;
use crate::planted::{Bugs, Planted};

/// Reads all that a node has promised, before it votes.
///
/// # Errors
/// The log is damaged, or another node has shown that it is an older copy.
pub fn verify_log(log: &dyn Engine) -> Result<(), StorageError> {
    log_store::verify(log)?;
    match marks::noted(log)? {
        Some(detail) => {
            Err(StorageError::Corruption { detail: String::from_utf8_lossy(&detail).into_owned() })
        }
        None => Ok(()),
    }
}

/// The holes that a log engine records. The note of release 0.3 counts as none: its bad block is still in place, and
/// is found again.
///
/// # Errors
/// The log engine fails.
pub fn recorded_holes(log: &dyn Engine) -> Result<Holes, StorageError> {
    Ok(log.get(Family::Node, NODE_DAMAGED)?.and_then(Holes::decode).unwrap_or_default())
}

/// Replaces the recorded holes, durably. For a folder that no node runs on.
///
/// # Errors
/// The log engine fails.
pub fn record_holes(log: &dyn Engine, holes: &Holes) -> Result<(), StorageError> {
    let mut batch = WriteBatch::new();
    if holes.is_empty() {
        batch.delete(Family::Node, NODE_DAMAGED);
    } else {
        batch.put(Family::Node, NODE_DAMAGED, holes.encode());
    }
    log.write(batch, Durability::Synced)
}

/// Prepares a folder for a time shift, which reads all data without a fence, settles all files, and moves each version
/// within its row. Bad blocks become holes, and holes grow to all keys that their contents can reach.
pub(crate) fn prepare_shift(log: &dyn Engine, data: &dyn Engine) -> Result<(), StorageError> {
    let mut holes = recorded_holes(log)?;
    data.verify(Scope::Next(u64::MAX), &mut |hole| {
        holes.insert(hole.clone());
        record_holes(log, &holes)
    })?;
    if holes.is_empty() {
        return Ok(());
    }
    let row = |key: &Key| version::user_key_around(key.as_bytes());
    for span in holes.within(Family::Data, &Span::ALL) {
        let rows = Span::new(row(&span.start), span.end.as_ref().map(|end| row(end).next()));
        holes.insert(Hole { family: Family::Data, span: version::versions_in(&rows) });
    }
    for group in groups(data, Family::State)? {
        let own = local::group_span(group);
        // The keys of records contain timestamps, too.
        for family in [Family::State, Family::Staged] {
            if holes.overlaps(family, &own) {
                holes.insert(Hole { family, span: own.clone() });
            }
        }
        if holes.overlaps(Family::Files, &own)
            && let Some(stored) = meridian_shard::stored_position(data, group)?
        {
            holes.insert(Hole { family: Family::Data, span: version::versions_in(&stored.descriptor.span) });
        }
    }
    record_holes(log, &holes)
}

/// The data engine, with a fence around its holes. A read that would pass one fails with [`StorageError::Damaged`].
///
/// **I-10. A replica shows no key that a bad block may have changed.** A hole is durable before its block is removed.
/// It ends only with a deletion of its span, which makes the contents known again, or where no replica has the keys.
/// Its record goes only after that deletion, and the rows that came with it, are durable.
pub(crate) struct Fenced {
    engine: Arc<dyn Engine>,
    log: Arc<dyn Engine>,
    holes: RwLock<Arc<Holes>>,
    /// Twice the number of changes of `holes`, plus one while there are any. A read of a sound engine takes no lock.
    changes: AtomicU64,
    /// The record in the log engine. It covers every removed block.
    recorded: Mutex<Holes>,
    /// Held while blocks are removed, and while their remains are deleted.
    mending: Mutex<()>,
    bugs: Bugs,
}

impl Fenced {
    pub(crate) fn new(
        engine: Arc<dyn Engine>,
        log: Arc<dyn Engine>,
        bugs: Bugs,
    ) -> Result<Fenced, StorageError> {
        let holes = recorded_holes(&*log)?;
        Ok(Fenced {
            engine,
            log,
            changes: AtomicU64::new(u64::from(!holes.is_empty())),
            holes: RwLock::new(Arc::new(holes.clone())),
            recorded: Mutex::new(holes),
            mending: Mutex::default(),
            bugs,
        })
    }

    pub(crate) fn has_holes(&self) -> bool {
        self.changes.load(Ordering::Acquire) % 2 == 1
    }

    pub(crate) fn holes(&self) -> Arc<Holes> {
        self.holes.read().clone()
    }

    /// The engine without the fence, in which holes look like ordinary keys.
    pub(super) fn unfenced(&self) -> &dyn Reader {
        &*self.engine
    }

    fn change(&self, change: impl FnOnce(&mut Holes)) {
        let mut holes = self.holes.write();
        let mut changed = Holes::clone(&holes);
        change(&mut changed);
        if changed != **holes {
            let count = self.changes.load(Ordering::Relaxed) / 2 + 1;
            self.changes.store(2 * count + u64::from(!changed.is_empty()), Ordering::Release);
            *holes = Arc::new(changed);
        }
    }

    /// Makes a read or a view, and returns it with the holes of that moment, if there are any.
    #[inline]
    fn with_holes<T>(&self, make: impl Fn() -> T) -> (T, Option<Arc<Holes>>) {
        loop {
            let before = self.changes.load(Ordering::Acquire);
            let holes = (before % 2 == 1 && !self.bugs.has(Planted::ServeHoles)).then(|| self.holes());
            let made = make();
            if self.changes.load(Ordering::Acquire) == before {
                return (made, holes);
            }
        }
    }

    /// Fences a span, and records it.
    pub(crate) fn mark(&self, hole: &Hole) -> Result<(), StorageError> {
        self.change(|holes| holes.insert(hole.clone()));
        if self.bugs.has(Planted::UnrecordedHole) { Ok(()) } else { self.record() }
    }

    /// Ends the holes in a span that belongs to no replica.
    pub(crate) fn unmark(&self, family: Family, span: &Span) {
        self.change(|holes| holes.remove(family, span));
    }

    fn record(&self) -> Result<(), StorageError> {
        let mut recorded = self.recorded.lock();
        let holes = self.holes();
        if *recorded == *holes {
            return Ok(());
        }
        let has_ended = |hole: &Hole| holes.within(hole.family, &hole.span) != [hole.span.clone()];
        if recorded.list().iter().any(has_ended) && !self.bugs.has(Planted::UnmarkBeforeSync) {
            self.engine.sync()?;
        }
        record_holes(&*self.log, &holes)?;
        *recorded = Holes::clone(&holes);
        Ok(())
    }

    /// True if the record has holes. It touches no file, and does not wait for a thread that does.
    pub(crate) fn has_record(&self) -> bool {
        self.recorded.try_lock().is_none_or(|recorded| !recorded.is_empty())
    }

    /// Takes the holes that have ended out of the record. With the last one go the remains of their blocks.
    pub(crate) fn record_repairs(&self) -> Result<(), StorageError> {
        let _mending = self.mending.lock();
        let had_holes = !self.recorded.lock().is_empty();
        self.record()?;
        if had_holes && self.recorded.lock().is_empty() {
            self.engine.drop_remains();
        }
        Ok(())
    }

    /// Looks for bad blocks, and turns those that can't be restored into holes.
    pub(crate) fn mend(&self, scope: Scope) -> Result<Verified, StorageError> {
        let _mending = self.mending.lock();
        self.engine.verify(scope, &mut |hole| self.mark(hole))
    }

    fn fenced_get(
        &self,
        family: Family,
        key: &[u8],
        get: impl Fn() -> Result<Option<Bytes>, StorageError>,
    ) -> Result<Option<Bytes>, StorageError> {
        let (found, holes) = self.with_holes(get);
        holes.map_or(Ok(()), |holes| holes.check(family, key)).and(found)
    }

    fn fenced_cursor<'a>(
        &self,
        family: Family,
        span: &Span,
        make: impl Fn() -> Box<dyn Cursor + 'a>,
    ) -> Box<dyn Cursor + 'a> {
        match self.with_holes(make) {
            (cursor, None) => cursor,
            (cursor, Some(holes)) => holes.fence(family, span, cursor),
        }
    }

    fn fenced_rows<'a>(&self, make: impl Fn() -> Box<dyn Cursor + 'a>) -> Box<dyn Cursor + 'a> {
        match self.with_holes(make) {
            (cursor, None) => cursor,
            (cursor, Some(holes)) => holes.fence_rows(cursor),
        }
    }
}

impl Reader for Fenced {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.fenced_get(family, key, || self.engine.get(family, key))
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        self.fenced_cursor(family, span, || self.engine.cursor(family, span))
    }

    fn versions_above<'a>(&'a self, span: &Span, floor: meridian_types::Timestamp) -> Box<dyn Cursor + 'a> {
        self.fenced_cursor(Family::Data, span, || self.engine.versions_above(span, floor))
    }

    fn rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        self.fenced_rows(|| self.engine.rows())
    }
}

impl Engine for Fenced {
    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError> {
        self.write_kept(&batch, durability)
    }

    fn write_kept(&self, batch: &WriteBatch, durability: Durability) -> Result<(), StorageError> {
        self.engine.write_kept(batch, durability)?;
        if self.has_holes() {
            for mutation in batch.mutations() {
                if let Mutation::DeleteSpan { family, span } = mutation {
                    self.change(|holes| holes.remove(*family, span));
                }
            }
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.engine.sync()
    }

    fn snapshot(&self) -> Box<dyn Reader + '_> {
        match self.with_holes(|| self.engine.snapshot()) {
            (view, Some(holes)) if !self.bugs.has(Planted::SendHoles) => {
                Box::new(FencedSnapshot { view, holes })
            }
            (view, _) => view,
        }
    }

    fn cached_get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.fenced_get(family, key, || self.engine.cached_get(family, key))
    }

    fn cached_cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        self.fenced_cursor(family, span, || self.engine.cached_cursor(family, span))
    }

    fn cached_rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        self.fenced_rows(|| self.engine.cached_rows())
    }

    fn sorted_file(&self, bytes: usize, next: &mut NextRow<'_>) -> Result<Bytes, StorageError> {
        self.engine.sorted_file(bytes, next)
    }

    fn file_bounds(&self, file: &[u8]) -> Option<(Key, Key)> {
        self.engine.file_bounds(file)
    }

    fn place(&self, files: &Span) -> Result<(), StorageError> {
        self.engine.place(files)
    }

    fn space(&self) -> Space {
        self.engine.space()
    }

    fn approximate_bytes(&self, family: Family, span: &Span) -> u64 {
        self.engine.approximate_bytes(family, span)
    }

    fn reclaim(&self, family: Family, span: &Span) {
        self.engine.reclaim(family, span);
    }

    fn merge_small_files(&self) -> bool {
        self.engine.merge_small_files()
    }

    fn drop_files(&self, family: Family, first: &[u8], last: &[u8]) {
        self.engine.drop_files(family, first, last);
    }

    fn probe(&self) -> Result<(), StorageError> {
        self.engine.probe()
    }

    fn has_suspects(&self) -> bool {
        self.engine.has_suspects()
    }

    fn is_throttled(&self) -> bool {
        self.engine.is_throttled()
    }

    fn needs_reopening(&self) -> bool {
        self.engine.needs_reopening()
    }
}

/// A view keeps the holes of its moment: it sees no later repair.
struct FencedSnapshot<'a> {
    view: Box<dyn Reader + 'a>,
    holes: Arc<Holes>,
}

impl Reader for FencedSnapshot<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.holes.check(family, key)?;
        self.view.get(family, key)
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        self.holes.fence(family, span, self.view.cursor(family, span))
    }

    fn rows<'a>(&'a self) -> Box<dyn Cursor + 'a> {
        self.holes.fence_rows(self.view.rows())
    }
}
