//! Replaces the stand-ins in batches, a few megabytes at a time.

use futures::future::BoxFuture;
use meridian_datum::large::StandIn;
use meridian_datum::{Batch, DataType, Result};
use meridian_kv_api::Locking;
use meridian_plan::Expr;

use super::parts::Part;
use super::pieces::PIECE_BYTES;
use super::{in_batch, mentioned, needs, read};
use crate::context::{Ctx, Statement};
use crate::ops::{self, BATCH_BYTES, BoxOperator, JoinFilter, Next, Operator};

/// Positions of columns whose values are to be read, with their types.
pub(super) type Wanted = Vec<(usize, DataType)>;

/// Replaces all stand-ins in the wanted columns.
pub(crate) fn load_batch<'a>(
    stmt: &'a Statement,
    batch: Batch,
    wanted: &'a [(usize, DataType)],
    locking: Locking,
) -> BoxFuture<'a, Result<Batch>> {
    Box::pin(async move {
        let (rows, mut columns) = (batch.len(), batch.into_columns());
        for (at, ty) in wanted {
            let column = &mut columns[*at];
            let (places, values): (Vec<usize>, Vec<StandIn>) =
                (0..rows).filter_map(|row| Some((row, StandIn::at(column, row)?))).unzip();
            if values.is_empty() {
                continue;
            }
            let payloads = read::payloads(stmt, &values, locking).await?;
            let (mut loaded, mut from) = (column.new_like(rows), 0);
            for ((row, value), payload) in places.into_iter().zip(&values).zip(payloads) {
                loaded.append_range(column, from..row);
                let value = value.reference.value(&payload, ty)?;
                drop(payload);
                loaded.push(value);
                from = row + 1;
            }
            loaded.append_range(column, from..rows);
            *column = loaded;
        }
        Ok(Batch::new(columns, rows))
    })
}

/// Rows whose large values are read as the rows are taken.
pub(crate) struct Unread {
    batch: Batch,
    next: usize,
    wanted: Wanted,
    parts: Vec<Part>,
    locking: Locking,
}

impl Unread {
    /// Rows of the statement's result.
    pub(crate) fn of_result(batch: Batch, types: &[DataType]) -> Self {
        Unread {
            batch,
            next: 0,
            parts: Vec::new(),
            wanted: types.iter().cloned().enumerate().collect(),
            locking: Locking::PLAIN,
        }
    }

    /// Rows of the operator at this [address](super::address). Values that nothing looks at stay stand-ins.
    pub(crate) fn of(
        stmt: &Statement,
        address: usize,
        batch: Batch,
        types: &[DataType],
        locking: Locking,
    ) -> Self {
        let mut rows = Unread { locking, ..Unread::of_result(batch, types) };
        if let Some(needed) = needs::of_operator(stmt, address) {
            rows.wanted.retain(|(at, _)| needed.columns[*at]);
            rows.parts.clone_from(&needed.parts);
        }
        rows
    }

    /// The end of the next rows: as many as have about [`BATCH_BYTES`] to read.
    fn next_end(&self) -> usize {
        let mut bytes = 0;
        for row in self.next..self.batch.len() {
            for (at, _) in &self.wanted {
                let Some(value) = StandIn::at(self.batch.column(*at), row) else { continue };
                let part = self.parts.iter().find(|part| part.column == *at);
                bytes +=
                    value.reference.bytes().min(part.map_or(usize::MAX, |part| part.bytes.end + PIECE_BYTES));
            }
            if BATCH_BYTES.is_exceeded_by(bytes) && row > self.next {
                return row;
            }
        }
        self.batch.len()
    }

