//! A partition that does not fit into memory.
//!
//! Its rows are written into a file, with the arguments of all functions, and read again in their order. That is enough for
//! functions of a row's place, for LAG and LEAD by a fixed distance, and for frames that begin with the partition: a
//! second reader goes ahead to the end of each group of peers, a further one for each LAG and LEAD stays at its distance.

use std::sync::Arc;

use meridian_datum::{AggState, AggregateFn, Batch, Column, Datum, Result};
use meridian_plan::physical::{FrameBound, FrameExclusion, FrameUnit, Window, WindowCall, WindowFunction};

use super::{Place, arguments, first_row, of_place};
use crate::context::Ctx;
use crate::ops::{BoxOperator, Nothing};
use crate::spill::{RowStore, Spent, StoredRows};

/// Up to where a frame goes that begins with the partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Until {
    Row,
    /// The last row that is ordered like this one.
    Peers,
    End,
}

/// How a function is computed.
enum Kind<'a> {
    /// By where the row is.
    Place(&'a WindowFunction),
    /// How many parts, and at which row that was first said.
    Ntile(Option<(Datum, usize)>),
    /// Of another row, at a fixed distance; `None` is an unknown one.
    Shifted {
        by: Option<i64>,
        cursor: Cursor<'a>,
    },
    First(Datum),
    Last {
        until: Until,
        value: Datum,
    },
    Aggregate {
        function: &'a AggregateFn,
        until: Until,
        state: AggState,
        value: Datum,
    },
}

struct Call<'a> {
    plan: &'a WindowCall,
    kind: Kind<'a>,
    /// Where its arguments are in the stored rows. Behind them is what passes FILTER, if there is one.
    args: std::ops::Range<usize>,
}

/// A partition that is written down.
pub(super) struct LargePartition<'a> {
    ctx: Ctx<'a>,
    plan: &'a Window,
    rows: Arc<StoredRows>,
    /// How many rows, and how many of their columns are the input's.
    len: usize,
    width: usize,
    calls: Vec<Call<'a>>,
    reader: BoxOperator<'a>,
    /// How many rows have gone on.
    at: usize,
    /// The group of peers of the next row: where it begins and ends, and its number.
    group: std::ops::Range<usize>,
    groups: usize,
    ahead: Cursor<'a>,
}

/// Reads stored rows forward.
struct Cursor<'a> {
    reader: BoxOperator<'a>,
    batch: Batch,
    /// The number of the batch's first row.
    from: usize,
}

impl<'a> Cursor<'a> {
    fn new(reader: BoxOperator<'a>) -> Self {
        Cursor { reader, batch: Batch::default(), from: 0 }
    }

    /// Goes on to the batch that has a row. There must be such a row, and none of an earlier batch is asked for again.
    async fn seek(&mut self, row: usize) -> Result<usize> {
        while row >= self.from + self.batch.len() {
            self.from += self.batch.len();
            self.batch = self.reader.next().await?.expect("the row is one of the partition");
        }
        Ok(row - self.from)
    }
}

/// Up to where the frame of a call goes, if it begins with the partition and leaves nothing out.
fn until(call: &WindowCall) -> Option<Until> {
    let frame = &call.frame;
    let is_plain =
        frame.exclusion == FrameExclusion::None && matches!(frame.start, FrameBound::UnboundedPreceding);
    match (&frame.end, frame.unit) {
        _ if !is_plain => None,
        (FrameBound::UnboundedFollowing, _) => Some(Until::End),
        (FrameBound::CurrentRow, FrameUnit::Rows) => Some(Until::Row),
        (FrameBound::CurrentRow, _) => Some(Until::Peers),
        _ => None,
    }
}

/// Whether a partition can be computed without holding it.
pub(super) fn can_stream(plan: &Window) -> bool {
    use WindowFunction as F;
    plan.functions.iter().all(|call| match &call.function {
        F::RowNumber | F::Rank | F::DenseRank | F::PercentRank | F::CumeDist | F::Ntile => true,
        F::Lag | F::Lead => call.args[1].is_row_independent() && !call.args[1].is_volatile(),
        F::FirstValue | F::LastValue | F::Aggregate(_) => until(call).is_some(),
        F::NthValue | F::Fold(_) => false,
    })
}

/// Rows with the arguments of all functions behind them.
async fn with_args(ctx: Ctx<'_>, plan: &Window, batch: Batch) -> Result<Batch> {
    let mut added = Vec::new();
    for call in &plan.functions {
        let (args, passes) = arguments(ctx, call, &batch).await?;
        added.extend(args);
        if let Some(passes) = passes {
            let passes = passes.into_iter().map(Datum::Bool);
            added.push(Column::from_datums(&meridian_datum::DataType::Bool, passes));
        }
    }
    let mut wide = batch;
    added.into_iter().for_each(|column| wide.push_column(column));
    Ok(wide)
}

