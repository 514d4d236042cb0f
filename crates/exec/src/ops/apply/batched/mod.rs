//! Runs a correlated plan for many outer rows at once: the right side of LATERAL, or a subquery (docs/decisions/0079).
//!
//! Each operator runs once, over the rows of all outer rows. Every row has an *owner*, the number of its outer row.
//!
//! This is only an attempt. A scan reads a limited number of rows for each owner, and an owner that needs more is
//! *cut*. The caller runs the ordinary operators for it, and for all owners after an error. They stream, spill, and
//! raise only the errors of rows that are wanted.

mod joins;
mod reads;
mod steps;
mod suits;

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use futures::future::BoxFuture;
use meridian_datum::{Batch, Column, DataType, Datum, Result, SqlError, SqlState};
use meridian_plan::{Operator as Op, OperatorStats, Plan, PlanMethod};
use meridian_tuning::tunable;

use crate::context::Ctx;
use crate::ops::window::WindowOp;
use crate::ops::{BATCH_BYTES, BATCH_ROWS};

pub(crate) use suits::is_repeatable;

tunable! {
    /// Fewer outer rows are run one by one.
    pub(crate) const OWNERS_MIN: usize = 4, eager = 1;
    /// The first attempt is small, since a LIMIT above may want no more.
    const FIRST_OWNERS: usize = 16, small = 4;
    /// The most outer rows of an attempt.
    const OWNERS_MAX: usize = BATCH_ROWS.usual(), small = 4;
    /// The most rows that a scan or a function gives for one owner. With more, the cost of starting operators is small.
    const OWNER_ROWS_MAX: usize = 256, small = 3;
}
/// The size that attempts aim at, for the output of any operator.
const AIMED_BYTES: usize = BATCH_BYTES.usual() / 2;
tunable! {
    /// The size at which an attempt is given up.
    const BYTES_MAX: usize = 2 * BATCH_BYTES.usual(), small = 8 << 10;
}
/// The overhead of a row beside its values.
const ROW_BYTES: usize = 64;

/// The output of an operator for all owners.
pub(crate) struct Grouped {
    pub(crate) rows: Batch,
    /// The owner of each row, ascending.
    pub(crate) owners: Vec<u32>,
    /// By owner: only its first rows are here.
    pub(crate) is_cut: Vec<bool>,
}

impl Grouped {
    fn empty(types: &[DataType], owners: usize) -> Self {
        Grouped { rows: Batch::with_capacity(types, owners), owners: Vec::new(), is_cut: vec![false; owners] }
    }

    /// The rows of some owners.
    pub(crate) fn rows_of(&self, owners: Range<usize>) -> Range<usize> {
        let first_of = |owner: usize| self.owners.partition_point(|of| (*of as usize) < owner);
        first_of(owners.start)..first_of(owners.end)
    }

    /// Gives the rows that were appended last to `owner`.
    fn claim(&mut self, owner: usize) {
        self.owners.resize(self.rows.len(), owner as u32);
    }

    fn gather(self, rows: &[u32]) -> Self {
        if rows.iter().copied().eq(0..self.owners.len() as u32) {
            return self;
        }
        let owners = rows.iter().map(|row| self.owners[*row as usize]).collect();
        Grouped { rows: self.rows.gather(rows), owners, is_cut: self.is_cut }
    }

    /// Drops the rows of the owners that are flagged.
    fn without(self, flags: &[bool]) -> Self {
        let rows = (0..self.owners.len() as u32).filter(|row| !flags[self.owners[*row as usize] as usize]);
        let rows: Vec<u32> = rows.collect();
        self.gather(&rows)
    }

    /// Drops the rows of cut owners, for an operator whose first row depends on all of its input.
    fn only_whole(self) -> Self {
        let is_cut = self.is_cut.clone();
        self.without(&is_cut)
    }

    /// OFFSET and LIMIT for each owner. One that has enough rows is no longer cut.
    fn limited(mut self, skip: usize, pass: usize) -> Self {
        let (mut rows, mut from, end) = (Vec::new(), 0, skip.saturating_add(pass));
        for run in self.owners.chunk_by(|a, b| a == b) {
            rows.extend((skip..end.min(run.len())).map(|row| (from + row) as u32));
            self.is_cut[run[0] as usize] &= run.len() < end;
            from += run.len();
        }
        self.gather(&rows)
    }

