//! Reads of rows by key, in batches: index joins and lookup joins.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, IndexId, TableDesc, TableId};
use meridian_datum::{Batch, Column, Datum, Result};
use meridian_introspection::CatalogFunction;
use meridian_kv_api::{Locking, ReadLock, ScanRequest, SpansRequest};
use meridian_plan::physical::{IndexJoin, LookupJoin, Spans};
use meridian_plan::{Expr, Operator as Op, fixed_columns};
use meridian_tuning::tunable;
use meridian_types::{Key, Span};

use super::filter::{keep, passing, project};
use super::groups::{GroupTable, columns_of};
use super::intersection::IntersectionOp;
use super::inverted::InvertedScanOp;
use super::locks::lock_found;
use super::pace::Pace;
use super::pairs::{Joined, PAIRS_MAX, Pairs, filter_found_pairs};
use super::points::{POINTS_MAX, PointReader};
use super::scan::{ScanOp, index_of, only};
use super::{BoxOperator, JoinFilter, Next, Operator, Pieces, build};
use crate::context::{Ctx, Statement};
use crate::fragment::RowsAlong;
use crate::large;
use crate::node_memory::Holding;
use crate::ops::PAGE_ROWS;
use crate::table::{Decoded, IndexReader, IndexWriter, Narrowing, in_region, narrow_by_parents};

tunable! {
    /// A semi or anti join with a condition first reads so many entries of each key.
    const FIRST_ENTRIES: usize = 4, small = 1;
}

/// The next rows of an input: a whole batch, unless the rows that they lead to may be wide.
async fn next_piece(
    input: &mut BoxOperator<'_>,
    rest: &mut Pieces,
    (points, reader): (&PointReader, &IndexReader),
    pace: &mut Pace,
) -> Result<Option<Batch>> {
    let rows = if points.at_once() == POINTS_MAX.get() { usize::MAX } else { points.at_once() };
    let rows = rows.min(reader.page_rows()).min(pace.rows().unwrap_or(usize::MAX));
    let mut piece = rest.take(rows);
    if piece.is_none() {
        if let Some(rows) = pace.rows() {
            input.limit(rows);
        }
        *rest = Pieces::of(input.next().await?.unwrap_or_default());
        piece = rest.take(rows);
    }
    Ok(piece.inspect(|piece| pace.note_input(piece.len())))
}

/// Reads primary rows of entries.
pub(super) struct IndexJoinOp<'a> {
    ctx: Ctx<'a>,
    plan: &'a IndexJoin,
    input: BoxOperator<'a>,
    /// Rows are locked once they are found to match.
    finds: bool,
    /// How many rows are still to be put out before there are enough, if there can be.
    left: Option<u64>,
    /// Entries whose rows are not read yet.
    entries: Pieces,
    pace: Pace,
    points: PointReader,
    writer: IndexWriter,
    reader: IndexReader,
}

impl<'a> IndexJoinOp<'a> {
    /// `rows` are expected in all.
    pub(super) fn new(ctx: Ctx<'a>, plan: &'a IndexJoin, rows: f64) -> Result<Self> {
        let catalog = &ctx.stmt.catalog;
        let locks = plan.for_update && plan.locking.lock != ReadLock::None;
        // A scan with a limit knows all that is asked of its rows, and has locked them.
        let (mut input, finds): (BoxOperator<'a>, bool) = match &plan.input.op {
            Op::Scan(scan) if locks && scan.limit.is_none() => (Box::new(ScanOp::entries(ctx, scan)?), true),
            Op::InvertedScan(scan) if locks => (Box::new(InvertedScanOp::entries(ctx, scan)?), true),
            _ => (build(ctx, &plan.input)?, false),
        };
        let mut points = PointReader::new();
        if let Op::Scan(scan) = &plan.input.op
            && matches!(scan.spans, Spans::Points(_))
        {
            let index = index_of(&plan.table, scan.index)?;
            let along = match plan.table.row_region {
                Some(_) => RowsAlong::of(catalog, &plan.table, index)?,
                None if plan.locking == Locking::PLAIN => RowsAlong::of_plain(ctx.stmt, &plan.table, index)?,
                None => None,
            };
            points.along = along.map(Arc::new);
            points.along.iter().for_each(|along| input.bring_rows(along));
        }
        if let Some(others) = &plan.intersection {
            input = Box::new(IntersectionOp::new(ctx, plan, others, input));
        }
        Ok(IndexJoinOp {
            ctx,
            plan,
            input,
            finds,
            left: None,
            entries: Pieces::default(),
            pace: Pace::new(Some(rows / plan.input.rows.max(1.0))),
            points,
            writer: IndexWriter::new(catalog, &plan.table, &plan.table.primary)?,
            reader: IndexReader::new(catalog, &plan.table, &plan.table.primary, &plan.columns)?
                .with_stand_ins(),
        })
    }
}

