//! Window functions. The input is sorted by partition and order.
//!
//! As many partitions are held as fit into memory. They are computed together, or a few at a time if results may be
//! wide. One that does not fit is written down ([`large`]), unless some function needs any of its rows at any time.

mod aggregates;
mod large;

use std::ops::Range;

use meridian_datum::{Batch, Column, DataType, Datum, Decimal, Interval, Result, SqlError, SqlState};
use meridian_plan::Expr;
use meridian_plan::physical::{
    FrameBound, FrameExclusion, FrameUnit, Window, WindowCall, WindowFrame, WindowFunction,
};

use super::filter::{passing, project};
use super::{BoxOperator, Next, Operator, Pieces, build, rows_like};
use crate::context::Ctx;
use crate::memory::Share;
use crate::spill::Spent;
use aggregates::Framed;
use large::{LargePartition, can_stream};

/// Appends one column per window function to its input.
pub(super) struct WindowOp<'a> {
    ctx: Ctx<'a>,
    plan: &'a Window,
    /// `None` when it has ended.
    input: Option<BoxOperator<'a>>,
    /// The offsets of each function's frame; empty before [`WindowOp::begin`].
    offsets: Vec<[usize; 2]>,
    /// Rows whose functions are not computed yet; the first one begins a partition.
    held: Option<Batch>,
    share: Share,
    /// Whole partitions that come before `held`, and their first row that is not computed.
    whole: (Batch, usize),
    /// The partitions of so many rows are computed at a time. Where results may be wide, it follows their size.
    rows_max: usize,
    large: Option<LargePartition<'a>>,
    out: Pieces,
    disk: u64,
}

impl<'a> WindowOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, plan: &'a Window, _types: &'a [DataType]) -> Result<Self> {
        Ok(WindowOp { input: Some(build(ctx, &plan.input)?), ..WindowOp::without_input(ctx, plan) })
    }

    pub(super) fn without_input(ctx: Ctx<'a>, plan: &'a Window) -> Self {
        WindowOp {
            ctx,
            plan,
            input: None,
            offsets: Vec::new(),
            held: None,
            share: ctx.stmt.memory.share(),
            whole: Default::default(),
            rows_max: if plan.functions.iter().any(may_be_wide) { 1 } else { usize::MAX },
            large: None,
            out: Pieces::default(),
            disk: 0,
        }
    }

    /// Evaluates the frames' offsets, which hold for all partitions and are checked even without rows.
    pub(super) async fn begin(&mut self) -> Result<()> {
        let plan = self.plan;
        for call in &plan.functions {
            let own = offsets(self.ctx, &call.frame).await?;
            self.offsets.push(own);
        }
        Ok(())
    }
}

/// `true` if the results of a call may be far larger than its input, since each row gets a copy of other rows' values.
fn may_be_wide(call: &WindowCall) -> bool {
    match &call.function {
        WindowFunction::Aggregate(function) => function.collects(),
        WindowFunction::Fold(_) => true,
        WindowFunction::FirstValue | WindowFunction::LastValue | WindowFunction::NthValue => {
            matches!(Column::new(&call.ty), Column::Text(_) | Column::Char(_))
        }
        _ => false,
    }
}

/// The rows of one partition.
struct Partition {
    rows: Range<usize>,
    /// Where each group of peers ends, by row.
    peers: Vec<Range<usize>>,
    /// The number of each row's peer group.
    group_of: Vec<usize>,
}

impl Partition {
    fn place(&self, row: usize) -> Place {
        let (start, at) = (self.rows.start, row - self.rows.start);
        let group = self.group_of[at];
        let peers = self.peers[group].start - start..self.peers[group].end - start;
        Place { at, len: self.rows.len(), peers, group }
    }
}

fn equal_on(batch: &Batch, columns: impl Iterator<Item = usize>, a: usize, b: usize) -> bool {
    let mut columns = columns;
    columns.all(|c| batch.column(c).cmp_rows(a, batch.column(c), b).is_eq())
}

/// The first row that is in a part of the rows which begins somewhere and goes on to their end.
fn first_row(rows: usize, is_in: impl Fn(usize) -> bool) -> usize {
    let (mut low, mut high) = (0, rows);
    while low < high {
        let middle = low + (high - low) / 2;
        if is_in(middle) { high = middle } else { low = middle + 1 }
    }
    low
}

