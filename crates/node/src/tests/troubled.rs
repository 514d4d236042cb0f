//! Disks that stand still, or are full, when told to.

use std::sync::Arc;

use bytes::Bytes;
use meridian_keys::version;
use meridian_storage::{
    Cursor, Durability, Engine, Family, MemoryEngine, Mutation, NextRow, Reader, Space, StorageError,
    WriteBatch,
};
use meridian_types::{Key, Span};
use parking_lot::{Condvar, Mutex};

/// An engine that makes nothing durable while its gate is shut, so that whoever asks for that waits; and that has no
/// room for what is put into families that are said to be full.
pub(super) struct Troubled {
    engine: Arc<MemoryEngine>,
    shut: Mutex<bool>,
    changed: Condvar,
    full: Mutex<Vec<Family>>,
    /// Larger batches wait at the gate and then fail, as a sorted file does that can't be made. Others still succeed.
    bytes_max: Mutex<usize>,
    /// The free bytes of a device that tells them. They stay the same, whatever is written.
    free: Mutex<Option<u64>>,
    /// Spans of versions with their sizes in files, which need not have rows.
    sizes: Mutex<Vec<(Span, u64)>>,
    reclaimed: Mutex<Vec<(Family, Span)>>,
    syncs: Mutex<u64>,
}

impl Troubled {
    pub(super) fn new(engine: Arc<MemoryEngine>) -> Self {
        Troubled {
            engine,
            shut: Mutex::new(false),
            changed: Condvar::new(),
            full: Mutex::default(),
            bytes_max: Mutex::new(usize::MAX),
            free: Mutex::default(),
            sizes: Mutex::default(),
            reclaimed: Mutex::default(),
            syncs: Mutex::default(),
        }
    }

    /// The device is much larger, so that the node gives the space of deleted rows back.
    pub(super) fn set_free(&self, bytes: u64) {
        *self.free.lock() = Some(bytes);
    }

    pub(super) fn set_size(&self, row: &Key, bytes: u64) {
        self.sizes.lock().push((version::versions_in(&Span::point(row)), bytes));
    }

    pub(super) fn has_reclaimed(&self, family: Family, span: &Span) -> bool {
        self.reclaimed.lock().iter().any(|(of, reclaimed)| *of == family && reclaimed.contains_span(span))
    }

    pub(super) fn set_shut(&self, shut: bool) {
        *self.shut.lock() = shut;
        self.changed.notify_all();
    }

    pub(super) fn set_full(&self, full: &[Family]) {
        *self.full.lock() = full.to_vec();
    }

    pub(super) fn fail_above(&self, bytes: usize) {
        *self.bytes_max.lock() = bytes;
    }

    pub(super) fn syncs(&self) -> u64 {
        *self.syncs.lock()
    }

    fn pass(&self) {
        let mut shut = self.shut.lock();
        while *shut {
            self.changed.wait(&mut shut);
        }
    }
}

impl Reader for Troubled {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.engine.get(family, key)
    }

    fn cursor<'a>(&'a self, family: Family, span: &Span) -> Box<dyn Cursor + 'a> {
        self.engine.cursor(family, span)
    }
}

impl Engine for Troubled {
    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), StorageError> {
        let is_full = |family: &Family| self.full.lock().contains(family);
        if batch.mutations().iter().any(|m| matches!(m, Mutation::Put { family, .. } if is_full(family))) {
            return Err(StorageError::NoSpace { detail: "injected".to_owned() });
        }
        if batch.bytes() > *self.bytes_max.lock() {
            self.pass();
            return Err(StorageError::Io { detail: "injected".to_owned() });
        }
        if durability == Durability::Synced {
            self.pass();
        }
        self.engine.write(batch, durability)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.pass();
        *self.syncs.lock() += 1;
        self.engine.sync()
    }

    fn snapshot(&self) -> Box<dyn Reader + '_> {
        self.engine.snapshot()
    }

    fn sorted_file(&self, bytes: usize, next: &mut NextRow<'_>) -> Result<Bytes, StorageError> {
        self.engine.sorted_file(bytes, next)
    }

    fn place(&self, files: &Span) -> Result<(), StorageError> {
        self.engine.place(files)
    }

    fn space(&self) -> Space {
        let space = self.engine.space();
        self.free.lock().map_or(space, |free| Space { free, total: 1 << 40, ..space })
    }

    fn approximate_bytes(&self, _: Family, span: &Span) -> u64 {
        self.sizes.lock().iter().filter(|(row, _)| span.overlaps(row)).map(|(_, bytes)| bytes).sum()
    }

    fn reclaim(&self, family: Family, span: &Span) {
        self.reclaimed.lock().push((family, span.clone()));
    }
}
