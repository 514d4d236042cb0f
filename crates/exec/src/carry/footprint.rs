//! The tables that a transaction has written or locked, and the locks that let it outlive their schema changes.

use meridian_catalog::{CatalogStore, ObjectId, TableId};
use meridian_datum::{Datum, Result};
use meridian_kv_api::{Locking, ReadLock};
use meridian_types::{Gate, Key, Span};
use smallvec::SmallVec;

use crate::context::Statement;
use crate::dml::WRITE_ROWS;
use crate::kv_error::sql_error;
use crate::table::{TableWriter, outdated_plan};

/// The most rows of locking reads that are listed.
const HELD_MAX: usize = 100_000;

/// The objects that a transaction has touched. A rollback to a savepoint takes nothing out.
#[derive(Debug, Default)]
pub struct Footprint {
    /// Objects that the plans of the client's statements may not name, until the session takes them.
    pub(crate) used: SmallVec<[ObjectId; 4]>,
    /// In the order of their first writes.
    written: SmallVec<[TableId; 4]>,
    /// Schema changes wait for so many of `written`, because the transaction is a load.
    pinned: usize,
    /// The objects of statements that lock rows without writing them.
    locked: Vec<ObjectId>,
    /// The keys that those statements have locked.
    held: Vec<(Key, ReadLock)>,
    /// The number of tables that LOCK TABLE has locked.
    pub table_locks: u64,
    /// The number of calls about advisory locks.
    pub(crate) advisory_calls: u64,
    /// A statement has begun that writes or locks rows, at any depth.
    pub may_hold_locks: bool,
    /// Locking reads hold locks that `held` lacks.
    pub has_unlisted_locks: bool,
    /// A function of the running statement has run a statement on a snapshot of its own.
    pub has_later_snapshots: bool,
    /// Rows were written since the session last reset this.
    pub has_new_writes: bool,
    /// Grows with each write of rows. The store's count of bytes leaves out temporary tables and overwritten rows.
    pub writes: u64,
    /// The sequences from which writers of a guarded table draw, each with a key of that table.
    pub guarded_sequences: Vec<(ObjectId, Key)>,
}

impl Footprint {
    /// Notes objects that the transaction depends on.
    pub(crate) fn note_used(&mut self, uses: &[ObjectId]) {
        for id in uses {
            if !self.used.contains(id) {
                self.used.push(*id);
            }
        }
    }

    pub(crate) fn note_written(&mut self, table: TableId) {
        self.note_used(&[table.into()]);
        self.has_new_writes |= !table.is_temporary();
        self.writes += 1;
        if !self.has_written(table) && !table.is_temporary() {
            self.written.push(table);
        }
    }

    /// Lists keys that a locking read has locked.
    pub(crate) fn note_held(&mut self, mut keys: impl Iterator<Item = Key>, lock: ReadLock) {
        let room = HELD_MAX - self.held.len();
        self.held.extend(keys.by_ref().take(room).map(|key| (key, lock)));
        self.has_unlisted_locks |= keys.next().is_some();
    }

    /// The listed keys, in the order of their locks.
    pub fn held(&self) -> &[(Key, ReadLock)] {
        &self.held
    }

    /// Notes the objects of a locking read.
    pub(crate) fn note_locked(&mut self, objects: &[ObjectId]) {
        for id in objects {
            if !self.locked.contains(id) {
                self.locked.push(*id);
            }
        }
    }

    /// Notes that rows of these objects may be locked, although none is listed.
    pub fn note_unlisted_locks(&mut self, objects: &[ObjectId]) {
        self.note_locked(objects);
        self.has_unlisted_locks = true;
    }

    /// The used objects that the session has not taken yet.
    pub fn used(&self) -> &[ObjectId] {
        &self.used
    }

    /// The tables with written rows, in the order of their first writes.
    pub fn written(&self) -> &[TableId] {
        &self.written
    }

    pub(crate) fn has_written(&self, table: TableId) -> bool {
        self.written.contains(&table)
    }

    /// The objects with rows that may be locked and not written.
    pub fn locked(&self) -> &[ObjectId] {
        &self.locked
    }
}

impl Statement {
    /// Precedes a look at a sequence's state. Writers of a guarded table would go on drawing from it, so the look counts
    /// as a read of that table, which stops them (docs/decisions/0104).
    pub(crate) async fn before_sequence_read(&self, sequence: ObjectId) -> Result<()> {
        let key = self.deferred.footprint(|footprint| {
            footprint.guarded_sequences.iter().find(|(id, _)| *id == sequence).map(|(_, key)| key.clone())
        });
        let Some(key) = key else { return Ok(()) };
        self.wait(self.txn.get(key, Locking::PLAIN)).await?;
        self.deferred.footprint(|footprint| footprint.guarded_sequences.retain(|(id, _)| *id != sequence));
        Ok(())
    }

    /// Makes schema changes of the written tables wait for this transaction, which is too large to be carried.
    ///
    /// # Errors
    /// A conflict if it has had to wait for such a change itself. Retrying now loses least work.
    pub(crate) async fn pin_written_tables(&self) -> Result<()> {
        let tables = self.deferred.footprint(|footprint| footprint.written[footprint.pinned..].to_vec());
        if tables.is_empty() || !self.catalog.has(Gate::Migrations4) || self.deferred.is_tentative() {
            return Ok(());
        }
        self.txn.leave_locks(false);
        let pin = CatalogStore::pin_tables(&*self.kv, &*self.txn, &self.catalog, &tables);
        if !self.cancel.guard(pin).await?.map_err(|error| error.into_sql(sql_error))? {
            return Err(outdated_plan());
        }
        self.deferred.footprint(|footprint| footprint.pinned = footprint.written.len());
        Ok(())
    }

    /// Locks the successors of committed rows, so that the rows stay locked when the successor becomes the table.
    pub(crate) async fn lock_successors(
        &self,
        writer: &TableWriter,
        rows: Vec<&[Datum]>,
        locking: Locking,
    ) -> Result<()> {
        let Some(primary) = writer.successor_primary() else { return Ok(()) };
        for rows in rows.chunks(WRITE_ROWS.piece_of(rows.len())) {
            // A read of a key that the transaction has written takes no lock, but a scan does.
            let keys = rows.iter().filter_map(|row| primary.existing_constrained_key(row));
            let spans: Vec<Span> = keys.map(|key| Span::point(&key)).collect();
            if !spans.is_empty() {
                self.wait(self.txn.scan_many(spans, locking)).await?;
            }
        }
        Ok(())
    }
}