/// `owners` is empty, or has a further partition key for each row.
fn partitions(plan: &Window, batch: &Batch, owners: &[u32]) -> Vec<Partition> {
    let mut out = Vec::new();
    let mut start = 0;
    while start < batch.len() {
        let mut end = start + 1;
        while end < batch.len()
            && owners.get(start) == owners.get(end)
            && equal_on(batch, plan.partition_by.iter().copied(), start, end)
        {
            end += 1;
        }
        let mut peers: Vec<Range<usize>> = Vec::new();
        let mut group_of = Vec::with_capacity(end - start);
        for row in start..end {
            let same = row > start && equal_on(batch, plan.order_by.iter().map(|k| k.column), row - 1, row);
            match peers.last_mut() {
                Some(p) if same => p.end = row + 1,
                _ => peers.push(row..row + 1),
            }
            group_of.push(peers.len() - 1);
        }
        out.push(Partition { rows: start..end, peers, group_of });
        start = end;
    }
    out
}

/// The offsets of a frame, evaluated.
struct Frame<'a> {
    plan: &'a WindowFrame,
    start: usize,
    end: usize,
    /// RANGE with distances.
    range: Option<RangeValues<'a>>,
}

/// What a frame with distances compares, row by row.
struct RangeValues<'a> {
    /// The ORDER BY value.
    key: &'a Column,
    start: Option<&'a Column>,
    end: Option<&'a Column>,
    descending: bool,
}

/// The offsets of a frame's start and end. The distances of RANGE are only checked.
async fn offsets(ctx: Ctx<'_>, plan: &WindowFrame) -> Result<[usize; 2]> {
    let mut offsets = [0, 0];
    for (offset, bound) in offsets.iter_mut().zip([&plan.start, &plan.end]) {
        let (FrameBound::Preceding(e) | FrameBound::Following(e)) = bound else { continue };
        let which = if std::ptr::eq(bound, &plan.start) { "starting" } else { "ending" };
        let value = ctx.constant(e).await?;
        if plan.unit == FrameUnit::Range {
            check_distance(&value, which)?;
            continue;
        }
        let count = value.expect_int().ok_or_else(|| null_offset(which))?;
        *offset = usize::try_from(count).map_err(|_| {
            let message = format!("frame {which} offset must not be negative");
            SqlError::new(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, message)
        })?;
    }
    Ok(offsets)
}

fn frame<'a>(
    plan: &'a WindowFrame,
    offsets: [usize; 2],
    values: &'a [Column],
    descending: bool,
) -> Frame<'a> {
    let has_distance = |b: &FrameBound| matches!(b, FrameBound::Preceding(_) | FrameBound::Following(_));
    let range = values.split_first().map(|(key, edges)| {
        let mut edges = edges.iter();
        let start = has_distance(&plan.start).then(|| edges.next()).flatten();
        let end = has_distance(&plan.end).then(|| edges.next()).flatten();
        RangeValues { key, start, end, descending }
    });
    Frame { plan, start: offsets[0], end: offsets[1], range }
}

fn null_offset(which: &str) -> SqlError {
    SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, format!("frame {which} offset must not be null"))
}

/// A distance is neither NULL nor negative.
fn check_distance(value: &Datum, which: &str) -> Result<()> {
    let is_negative = match value {
        Datum::Null => return Err(null_offset(which)),
        Datum::Numeric(n) => n.is_nan() || *n < Decimal::from(0i64),
        Datum::Float8(f) => *f < 0.0 || f.is_nan(),
        Datum::Interval(i) => *i < Interval::default(),
        other => panic!("{other:?} is no distance"),
    };
    if is_negative {
        let message = "invalid preceding or following size in window function";
        return Err(SqlError::new(SqlState::INVALID_PRECEDING_OR_FOLLOWING_SIZE, message));
    }
    Ok(())
}

impl RangeValues<'_> {
    /// The first row whose value is at the edge or behind it; for an end, the first whose value is behind it. Rows without
    /// a value are a frame for each other.
    fn find(&self, p: &Partition, row: usize, is_end: bool) -> Option<usize> {
        let edges = if is_end { self.end } else { self.start }?;
        let peers = &p.peers[p.group_of[row - p.rows.start]];
        if self.key.is_null(row) {
            return Some(if is_end { peers.end } else { peers.start });
        }
        let (mut low, mut high) = (p.rows.start, p.rows.end);
        let null_at = |at: usize| self.key.is_null(at);
        if null_at(low) {
            low += p.peers[0].len();
        } else if null_at(high - 1) {
            high -= p.peers[p.peers.len() - 1].len();
        }
        while low < high {
            let middle = low + (high - low) / 2;
            let order = self.key.cmp_rows(middle, edges, row);
            let order = if self.descending { order.reverse() } else { order };
            if order.is_lt() || (is_end && order.is_eq()) { low = middle + 1 } else { high = middle }
        }
        Some(low)
    }
}