impl IndexJoinOp<'_> {
    /// The next rows that match, with their keys if they were fetched.
    async fn find(&mut self) -> Result<Option<(Batch, Vec<Key>)>> {
        let locking = if self.finds { self.plan.locking.to_find() } else { self.plan.locking };
        // The entries of one batch are not in order, so its last one may be the best.
        while !(self.left == Some(0) && self.entries.batch.len() == self.entries.next)
            && let Some(batch) =
                next_piece(&mut self.input, &mut self.entries, (&self.points, &self.reader), &mut self.pace)
                    .await?
        {
            self.ctx.stmt.checkpoint().await?;
            if let Some(places) = self.plan.intersection.as_ref().and_then(|others| others.covered.as_ref())
                && batch.columns().len() > self.plan.input.types.len()
            {
                self.points.learn(batch.len(), 0);
                let out = match &self.plan.filter {
                    Some(filter) => keep(self.ctx, filter, batch.project(places)).await?,
                    None => batch.project(places),
                };
                if out.is_empty() {
                    continue;
                }
                return Ok(Some((out, Vec::new())));
            }
            let columns: Vec<&Column> = self.plan.key.iter().map(|&c| batch.column(c)).collect();
            let keys = self.writer.keys_of_rows(&columns, 0..batch.len())?;
            self.ctx.stmt.read_nearby(&self.plan.table, IndexId::PRIMARY);
            let values = self.points.read(self.ctx.stmt, &keys, locking).await?;
            let mut out = self.reader.batch(keys.len());
            let mut found = Vec::with_capacity(keys.len());
            for (key, value) in keys.into_iter().zip(values) {
                // An entry without row: its row was skipped because it is locked, or the entry is of a row that this
                // transaction deleted.
                if let Some(value) = value
                    && self.reader.read(key.as_bytes(), &value, &mut out)? == Decoded::Row
                {
                    found.push(key);
                }
            }
            let kept = large::passing(self.ctx, self.plan.filter.as_ref(), &out, locking).await?;
            if kept.len() == out.len() && !out.is_empty() {
                return Ok(Some((out, found)));
            }
            if !kept.is_empty() {
                let keys = kept.iter().map(|row| found[*row as usize].clone()).collect();
                return Ok(Some((out.gather(&kept), keys)));
            }
        }
        Ok(None)
    }
}

impl Operator for IndexJoinOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if let (Some(enough), None) = (&self.plan.enough, self.left) {
                self.left = Some(match self.ctx.constant(enough).await? {
                    Datum::Int(rows) => u64::try_from(rows).unwrap_or_default(),
                    _ => u64::MAX,
                });
            }
            while let Some((batch, keys)) = self.find().await? {
                self.pace.note_output(batch.len());
                if !self.finds {
                    self.left = self.left.map(|left| left.saturating_sub(batch.len() as u64));
                    return Ok(Some(batch));
                }
                let have = lock_found(self.ctx.stmt, keys, self.plan.locking, u64::MAX).await?;
                let batch = only(batch, &have);
                if !batch.is_empty() {
                    return Ok(Some(batch));
                }
            }
            Ok(None)
        })
    }

    fn limit(&mut self, rows: usize) {
        self.pace.limit(rows);
    }
}

