//! EXCLUDE, and UNIQUE that is deferrable: rows that may not be together.
//!
//! The constraint's index has its entries in the order of its columns, and ranges by their lower bounds. Of rows that agree
//! on the columns before the range and overlap in it, two are neighbours there: whatever lies between them begins before the
//! first one ends. Rows that were there before keep the constraint, so it is enough to compare new ones with the entries
//! on both sides of their own.
//!
//! Other operators have no such order. A new row is then compared with all that agree on the columns with `=`.
//!
//! Other transactions' new entries are still in their buffers. So two rivals would both pass under shared locks, and one
//! would lose its locks to the other's commit. A search therefore locks exclusively, unless a range can tell rivals from
//! other writers. Then the writer first [reserves](reservation) that range, and searches under shared locks.
//!
//! A write waits for no rival while its constraint is deferred. If it cannot have its locks at once, its entries are
//! noted, and their check waits.

pub(crate) mod reservation;

use async_trait::boxed;
use meridian_catalog::Timing;
use meridian_plan::PlanMethod;
use meridian_tuning::tunable;
use std::cmp::Ordering;

use futures::future::BoxFuture;
use meridian_catalog::{CatalogSnapshot, Excluded, IndexState, TableDesc};
use meridian_datum::plain::{element_of, ranges_overlap};
use meridian_datum::{Datum, ResolvedFunction, Result, SqlError, SqlState, lookup_operator, to_text};
use meridian_kv_api::{KvTxn, LockWait, Locking};
use meridian_stream::UniqueValues;
use meridian_types::{Key, Span};

use self::reservation::Reserved;
use crate::context::Statement;
use crate::dml::{SpanPages, TableRow, WRITE_ROWS};
use crate::ops::Merged;
use crate::ops::PAGE_ROWS;
use crate::table::{Entries, IndexReader, IndexWriter, Occasion, all_entries};

tunable! {
    /// Entries that are checked together where each is compared with all of its kind.
    const UNORDERED_AT_ONCE: usize = 64, small = 2;
}

/// The key of an index entry, and the values of the index's columns.
type Entry = (Key, Vec<Datum>);

/// Gets the position of a span, and a key and value in it. Returns `true` if it needs no more of that span.
pub(crate) type Look<'a> = dyn FnMut(usize, &[u8], &[u8]) -> Result<bool> + Send + 'a;

