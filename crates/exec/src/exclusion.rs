//! EXCLUDE, and UNIQUE that is deferrable: rows that may not be together.
//!
//! The constraint's index has its entries in the order of its columns, and ranges by their lower bounds. Of rows that agree
//! on the columns before the range and overlap in it, two are neighbours there: whatever lies between them begins before the
//! first one ends. Rows that were there before keep the constraint, so it is enough to compare new ones with the entries
//! on both sides of their own.
//!
//! Other operators have no such order. A new row is then compared with all that agree on the columns with `=`.

use meridian_catalog::Timing;
use std::cmp::Ordering;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, Excluded, IndexState, TableDesc};
use meridian_datum::plain::ranges_overlap;
use meridian_datum::{Datum, ResolvedFunction, Result, SqlError, SqlState, lookup_operator, to_text};
use meridian_kv_api::{KvTxn, Locking, ScanRequest};
use meridian_types::{Key, Span, limits};

use crate::context::Statement;
use crate::dml::TableRow;
use crate::table::{Entries, IndexReader, IndexWriter};

/// The exclusion constraint of an index.
#[derive(Clone, Debug)]
pub struct Exclusion {
    excluded: Excluded,
    /// The oid of its constraint.
    oid: u32,
    writer: IndexWriter,
    /// Of the index's own columns.
    reader: IndexReader,
    /// The operators of the last columns, where a look at the neighbours is not enough.
    operators: Vec<ResolvedFunction>,
}