impl Frame<'_> {
    /// The rows of the frame of a row.
    fn rows(&self, p: &Partition, row: usize) -> Range<usize> {
        let start = self.edge(p, row, &self.plan.start, self.start, false);
        let end = self.edge(p, row, &self.plan.end, self.end, true);
        meridian_budget::tick(16 + end.saturating_sub(start).min(4096));
        start..end.max(start)
    }

    /// The frame without what it excludes, in up to three runs of rows.
    fn pieces(&self, p: &Partition, row: usize) -> [Range<usize>; 3] {
        let rows = self.rows(p, row);
        let peers = || p.peers[p.group_of[row - p.rows.start]].clone();
        let (gap, kept) = match self.plan.exclusion {
            FrameExclusion::None => return [rows, 0..0, 0..0],
            FrameExclusion::CurrentRow => (row..row + 1, 0..0),
            FrameExclusion::Group => (peers(), 0..0),
            FrameExclusion::Ties => (peers(), row..row + 1),
        };
        let within = |piece: Range<usize>| {
            let start = piece.start.clamp(rows.start, rows.end);
            start..piece.end.clamp(start, rows.end)
        };
        [within(rows.start..gap.start), within(kept), within(gap.end..rows.end)]
    }

    /// Where the frame starts, or one past where it ends.
    fn edge(&self, p: &Partition, row: usize, bound: &FrameBound, n: usize, is_end: bool) -> usize {
        let (first, last) = (p.rows.start, p.rows.end);
        if self.plan.unit == FrameUnit::Rows {
            return match bound {
                FrameBound::UnboundedPreceding => first,
                FrameBound::UnboundedFollowing => last,
                FrameBound::CurrentRow => row + usize::from(is_end),
                FrameBound::Preceding(_) => {
                    let at = row as i64 - n as i64 + i64::from(is_end);
                    usize::try_from(at).unwrap_or(0).clamp(first, last)
                }
                FrameBound::Following(_) => {
                    row.saturating_add(n).saturating_add(usize::from(is_end)).min(last)
                }
            };
        }
        if let Some(at) = self.range.as_ref().and_then(|r| r.find(p, row, is_end)) {
            return at;
        }
        let group = p.group_of[row - first];
        let edge_of = |g: usize| if is_end { p.peers[g].end } else { p.peers[g].start };
        match bound {
            FrameBound::UnboundedPreceding => first,
            FrameBound::UnboundedFollowing => last,
            FrameBound::CurrentRow => edge_of(group),
            FrameBound::Preceding(_) => match group.checked_sub(n) {
                Some(g) => edge_of(g),
                None => first,
            },
            FrameBound::Following(_) => match group.checked_add(n).filter(|g| *g < p.peers.len()) {
                Some(g) => edge_of(g),
                None => last,
            },
        }
    }
}

impl<'a> WindowOp<'a> {
    /// Takes rows in. Hands whole partitions on when there is no memory for more.
    async fn take(&mut self, batch: Batch, input: &mut BoxOperator<'a>) -> Result<()> {
        let size = batch.heap_size();
        let is_full = self.share.is_full(size);
        let mut held = match self.held.take() {
            None => batch,
            Some(mut held) => {
                held.append(&batch);
                held
            }
        };
        if !is_full {
            self.share.grow(size)?;
            self.held = Some(held);
            return Ok(());
        }
        self.share.empty();
        let last = held.len() - 1;
        let begins =
            first_row(last, |row| equal_on(&held, self.plan.partition_by.iter().copied(), row, last));
        if begins > 0 {
            let rest = held.slice(begins..held.len());
            held.truncate(begins);
            self.whole = (held, 0);
            self.share.grow(rest.heap_size())?;
            self.held = Some(rest);
        } else if can_stream(self.plan) {
            let (large, behind) = LargePartition::read(self.ctx, self.plan, held, input).await?;
            self.disk = self.disk.max(large.spent().disk);
            self.large = Some(large);
            self.share.grow(behind.as_ref().map_or(0, Batch::heap_size))?;
            self.held = behind;
        } else {
            self.share.hold(held.heap_size())?;
            self.held = Some(held);
        }
        Ok(())
    }

    /// Computes the functions of the next partitions of `whole`, which must have some.
    async fn run(&mut self) -> Result<Batch> {
        let (rows, from) = std::mem::take(&mut self.whole);
        let last = from.saturating_add(self.rows_max).min(rows.len()) - 1;
        let to = first_row(rows.len(), |row| {
            row > last && !equal_on(&rows, self.plan.partition_by.iter().copied(), last, row)
        });
        let piece = if to - from == rows.len() {
            rows
        } else {
            let piece = rows.slice(from..to);
            if to < rows.len() {
                self.whole = (rows, to);
            }
            piece
        };
        let out = self.run_by_owner(piece, &[]).await?;
        if self.rows_max != usize::MAX {
            self.rows_max = rows_like(&out).min(8 * out.len());
        }
        Ok(out)
    }