/// `None` if a search that does not wait has met another transaction's lock.
fn unless_locked<T>(searched: Result<T>, wait: LockWait) -> Result<Option<T>> {
    match searched {
        Err(error) if wait == LockWait::NoWait && error.state == SqlState::LOCK_NOT_AVAILABLE => Ok(None),
        other => other.map(Some),
    }
}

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
    /// The column whose ranges writers reserve, and how.
    reserved: Option<(usize, Reserved)>,
    /// For a key WITHOUT OVERLAPS, the error of an empty period.
    empty_period: Option<SqlError>,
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
            let (mut operators, mut reserved) = (Vec::new(), None);
            for (at, ordinal) in own.iter().enumerate() {
                let symbol = excluded.operator(at, own.len());
                let ty = table.part_type(*ordinal).of_values();
                if symbol != "=" && !excluded.is_overlapping() {
                    operators.push(lookup_operator(symbol, Some(&ty), &ty)?);
                }
                if excluded.is_overlapping() || element_of(&ty).is_some() {
                    reserved = Reserved::under(symbol).map(|how| (at, how)).or(reserved);
                }
            }
            let empty_period = own.last().filter(|_| index.is_temporal()).map(|period| {
                let (column, table) = (table.part_name(*period), &table.name);
                let message = format!(
                    "empty WITHOUT OVERLAPS value found in column \"{column}\" in relation \"{table}\""
                );
                SqlError::new(SqlState::CHECK_VIOLATION, message)
            });
            found.push(Exclusion {
                operators,
                reserved,
                empty_period,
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
        let entries = |index| Ok(Entries { table, index, writer: IndexWriter::new(catalog, table, index)? });
        let own = heeded.map(entries).collect::<Result<Vec<_>>>()?;
        Exclusion::of(catalog, own.iter().chain(others))
    }

    /// The constraint's index.
    pub(crate) fn index(&self) -> &IndexWriter {
        &self.writer
    }

    /// `true` if the check of new entries is left to COMMIT or SET CONSTRAINTS.
    pub(crate) fn is_deferred(&self, stmt: &Statement) -> bool {
        stmt.deferred.waits((self.oid, self.excluded.timing()))
    }

    /// Whether an update of these ordinals needs a check. A pending check knows its entry by a key that ends with the
    /// primary key, so an entry that only moves must be noted again.
    pub(crate) fn is_constrained_by(&self, changed: &[usize]) -> bool {
        match self.excluded.timing() {
            Timing::Immediate => self.writer.is_constrained_by(changed),
            _ => !self.writer.is_untouched_by(changed),
        }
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

    /// Refuses an empty period in a key WITHOUT OVERLAPS, since it would let the key repeat.
    fn check_period(&self, values: &[Datum]) -> Result<()> {
        let last = &values[values.len() - 1];
        let is_empty = |_: &&SqlError| !last.is_null() && !ranges_overlap(last, last);
        self.empty_period.as_ref().filter(is_empty).map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Whether rows with these values may not be together, if [`Self::operators`] hold too. Both take part.
    fn conflicts(&self, one: &[Datum], other: &[Datum]) -> bool {
        let equal = self.equal(one);
        // Under a nondeterministic collation, different texts have the same key.
        let key = |values: &[Datum]| self.writer.bare_key(&values[..equal]).ok();
        (one[..equal].iter().zip(other).all(|(a, b)| a.sql_cmp(b) == Some(Ordering::Equal))
            || key(one).is_some_and(|one| Some(one) == key(other)))
            && (!self.excluded.is_overlapping() || ranges_overlap(&one[equal], &other[equal]))
    }

    /// The span of the entries that begin with `start`.
    fn entries_at(&self, start: &Key) -> Span {
        match self.reserved {
            Some(_) => reservation::entries_at(&self.writer, start),
            None => self.writer.span_of(start),
        }
    }

    /// Where the entries are searched around: an entry's position, its key in a region, and that key's start.
    fn places(&self, stmt: &Statement, entries: &[Entry]) -> Result<Vec<(usize, Key, Key)>> {
        let (homes, mut places) = (self.writer.homes(stmt), Vec::with_capacity(entries.len()));
        for (at, (key, values)) in entries.iter().enumerate() {
            for start in self.writer.places(&homes, &values[..self.equal(values)])? {
                places.push((at, self.writer.beside(key, &start)?, start));
            }
        }
        Ok(places)
    }

    /// Reserves the ranges of the entries, which have these [places](Self::places).
    async fn reserve(
        &self,
        stmt: &Statement,
        entries: &[Entry],
        places: &[(usize, Key, Key)],
        wait: LockWait,
    ) -> Result<()> {
        let Some((column, how)) = self.reserved else { return Ok(()) };
        // Only the entry's own region counts, because any other would cost a further distant round trip.
        let own = places.iter().filter(|(at, key, _)| *key == entries[*at].0);
        let ranges: Vec<(&Key, &Datum)> =
            own.map(|(at, _, start)| (start, &entries[*at].1[column])).collect();
        let spans = how.spans(&self.writer, &ranges);
        let (done, locking) = (vec![false; spans.len()], Locking { wait, ..Locking::EXCLUSIVE });
        stmt.search_each(spans, done, (false, 1, locking), &mut |_, _, _| Ok(false)).await
    }

    /// For each entry, another one that may not be beside it. Several entries must all be written already.
    /// Unless they `are_written`, the key of an entry may hold that of a stored row with the same primary key.
    fn rivals<'a>(
        &'a self,
        stmt: &'a Statement,
        entries: &'a [Entry],
        are_written: bool,
        wait: LockWait,
    ) -> BoxFuture<'a, Result<Vec<Option<Entry>>>> {
        Box::pin(async move {
            let mut rivals: Vec<Option<Entry>> = vec![None; entries.len()];
            let by_neighbours = self.operators.is_empty();
            let locking = if self.reserved.is_some() { Locking::SHARED } else { Locking::EXCLUSIVE };
            let locking = Locking { wait, ..locking };
            let directions: &[bool] = if by_neighbours { &[true, false] } else { &[false] };
            // A search ends at the next of these entries, because locks on nested spans take quadratic time.
            let mut keys: Vec<&Key> = entries.iter().map(|entry| &entry.0).collect();
            keys.sort_unstable();
            // An entry is searched around in each region, at the place that it would have there.
            let places = self.places(stmt, entries)?;
            self.reserve(stmt, entries, &places, wait).await?;
            for &reverse in directions {
                let mut spans = Vec::with_capacity(places.len());
                for (_, key, start) in &places {
                    let all = self.entries_at(start);
                    let before = keys[..keys.partition_point(|other| *other < key)].last();
                    let after = keys.get(keys.partition_point(|other| *other <= key));
                    let next = if are_written { key.next() } else { key.clone() };
                    spans.push(match (by_neighbours, reverse) {
                        (false, _) => all,
                        (true, true) => all.intersect(&Span::new(
                            before.map_or(Key::MIN, |before| Key::clone(before)),
                            Some(key.clone()),
                        )),
                        (true, false) => all.intersect(&Span::new(next, after.map(|after| Key::next(after)))),
                    });
                }
                let done = places.iter().map(|(at, ..)| rivals[*at].is_some()).collect();
                let mut look = |place: usize, key: &[u8], value: &[u8]| -> Result<bool> {
                    let at = places[place].0;
                    let ((own, values), other) = (&entries[at], self.reader.read_row(key, value)?);
                    let is_rival = match by_neighbours {
                        true => self.takes_part(&other) && self.conflicts(values, &other),
                        false => {
                            !(are_written && key == own.as_bytes())
                                && self.operators_hold(stmt, values, &other)?
                        }
                    };
                    if is_rival {
                        rivals[at] = Some((Key::copy_from(key), other));
                    }
                    Ok(is_rival || by_neighbours)
                };
                let first_rows = if by_neighbours { 1 } else { PAGE_ROWS.get() };
                stmt.search_each(spans, done, (reverse, first_rows, locking), &mut look).await?;
            }
            Ok(rivals)
        })
    }

    /// The most entries that are checked together. Without an order, each one reads many others.
    fn at_once(&self, stmt: &Statement, entries: usize) -> usize {
        match entries > 1 && stmt.is_enabled(PlanMethod::BatchedWrites) {
            true if self.operators.is_empty() => WRITE_ROWS.get(),
            true => UNORDERED_AT_ONCE.piece_of(entries),
            false => 1,
        }
    }

    /// Whether all operators are true of two rows that agree on the columns before theirs.
    fn operators_hold(&self, stmt: &Statement, one: &[Datum], other: &[Datum]) -> Result<bool> {
        for (at, operator) in (self.equal(one)..).zip(&self.operators) {
            if operator.call(&stmt.eval, &[one[at].clone(), other[at].clone()])?.expect_bool() != Some(true) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The entry of a row, if it has one and may conflict with others.
    fn entry(&self, row: &[Datum]) -> Result<Option<Entry>> {
        let Some(key) = self.writer.existing_keys(row)?.pop() else { return Ok(None) };
        let seen = self.writer.convert(row)?;
        let full = self.writer.full(&seen)?;
        let values: Vec<Datum> = self.writer.own_columns().map(|o| full[o].clone()).collect();
        self.check_period(&values).map_err(|error| self.writer.refusal(error))?;
        Ok(self.takes_part(&values).then_some((key, values)))
    }

    fn entries(&self, rows: &[TableRow]) -> Result<Vec<Entry>> {
        rows.iter().filter_map(|row| self.entry(row).transpose()).collect()
    }

    /// Notes in `order` that an update must follow those whose old rows conflict with its new one, since a subscriber
    /// checks the constraint after each row.
    pub(crate) fn order_updates(
        &self,
        stmt: &Statement,
        (old, new): (&[TableRow], &[TableRow]),
        order: &mut [UniqueValues],
    ) -> Result<()> {
        if self.excluded.timing() != Timing::Immediate {
            return Ok(());
        }
        // The old entries with their places in the index, whatever their regions are.
        let mut freed: Vec<(Key, Entry)> = Vec::new();
        let mut taken: Vec<(usize, Vec<Datum>)> = Vec::new();
        for (at, rows) in old.iter().zip(new).enumerate() {
            // The check of the constraint reports a row that can have no entry.
            let [before, after] = [rows.0, rows.1].map(|row| self.entry(row).ok().flatten());
            if before.as_ref().map(|entry| &entry.1) == after.as_ref().map(|entry| &entry.1) {
                continue;
            }
            if let Some(entry) = before {
                order[at].free(entry.0.clone());
                freed.push((self.writer.bare_key(&entry.1)?, entry));
            }
            taken.extend(after.map(|(_, values)| (at, values)));
        }
        freed.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        for (at, values) in taken {
            let own = self.writer.bare_key(&values)?;
            let (below, above) = freed.split_at(freed.partition_point(|other| other.0 < own));
            let is_near = |other: &&(Key, Entry)| self.conflicts(&values, &other.1.1);
            let near = below.iter().rev().take_while(is_near).chain(above.iter().take_while(is_near));
            for (_, (key, other)) in near {
                if self.operators_hold(stmt, &values, other)? {
                    order[at].take(key.clone());
                }
            }
        }
        Ok(())
    }

    /// Whether a row that is not there yet may be added.
    pub(crate) async fn admits(&self, stmt: &Statement, row: &[Datum]) -> Result<bool> {
        let Some(entry) = self.entry(row)? else { return Ok(true) };
        Ok(self.rivals(stmt, &[entry], false, LockWait::Wait).await?[0].is_none())
    }

    /// Looks at rows that were written.
    ///
    /// # Errors
    /// 23P01 for the first that has another row beside it.
    pub(crate) async fn check(&self, stmt: &Statement, table: &TableDesc, rows: &[TableRow]) -> Result<()> {
        if self.excluded.timing() != Timing::Immediate {
            return self.suspect(stmt, table, rows).await;
        }
        for some in rows.chunks(self.at_once(stmt, rows.len())) {
            let entries = self.entries(some)?;
            let rivals = self.rivals(stmt, &entries, true, LockWait::Wait).await?;
            for ((own, mut values), rival) in entries.into_iter().zip(rivals) {
                let Some((key, mut other)) = rival else { continue };
                // Of two new rows, the one is in the way that was there first.
                let place = |key: &Key| {
                    rows.iter().position(|row| matches!(self.entry(row), Ok(Some((of, _))) if of == *key))
                };
                if place(&key) > place(&own) {
                    std::mem::swap(&mut values, &mut other);
                }
                return Err(self.violation(stmt, table, false, &values, &other));
            }
        }
        Ok(())
    }

    /// Notes the new entries that are looked at again when the statement or the transaction ends.
    async fn suspect(&self, stmt: &Statement, table: &TableDesc, rows: &[TableRow]) -> Result<()> {
        let wait = if self.is_deferred(stmt) { LockWait::NoWait } else { LockWait::Wait };
        let mut suspects = Vec::new();
        for some in rows.chunks(self.at_once(stmt, rows.len())) {
            let entries = self.entries(some)?;
            // A range may lie behind one that hides a third from it, and that goes later. Equal values hide nothing.
            if self.excluded.is_overlapping() {
                if wait == LockWait::NoWait {
                    // The reservation makes the check of a later rival wait for this transaction.
                    let places = self.places(stmt, &entries)?;
                    unless_locked(self.reserve(stmt, &entries, &places, wait).await, wait)?;
                }
                suspects.extend(entries);
            } else if let Some(rivals) = unless_locked(self.rivals(stmt, &entries, true, wait).await, wait)? {
                suspects.extend(
                    entries.into_iter().zip(rivals).filter_map(|(entry, rival)| rival.and(Some(entry))),
                );
            } else {
                suspects.extend(entries);
            }
        }
        let of = (table.id, self.oid, self.excluded.timing(), stmt.depth);
        stmt.deferred.suspect(of, suspects, &stmt.memory)
    }

    /// Looks at all rows, whose entries are there.
    ///
    /// # Errors
    /// 23P01 for the first two that may not be together.
    #[boxed]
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
        let (prefix, all) =
            (self.reader.layout().prefix.clone(), [self.writer.span_of(&self.writer.bare_key(&[])?)]);
        let mut entries = Merged::new(prefix, &self.writer.homes(stmt), &all, false)?;
        while let Some(rows) = entries.page(stmt, txn, PAGE_ROWS.get(), Locking::SHARED).await? {
            stmt.checkpoint().await?;
            on_page(rows.len() as u64)?;
            for (key, value) in rows.iter() {
                let values = self.reader.read_row(key, value)?;
                self.check_period(&values)?;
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
        let is_unique = self.excluded.is_duplicate();
        let (message, detail) = match (is_unique, is_new) {
            (true, true) => {
                (format!("could not create unique index \"{name}\""), format!("Key{one} is duplicated."))
            }
            (true, false) => (
                format!("duplicate key value violates unique constraint \"{name}\""),
                format!("Key{one} already exists."),
            ),
            (false, true) => (
                format!("could not create exclusion constraint \"{name}\""),
                format!("Key{one} conflicts with key{other}."),
            ),
            (false, false) => (
                format!("conflicting key value violates exclusion constraint \"{name}\""),
                format!("Key{one} conflicts with existing key{other}."),
            ),
        };

        let error = SqlError::new(
            if is_unique { SqlState::UNIQUE_VIOLATION } else { SqlState::EXCLUSION_VIOLATION },
            message,
        )
        .with_detail(detail)
        .with_table(stmt.catalog.schema_name(table), table.name.clone())
        .with_constraint(self.writer.name.clone());
        self.writer.refusal(error)
    }
}

impl Statement {
    /// Refuses the noted entries that are still there and still in conflict, of constraints that are not deferred; `is_end`: of
    /// all. The entries of statements that are less deep than `least_depth` stay noted.
    pub(crate) async fn look_at_suspects(&self, is_end: bool, least_depth: u32) -> Result<()> {
        while let Some(((table, oid, ..), suspects)) = self.deferred.next_suspects(is_end, least_depth) {
            // The table or the constraint may be gone by now.
            let Some(table) = self.catalog.table(table) else { continue };
            let successor = all_entries(&self.catalog, table, Occasion::Written)?;
            let all = Exclusion::of_table(&self.catalog, table, &successor)?;
            for exclusion in all.iter().filter(|exclusion| exclusion.oid == oid) {
                // A constraint has an index in the table's successor too, with entries of its own.
                let of_successor: Vec<Span> =
                    table.successor.iter().flat_map(|successor| successor.table.storage_spans()).collect();
                let is_own = |entry: &&Entry| {
                    of_successor.iter().any(|span| span.contains(entry.0.as_bytes()))
                        == exclusion.writer.successor().is_some()
                };
                let own: Vec<&Entry> = suspects.iter().flat_map(|some| some.iter()).filter(is_own).collect();
                self.refuse_rivals(exclusion, table, own, is_end).await?;
            }
        }
        Ok(())
    }

    async fn refuse_rivals(
        &self,
        exclusion: &Exclusion,
        table: &TableDesc,
        suspects: Vec<&Entry>,
        is_end: bool,
    ) -> Result<()> {
        if suspects.is_empty() {
            return Ok(());
        }
        for some in suspects.chunks(exclusion.at_once(self, suspects.len())) {
            self.checkpoint().await?;
            let keys: Vec<Key> = some.iter().map(|entry| entry.0.clone()).collect();
            let stored = self.written(keys, Locking::SHARED).await?;
            if is_end {
                // The commit writes the removal of an entry too, and would take a rival's locks instead of waiting.
                let removed = some.iter().zip(&stored).filter(|(_, value)| value.is_none());
                let spans: Vec<Span> = removed
                    .map(|(entry, _)| exclusion.writer.span_of(&entry.0).intersect(&Span::point(&entry.0)))
                    .collect();
                let done = vec![false; spans.len()];
                self.search_each(spans, done, (false, 1, Locking::EXCLUSIVE), &mut |_, _, _| Ok(false))
                    .await?;
            }
            let entries: Vec<Entry> = some
                .iter()
                .zip(stored)
                .filter_map(|(entry, value)| value.map(|_| Entry::clone(entry)))
                .collect();
            let rivals = exclusion.rivals(self, &entries, true, LockWait::Wait).await?;
            for ((_, values), rival) in entries.iter().zip(rivals) {
                if let Some((_, other)) = rival {
                    return Err(exclusion.violation(self, table, false, values, &other));
                }
            }
        }
        Ok(())
    }

    /// Locks each span that is not `done`, and shows its entries to `look`, with the statement's own writes.
    pub(crate) async fn search_each(
        &self,
        spans: Vec<Span>,
        mut done: Vec<bool>,
        (reverse, first_rows, locking): (bool, usize, Locking),
        look: &mut Look<'_>,
    ) -> Result<()> {
        let spans: Vec<(usize, Span)> = spans.into_iter().enumerate().filter(|(at, _)| !done[*at]).collect();
        let mut scans = SpanPages::new(spans, first_rows, locking).directed(reverse);
        while let Some(pages) = scans.next(self).await? {
            for (at, rows) in pages {
                for (key, value) in rows.iter() {
                    done[at] = done[at] || look(at, key, value)?;
                }
            }
            scans.skip(&done);
        }
        Ok(())
    }
}
