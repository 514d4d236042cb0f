//! Tells from the versions of a key what committed transactions have done to a cursor's row.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, TableId, TableRef};
use meridian_datum::row::update_mark::{Mark, continues};
use meridian_datum::{Datum, Result};
use meridian_kv_api::{Change, ChangePosition, ChangesPage, ChangesRequest, Locking, ReadLock};
use meridian_types::{Key, Span, Timestamp};
use tokio::sync::Mutex;

use super::{CursorScan, after_locked_rows};
use crate::carry::row_span;
use crate::context::Statement;
use crate::table::{IndexReader, IndexWriter, Narrowing, Search, Through};

/// A page of a table's older changes costs a scan of the table, so pages are large.
const PAGE_BYTES: usize = 4 << 20;

/// The weakest lock of a write. It takes the newest row, whatever the statement's snapshot is.
const LOCK: Locking = Locking { lock: ReadLock::NoKeyExclusive, ..Locking::PLAIN };

/// The state of a cursor's row after the commits since its snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    /// It has kept its key, whatever its other values are.
    Stays,
    Deleted,
    /// It may have another key now, or another row may have replaced it.
    Unknown,
}

/// The commits that have brought newcomers to each storage, as far as they were searched. A cursor keeps them, so that it
/// reads a table's changes once, however many of its rows are deleted.
#[derive(Default)]
pub(super) struct Newcomers(Mutex<BTreeMap<TableId, Searched>>);

struct Searched {
    seen: ChangePosition,
    commits: BTreeSet<Timestamp>,
}

/// A time that a table has spent in one storage.
struct Period {
    catalog: Arc<CatalogSnapshot>,
    table: TableRef,
    after: Timestamp,
    until: Timestamp,
}

/// One commit's change of a primary key, beyond an update in place. A regional table stores the key in any region.
#[derive(Default)]
struct Event {
    /// The stored key has lost its row.
    has_left: bool,
    /// A stored key has got a row, which does or does not continue the former one.
    arrival_continues: Option<bool>,
}

/// The history of a table since a cursor has read it.
pub(super) struct History<'a> {
    stmt: &'a Statement,
    scan: &'a CursorScan,
    table: &'a TableRef,
    /// The storages that online rewrites have replaced, in their order.
    earlier: Vec<Period>,
    /// The start of the present storage's period; `None` if the cursor does not know when it has read.
    after: Option<Timestamp>,
    /// The cursor has outlived the transaction that opened it.
    is_held_over: bool,
}

impl<'a> History<'a> {
    /// `None` after a rewrite that may have changed the keys.
    pub(super) fn new(
        stmt: &'a Statement,
        scan: &'a CursorScan,
        table: &'a TableRef,
        is_held_over: bool,
    ) -> Option<Self> {
        let mut after = *scan.read_at.get().expect("a cursor that stands on a row has read it");
        let (mut storage, mut earlier) = (scan.catalog.table(table.id)?.storage, Vec::new());
        while storage != table.storage {
            let left = stmt.deferred.tracker(|tracker| tracker.departures.get(&storage).cloned())?;
            let table = left.catalog.table(table.id)?.clone();
            storage = table.successor.as_ref()?.table.storage;
            earlier.push(Period { catalog: left.catalog, table, after: after?, until: left.at });
            after = Some(left.at);
        }
        Some(History { stmt, scan, table, earlier, after, is_held_over })
    }

