//! A foreign key as a way between two tables: from a row to its parent, and back to the rows that refer to it.

use bytes::Bytes;
use meridian_catalog::{
    CatalogSnapshot, Direction, ForeignKeyDesc, IndexDesc, IndexId, KeyAction, TableDesc, TableRef,
};
use meridian_datum::{CastContext, DataType, Datum, EvalContext, Result, SqlError, SqlState, cast, to_text};
use meridian_kv_api::{Locking, Reads, ScanRequest};
use meridian_plan::PlanMethod;
use meridian_types::{Gate, Key, Span};

use super::flags::{Flags, region_of};
use super::follow::{Cause, KeyChange};
use super::parents::{Parents, same_columns};
use super::unindexed::ChildScan;
use crate::context::Statement;
use crate::dml::{SpanPages, TableRow, WRITE_ROWS, refuse_newer};
use crate::memory::Reservation;
use crate::table::{Decoded, Homes, IndexReader, IndexWriter, Prefix, in_region};

/// Whose values a list is of; always in the order of the constraint's columns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Side {
    /// Those of a row that refers.
    Child,
    /// Those of a parent.
    Parent,
}

/// A foreign key with its tables.
#[derive(Debug)]
pub(crate) struct Link {
    child: TableRef,
    parent: TableRef,
    key: ForeignKeyDesc,
    /// Ordinals of the columns that refer.
    from: Vec<usize>,
    /// Ordinals of the parent's columns.
    to: Vec<usize>,
    /// Where parents have their entries.
    entries: Parents,
    /// `None` unless both tables lie by region, and the parents have claims.
    pub(super) flags: Option<Flags>,
    /// The link belongs to the change that adds the key, and not to a writer.
    pub(super) validates: bool,
    is_checked_by_vote: bool,
    has_regional_entries: bool,
}

impl Link {
    pub(crate) fn new(catalog: &CatalogSnapshot, child: &TableRef, key: &ForeignKeyDesc) -> Result<Link> {
        let parent = catalog.table(key.parent).ok_or_else(|| broken(key, "its parent"))?;
        Self::to_rows_of(catalog, child, key, parent)
    }

    /// The same for the parents that lie in one table: the one that the constraint names, or a partition of it.
    pub(super) fn to_rows_of(
        catalog: &CatalogSnapshot,
        child: &TableRef,
        key: &ForeignKeyDesc,
        table: &TableRef,
    ) -> Result<Link> {
        let whole = catalog.table(key.parent).ok_or_else(|| broken(key, "its parent"))?;
        let referenced = same_columns(whole, &key.referenced, table);
        let entries = Parents::new(catalog, key, whole, &key.referenced)?;
        Ok(Link {
            has_regional_entries: entries.has_regions() && !key.has_period,
            from: key.columns.iter().map(|c| child.ordinal(*c)).collect(),
            to: referenced.iter().map(|c| table.ordinal(*c)).collect(),
            entries,
            flags: Flags::of(catalog, child, key, table)?,
            child: child.clone(),
            parent: table.clone(),
            key: key.clone(),
            validates: false,
            is_checked_by_vote: catalog.is_checked_by_vote(child, key),
        })
    }

    /// `true` if a writer must wait for the end of the key's change, instead of failing or acting.
    pub(super) fn is_unfinished(&self) -> bool {
        !self.validates && self.child.is_unfinished(self.key.oid)
    }

    /// How a new child locks its parent. While the key is being added, removals of parents may not look for children yet.
    pub(super) fn parent_locking(&self) -> Locking {
        let may_defer = self.is_checked_by_vote && !self.validates && !self.is_unfinished();
        if !may_defer {
            return Locking::KEY_SHARE;
        }
        // A writer locks its row's primary key, unless that is a generated id or an INSERT claims it in another way.
        let is_locked = self.lacks_index() && !self.child.hides_key() && !self.child.lies_by_region();
        if is_locked { Locking::GLOBAL_PARENT_OF_LOCKED } else { Locking::GLOBAL_PARENT }
    }

    /// `true` if only a scan of the whole table finds the children.
    pub(super) fn lacks_index(&self) -> bool {
        self.key.is_unindexed && self.child.finder(&self.key).is_none()
    }