/// The inner side of a lookup join.
pub(super) struct Inner {
    table: TableId,
    keys: IndexWriter,
    /// The ordinals of columns that tell the region, whose values follow those of the key.
    pub(super) named: Vec<usize>,
    pub(super) points: PointReader,
    /// Reads the output columns from the index, where it has them all.
    reader: IndexReader,
    /// Otherwise: reads the primary key from the entry, and the columns from the primary row.
    primary: Option<(IndexWriter, IndexReader)>,
}

impl Inner {
    /// How many keys the next fetch should have.
    pub(super) fn keys_at_once(&self) -> usize {
        let reader = self.primary.as_ref().map_or(&self.reader, |(_, reader)| reader);
        self.points.at_once().min(reader.page_rows())
    }

    pub(super) fn new(
        catalog: &CatalogSnapshot,
        table: &TableDesc,
        id: IndexId,
        columns: &[usize],
        lock: bool,
    ) -> Result<Self> {
        let index = index_of(table, id)?;
        let keys = IndexWriter::new(catalog, table, index)?;
        let has = |ordinal: &usize| {
            let column = table.columns[*ordinal].id;
            index.columns.iter().chain(&table.primary.columns).any(|c| c.column == column)
                || index.storing.contains(&column)
                || table.is_region_column(column)
        };
        let covers = id == IndexId::PRIMARY || (!lock && columns.iter().all(has));
        let (reader, primary) = if covers {
            (IndexReader::new(catalog, table, index, columns)?, None)
        } else {
            let writer = IndexWriter::new(catalog, table, &table.primary)?;
            let reader = IndexReader::new(catalog, table, &table.primary, columns)?;
            (IndexReader::new(catalog, table, index, &table.locator_ordinals())?, Some((writer, reader)))
        };
        let mut points = PointReader::new();
        if !covers {
            points.along = RowsAlong::of(catalog, table, index)?.map(Arc::new);
        }
        Ok(Inner { table: table.id, keys, named: Vec::new(), points, reader, primary })
    }

    /// See [`IndexReader::with_stand_ins`].
    fn with_stand_ins(self) -> Self {
        let primary = self.primary.map(|(writer, reader)| (writer, reader.with_stand_ins()));
        Inner { reader: self.reader.with_stand_ins(), primary, ..self }
    }

    /// Appends the entries under key prefixes. Returns where those of each prefix end.
    async fn scan(
        &self,
        stmt: &Statement,
        keys: &[Key],
        locking: Locking,
        entries: &mut Batch,
    ) -> Result<Vec<usize>> {
        let mut ends = Vec::with_capacity(keys.len());
        for keys in keys.chunks(POINTS_MAX.piece_of(keys.len())) {
            let spans = keys.iter().map(|key| self.keys.span_of(key)).collect();
            for mut page in stmt.wait(stmt.rows().scan_many(spans, locking)).await? {
                self.reader.read_all(page.rows.iter(), entries)?;
                while let Some(span) = page.resume {
                    stmt.checkpoint().await?;
                    let request = ScanRequest { span, reverse: false, limit: PAGE_ROWS.get(), locking };
                    page = stmt.wait(stmt.rows().scan(request)).await?;
                    self.reader.read_all(page.rows.iter(), entries)?;
                }
                ends.push(entries.len());
            }
        }
        Ok(ends)
    }