impl Exclusion {
    /// Those of some indexes.
    pub fn of<'a>(
        catalog: &CatalogSnapshot,
        indexes: impl IntoIterator<Item = &'a Entries<'a>>,
    ) -> Result<Vec<Exclusion>> {
        let mut found = Vec::new();
        for Entries { table, index, writer } in indexes {
            let Some(excluded) = index.excluded else { continue };
            let own: Vec<usize> = writer.own_columns().collect();
            let reader = IndexReader::new(catalog, table, index, &own)?;
            let mut operators = Vec::new();
            for (at, ordinal) in own.iter().enumerate() {
                let symbol = excluded.operator(at, own.len());
                if symbol != "=" && !excluded.is_overlapping() {
                    let ty = table.part_type(*ordinal).of_values();
                    operators.push(lookup_operator(symbol, Some(&ty), &ty)?);
                }
            }
            found.push(Exclusion {
                operators,
                excluded,
                oid: index.constraint_oid.unwrap_or_default(),
                writer: writer.clone(),
                reader,
            });
        }
        Ok(found)
    }

    /// Those that writers of a table heed: its own, and the successor's among `others`.
    pub(crate) fn of_table<'a>(
        catalog: &CatalogSnapshot,
        table: &'a TableDesc,
        others: &[Entries<'a>],
    ) -> Result<Vec<Exclusion>> {
        let heeded =
            table.indexes.iter().filter(|i| i.excluded.is_some() && i.state != IndexState::DeleteOnly);
        let own = heeded.map(|index| Entries::new(catalog, table, index)).collect::<Result<Vec<_>>>()?;
        Exclusion::of(catalog, own.iter().chain(others))
    }

    /// The constraint's index.
    pub(crate) fn index(&self) -> &IndexWriter {
        &self.writer
    }

    /// Whether an update of these ordinals may bring rows into conflict.
    pub(crate) fn is_constrained_by(&self, changed: &[usize]) -> bool {
        self.writer.is_constrained_by(changed)
    }

    /// The values of the index's columns, of which equal ones are as many as this.
    fn equal(&self, values: &[Datum]) -> usize {
        values.len() - self.operators.len() - usize::from(self.excluded.is_overlapping())
    }

    /// Whether a row with these values may conflict with any other: NULLs and empty ranges do not.
    fn takes_part(&self, values: &[Datum]) -> bool {
        let last = &values[values.len() - 1];
        !values.iter().any(Datum::is_null) && (!self.excluded.is_overlapping() || ranges_overlap(last, last))
    }

    /// Whether rows with these values may not be together, if [`Self::operators`] hold too. Both take part.
    fn conflicts(&self, one: &[Datum], other: &[Datum]) -> bool {
        let equal = self.equal(one);
        // Under a nondeterministic collation, different texts have the same key.
        let key = |values: &[Datum]| self.writer.key_of_values(&values[..equal]).ok();
        (one[..equal].iter().zip(other).all(|(a, b)| a.sql_cmp(b) == Some(Ordering::Equal))
            || key(one).is_some_and(|one| Some(one) == key(other)))
            && (!self.excluded.is_overlapping() || ranges_overlap(&one[equal], &other[equal]))
    }

    /// The values of an entry that a row with these values may not have beside it.
    fn conflict<'a>(
        &'a self,
        stmt: &'a Statement,
        values: &'a [Datum],
        key: &'a Key,
    ) -> BoxFuture<'a, Result<Option<(Vec<Datum>, Key)>>> {
        Box::pin(async move {
            let all = Span::prefix(&self.writer.key_of_values(&values[..self.equal(values)])?);
            if !self.operators.is_empty() {
                return self.conflict_among(stmt, all, values, key).await;
            }
            for (span, reverse) in [
                (Span::new(all.start.clone(), Some(key.clone())), true),
                (Span::new(key.next(), all.end.clone()), false),
            ] {
                if let Some((key, value)) = stmt.first_written_in(span, reverse, Locking::SHARED).await? {
                    let other = self.reader.read_row(key.as_bytes(), &value)?;
                    if self.takes_part(&other) && self.conflicts(values, &other) {
                        return Ok(Some((other, key)));
                    }
                }
            }
            Ok(None)
        })
    }

    /// Whether all operators are true of two rows that agree on the columns before theirs.
    fn operators_hold(&self, stmt: &Statement, one: &[Datum], other: &[Datum]) -> Result<bool> {
        for (at, operator) in (self.equal(one)..).zip(&self.operators) {
            if operator.call(&stmt.eval, &[one[at].clone(), other[at].clone()])?.as_bool() != Some(true) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Like [`Self::conflict`], by a look at every entry of a span.
    async fn conflict_among(
        &self,
        stmt: &Statement,
        span: Span,
        values: &[Datum],
        own: &Key,
    ) -> Result<Option<(Vec<Datum>, Key)>> {
        let mut rest = Some(span);
        while let Some(span) = rest.take() {
            stmt.checkpoint().await?;
            let (limit, locking) = (limits::SCAN_PAGE_ROWS, Locking::SHARED);
            let entries = if stmt.writes_apart() {
                stmt.written_in(span, locking).await?
            } else {
                let page =
                    stmt.wait(stmt.txn.scan(ScanRequest { span, reverse: false, limit, locking })).await?;
                rest = page.resume;
                page.rows.into_iter().collect()
            };
            for (key, value) in entries {
                let other = self.reader.read_row(key.as_bytes(), &value)?;
                if key != *own && self.operators_hold(stmt, values, &other)? {
                    return Ok(Some((other, key)));
                }
            }
        }
        Ok(None)
    }

    /// The values of a row, and the key of its entry, if it has one and may conflict with others.
    fn entry(&self, row: &[Datum]) -> Result<Option<(Vec<Datum>, Key)>> {
        let Some(key) = self.writer.existing_keys(row)?.pop() else { return Ok(None) };
        let seen = self.writer.convert(row)?;
        let full = self.writer.full(&seen)?;
        let values: Vec<Datum> = self.writer.own_columns().map(|o| full[o].clone()).collect();
        Ok(self.takes_part(&values).then_some((values, key)))
    }

    /// Whether a row that is not there yet may be added.
    pub(crate) async fn admits(&self, stmt: &Statement, row: &[Datum]) -> Result<bool> {
        let Some((values, key)) = self.entry(row)? else { return Ok(true) };
        Ok(self.conflict(stmt, &values, &key).await?.is_none())
    }

    /// Looks at rows that were written.
    ///
    /// # Errors
    /// 23P01 for the first that has another row beside it.
    pub(crate) async fn check(&self, stmt: &Statement, table: &TableDesc, rows: &[TableRow]) -> Result<()> {
        // The index of a table's successor is not found again by the table, and is checked at once.
        if self.excluded.timing() != Timing::Immediate && self.writer.successor().is_none() {
            return self.suspect(stmt, table, rows).await;
        }
        for (at, row) in rows.iter().enumerate() {
            let Some((mut values, key)) = self.entry(row)? else { continue };
            if let Some((mut other, key)) = self.conflict(stmt, &values, &key).await? {
                // Of two new rows, the one is in the way that was there first.
                let is_other =
                    |row: &TableRow| matches!(self.entry(row), Ok(Some((_, later))) if later == key);
                if rows[at + 1..].iter().any(is_other) {
                    std::mem::swap(&mut values, &mut other);
                }
                return Err(self.violation(stmt, table, false, &values, &other));
            }
        }
        Ok(())
    }

    /// Notes the new entries that are looked at again when the statement or the transaction ends.
    async fn suspect(&self, stmt: &Statement, table: &TableDesc, rows: &[TableRow]) -> Result<()> {
        let mut suspects = Vec::new();
        for row in rows {
            let Some((values, key)) = self.entry(row)? else { continue };
            // A range may lie behind one that hides a third from it, and that goes later. Equal values hide nothing.
            if self.excluded.is_overlapping() || self.conflict(stmt, &values, &key).await?.is_some() {
                suspects.push((key, values));
            }
        }
        stmt.deferred.suspect((table.id, self.oid, self.excluded.timing()), suspects, &stmt.memory)
    }

    /// Looks at all rows, whose entries are there.
    ///
    /// # Errors
    /// 23P01 for the first two that may not be together.
    pub async fn check_all(
        &self,
        stmt: &Statement,
        txn: &dyn KvTxn,
        table: &TableDesc,
        on_page: &mut (dyn FnMut(u64) -> Result<()> + Send),
    ) -> Result<()> {
        // The earlier rows that the next one may conflict with.
        let mut before: Vec<Vec<Datum>> = Vec::new();
        let mut bytes = 0;
        let mut rest = Some(Span::prefix(&self.writer.key_of_values(&[])?));
        while let Some(span) = rest {
            stmt.checkpoint().await?;
            let (limit, locking) = (limits::SCAN_PAGE_ROWS, Locking::SHARED);
            let page = stmt.wait(txn.scan(ScanRequest { span, reverse: false, limit, locking })).await?;
            on_page(page.rows.len() as u64)?;
            for (key, value) in page.rows.iter() {
                let values = self.reader.read_row(key, value)?;
                if !self.takes_part(&values) {
                    continue;
                }
                if before.last().is_some_and(|last| self.conflicts(last, &values)) {
                    stmt.memory.check(bytes)?;
                    stmt.checkpoint().await?;
                } else {
                    before.clear();
                    bytes = 0;
                }
                for other in &before {
                    if self.operators_hold(stmt, other, &values)? {
                        return Err(self.violation(stmt, table, true, other, &values));
                    }
                }
                bytes += values.iter().map(|value| size_of::<Datum>() + value.heap_size()).sum::<usize>();
                before.push(values);
            }
            rest = page.resume;
        }
        Ok(())
    }

    #[cold]
    fn violation(
        &self,
        stmt: &Statement,
        table: &TableDesc,
        is_new: bool,
        one: &[Datum],
        other: &[Datum],
    ) -> SqlError {
        let is_shown = stmt.may_show(table, self.writer.own_columns());
        let table = self.writer.successor().unwrap_or(table);
        let name = |o| meridian_catalog::readable(&table.part_name(o), &stmt.catalog);
        let names: Vec<String> = self.writer.own_columns().map(name).collect();
        let text = |values: &[Datum]| {
            let types = self.writer.own_columns().map(|o| table.part_type(o));
            let values: Vec<String> =
                values.iter().zip(types).map(|(value, ty)| to_text(&stmt.eval, value, ty)).collect();
            if is_shown { format!(" ({})=({})", names.join(", "), values.join(", ")) } else { String::new() }
        };
        let (name, one, other) = (&self.writer.name, text(one), text(other));
        let (message, detail) = match (self.excluded, is_new) {
            (Excluded::Duplicate(_), true) => {
                (format!("could not create unique index \"{name}\""), format!("Key{one} is duplicated."))
            }
            (Excluded::Duplicate(_), false) => (
                format!("duplicate key value violates unique constraint \"{name}\""),
                format!("Key{one} already exists."),
            ),
            (_, true) => (
                format!("could not create exclusion constraint \"{name}\""),
                format!("Key{one} conflicts with key{other}."),
            ),
            (_, false) => (
                format!("conflicting key value violates exclusion constraint \"{name}\""),
                format!("Key{one} conflicts with existing key{other}."),
            ),
        };
        let is_unique = matches!(self.excluded, Excluded::Duplicate(_));
        SqlError::new(
            if is_unique { SqlState::UNIQUE_VIOLATION } else { SqlState::EXCLUSION_VIOLATION },
            message,
        )
        .with_detail(detail)
        .with_table(stmt.catalog.schema_name(table), table.name.clone())
        .with_constraint(self.writer.name.clone())
    }
}

impl Statement {
    /// Refuses the noted entries that are still there and still in conflict, of constraints that are not deferred; `is_end`: of
    /// all.
    pub(crate) async fn look_at_suspects(&self, is_end: bool) -> Result<()> {
        while let Some(((table, oid, _), suspects)) = self.deferred.next_suspects(is_end) {
            // The table or the constraint may be gone by now.
            let Some(table) = self.catalog.table(table) else { continue };
            let all = Exclusion::of_table(&self.catalog, table, &[])?;
            let Some(exclusion) = all.iter().find(|exclusion| exclusion.oid == oid) else { continue };
            for (key, values) in suspects.iter().flat_map(|some| some.iter()) {
                self.checkpoint().await?;
                let own = Span::new(key.clone(), Some(key.next()));
                if self.first_written_in(own, false, Locking::SHARED).await?.is_some()
                    && let Some((other, _)) = exclusion.conflict(self, values, key).await?
                {
                    return Err(exclusion.violation(self, table, false, values, &other));
                }
            }
        }
        Ok(())
    }

    /// The first entry of a span, from either end, with the statement's own writes.
    async fn first_written_in(
        &self,
        span: Span,
        reverse: bool,
        locking: Locking,
    ) -> Result<Option<(Key, Bytes)>> {
        if self.writes_apart() {
            let all = self.written_in(span, locking).await?;
            return Ok(if reverse { all.into_iter().next_back() } else { all.into_iter().next() });
        }
        let mut rest = Some(span);
        while let Some(span) = rest {
            let page = self.wait(self.txn.scan(ScanRequest { span, reverse, limit: 1, locking })).await?;
            if let Some(found) = page.rows.into_iter().next() {
                return Ok(Some(found));
            }
            rest = page.resume;
        }
        Ok(None)
    }
}