    /// The index in which children are looked for.
    pub(super) fn searched_index(&self) -> Option<&IndexDesc> {
        self.child.finder(&self.key).or(self.key.is_unindexed.then_some(&self.child.primary))
    }

    pub(crate) fn key(&self) -> &ForeignKeyDesc {
        &self.key
    }

    pub(crate) fn child(&self) -> &TableRef {
        &self.child
    }

    pub(crate) fn parent(&self) -> &TableRef {
        &self.parent
    }

    pub(crate) fn from(&self) -> &[usize] {
        &self.from
    }

    pub(crate) fn to(&self) -> &[usize] {
        &self.to
    }

    /// The types of the constraint's columns on both sides.
    fn types(&self) -> impl Iterator<Item = (&DataType, &DataType)> {
        let child = self.from.iter().map(|&o| self.child.part_type(o));
        child.zip(self.to.iter().map(|&o| self.parent.part_type(o)))
    }

    /// `true` if a column of the constraint refers from `varchar` or `text` to `char`, which ignores trailing blanks.
    pub(super) fn ignores_blanks(&self, at: usize) -> bool {
        let (child, parent) = (self.child.part_type(self.from[at]), self.parent.part_type(self.to[at]));
        !self.key.has_period
            && matches!(parent.of_values(), DataType::Char(_))
            && matches!(child.of_values(), DataType::Text | DataType::Varchar(_))
    }

    /// `true` if a column of the constraint refers from `citext` to a text. Equal children may have different parents
    /// then.
    pub(super) fn heeds_case(&self, at: usize) -> bool {
        let (child, parent) = (self.child.part_type(self.from[at]), self.parent.part_type(self.to[at]));
        matches!(parent.of_values(), DataType::Text | DataType::Varchar(_))
            && matches!(child.of_values(), DataType::Plain(_))
            && child.of_values().is_collatable()
            && self.key.equality(self.key.columns[at]).is_none()
    }

    /// A child's value in a form that tells its cases apart; `None` unless the column [heeds them](Self::heeds_case).
    pub(super) fn spelling(&self, at: usize, value: &Datum) -> Option<Datum> {
        match value {
            Datum::Plain(value) if self.heeds_case(at) => Some(Datum::bytea(value.bytes())),
            _ => None,
        }
    }

    /// `true` if two values in a column of the constraint mean the same parent.
    pub(super) fn is_same_value(&self, at: usize, one: &Datum, other: &Datum) -> bool {
        one == other && self.spelling(at, one) == self.spelling(at, other)
    }

    /// The same for whole keys.
    pub(super) fn is_same_key(&self, one: &[Datum], other: &[Datum]) -> bool {
        one == other && (0..self.from.len()).all(|at| self.is_same_value(at, &one[at], &other[at]))
    }

    /// `true` if a parent's entry may lie in any region.
    pub(super) fn has_regional_parent(&self) -> bool {
        self.has_regional_entries
    }

    /// Where a parent with these values has its entry; `None` where there can be none. Not for regional parents.
    pub(crate) fn parent_key(&self, stmt: &Statement, side: Side, values: &[Datum]) -> Result<Option<Key>> {
        self.of_parent(stmt, side, values).map_or(Ok(None), |there| self.entries.key(&there))
    }

    /// The same without a region.
    pub(super) fn bare_parent_key(
        &self,
        stmt: &Statement,
        side: Side,
        values: &[Datum],
    ) -> Result<Option<Key>> {
        let index = self.of_parent(stmt, side, values).and_then(|there| self.entries.index(&there));
        index.map(|(unique, ordered)| unique.bare_key(&ordered)).transpose()
    }

    /// All keys at which a parent with these values may have its entry.
    pub(super) fn parent_places(
        &self,
        stmt: &Statement,
        homes: &Homes<'_>,
        side: Side,
        values: &[Datum],
    ) -> Result<Vec<Key>> {
        let index = self.of_parent(stmt, side, values).and_then(|there| self.entries.index(&there));
        index.map_or(Ok(Vec::new()), |(unique, ordered)| unique.places(homes, &ordered))
    }