    /// At most `limit` entries of each span, where those of each end, and the rest of each span.
    async fn first_entries(
        &self,
        stmt: &Statement,
        spans: &[Span],
        limit: usize,
        locking: Locking,
    ) -> Result<(Batch, Vec<usize>, Vec<Option<Span>>)> {
        let (mut entries, mut ends, mut rests) = (self.reader.batch(spans.len()), Vec::new(), Vec::new());
        for spans in spans.chunks(POINTS_MAX.piece_of(spans.len())) {
            let request = SpansRequest { spans: spans.to_vec(), reverse: false, limit, locking };
            for page in stmt.wait(stmt.rows().scan_spans(request)).await? {
                self.reader.read_all(page.rows.iter(), &mut entries)?;
                ends.push(entries.len());
                rests.push(page.resume);
            }
        }
        Ok((entries, ends, rests))
    }

    /// Appends the entries of a regional index that begin with each list of values. Returns where those of each end.
    async fn search_regions(
        &mut self,
        stmt: &Statement,
        mut wanted: Vec<Vec<Datum>>,
        (is_point, locking): (bool, Locking),
        entries: &mut Batch,
    ) -> Result<Vec<usize>> {
        let (narrowing, mut regions) = (Narrowing::new(stmt, &self.keys), Vec::with_capacity(wanted.len()));
        for values in &mut wanted {
            let named = values.split_off(values.len() - self.named.len());
            let named: Vec<(usize, Datum)> = self.named.iter().copied().zip(named).collect();
            regions.push(narrowing.regions(values, &named)?);
        }
        if !is_point {
            let searches: Vec<&[Datum]> = wanted.iter().map(Vec::as_slice).collect();
            narrow_by_parents(stmt, (self.table, self.keys.id), &searches, &mut regions).await?;
        }
        let mut places = Vec::with_capacity(wanted.len());
        for (values, regions) in wanted.iter().zip(regions) {
            let bare = self.keys.bare_key(values)?;
            places.push(
                regions.into_iter().map(|region| in_region(&bare, region)).collect::<Result<Vec<Key>>>()?,
            );
        }
        let mut ends = Vec::with_capacity(places.len());
        if is_point {
            for hit in self.points.find(stmt, &narrowing.homes, &places, locking).await? {
                self.reader.read_all(hit.iter().map(|(key, value)| (key.as_bytes(), &value[..])), entries)?;
                ends.push(entries.len());
            }
            return Ok(ends);
        }
        let (of_places, mut passed) = (self.scan(stmt, &places.concat(), locking, entries).await?, 0usize);
        for keys in &places {
            passed += keys.len();
            ends.push(passed.checked_sub(1).map_or(0, |last| of_places[last]));
        }
        Ok(ends)
    }

    /// The rows of whole keys or of key prefixes, which are in the `wanted` rows of `columns`: a batch, and for every key
    /// the rows in it.
    pub(super) async fn fetch(
        &mut self,
        stmt: &Statement,
        (columns, wanted): (&[&Column], &[usize]),
        is_point: bool,
        locking: Locking,
    ) -> Result<(Batch, Vec<Range<u32>>)> {
        let (entries, ends) = self.entries(stmt, (columns, wanted), is_point, locking).await?;
        self.rows(stmt, entries, ends, locking).await
    }

    /// The first half of [`Inner::fetch`]: the index's entries, and where those of each key end.
    async fn entries(
        &mut self,
        stmt: &Statement,
        (columns, wanted): (&[&Column], &[usize]),
        is_point: bool,
        locking: Locking,
    ) -> Result<(Batch, Vec<usize>)> {
        let mut entries = self.reader.batch(wanted.len());
        let mut ends = Vec::with_capacity(wanted.len());
        if self.keys.is_regional() {
            let values =
                wanted.iter().map(|row| columns.iter().map(|column| column.get(*row)).collect()).collect();
            ends = Box::pin(self.search_regions(stmt, values, (is_point, locking), &mut entries)).await?;
        } else {
            let keys = self.keys.keys_of_rows(columns, wanted.iter().copied())?;
            if is_point {
                let values = self.points.read(stmt, &keys, locking).await?;
                for (key, value) in keys.iter().zip(values) {
                    self.reader
                        .read_all(value.iter().map(|value| (key.as_bytes(), &value[..])), &mut entries)?;
                    ends.push(entries.len());
                }
            } else {
                ends = self.scan(stmt, &keys, locking, &mut entries).await?;
            }
        }
        Ok((entries, ends))
    }

