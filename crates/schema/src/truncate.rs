//! TRUNCATE (docs/decisions/0030).
//!
//! Deleting a few keys is quicker than an activation, and leaves the plans of other sessions valid. A table with more
//! gets a new storage, and a job abandons the old one.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_catalog::{CatalogChange, SequenceDesc, TableDesc, TableId, TableRef, TriggerEvent};
use meridian_datum::Result;
use meridian_exec::Statement;
use meridian_exec::for_schema::Triggers;
use meridian_exec::table::check_writable;
use meridian_keys::{DescriptorId, SystemKey};
use meridian_kv_api::{KvWrite, Locking, ReadBound, ReadOnlyOptions, ScanPage, ScanRequest};
use meridian_plan::PlanMethod;
use meridian_tuning::tunable;
use meridian_types::{Gate, Key};

use crate::{DdlServices, rows};

tunable! {
    /// Rows and index entries that a statement deletes one by one.
    const KEYS_MAX: usize = 1_000, small = 4;
    /// The same where more statements follow. With a new storage their transaction could not be prepared, and would
    /// commit more slowly.
    const KEYS_MAX_IN_BLOCK: usize = 5_000, small = 8;
    /// Once those are used up, each further table may still have so many: a descriptor and a job cost as much.
    const KEYS_OF_TABLE: usize = 100, small = 2;
    /// A table is large once so many bytes of it were read.
    const BYTES_MAX: usize = 4 << 20, small = 256;
}

impl DdlServices {
    /// Empties tables. Returns the catalog changes, which must precede [`after_triggers`].
    pub(crate) async fn truncate(
        &self,
        statement: &Statement,
        tables: &[TableRef],
        restart: &[Arc<SequenceDesc>],
        restart_identity: bool,
        split_points: &mut Vec<Key>,
    ) -> Result<Vec<CatalogChange>> {
        for triggers in &triggers_of(statement, tables) {
            triggers.before_statement(statement, TriggerEvent::Truncate, &[]).await?;
        }
        rows::publish_truncate(statement, tables, restart_identity).await?;
        let mut changes = self.empty(statement, tables, split_points).await?;
        changes.extend(self.restart(&self.to_restart(statement, restart).await?).await?);
        Ok(changes)
    }

    async fn empty(
        &self,
        statement: &Statement,
        tables: &[TableRef],
        split_points: &mut Vec<Key>,
    ) -> Result<Vec<CatalogChange>> {
        let may_move = statement.is_enabled(PlanMethod::QuickTruncate) && may_move(statement, tables);
        let (mut seen, mut movable) = (BTreeSet::new(), Vec::new());
        for table in tables {
            check_writable(table)?;
            statement.note_truncated(table.id);
            if !may_move || table.id.is_temporary() || !rows::is_self_contained(statement, table) {
                rows::truncate(statement, table).await?;
            } else if seen.insert(table.id) {
                movable.push(table);
            }
        }
        let mut changes = Vec::new();
        if movable.is_empty() {
            return Ok(changes);
        }
        let spans = movable.iter().flat_map(|table| table.storage_spans()).collect();
        let mut pages = statement.wait(statement.txn.scan_many(spans, Locking::EXCLUSIVE)).await?.into_iter();
        let shared = if self.is_last { KEYS_MAX } else { KEYS_MAX_IN_BLOCK };
        let mut room = shared.get();
        for table in movable {
            let own = pages.by_ref().take(table.storage_spans().count()).collect();
            let removals = few_removals(statement, own, room.max(KEYS_OF_TABLE.get())).await?;
            if removals.is_none() {
                shared.note_crossing();
                KEYS_OF_TABLE.note_crossing();
            }
            match removals {
                Some(writes) => {
                    room = room.saturating_sub(writes.len());
                    statement.wait(statement.txn.write(writes)).await?;
                }
                // The job's record names the storage that the table is to end with.
                None if self.has_job(table.id).await? => rows::truncate(statement, table).await?,
                None => {
                    lock_rows(statement, table).await?;
                    let storage = TableId(self.allocate().await?);
                    let (old, new) = (rows::table_span(table.storage), rows::table_span(storage).start);
                    let prefix = old.start.as_bytes().len();
                    for key in statement.wait(self.cluster.split_points(old)).await? {
                        split_points
                            .push(Key::copy_from(&[new.as_bytes(), &key.as_bytes()[prefix..]].concat()));
                    }
                    changes
                        .push(CatalogChange::ReplaceTable(Box::new(TableDesc { storage, ..table.next() })));
                    changes.push(self.clean_storage_later(table).await?);
                }
            }
        }
        Ok(changes)
    }