impl Call<'_> {
    /// Takes rows of a batch into the state, or remembers the last value.
    fn feed(&mut self, batch: &Batch, rows: std::ops::Range<usize>) -> Result<()> {
        match &mut self.kind {
            Kind::Last { value, .. } if !rows.is_empty() => {
                *value = batch.get(self.args.start, rows.end - 1);
            }
            Kind::Aggregate { function, state, .. } => {
                let args: Vec<&Column> = self.args.clone().map(|c| batch.column(c)).collect();
                let passes = |row: &usize| {
                    self.plan.filter.is_none() || batch.get(self.args.end, *row).expect_bool() == Some(true)
                };
                let fed: Vec<u32> = rows.filter(passes).map(|row| row as u32).collect();
                function.update_batch(state, &args, Some(&fed), batch.len())?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Computes the value of the rows fed so far.
    fn settle(&mut self, ctx: Ctx<'_>) -> Result<()> {
        if let Kind::Aggregate { function, state, value, .. } = &mut self.kind {
            *value = ctx.stmt.eval.interruptible(|| function.finish(ctx.stmt.present_eval(), state))?;
        }
        Ok(())
    }

    fn goes_until(&self, end: Until) -> bool {
        matches!(&self.kind, Kind::Last { until, .. } | Kind::Aggregate { until, .. } if *until == end)
    }
}

impl<'a> LargePartition<'a> {
    /// Writes a partition down: the rows `first`, and those of `input` that belong to it. Returns the rows behind it, too.
    pub(super) async fn read(
        ctx: Ctx<'a>,
        plan: &'a Window,
        first: Batch,
        input: &mut BoxOperator<'a>,
    ) -> Result<(Self, Option<Batch>)> {
        let key = first.slice(0..1);
        let width = first.columns().len();
        let mut store = RowStore::new(ctx.stmt);
        let mut calls: Vec<Call<'a>> = Vec::with_capacity(plan.functions.len());
        let mut args = width;
        for call in &plan.functions {
            let range = args..args + call.args.len();
            args = range.end + usize::from(call.filter.is_some());
            calls.push(Call { plan: call, kind: Kind::First(Datum::Null), args: range });
        }
        let (mut next, mut behind, mut len) = (Some(first), None, 0);
        while let Some(mut batch) = next.take() {
            ctx.stmt.checkpoint().await?;
            let is_other = |row: usize| {
                plan.partition_by.iter().any(|&c| key.column(c).cmp_rows(0, batch.column(c), row).is_ne())
            };
            let own = first_row(batch.len(), is_other);
            if own < batch.len() {
                behind = Some(batch.slice(own..batch.len()));
                batch.truncate(own);
            }
            if !batch.is_empty() {
                let wide = with_args(ctx, plan, batch).await?;
                if len == 0 {
                    calls.iter_mut().for_each(|call| call.kind = kind(call, &wide));
                }
                for call in calls.iter_mut().filter(|call| call.goes_until(Until::End)) {
                    call.feed(&wide, 0..wide.len())?;
                }
                len += wide.len();
                store.push(ctx.stmt, wide).await?;
            }
            if behind.is_none() {
                next = input.next().await?;
            }
        }
        let rows = Arc::new(store.finish(ctx.stmt).await?);
        for call in &mut calls {
            if call.goes_until(Until::End) {
                call.settle(ctx)?;
            }
            if let Kind::Shifted { cursor, .. } = &mut call.kind {
                cursor.reader = StoredRows::reader(&rows, ctx);
            }
        }
        let (reader, ahead) = (StoredRows::reader(&rows, ctx), Cursor::new(StoredRows::reader(&rows, ctx)));
        let partition = LargePartition {
            ctx,
            plan,
            rows,
            len,
            width,
            calls,
            reader,
            at: 0,
            group: 0..0,
            groups: 0,
            ahead,
        };
        Ok((partition, behind))
    }

    /// Reads ahead to the end of the next group of peers.
    async fn next_group(&mut self) -> Result<()> {
        self.group = self.group.end..self.group.end;
        self.groups += 1;
        let first = self.ahead.seek(self.group.start).await?;
        let key = self.ahead.batch.slice(first..first + 1);
        while self.group.end < self.len {
            self.ctx.stmt.checkpoint().await?;
            let from = self.ahead.seek(self.group.end).await?;
            let batch = &self.ahead.batch;
            let same = |row: &usize| {
                let mut columns = self.plan.order_by.iter().map(|k| k.column);
                columns.all(|c| key.column(c).cmp_rows(0, batch.column(c), *row).is_eq())
            };
            let to = (from..batch.len()).find(|row| !same(row)).unwrap_or(batch.len());
            for call in self.calls.iter_mut().filter(|call| call.goes_until(Until::Peers)) {
                call.feed(batch, from..to)?;
            }
            self.group.end += to - from;
            if to < batch.len() {
                break;
            }
        }
        let ctx = self.ctx;
        self.calls
            .iter_mut()
            .filter(|call| call.goes_until(Until::Peers))
            .try_for_each(|call| call.settle(ctx))
    }

    /// The next rows with their functions' values; `None` at the end of the partition.
    pub(super) async fn next(&mut self) -> Result<Option<Batch>> {
        let Some(batch) = self.reader.next().await? else { return Ok(None) };
        self.ctx.stmt.checkpoint().await?;
        let mut out: Vec<Column> =
            self.calls.iter().map(|call| Column::with_capacity(&call.plan.ty, batch.len())).collect();
        let mut bytes = 0;
        for row in 0..batch.len() {
            if self.at == self.group.end {
                self.next_group().await?;
            }
            let place =
                Place { at: self.at, len: self.len, peers: self.group.clone(), group: self.groups - 1 };
            for (call, column) in self.calls.iter_mut().zip(&mut out) {
                if call.goes_until(Until::Row) {
                    call.feed(&batch, row..row + 1)?;
                    call.settle(self.ctx)?;
                }
                match &mut call.kind {
                    Kind::Place(function) => {
                        let first = call.args.clone().next().map(|c| batch.get(c, row));
                        column.push(of_place(function, first, &place)?);
                    }
                    Kind::Ntile(said) => {
                        let parts = batch.get(call.args.start, row);
                        if said.is_none() && !parts.is_null() {
                            *said = Some((parts, place.at));
                        }
                        let (parts, since) = said.clone().unwrap_or((Datum::Null, place.at));
                        let place = Place { at: place.at - since, peers: place.peers.clone(), ..place };
                        column.push(of_place(&WindowFunction::Ntile, Some(parts), &place)?);
                    }
                    Kind::Shifted { by, cursor } => {
                        let Some(by) = by else {
                            column.push_null();
                            continue;
                        };
                        let target = (self.at as i64).checked_add(*by).and_then(|t| usize::try_from(t).ok());
                        match target.filter(|t| *t < self.len) {
                            Some(target) => {
                                let found = cursor.seek(target).await?;
                                column.push(cursor.batch.get(call.args.start, found));
                            }
                            None => column.push(batch.get(call.args.start + 2, row)),
                        }
                    }
                    Kind::First(value) | Kind::Last { value, .. } | Kind::Aggregate { value, .. } => {
                        bytes += value.heap_size();
                        if bytes > 4 * crate::ops::BATCH_BYTES.get() {
                            self.ctx.stmt.memory.check(bytes)?;
                        }
                        column.push_ref(value);
                    }
                }
            }
            self.at += 1;
        }
        let len = batch.len();
        let columns = batch.into_columns().into_iter().take(self.width).chain(out).collect();
        Ok(Some(Batch::new(columns, len)))
    }

    pub(super) fn spent(&self) -> Spent {
        self.rows.spent()
    }
}

/// How a call is computed; `first` begins with the first row of the partition.
fn kind<'a>(call: &Call<'a>, first: &Batch) -> Kind<'a> {
    let reaches = until(call.plan).unwrap_or(Until::End);
    match &call.plan.function {
        WindowFunction::Lag | WindowFunction::Lead => {
            let by = first.get(call.args.start + 1, 0).expect_int();
            let is_lag = matches!(call.plan.function, WindowFunction::Lag);
            let by = if is_lag { by.and_then(i64::checked_neg) } else { by };
            Kind::Shifted { by, cursor: Cursor::new(Box::new(Nothing)) }
        }
        WindowFunction::FirstValue => Kind::First(first.get(call.args.start, 0)),
        WindowFunction::LastValue => Kind::Last { until: reaches, value: Datum::Null },
        WindowFunction::Aggregate(function) => {
            Kind::Aggregate { function, until: reaches, state: function.init(), value: Datum::Null }
        }
        WindowFunction::Ntile => Kind::Ntile(None),
        function => Kind::Place(function),
    }
}