    /// The second half: the rows of the entries.
    async fn rows(
        &mut self,
        stmt: &Statement,
        entries: Batch,
        mut ends: Vec<usize>,
        locking: Locking,
    ) -> Result<(Batch, Vec<Range<u32>>)> {
        let Some((writer, reader)) = &self.primary else { return Ok((entries, ranges(&ends))) };
        let columns = columns_of(&entries);
        let keys = writer.keys_of_rows(&columns, 0..entries.len())?;
        let values = self.points.read(stmt, &keys, locking).await?;
        let (mut rows, mut from) = (reader.batch(keys.len()), 0);
        for end in &mut ends {
            let found = keys[from..*end].iter().zip(&values[from..*end]);
            reader.read_all(
                found.filter_map(|(key, value)| Some((key.as_bytes(), value.as_deref()?))),
                &mut rows,
            )?;
            from = std::mem::replace(end, rows.len());
        }
        Ok((rows, ranges(&ends)))
    }
}

/// Runs of rows, one behind the other, by their ends.
fn ranges(ends: &[usize]) -> Vec<Range<u32>> {
    let starts = [0].iter().chain(ends);
    starts.zip(ends).map(|(start, end)| *start as u32..*end as u32).collect()
}

/// Reads the inner side of a join by key.
pub(super) struct LookupJoinOp<'a> {
    ctx: Ctx<'a>,
    plan: &'a LookupJoin,
    input: BoxOperator<'a>,
    inner: Inner,
    /// The plan's key, and behind it the values of [`Inner::named`].
    key: Cow<'a, [Expr]>,
    /// Left rows that are not looked up yet.
    rest: Pieces,
    pace: Pace,
    found: Found,
    out: Joined,
    memory: Holding,
}

/// Whether a value may be computed for left rows that the join's condition would never see.
fn cannot_fail(value: &Expr) -> bool {
    matches!(
        value,
        Expr::Const(..)
            | Expr::Column { .. }
            | Expr::Outer { .. }
            | Expr::Param { .. }
            | Expr::Session { function: CatalogFunction::GatewayRegion, .. }
    )
}

/// Left rows with the inner rows of their keys.
#[derive(Default)]
struct Found {
    left: Batch,
    right: Batch,
    /// The rows of `right` for each left row. After a probe, `right` is empty, and `0..1` stands for a match.
    matches: Vec<Range<u32>>,
    /// The first left row that is not paired.
    next: usize,
}

impl<'a> LookupJoinOp<'a> {
    /// `rows` are expected in all.
    pub(super) fn new(ctx: Ctx<'a>, plan: &'a LookupJoin, rows: f64) -> Result<Self> {
        let mut inner =
            Inner::new(&ctx.stmt.catalog, &plan.table, plan.index, &plan.columns, plan.for_update)?
                .with_stand_ins();
        if let Some(filter) = &plan.entry_filter {
            assert!(inner.primary.is_some(), "only entries whose rows are fetched have a filter");
            let index = index_of(&plan.table, plan.index)?;
            inner.reader = IndexReader::new(&ctx.stmt.catalog, &plan.table, index, &filter.columns)?;
        }
        let (mut key, width) = (Cow::Borrowed(&plan.key[..]), plan.input.types.len());
        if let Some(on) = plan.on.as_ref().filter(|_| inner.keys.is_regional()) {
            for (at, value) in fixed_columns(on, &|at| at >= width) {
                let ordinal = plan.columns[at - width];
                if inner.keys.tells_region(ordinal) && cannot_fail(value) {
                    inner.named.push(ordinal);
                    key.to_mut().push(value.clone());
                }
            }
        }
        Ok(LookupJoinOp {
            ctx,
            plan,
            input: build(ctx, &plan.input)?,
            inner,
            key,
            rest: Pieces::default(),
            pace: Pace::new(
                (plan.is_point || plan.stops_at_match()).then_some(rows / plan.input.rows.max(1.0)),
            ),
            found: Found::default(),
            out: Joined::default(),
            memory: ctx.stmt.memory.node().holding(),
        })
    }

