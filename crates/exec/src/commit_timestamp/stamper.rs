//! Reads a transaction's pending rows back from its buffer, and encodes them again with the commit timestamp.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::boxed;
use meridian_catalog::{IndexState, TableDesc};
use meridian_datum::row::update_mark::Mark;
use meridian_datum::{Datum, Result, SqlError};
use meridian_kv_api::{KvError, KvWrite, Stamped, Stamper};
use meridian_types::{Key, Timestamp};

use super::{stamp_row, too_large};
use crate::carry::row_span;
use crate::context::Statement;
use crate::dml::{TableRow, WRITE_ROWS};
use crate::large::{in_row, load_row};
use crate::sql_error;
use crate::table::{IndexReader, TableWriter, outdated_plan};

/// A transaction of this size gets so many commits. It may need longer than any timestamp can lie ahead.
const LARGE_BYTES: usize = 1 << 20;
const LARGE_COMMITS_MAX: u32 = 8;

struct PendingRow {
    writer: Arc<TableWriter>,
    /// Large values are stand-ins, unless their pieces move or an index needs them.
    values: TableRow,
    /// The ordinals of the placeholders.
    pending: Vec<usize>,
    mark: Option<Mark>,
}

impl PendingRow {
    /// Appends the writes that depend on the pending columns, for a row with these values.
    fn encode(&self, values: &[Datum], out: &mut Stamped) -> Result<()> {
        let (primary, first) = (&self.writer.primary, out.writes.len());
        if in_row(values) {
            let (key, value) = primary.row_without_pieces(values)?;
            out.writes.push(KvWrite { key, value: Some(value.into()) });
        } else {
            primary.entries(values, &mut out.writes)?;
        }
        if let Some((mark, row)) = self.mark.zip(out.writes[first].value.as_mut()) {
            *row = mark.put_on(row)?.into();
        }
        for index in &self.writer.secondary {
            if index.state != IndexState::DeleteOnly && !index.is_untouched_by(&self.pending) {
                index.entries(values, &mut out.writes)?;
            }
        }
        for index in self.writer.unique_indexes().filter(|index| index.is_constrained_by(&self.pending)) {
            out.writes.extend(index.new_claim(None, values)?);
            out.unique.extend(index.constrained_key(values)?);
        }
        Ok(())
    }
}

struct PendingRows {
    rows: Vec<PendingRow>,
    placeholders: Vec<Key>,
    failures: u32,
}

impl Stamper for PendingRows {
    fn placeholders(&self) -> &[Key] {
        &self.placeholders
    }

    fn stamp(&self, at: Timestamp) -> Result<Stamped, KvError> {
        let mut stamped = Stamped::default();
        for row in &self.rows {
            let mut values = row.values.clone();
            stamp_row(&mut values, at);
            // The row was encoded with its placeholder, and no fallible expression reads that.
            row.encode(&values, &mut stamped)
                .map_err(|e| KvError::Internal { detail: e.message.to_string() })?;
        }
        let distinct: BTreeSet<&Key> = stamped.unique.iter().collect();
        assert_eq!(distinct.len(), stamped.unique.len(), "a transaction has one placeholder");
        Ok(stamped)
    }

    fn failures(&self) -> u32 {
        self.failures
    }
}

impl Statement {
    /// Hands the transaction's pending rows to the store. Only the commit may follow. See [`Stamper::failures`].
    ///
    /// # Errors
    /// 54000 if writes have left the buffer.
    #[boxed]
    pub async fn stamp_at_commit(&self, failures: u32) -> Result<()> {
        if failures >= LARGE_COMMITS_MAX && self.txn.written_bytes() > LARGE_BYTES {
            let error = SqlError::conflict("could not commit at the timestamp that was chosen");
            return Err(error.with_hint("Use smaller transactions.").without_retry());
        }
        let mut rows = Vec::new();
        for id in self.deferred.pending_tables() {
            self.read_pending(self.catalog.table(id).ok_or_else(outdated_plan)?, &mut rows).await?;
        }
        if rows.is_empty() {
            return Ok(());
        }
        let (mut placeholders, mut memory) = (Vec::new(), self.memory.reservation());
        for rows in rows.chunks(WRITE_ROWS.piece_of(rows.len())) {
            self.checkpoint().await?;
            let values = rows.iter().flat_map(|row| &row.values);
            memory.grow(values.map(|value| size_of::<Datum>() + value.heap_size()).sum())?;
            let mut buffered = Stamped::default();
            rows.iter().try_for_each(|row| row.encode(&row.values, &mut buffered))?;
            placeholders.extend(buffered.writes.into_iter().map(|write| write.key));
        }
        self.txn.stamp_at_commit(Arc::new(PendingRows { rows, placeholders, failures })).map_err(sql_error)
    }

    async fn read_pending(&self, table: &TableDesc, out: &mut Vec<PendingRow>) -> Result<()> {
        let all: Vec<usize> = (0..table.columns.len()).collect();
        let reader = IndexReader::new(&self.catalog, table, &table.primary, &all)?.with_stand_ins();
        let writer = Arc::new(TableWriter::ignoring_lock(&self.catalog, table)?);
        let Some(buffered) = self.txn.buffered(&row_span(&self.catalog, table)?) else {
            // A transaction that must be retried has no buffer either, and says so at any write.
            self.wait(self.txn.write(Vec::new())).await?;
            return Err(too_large());
        };
        for KvWrite { key, value } in buffered {
            self.checkpoint().await?;
            // Interleaved tables share the span.
            let (Some(value), true) = (value, reader.is_row(key.as_bytes())?) else { continue };
            let mut values = reader.read_row(key.as_bytes(), &value)?;
            let pending: Vec<usize> = all.iter().copied().filter(|at| values[*at].is_pending()).collect();
            if pending.is_empty() {
                continue;
            }
            if all.iter().any(|&at| in_row(&values[at..=at]) && writer.reads(at, Some(&pending))) {
                load_row(self, &table.columns, &mut values).await?;
            }
            out.push(PendingRow { writer: writer.clone(), values, pending, mark: Mark::of(&value)? });
        }
        Ok(())
    }
}