    /// The sequences that need a new counter. One that has given no value needs none, unless a later statement could
    /// draw from it and be rolled back.
    async fn to_restart(
        &self,
        statement: &Statement,
        sequences: &[Arc<SequenceDesc>],
    ) -> Result<Vec<Arc<SequenceDesc>>> {
        if !self.is_last || sequences.is_empty() {
            return Ok(sequences.to_vec());
        }
        let key = |s: &Arc<SequenceDesc>| {
            SystemKey::Sequence(DescriptorId::new(u64::from(s.counter_id().0))).encode()
        };
        let keys = sequences.iter().map(key).collect();
        let txn =
            self.kv.begin_read_only(ReadOnlyOptions { bound: ReadBound::Strong, single_operation: true });
        let counters = statement.wait(txn.multi_get(keys, Locking::SHARED)).await?;
        let used = sequences
            .iter()
            .zip(counters)
            .filter(|(s, counter)| counter.is_some() || s.first != s.start || s.head.id.is_temporary());
        Ok(used.map(|(sequence, _)| sequence.clone()).collect())
    }
}

fn triggers_of(statement: &Statement, tables: &[TableRef]) -> Vec<Triggers> {
    tables.iter().filter_map(|table| Triggers::of(statement, table)).collect()
}

/// Runs the AFTER triggers of a TRUNCATE.
pub(crate) async fn after_triggers(statement: &Statement, tables: &[TableRef]) -> Result<()> {
    for triggers in &triggers_of(statement, tables) {
        triggers.after_statement(statement, TriggerEvent::Truncate, &[]).await?;
    }
    statement.settle().await
}

/// Whether the statement may replace storages. Its triggers and deferred checks would go on reading the old ones, and
/// so would streams before the change log exists.
fn may_move(statement: &Statement, tables: &[TableRef]) -> bool {
    let catalog = &statement.catalog;
    let has_trigger =
        |table: &TableRef| table.notes.triggers.iter().any(|t| t.events & TriggerEvent::Truncate as u32 != 0);
    catalog.has(Gate::ChangeLog) && statement.deferred.is_empty() && !tables.iter().any(has_trigger)
}

/// The deletes of all keys from each of `pages` on, or `None` if there are more than `most`.
async fn few_removals(
    statement: &Statement,
    mut pages: Vec<ScanPage>,
    most: usize,
) -> Result<Option<Vec<KvWrite>>> {
    let (mut writes, mut bytes) = (Vec::new(), 0);
    while let Some(page) = pages.pop() {
        statement.checkpoint().await?;
        bytes += page.rows.bytes();
        if writes.len() + page.rows.len() > most || BYTES_MAX.is_exceeded_by(bytes) {
            return Ok(None);
        }
        writes.extend(rows::removals(page.rows));
        let Some(span) = page.resume else { continue };
        let request =
            ScanRequest { span, reverse: false, limit: most + 1 - writes.len(), locking: Locking::EXCLUSIVE };
        pages.push(statement.wait(statement.txn.scan(request)).await?);
    }
    Ok(Some(writes))
}

/// Makes writers wait, as they do in PostgreSQL. A scan locks all of its span within one shard, however little it
/// reads. A writer on a shard that this node does not know yet is ordered before the TRUNCATE.
async fn lock_rows(statement: &Statement, table: &TableDesc) -> Result<()> {
    for stretch in statement.txn.stretches(rows::row_span(&statement.catalog, table)?) {
        let request =
            ScanRequest { span: stretch.span, reverse: false, limit: 1, locking: Locking::EXCLUSIVE };
        statement.wait(statement.txn.scan(request)).await?;
    }
    Ok(())
}