    /// The next rows; `None` at the end.
    pub(crate) async fn next(&mut self, stmt: &Statement) -> Result<Option<Batch>> {
        if self.next == self.batch.len() {
            return Ok(None);
        }
        let (mut rows, mut has_parts) = (self.batch.slice(self.next..self.next_end()), true);
        for part in &self.parts {
            has_parts &= part.load(stmt, &mut rows).await? || !StandIn::is_in(rows.column(part.column));
        }
        if !has_parts {
            self.parts.clear();
            rows.truncate(self.next_end() - self.next);
        }
        self.next += rows.len();
        load_batch(stmt, rows, &self.wanted, self.locking).await.map(Some)
    }
}

/// The numbers of the rows for which a condition is true, in a batch that may have stand-ins.
pub(crate) async fn passing(
    ctx: Ctx<'_>,
    condition: Option<&Expr>,
    batch: &Batch,
    locking: Locking,
) -> Result<Vec<u32>> {
    match condition {
        Some(condition) if in_batch(batch) => passing_each_part(ctx, condition, batch, locking).await,
        _ => ops::passing(ctx, condition, batch).await,
    }
}

/// Each part of a conjunction reads its values for the rows that have passed the parts before it.
fn passing_each_part<'a>(
    ctx: Ctx<'a>,
    condition: &'a Expr,
    batch: &'a Batch,
    locking: Locking,
) -> BoxFuture<'a, Result<Vec<u32>>> {
    Box::pin(async move {
        let parts =
            if let Expr::And(parts) = condition { &parts[..] } else { std::slice::from_ref(condition) };
        let mut rows: Vec<u32> = (0..batch.len() as u32).collect();
        for part in parts {
            let mut unread = Unread {
                batch: batch.gather(&rows),
                next: 0,
                parts: Vec::new(),
                wanted: mentioned([part]),
                locking,
            };
            let mut kept = Vec::new();
            while let Some(some) = unread.next(ctx.stmt).await? {
                let passed = ops::passing(ctx, Some(part), &some).await?;
                kept.extend(passed.into_iter().map(|row| rows[unread.next - some.len() + row as usize]));
            }
            rows = kept;
        }
        Ok(rows)
    })
}

/// The rows for which a condition is true, of a batch with stand-ins. They keep their stand-ins.
pub(crate) async fn keep(
    ctx: Ctx<'_>,
    condition: Option<&Expr>,
    batch: Batch,
    locking: Locking,
) -> Result<Batch> {
    let Some(condition) = condition else { return Ok(batch) };
    let rows = passing_each_part(ctx, condition, &batch, locking).await?;
    Ok(batch.gather(&rows))
}

/// Reads the large values in the output of an operator that finds rows by key.
pub(crate) struct Loaded<'a, O> {
    input: O,
    stmt: &'a Statement,
    address: usize,
    types: &'a [DataType],
    /// The first column that the operator reads itself.
    first: usize,
    locking: Locking,
    unread: Option<Unread>,
}

impl<'a, O: Operator + 'a> Loaded<'a, O> {
    /// `input` runs the node at `address`, and reads the columns from `first` on with `locking`.
    pub(crate) fn above(
        input: O,
        stmt: &'a Statement,
        address: usize,
        (types, first): (&'a [DataType], usize),
        locking: Locking,
    ) -> BoxOperator<'a> {
        if !types.iter().skip(first).any(DataType::can_be_large) {
            return Box::new(input);
        }
        Box::new(Loaded { input, stmt, address, types, first, locking, unread: None })
    }
}

impl<O: Operator> Operator for Loaded<'_, O> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                if let Some(unread) = &mut self.unread
                    && let Some(rows) = unread.next(self.stmt).await?
                {
                    return Ok(Some(rows));
                }
                match self.input.next().await? {
                    Some(rows) if rows.columns()[self.first..].iter().any(StandIn::is_in) => {
                        self.unread =
                            Some(Unread::of(self.stmt, self.address, rows, self.types, self.locking));
                    }
                    rows => return Ok(rows),
                }
            }
        })
    }

    fn narrow(&mut self, filter: JoinFilter) {
        self.input.narrow(filter);
    }

    fn limit(&mut self, rows: usize) {
        self.input.limit(rows);
    }
}