    /// Where the parents lie that may cover the period of a key.
    pub(super) fn parent_periods(
        &self,
        stmt: &Statement,
        side: Side,
        values: &[Datum],
    ) -> Option<(&IndexWriter, &IndexReader, Vec<Datum>)> {
        self.entries.periods(&self.of_parent(stmt, side, values)?)
    }

    /// A parent's values in the child's types; `None` where these have no equal ones.
    pub(super) fn of_child(&self, stmt: &Statement, values: &[Datum]) -> Option<Vec<Datum>> {
        values
            .iter()
            .zip(self.types())
            .map(|(value, (child, parent))| translate(&stmt.eval, value, parent, child))
            .collect()
    }

    /// The values in the parent's types; `None` where these have no equal ones.
    fn of_parent(&self, stmt: &Statement, side: Side, values: &[Datum]) -> Option<Vec<Datum>> {
        let mut there = Vec::with_capacity(values.len());
        for (at, (value, (from, to))) in values.iter().zip(self.types()).enumerate() {
            let value = match side {
                // Older nodes would not find a padded child when they delete its parent.
                Side::Child if self.ignores_blanks(at) && stmt.catalog.has(Gate::Sql6) => {
                    let trimmed = value.expect_str().map(|text| Datum::from(text.trim_end_matches(' ')));
                    translate(&stmt.eval, &trimmed?, from, to)
                }
                Side::Child => translate(&stmt.eval, value, from, to),
                Side::Parent => Some(value.clone()),
            };
            there.push(value?);
        }
        Some(there)
    }

    /// Those of the keys that no parent has.
    pub(super) async fn without_parent(
        &self,
        stmt: &Statement,
        side: Side,
        keys: Vec<Vec<Datum>>,
    ) -> Result<Vec<Vec<Datum>>> {
        if self.key.has_period {
            return Box::pin(self.uncovered(stmt, side, keys)).await;
        }
        if self.has_regional_parent() {
            return Box::pin(self.without_regional_parent(stmt, side, keys)).await;
        }
        let (mut left, at_once) = (Vec::new(), keys_at_once(stmt, keys.len()));
        let mut keys = keys.into_iter().peekable();
        while keys.peek().is_some() {
            let chunk: Vec<Vec<Datum>> = keys.by_ref().take(at_once).collect();
            let places = chunk.iter().map(|values| self.parent_key(stmt, side, values));
            let places = places.collect::<Result<Vec<_>>>()?;
            let wanted: Vec<Key> = places.iter().flatten().cloned().collect();
            let mut found = Vec::new().into_iter();
            if !wanted.is_empty() {
                found = stmt.written(wanted, Locking::KEY_SHARE).await?.into_iter();
            }
            for (values, place) in chunk.into_iter().zip(places) {
                if place.and_then(|_| found.next().flatten()).is_none() {
                    left.push(values);
                }
            }
        }
        Ok(left)
    }

    /// `(a, b)=(1, 2)`
    pub(super) fn text(&self, stmt: &Statement, side: Side, values: &[Datum]) -> String {
        let (table, ordinals) = match side {
            Side::Child => (&self.child, &self.from),
            Side::Parent => (&self.parent, &self.to),
        };
        let names: Vec<String> = ordinals.iter().map(|&o| table.part_name(o)).collect();
        let values: Vec<String> =
            ordinals.iter().zip(values).map(|(&o, v)| to_text(&stmt.eval, v, table.part_type(o))).collect();
        match stmt.may_show(table, ordinals.iter().copied()) {
            true => format!("Key ({})=({})", names.join(", "), values.join(", ")),
            false => "Key".to_owned(),
        }
    }

    /// How rows that refer to a parent's key are locked: those that follow it will be written.
    pub(super) fn locking(&self, cause: Cause) -> Locking {
        let action = if cause == Cause::Removed { self.key.on_delete } else { self.key.on_update };
        match action {
            KeyAction::NoAction | KeyAction::Restrict => Locking::SHARED,
            KeyAction::Cascade | KeyAction::SetNull | KeyAction::SetDefault => Locking::EXCLUSIVE,
        }
    }