    fn owner_column(&self) -> Column {
        Column::from_datums(&DataType::Int8, self.owners.iter().map(|owner| Datum::Int(i64::from(*owner))))
    }
}

/// Sizes the attempts for one plan by the earlier ones, and ends them when they do not pay.
pub(crate) struct Batcher<'a> {
    ctx: Ctx<'a>,
    plan: &'a Plan,
    /// Outer rows of the next attempt; `None` before the plan was looked at.
    owners: Option<usize>,
    /// The least rows that are read for an owner below a filter. It grows while many owners are cut.
    filtered_rows: usize,
}

impl<'a> Batcher<'a> {
    pub(crate) fn new(ctx: Ctx<'a>, plan: &'a Plan) -> Self {
        Batcher { ctx, plan, owners: None, filtered_rows: 8 }
    }

    /// How many of `available` outer rows the next attempt takes; `None` if the next row is to run alone.
    pub(crate) fn size(&mut self, available: usize) -> Option<usize> {
        if !OWNERS_MIN.is_reached_by(available) {
            return None;
        }
        let is_on = || self.ctx.stmt.is_enabled(PlanMethod::BatchedSubplans);
        let owners = self.owners.unwrap_or_else(|| {
            if suits::suits(self.plan) && is_on() { FIRST_OWNERS.piece_of(available) } else { 0 }
        });
        self.owners = Some(owners);
        let size = if available < 2 * owners { available } else { owners };
        OWNERS_MIN.is_reached_by(owners).then_some(size)
    }

    /// Turns the failure of an attempt into `None` and makes no more, unless the statement cannot go on.
    pub(crate) fn unless_failed<T>(&mut self, attempt: Result<T>) -> Result<Option<T>> {
        let ends = [SqlState::QUERY_CANCELED, SqlState::LOCK_NOT_AVAILABLE, SqlState::CANNOT_CONNECT_NOW];
        match attempt {
            Ok(done) => Ok(Some(done)),
            Err(error) if error.is_conflict || ends.contains(&error.state) => Err(error),
            Err(_) => {
                self.owners = Some(0);
                Ok(None)
            }
        }
    }

    /// The first `wanted` rows of the plan for each list of arguments; `None` if the attempt has failed.
    pub(crate) async fn run(&mut self, args: &[Vec<Datum>], wanted: usize) -> Result<Option<Grouped>> {
        let peak = AtomicUsize::new(1);
        let attempt = Run { ctx: self.ctx, args, peak: &peak, filtered_rows: self.filtered_rows }
            .rows(self.plan, wanted)
            .await;
        let Some(found) = self.unless_failed(attempt)? else { return Ok(None) };
        let found = found.limited(0, wanted);
        let cut = found.is_cut.iter().filter(|is_cut| **is_cut).count();
        if 8 * cut > args.len() && !OWNER_ROWS_MAX.is_reached_by(self.filtered_rows) {
            (self.filtered_rows, self.owners) = (6 * self.filtered_rows, Some(FIRST_OWNERS.get()));
            return Ok(Some(found));
        }
        let pays = 2 * cut <= args.len();
        let fitting = args.len() * AIMED_BYTES / peak.load(Ordering::Relaxed);
        self.owners = Some(if pays { OWNERS_MAX.cap(fitting.min(8 * args.len())) } else { 0 });
        Ok(Some(found))
    }
}

/// One attempt.
#[derive(Clone, Copy)]
struct Run<'a> {
    ctx: Ctx<'a>,
    /// The values of `Expr::Outer`, by owner.
    args: &'a [Vec<Datum>],
    /// The size of the largest output so far.
    peak: &'a AtomicUsize,
    filtered_rows: usize,
}

/// Ends an attempt. No client sees it.
fn given_up() -> SqlError {
    SqlError::internal("a subplan does not run for many rows at once")
}