    /// Locks the key, so that the answer holds until the transaction ends.
    pub(super) async fn fate(&self, key: &[Datum]) -> Result<Fate> {
        let History { stmt, table, .. } = *self;
        if table.id.is_temporary() || stmt.deferred.is_tentative() {
            return Ok(Fate::Stays);
        }
        let Some(after) = self.after else { return Ok(Fate::Unknown) };
        let primary = IndexWriter::new(&stmt.catalog, table, &table.primary)?;
        let places = self.places(&primary, key)?;
        let search = Search { stmt, through: Through::Rows, locking: LOCK, along: None };
        let hit = primary.homes(stmt).find_rows(search, std::slice::from_ref(&places)).await?.pop().flatten();
        stmt.wait(stmt.txn.take_late_locks()).await?;

        for period in &self.earlier {
            let primary = IndexWriter::new(&period.catalog, &period.table, &period.table.primary)?;
            match self.fate_in(period, &self.places(&primary, key)?).await? {
                Fate::Stays => {}
                fate => return Ok(fate),
            }
        }
        // The present transaction has not logged its moves for a cursor that it did not open.
        for place in places.iter().filter(|_| self.is_held_over) {
            if stmt.may_have_replaced(table.id, || Ok(place.clone()))? {
                return Ok(Fate::Unknown);
            }
        }
        // The lock has seen the key's last commit, unless the row is one that this transaction has put there. Mostly that
        // commit precedes the cursor, and no history is read.
        let has_seen_last = hit.is_some()
            && !self.is_held_over
            && !stmt.deferred.tracker(|tracker| tracker.has_added(table.id));
        let until = if has_seen_last { stmt.txn.newest_locked() } else { after_locked_rows(stmt)? };
        let period = Period { catalog: stmt.catalog.clone(), table: table.clone(), after, until };
        // A row that has stayed in its region needs no answer from the others.
        if let Some((home, _)) = hit.filter(|_| places.len() > 1 && has_seen_last)
            && self.events(&period, &[home]).await?.is_empty()
        {
            return Ok(Fate::Stays);
        }
        self.fate_in(&period, &places).await
    }

    /// The stored keys that a primary key can have.
    fn places(&self, primary: &IndexWriter, key: &[Datum]) -> Result<Vec<Key>> {
        match primary.is_regional() {
            true => Narrowing::new(self.stmt, primary).places(key, &[]),
            false => Ok(vec![primary.key_of_values(key)?]),
        }
    }

    async fn fate_in(&self, period: &Period, places: &[Key]) -> Result<Fate> {
        for (at, Event { has_left, arrival_continues }) in self.events(period, places).await? {
            match (has_left, arrival_continues) {
                // The row has moved to another region.
                (true, Some(true)) => {}
                // The cursor's own transaction has committed the row.
                (false, _) if self.is_held_over => {}
                (true, None) if !self.has_newcomers(period, at).await? => return Ok(Fate::Deleted),
                _ => return Ok(Fate::Unknown),
            }
        }
        Ok(Fate::Stays)
    }

    async fn events(&self, period: &Period, places: &[Key]) -> Result<BTreeMap<Timestamp, Event>> {
        // The copies of an available table merge rows by their keys, so there the key is the row.
        let continues = |row: &[u8]| continues(row).map(|marked| marked || period.table.is_available());
        let mut events = BTreeMap::<Timestamp, Event>::new();
        for place in places {
            let mut seen = ChangePosition::end_of(period.after);
            while seen < ChangePosition::end_of(period.until) {
                let page = self.page(period, Span::point(place), seen).await?;
                for Change { at, value, before, .. } in page.changes {
                    let arrival = value.as_deref().map(continues).transpose()?;
                    if before.is_none() || arrival != Some(true) {
                        let event = events.entry(at).or_default();
                        event.has_left |= before.is_some();
                        event.arrival_continues = event.arrival_continues.or(arrival);
                    }
                }
                seen = page.seen;
            }
        }
        Ok(events)
    }

    /// `true` if a commit has brought a newcomer to the table. A row that has lost its key then may be that one.
    async fn has_newcomers(&self, period: &Period, commit: Timestamp) -> Result<bool> {
        let Period { catalog, table, after, .. } = period;
        let (span, rows) =
            (row_span(catalog, table)?, IndexReader::new(catalog, table, &table.primary, &[])?);
        let mut storages = self.scan.newcomers.0.lock().await;
        let unsearched = Searched { seen: ChangePosition::end_of(*after), commits: BTreeSet::new() };
        let searched = storages.entry(table.storage).or_insert(unsearched);
        while searched.seen < ChangePosition::end_of(commit) && !searched.commits.contains(&commit) {
            let page = self.page(period, span.clone(), searched.seen.clone()).await?;
            for Change { at, key, value, .. } in page.changes {
                // Interleaved tables share the span.
                if let Some(row) = value
                    && rows.is_row(key.as_bytes())?
                    && Mark::of(&row)?.is_some_and(Mark::is_newcomer)
                {
                    searched.commits.insert(at);
                }
            }
            searched.seen = page.seen;
        }
        Ok(searched.commits.contains(&commit))
    }

    async fn page(&self, period: &Period, span: Span, after: ChangePosition) -> Result<ChangesPage> {
        self.stmt.checkpoint().await?;
        let request = ChangesRequest::new(span, after, period.until, PAGE_BYTES);
        self.stmt.wait(self.stmt.kv.changes(request)).await
    }
}