    async fn look_up(&mut self, left: Batch) -> Result<Found> {
        let key_values = project(self.ctx, &self.key, &left).await?;
        let columns = columns_of(&key_values);
        let types: Vec<_> = self.key.iter().map(Expr::ty).collect();
        let mut keys: Vec<usize> = Vec::new();
        // For each distinct row of values, which of the keys it is.
        let mut distinct: Vec<Option<usize>> = Vec::new();
        let of_row = GroupTable::new(&types).insert_all(&columns, left.len());
        for (row, number) in of_row.iter().enumerate() {
            if *number as usize == distinct.len() {
                let has_key = !columns.iter().any(|c| c.is_null(row));
                distinct.push(has_key.then_some(keys.len()));
                keys.extend(has_key.then_some(row));
            }
        }
        let of_row: Vec<Option<usize>> = of_row.iter().map(|number| distinct[*number as usize]).collect();
        let (stmt, plan) = (self.ctx.stmt, self.plan);
        stmt.note_lookups(&plan.table, plan.index, keys.len(), 0);
        if plan.stops_at_match() {
            let prefixes = self.inner.keys.keys_of_rows(&columns, keys.iter().copied())?;
            let spans = prefixes.iter().map(|prefix| self.inner.keys.span_of(prefix)).collect();
            let matched = Box::pin(self.probe(&left, &of_row, spans)).await?;
            let matches = matched.into_iter().map(|is_matched| 0..u32::from(is_matched)).collect();
            return Ok(Found { left, right: Batch::default(), matches, next: 0 });
        }
        let (entries, ends) =
            self.inner.entries(stmt, (&columns[..], &keys[..]), plan.is_point, plan.locking).await?;
        let (right, rows) = self.rows_of(entries, ends, left.len()).await?;
        let matches = of_row.iter().map(|key| key.map_or(0..0, |key| rows[key].clone())).collect();
        Ok(Found { left, right, matches, next: 0 })
    }

    /// The rows of the entries that pass the plan's filter for them. They were looked up for `left_rows` rows.
    async fn rows_of(
        &mut self,
        mut entries: Batch,
        mut ends: Vec<usize>,
        left_rows: usize,
    ) -> Result<(Batch, Vec<Range<u32>>)> {
        let (stmt, plan) = (self.ctx.stmt, self.plan);
        if let Some(filter) = &plan.entry_filter {
            let kept = passing(self.ctx, Some(&filter.condition), &entries).await?;
            for end in &mut ends {
                *end = kept.partition_point(|row| (*row as usize) < *end);
            }
            let locator: Vec<usize> = (0..plan.table.locator_ordinals().len()).collect();
            entries = entries.project(&locator).gather(&kept);
        }
        let (right, rows) = self.inner.rows(stmt, entries, ends, plan.locking).await?;
        stmt.note_lookups(&plan.table, plan.index, 0, right.len());
        let bytes = right.heap_size();
        self.memory.resize(bytes)?;
        self.inner.points.learn(left_rows, bytes);
        Ok((right, rows))
    }