    /// The way back to rows that refer.
    pub(super) fn finder(&self, stmt: &Statement) -> Result<Finder<'_>> {
        let index = self.searched_index().ok_or_else(|| match self.is_unfinished() {
            // The key's statement is still building a unique index that will serve it.
            true => crate::table::unfinished_change(&self.child),
            false => broken(&self.key, "its index"),
        })?;
        // Columns that are about to be added: what rows from before read there has no entry yet.
        let is_unfilled =
            |o: &usize| self.child.columns[*o].hidden && self.child.columns[*o].missing.is_some();
        if self.from.iter().any(is_unfilled) && !self.child.is_scaffold_constraint(self.key.oid) {
            return Err(crate::table::outdated_plan());
        }
        self.child.check_collators()?;
        // A schema change may replace the index, and writers then no longer maintain it.
        stmt.deferred.note_used(&[self.child.id.into()]);
        Finder::new(stmt, self, index)
    }
}

/// Finds rows by what they refer to.
pub(super) struct Finder<'a> {
    link: &'a Link,
    prefix: Prefix,
    /// For each of the index's columns that are the constraint's, which one.
    order: Vec<(usize, Direction)>,
    /// Further columns follow in its keys.
    has_more: bool,
    /// The columns that lead to the row: all of them, where the index is the primary one.
    entry: IndexReader,
    is_primary: bool,
    rows: IndexReader,
    row_key: IndexWriter,
    /// The index, if its keys begin with a region.
    regional: Option<IndexWriter>,
    /// Takes the index's place if the key has none.
    scan: Option<Box<ChildScan<'a>>>,
    /// The first column of the index in which children may be padded.
    padded: Option<usize>,
    /// The test of an entry, if the spans of a parent have entries of other parents too.
    sieve: Option<Box<ChildScan<'a>>>,
}