    /// Computes the functions of whole partitions, which may be those of several outer rows.
    pub(super) async fn run_by_owner(&self, mut batch: Batch, owners: &[u32]) -> Result<Batch> {
        let partitions = partitions(self.plan, &batch, owners);
        let mut added = Vec::with_capacity(self.plan.functions.len());
        for (at, call) in self.plan.functions.iter().enumerate() {
            added.push(self.call(call, self.offsets[at], &batch, &partitions).await?);
        }
        for column in added {
            batch.push_column(column);
        }
        Ok(batch)
    }

    async fn call(
        &self,
        call: &WindowCall,
        offsets: [usize; 2],
        batch: &Batch,
        partitions: &[Partition],
    ) -> Result<Column> {
        let (mut args, passes) = arguments(self.ctx, call, batch).await?;
        let values = args.split_off(args.len() - call.frame_args);
        let descending = self.plan.order_by.first().is_some_and(|k| k.descending);
        let frame = frame(&call.frame, offsets, &values, descending);
        let mut out = Column::with_capacity(&call.ty, batch.len());
        for p in partitions {
            self.ctx.stmt.checkpoint().await?;
            let rows = Framed { ctx: self.ctx, args: &args, passes: passes.as_deref(), p, frame: &frame };
            if let WindowFunction::Aggregate(function) = &call.function {
                self.ctx.stmt.eval.interruptible(|| rows.aggregate(function, &mut out))?;
                continue;
            }
            if let WindowFunction::Fold(folding) = &call.function {
                // An inverse step has to get the very arguments of the step that it undoes.
                let may_undo = !call.args.iter().chain(&call.filter).any(Expr::is_volatile);
                rows.fold(folding, may_undo, &mut out).await?;
                continue;
            }
            self.ctx.stmt.eval.interruptible(|| {
                if matches!(call.function, WindowFunction::Ntile) {
                    return ntiles(&args[0], p, &mut out);
                }
                for row in p.rows.clone() {
                    out.push(value(&call.function, &args, p, row, &frame)?);
                }
                Ok(())
            })?;
        }
        Ok(out)
    }
}

/// The arguments of a call, and for each row whether it passes FILTER. The other rows get only the frame's arguments.
async fn arguments(
    ctx: Ctx<'_>,
    call: &WindowCall,
    batch: &Batch,
) -> Result<(Vec<Column>, Option<Vec<bool>>)> {
    if call.filter.is_none() {
        return Ok((project(ctx, &call.args, batch).await?.into_columns(), None));
    }
    let (own, of_frame) = call.args.split_at(call.args.len() - call.frame_args);
    let rows = passing(ctx, call.filter.as_ref(), batch).await?;
    let mut places = vec![None; batch.len()];
    for (place, row) in (0..).zip(&rows) {
        places[*row as usize] = Some(place);
    }
    let mut args: Vec<Column> = if rows.is_empty() {
        own.iter().map(|e| Column::constant(&e.ty(), &Datum::Null, batch.len())).collect()
    } else {
        let values = project(ctx, own, &batch.gather(&rows)).await?;
        values.columns().iter().map(|column| column.gather_optional(&places)).collect()
    };
    args.extend(project(ctx, of_frame, batch).await?.into_columns());
    Ok((args, Some(places.iter().map(Option::is_some).collect())))
}

fn positive(d: Datum, function: &str) -> Result<Option<i64>> {
    match d.expect_int() {
        Some(n) if n <= 0 => Err(SqlError::new(
            if function == "ntile" {
                SqlState::INVALID_ARGUMENT_FOR_NTILE
            } else {
                SqlState::INVALID_ARGUMENT_FOR_NTH_VALUE
            },
            format!("argument of {function} must be greater than zero"),
        )),
        n => Ok(n),
    }
}

/// Where a row is in its partition.
struct Place {
    at: usize,
    len: usize,
    /// The rows that are ordered like it.
    peers: Range<usize>,
    /// How many groups of peers are before its own.
    group: usize,
}

fn ntile(n: i64, place: &Place) -> i64 {
    let (len, at) = (place.len as i64, place.at as i64);
    let (size, larger) = (len / n, len % n);
    let in_larger = larger * (size + 1);
    if at < in_larger { at / (size + 1) + 1 } else { larger + (at - in_larger) / size.max(1) + 1 }
}