impl<'a> Run<'a> {
    fn ctx_of(self, owner: usize) -> Ctx<'a> {
        Ctx { outer: &self.args[owner], ..self.ctx }
    }

    /// The rows to ask of an input, so that `wanted` are likely to be left.
    fn before_filter(self, wanted: usize, drops_rows: bool) -> usize {
        if drops_rows { wanted.saturating_mul(4).max(self.filtered_rows) } else { wanted }
    }

    /// Gives up if an operator's output grows too large.
    fn check_size(self, rows: usize, bytes: usize) -> Result<()> {
        let bytes = bytes + rows * ROW_BYTES;
        self.peak.fetch_max(bytes, Ordering::Relaxed);
        if BYTES_MAX.is_exceeded_by(bytes) { Err(given_up()) } else { Ok(()) }
    }

    /// The output of `plan`. `wanted` rows for each owner are likely to be enough.
    fn rows(self, plan: &'a Plan, wanted: usize) -> BoxFuture<'a, Result<Grouped>> {
        Box::pin(async move {
            self.ctx.stmt.checkpoint().await?;
            let begun = Instant::now();
            let out = self.operator(plan, wanted).await?;
            let bytes = out.rows.heap_size();
            self.check_size(out.rows.len(), bytes)?;
            self.ctx.stmt.memory.check(bytes)?;
            if let Some(stats) = &self.ctx.stmt.stats {
                let (loops, rows, total) = (self.args.len() as u64, out.rows.len() as u64, begun.elapsed());
                stats.lock().add(
                    plan,
                    OperatorStats { loops, rows, first: total, total, ..OperatorStats::default() },
                );
            }
            Ok(out)
        })
    }

    async fn operator(self, plan: &'a Plan, wanted: usize) -> Result<Grouped> {
        match &plan.op {
            Op::Scan(scan) => self.scan(scan, wanted).await,
            Op::IndexJoin(join) => self.index_join(join, wanted).await,
            Op::LookupJoin(join) => self.lookup_join(join, &plan.types, wanted).await,
            Op::Apply(apply) => self.apply(apply, &plan.types, wanted).await,
            Op::Values { rows } => self.values(rows, &plan.types).await,
            Op::TableFunction(function) => self.function(function, &plan.types, wanted).await,
            Op::Filter { input, condition } => {
                let input = self.rows(input, self.before_filter(wanted, true)).await?;
                self.filter(input, Some(condition)).await
            }
            Op::Project { input, exprs } => {
                let input = self.rows(input, wanted).await?;
                Ok(Grouped { rows: self.project(&input, exprs).await?, ..input })
            }
            Op::Limit { input, limit, offset } => {
                let (skip, pass) = self.bounds(offset.as_ref(), limit.as_ref()).await?;
                Ok(self.rows(input, skip.saturating_add(pass.min(wanted))).await?.limited(skip, pass))
            }
            Op::Head { input, keys, count, counts_groups } => {
                let (_, count) = self.bounds(None, Some(count)).await?;
                let input =
                    self.rows(input, self.before_filter(count.saturating_add(1), *counts_groups)).await?;
                Ok(steps::head(input, keys, count, *counts_groups))
            }
            Op::Sort { input, keys, .. } => {
                Ok(steps::sorted(self.rows(input, usize::MAX).await?.only_whole(), keys))
            }
            Op::TopN { input, keys, limit, offset } => {
                let (skip, pass) = self.bounds(offset.as_ref(), Some(limit)).await?;
                Ok(steps::sorted(self.rows(input, usize::MAX).await?.only_whole(), keys).limited(skip, pass))
            }
            Op::Distinct { input } => {
                Ok(steps::distinct(self.rows(input, self.before_filter(wanted, true)).await?, &plan.types))
            }
            Op::Aggregate(aggregate) => self.aggregate(aggregate).await,
            Op::SetOp { left, right, all, .. } => {
                let wanted = self.before_filter(wanted, !all);
                let left = self.rows(left, wanted).await?;
                let both = steps::union_all(left, self.rows(right, wanted).await?);
                Ok(if *all { both } else { steps::distinct(both, &plan.types) })
            }
            Op::DistinctOn { input, keys } => {
                Ok(steps::distinct_on(self.rows(input, usize::MAX).await?, keys))
            }
            Op::Window(window) => {
                let mut op = WindowOp::without_input(self.ctx, window);
                op.begin().await?;
                let input = self.rows(&window.input, usize::MAX).await?.only_whole();
                if input.rows.is_empty() {
                    return Ok(Grouped { rows: Batch::with_capacity(&plan.types[..], 0), ..input });
                }
                let rows = op.run_by_owner(input.rows, &input.owners).await?;
                Ok(Grouped { rows, owners: input.owners, is_cut: input.is_cut })
            }
            _ => self.join_by_hash(joins::Join::of(plan).ok_or_else(given_up)?, &plan.types).await,
        }
    }
}