impl<'a> Finder<'a> {
    fn new(stmt: &Statement, link: &'a Link, index: &IndexDesc) -> Result<Finder<'a>> {
        let (catalog, table): (_, &TableDesc) = (&stmt.catalog, &link.child);
        let columns = index.columns.iter().take(link.from.len());
        let place = |id| link.key.columns.iter().position(|c| *c == id);
        let is_primary = index.id == IndexId::PRIMARY;
        let all: Vec<usize> = (0..table.columns.len()).collect();
        let wanted = if is_primary { all.clone() } else { table.locator_ordinals() };
        let regional =
            table.is_regional(index).then(|| IndexWriter::new(catalog, table, index)).transpose()?;
        let order: Vec<_> = columns.filter_map(|c| Some((place(c.column)?, c.direction))).collect();
        let scan = || ChildScan::new(catalog, link, index).map(Box::new);
        let padded = order.iter().position(|(at, _)| link.ignores_blanks(*at));
        let needs_sieve = padded.is_some() || order.iter().any(|(at, _)| link.heeds_case(*at));
        Ok(Finder {
            link,
            prefix: Prefix::of(catalog, table, index)?,
            order,
            has_more: index.columns.len() > link.from.len(),
            entry: IndexReader::new(catalog, table, index, &wanted)?.with_stand_ins(),
            is_primary,
            regional,
            scan: link.lacks_index().then(scan).transpose()?,
            padded,
            sieve: needs_sieve.then(scan).transpose()?,
            rows: IndexReader::new(catalog, table, &table.primary, &all)?.with_stand_ins(),
            row_key: IndexWriter::new(catalog, table, &table.primary)?,
        })
    }

    /// Where the entries lie of rows that refer to a key: one span for each region that can have some.
    pub(super) fn spans_of(&self, stmt: &Statement, side: Side, values: &[Datum]) -> Result<Vec<Span>> {
        if self.scan.is_some() {
            return Ok(vec![self.prefix.span()]);
        }
        let mut own = Vec::with_capacity(values.len());
        for (value, (child, parent)) in values.iter().zip(self.link.types()) {
            let value = match side {
                Side::Child => Some(value.clone()),
                Side::Parent => translate(&stmt.eval, value, parent, child),
            };
            let Some(value) = value else { return Ok(Vec::new()) };
            own.push(value);
        }
        // A column that the key names twice cannot have two values.
        let (key, columns) = (&self.link.key, &self.link.key.columns);
        let differs = |at: usize, other: usize| {
            columns[at] == columns[other] && own[at] != own[other] && key.equality(columns[at]).is_none()
        };
        if (1..own.len()).any(|at| (0..at).any(|other| differs(at, other))) {
            return Ok(Vec::new());
        }
        let mut ordered: Vec<Datum> = self.order.iter().map(|(at, _)| own[*at].clone()).collect();
        if let (Some(position), Side::Parent) = (self.padded, side) {
            ordered.truncate(position + 1);
            return self.padded_spans(stmt, ordered);
        }
        match &self.regional {
            Some(index) => Ok(index.places(&index.homes(stmt), &ordered)?.iter().map(Span::prefix).collect()),
            None => Ok(vec![self.span_of(&ordered)]),
        }
    }

    /// The entries that begin with these values, in an index without regions.
    fn span_of(&self, ordered: &[Datum]) -> Span {
        let mut key = self.prefix.start();
        for (position, (value, (_, direction))) in ordered.iter().zip(&self.order).enumerate() {
            self.prefix.before_column(&mut key, position);
            self.prefix.push(&mut key, position, value, *direction);
        }
        if self.has_more && ordered.len() == self.order.len() {
            self.prefix.before_column(&mut key, self.order.len());
        }
        self.prefix.span_of(&key.finish())
    }

    /// Spans with all entries that begin with these values, however many blanks follow the last one.
    fn padded_spans(&self, stmt: &Statement, first: Vec<Datum>) -> Result<Vec<Span>> {
        let (mut last, at) = (first.clone(), first.len() - 1);
        // U+FFFF follows the blank in all collations.
        last[at] = Datum::text(format!("{} \u{FFFF}", first[at].expect_str().unwrap_or_default()));
        let Some(index) = &self.regional else {
            return Ok(vec![self.span_of(&first).hull(&self.span_of(&last)).of_member(self.prefix.member())]);
        };
        let (bare_first, bare_last) = (index.bare_key(&first)?, index.bare_key(&last)?);
        let mut spans = Vec::new();
        for place in index.places(&index.homes(stmt), &first[..at])? {
            let region = region_of(&place)?;
            let there = |bare: &Key| in_region(bare, &region).map(|key| Span::prefix(&key));
            spans.push(there(&bare_first)?.hull(&there(&bare_last)?));
        }
        Ok(spans)
    }

    /// `true` if an entry in the spans of a key is that of a row which refers to it. `parent` has the key's values if
    /// they are a parent's.
    async fn is_child(
        &self,
        stmt: &Statement,
        entry: (&Key, &[u8]),
        parent: Option<&[Datum]>,
    ) -> Result<bool> {
        match self.sieve.as_ref().zip(parent) {
            Some((scan, parent)) => Box::pin(scan.refers_to(stmt, entry, parent)).await,
            None => self.entry.is_row(entry.0.as_bytes()),
        }
    }

    /// The spans of those keys that rows can refer to, each with its position.
    async fn spans(&self, stmt: &Statement, side: Side, keys: &[&[Datum]]) -> Result<Vec<(usize, Span)>> {
        let mut spans = Vec::with_capacity(keys.len());
        for (at, values) in keys.iter().enumerate() {
            spans.extend(self.spans_of(stmt, side, values)?.into_iter().map(|span| (at, span)));
        }
        if self.regional.is_some() && side == Side::Parent && spans.len() > keys.len() {
            let only = Box::pin(self.link.only_regions(stmt, keys)).await?;
            // This transaction may have given the key other children since the parent has lost it.
            spans.retain(|(at, span)| match (&only[*at], region_of(&span.start)) {
                (Some(only), Ok(region)) => region == *only || stmt.txn.may_have_written(span),
                _ => true,
            });
        }
        Ok(spans)
    }

    /// For each key of a parent with its region, whether a row in another region refers to it.
    pub(super) async fn have_rows_elsewhere(
        &self,
        stmt: &Statement,
        parents: &[(Vec<Datum>, String)],
    ) -> Result<Vec<bool>> {
        let keys: Vec<&[Datum]> = parents.iter().map(|(values, _)| values.as_slice()).collect();
        if let Some(scan) = &self.scan {
            // Rows of the parent's own region count too, which only keeps a needless flag.
            return Box::pin(scan.are_referred_to(stmt, Side::Parent, &keys)).await;
        }
        let mut spans = Vec::new();
        for (at, (values, home)) in parents.iter().enumerate() {
            for span in self.spans_of(stmt, Side::Parent, values)? {
                // The keys of a GLOBAL index do not tell the region, so each of its rows counts.
                if self.regional.is_none() || region_of(&span.start)? != *home {
                    spans.push((at, span));
                }
            }
        }
        self.have_rows(stmt, spans, (Side::Parent, &keys), Locking::SHARED).await
    }

    /// For each key, whether any row refers to it. Where none does, none will before the transaction ends.
    pub(super) async fn are_referred_to(
        &self,
        stmt: &Statement,
        side: Side,
        keys: &[&[Datum]],
        locking: Locking,
    ) -> Result<Vec<bool>> {
        if let Some(scan) = &self.scan {
            return Box::pin(scan.are_referred_to(stmt, side, keys)).await;
        }
        let mut answers = Vec::with_capacity(keys.len());
        for keys in keys.chunks(keys_at_once(stmt, keys.len())) {
            let spans = self.spans(stmt, side, keys).await?;
            if locking == Locking::SHARED && !self.is_primary && stmt.txn.reads() == Reads::Statement {
                let has_rows = self.have_rows(stmt, spans.clone(), (side, keys), Locking::PLAIN).await?;
                for (at, span) in &spans {
                    if has_rows[*at] {
                        self.await_deletions(stmt, Some(span.clone())).await?;
                    }
                }
            }
            answers.extend(self.have_rows(stmt, spans, (side, keys), locking).await?);
        }
        Ok(answers)
    }

    async fn have_rows(
        &self,
        stmt: &Statement,
        spans: Vec<(usize, Span)>,
        (side, keys): (Side, &[&[Datum]]),
        locking: Locking,
    ) -> Result<Vec<bool>> {
        let mut found = vec![false; keys.len()];
        // The first entries may be of interleaved tables, or deleted by this transaction.
        let mut scans = SpanPages::new(spans, 8, locking);
        while let Some(pages) = scans.next(stmt).await? {
            for (at, rows) in pages {
                let parent = (side == Side::Parent).then_some(keys[at]);
                for (key, value) in rows {
                    found[at] = found[at] || self.is_child(stmt, (&key, &value), parent).await?;
                }
            }
            scans.skip(&found);
        }
        Ok(found)
    }

    /// Waits for open transactions that delete the rows of these entries, until one row stays. They lock the entries only
    /// at their commit, so a lock on the entries would not wait for them, and would block them.
    async fn await_deletions(&self, stmt: &Statement, mut rest: Option<Span>) -> Result<()> {
        while let Some(span) = rest {
            let request = ScanRequest { span, reverse: false, limit: 64, locking: Locking::PLAIN };
            let page = stmt.wait(stmt.txn.scan(request)).await?;
            let mut batch = self.entry.batch(page.rows.len());
            for (key, value) in page.rows.iter() {
                let _: Decoded = self.entry.read(key, value, &mut batch)?;
            }
            for row in 0..batch.len() {
                let key = self.row_key.key_of_values(&batch.row(row))?;
                if stmt.written_at(key, Locking::KEY_SHARE).await?.is_some() {
                    return Ok(());
                }
            }
            rest = page.resume;
        }
        Ok(())
    }

    /// The rows that refer to each key, locked. `memory` gets room for them and for a changed copy.
    pub(super) async fn rows(
        &self,
        stmt: &Statement,
        keys: &[KeyChange],
        memory: &mut Reservation,
    ) -> Result<Vec<Vec<TableRow>>> {
        let mut found: Vec<Vec<TableRow>> = vec![Vec::new(); keys.len()];
        if let Some(scan) = &self.scan {
            let mut search = scan.search(stmt, Side::Parent, &KeyChange::old_keys(keys));
            while let Some((parents, entries)) = Box::pin(scan.next_to_change(stmt, &mut search)).await? {
                Box::pin(self.add_rows(stmt, &parents, &entries, &mut found, memory)).await?;
            }
            return Ok(found);
        }
        let at_once = keys_at_once(stmt, keys.len());
        for (keys, found) in keys.chunks(at_once).zip(found.chunks_mut(at_once)) {
            let spans = self.spans(stmt, Side::Parent, &KeyChange::old_keys(keys)).await?;
            let mut scans = SpanPages::new(spans, usize::MAX, Locking::EXCLUSIVE);
            while let Some(pages) = scans.next(stmt).await? {
                let (mut parents, mut entries) = (Vec::new(), Vec::new());
                for (at, rows) in pages {
                    for (key, value) in rows {
                        if self.is_child(stmt, (&key, &value), Some(&keys[at].key)).await? {
                            parents.push(at);
                            entries.push((key, value));
                        }
                    }
                }
                self.add_rows(stmt, &parents, &entries, found, memory).await?;
            }
        }
        Ok(found)
    }

    /// Adds the row of each entry to the list of its parent.
    async fn add_rows(
        &self,
        stmt: &Statement,
        parents: &[usize],
        entries: &[(Key, Bytes)],
        found: &mut [Vec<TableRow>],
        memory: &mut Reservation,
    ) -> Result<()> {
        for (parents, entries) in parents
            .chunks(WRITE_ROWS.piece_of(parents.len()))
            .zip(entries.chunks(WRITE_ROWS.piece_of(entries.len())))
        {
            let mut rows = self.rows_of(stmt, entries).await?;
            crate::large::load_referring(stmt, &self.link.child, &self.link.key, &mut rows).await?;
            memory
                .grow(2 * rows.iter().flatten().map(|d| size_of::<Datum>() + d.heap_size()).sum::<usize>())?;
            parents.iter().zip(rows).for_each(|(at, row)| found[*at].push(row));
        }
        Ok(())
    }

    /// The rows of entries, locked.
    async fn rows_of(&self, stmt: &Statement, entries: &[(Key, Bytes)]) -> Result<Vec<TableRow>> {
        stmt.checkpoint().await?;
        let read: Vec<TableRow> = entries
            .iter()
            .map(|(key, value)| self.entry.read_row(key.as_bytes(), value))
            .collect::<Result<_>>()?;
        if self.is_primary {
            refuse_newer(stmt, || Ok(entries.iter().map(|(key, _)| key.clone()).collect())).await?;
            return Ok(read);
        }
        let keys = read.iter().map(|key| self.row_key.key_of_values(key)).collect::<Result<Vec<Key>>>()?;
        let values = stmt.written(keys.clone(), Locking::EXCLUSIVE).await?;
        refuse_newer(stmt, || Ok(keys.clone())).await?;
        let mut rows = Vec::with_capacity(keys.len());
        for (key, value) in keys.iter().zip(values) {
            let value = value.ok_or_else(|| broken(&self.link.key, "the row of an index entry"))?;
            rows.push(self.rows.read_row(key.as_bytes(), &value)?);
        }
        Ok(rows)
    }
}

/// The most keys of one request. A single key spares the lookup of the setting.
pub(super) fn keys_at_once(stmt: &Statement, keys: usize) -> usize {
    if keys > 1 && stmt.is_enabled(PlanMethod::BatchedForeignKeys) { WRITE_ROWS.get() } else { 1 }
}

/// Whether values of both types are the same in keys.
fn has_one_form(a: &DataType, b: &DataType) -> bool {
    let both = |is: &dyn Fn(&DataType) -> bool| is(a) && is(b);
    a.same_type(b)
        || both(&|t| t.is_integer())
        || both(&|t| matches!(t, DataType::Float4 | DataType::Float8))
        || both(&|t| matches!(t, DataType::Text | DataType::Varchar(_) | DataType::Name))
}

/// A value as one of another type; `None` where that has no equal one.
fn translate(eval: &EvalContext, value: &Datum, from: &DataType, to: &DataType) -> Option<Datum> {
    if has_one_form(from, to) {
        return Some(value.clone());
    }
    let (from, to) = (from.without_modifier(), to.without_modifier());
    let there = cast(eval, value.clone(), &from, &to, CastContext::Explicit).ok()?;
    let back = cast(eval, there.clone(), &to, &from, CastContext::Explicit).ok()?;
    (back == *value).then_some(there)
}

#[cold]
pub(super) fn broken(key: &ForeignKeyDesc, what: &str) -> SqlError {
    let message = format!("foreign key \"{}\": {what} is not there", key.name);
    SqlError::new(SqlState::INTERNAL_ERROR, message)
}