/// The value of a function that asks for a row's place alone. `arg` is its argument, if it has one.
fn of_place(f: &WindowFunction, arg: Option<Datum>, place: &Place) -> Result<Datum> {
    let before = place.peers.start;
    Ok(match f {
        WindowFunction::RowNumber => Datum::Int(place.at as i64 + 1),
        WindowFunction::Rank => Datum::Int(before as i64 + 1),
        WindowFunction::DenseRank => Datum::Int(place.group as i64 + 1),
        WindowFunction::PercentRank => {
            let others = place.len - 1;
            Datum::Float8(if others == 0 { 0.0 } else { before as f64 / others as f64 })
        }
        WindowFunction::CumeDist => Datum::Float8(place.peers.end as f64 / place.len as f64),
        WindowFunction::Ntile => match positive(arg.expect("ntile has an argument"), "ntile")? {
            None => Datum::Null,
            Some(n) => Datum::Int(ntile(n, place)),
        },
        other => panic!("{other:?} asks for more than a row's place"),
    })
}

/// `ntile` for a partition. The first row that says how many parts there are decides, and the count begins there.
fn ntiles(parts: &Column, p: &Partition, out: &mut Column) -> Result<()> {
    let said = p.rows.clone().find(|row| !parts.is_null(*row)).unwrap_or(p.rows.end);
    for row in p.rows.clone() {
        out.push(match row.checked_sub(said) {
            Some(at) => {
                of_place(&WindowFunction::Ntile, Some(parts.get(said)), &Place { at, ..p.place(row) })?
            }
            None => Datum::Null,
        });
    }
    Ok(())
}

fn value(f: &WindowFunction, args: &[Column], p: &Partition, row: usize, frame: &Frame<'_>) -> Result<Datum> {
    Ok(match f {
        WindowFunction::RowNumber
        | WindowFunction::Rank
        | WindowFunction::DenseRank
        | WindowFunction::PercentRank
        | WindowFunction::CumeDist => of_place(f, None, &p.place(row))?,
        WindowFunction::Lag | WindowFunction::Lead => {
            let Some(offset) = args[1].get(row).expect_int() else { return Ok(Datum::Null) };
            let offset = if matches!(f, WindowFunction::Lag) { offset.checked_neg() } else { Some(offset) };
            let target =
                offset.and_then(|o| (row as i64).checked_add(o)).and_then(|t| usize::try_from(t).ok());
            match target.filter(|t| p.rows.contains(t)) {
                Some(t) => args[0].get(t),
                None => args[2].get(row),
            }
        }
        WindowFunction::FirstValue => {
            let first = frame.pieces(p, row).into_iter().flatten().next();
            first.map_or(Datum::Null, |r| args[0].get(r))
        }
        WindowFunction::LastValue => {
            let last = frame.pieces(p, row).into_iter().rev().find(|piece| !piece.is_empty());
            last.map_or(Datum::Null, |piece| args[0].get(piece.end - 1))
        }
        WindowFunction::NthValue => {
            let nth = positive(args[1].get(row), "nth_value")?.and_then(|n| usize::try_from(n - 1).ok());
            let mut before = nth.unwrap_or(usize::MAX);
            let mut found = Datum::Null;
            for piece in frame.pieces(p, row) {
                if before < piece.len() {
                    found = args[0].get(piece.start + before);
                    break;
                }
                before -= piece.len();
            }
            found
        }
        WindowFunction::Ntile | WindowFunction::Aggregate(_) | WindowFunction::Fold(_) => {
            panic!("ntile and aggregates are computed by partition")
        }
    })
}

impl Operator for WindowOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if self.offsets.is_empty() {
                self.begin().await?;
            }
            loop {
                if let Some(piece) = self.out.next() {
                    return Ok(Some(piece));
                }
                self.ctx.stmt.checkpoint().await?;
                if !self.whole.0.is_empty() {
                    self.out = Pieces::of(self.run().await?);
                    continue;
                }
                if let Some(large) = &mut self.large {
                    if let Some(batch) = large.next().await? {
                        return Ok(Some(batch));
                    }
                    self.large = None;
                }
                if let Some(mut input) = self.input.take() {
                    if let Some(batch) = input.next().await? {
                        self.take(batch, &mut input).await?;
                        self.input = Some(input);
                    }
                    continue;
                }
                let Some(held) = self.held.take() else { return Ok(None) };
                self.whole = (held, 0);
            }
        })
    }

    fn spent(&self) -> Spent {
        Spent { memory: self.share.peak() as u64, disk: self.disk, batches: 1 }
    }
}