    /// Tells for each left row whether it has a match. `of_row` has the number of its key among `spans`. A key's entries
    /// are read in growing pages, until all of its left rows have a match.
    async fn probe(&mut self, left: &Batch, of_row: &[Option<usize>], spans: Vec<Span>) -> Result<Vec<bool>> {
        let (stmt, plan, keys) = (self.ctx.stmt, self.plan, spans.len());
        let mut open: (Vec<usize>, Vec<Span>) = ((0..keys).collect(), spans);
        let mut limit = if plan.on.is_some() { FIRST_ENTRIES.get() } else { 1 };
        let mut matched = vec![false; left.len()];
        while !open.0.is_empty() {
            stmt.checkpoint().await?;
            let (entries, ends, rests) = self.inner.first_entries(stmt, &open.1, limit, plan.locking).await?;
            let (right, rows) = self.rows_of(entries, ends, left.len()).await?;
            let mut of_key = vec![Range::<u32>::default(); keys];
            for (key, rows) in open.0.iter().zip(rows) {
                of_key[*key] = rows;
            }
            let mut next = 0;
            while next < left.len() {
                let mut pairs = Pairs::default();
                while next < left.len() && !PAIRS_MAX.is_reached_by(pairs.left.len()) {
                    if let Some(key) = of_row[next].filter(|_| !matched[next]) {
                        pairs.right.extend(of_key[key].clone());
                        pairs.left.resize(pairs.right.len(), next as u32);
                    }
                    next += 1;
                }
                let (on, unread) = (plan.on.as_ref(), Some(plan.locking));
                for row in filter_found_pairs(self.ctx, on, left, &right, pairs, unread).await?.left {
                    matched[row as usize] = true;
                }
            }
            let mut is_wanted = vec![false; keys];
            for (key, is_matched) in of_row.iter().zip(&matched) {
                if let (Some(key), false) = (*key, *is_matched) {
                    is_wanted[key] = true;
                }
            }
            let rests = open.0.into_iter().zip(rests).filter(|(key, _)| is_wanted[*key]);
            open = rests.filter_map(|(key, rest)| Some((key, rest?))).unzip();
            if !open.0.is_empty() {
                FIRST_ENTRIES.note_crossing();
            }
            limit = PAGE_ROWS.cap(8 * limit);
        }
        Ok(matched)
    }

    /// Pairs the next left rows.
    async fn join(&mut self) -> Result<Joined> {
        let Found { left, right, matches, next } = &mut self.found;
        let (mut pairs, from) = (Pairs::default(), *next);
        while *next < left.len() && !PAIRS_MAX.is_reached_by(pairs.left.len()) {
            pairs.right.extend(matches[*next].clone());
            pairs.left.resize(pairs.right.len(), *next as u32);
            *next += 1;
        }
        let on = self.plan.on.as_ref().filter(|_| !self.plan.stops_at_match());
        let unread = Some(self.plan.locking);
        let pairs = filter_found_pairs(self.ctx, on, left, right, pairs, unread).await?;
        Ok(Joined::of(self.plan.kind, from..*next, pairs))
    }
}

impl Operator for LookupJoinOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                self.ctx.stmt.checkpoint().await?;
                if let Some(piece) = self.out.next(&self.found.left, &self.found.right) {
                    self.pace.note_output(piece.len());
                    return Ok(Some(piece));
                }
                if self.found.next == self.found.left.len() {
                    self.found = Found::default();
                    let reader = self.inner.primary.as_ref().map_or(&self.inner.reader, |(_, reader)| reader);
                    let Some(batch) = next_piece(
                        &mut self.input,
                        &mut self.rest,
                        (&self.inner.points, reader),
                        &mut self.pace,
                    )
                    .await?
                    else {
                        return Ok(None);
                    };
                    self.found = self.look_up(batch).await?;
                }
                self.out = self.join().await?;
            }
        })
    }

    fn limit(&mut self, rows: usize) {
        self.pace.limit(rows);
    }

    fn narrow(&mut self, filter: JoinFilter) {
        if filter.column < self.plan.input.types.len() {
            self.input.narrow(filter);
        }
    }
}
