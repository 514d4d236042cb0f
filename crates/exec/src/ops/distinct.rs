//! DISTINCT and DISTINCT ON, and what UNION and recursive queries share with them.
//!
//! When the table of seen rows is full, it takes no more. Rows that are not in it are written into partitions by hash, and
//! looked at again after the input's end, each partition with a new table. Each table takes some rows, so this ends.

use meridian_datum::{Batch, DataType, Result};

use super::groups::{GroupTable, columns_of, hash_row};
use super::{BoxOperator, Next, Operator};
use crate::context::Ctx;
use crate::memory::{Reservation, Share};
use crate::spill::{Part, Partitions, Spent};

/// Passes every distinct row once, and at once.
pub(super) struct Deduplicator {
    seen: GroupTable,
    memory: Reservation,
    accounted: usize,
}

impl Deduplicator {
    pub(super) fn new(ctx: Ctx<'_>, types: &[DataType]) -> Self {
        Deduplicator { seen: GroupTable::new(types), memory: ctx.stmt.memory.reservation(), accounted: 0 }
    }

    /// The rows not seen before.
    pub(super) fn pass(&mut self, batch: Batch) -> Result<Batch> {
        let columns = columns_of(&batch);
        let fresh = self.seen.insert_new(&columns, batch.len());
        let size = self.seen.heap_size();
        self.memory.grow(size.saturating_sub(self.accounted))?;
        self.accounted = self.accounted.max(size);
        Ok(if fresh.len() == batch.len() { batch } else { batch.gather(&fresh) })
    }
}

/// Passes every distinct row once, some of them after the end of the input.
pub(super) struct Distinct<'a> {
    ctx: Ctx<'a>,
    types: &'a [DataType],
    seen: GroupTable,
    share: Share,
    accounted: usize,
    /// How often the rows that are looked at were split before.
    level: u32,
    /// Rows that are not in the table, once that is full.
    late: Option<Partitions>,
    /// Partitions to be looked at.
    parts: Vec<(Part, u32)>,
    /// The one that is looked at.
    reading: Option<BoxOperator<'a>>,
    disk: u64,
    batches: u64,
}

impl<'a> Distinct<'a> {
    pub(super) fn new(ctx: Ctx<'a>, types: &'a [DataType]) -> Self {
        Distinct {
            ctx,
            types,
            seen: GroupTable::new(types),
            share: ctx.stmt.memory.share(),
            accounted: 0,
            level: 0,
            late: None,
            parts: Vec::new(),
            reading: None,
            disk: 0,
            batches: 1,
        }
    }

    /// The rows of a batch that are new and have room in the table. The result may be empty.
    pub(super) async fn pass(&mut self, batch: Batch) -> Result<Batch> {
        let columns = columns_of(&batch);
        let Some(late) = &mut self.late else {
            let fresh = self.seen.insert_new(&columns, batch.len());
            let size = self.seen.heap_size();
            self.share.grow(size.saturating_sub(self.accounted))?;
            self.accounted = self.accounted.max(size);
            // Beyond the last level it grows on: so many equal hashes are no accident that memory could prevent.
            if self.share.is_full(0) && self.level < crate::spill::LEVELS {
                self.late = Some(Partitions::new(self.ctx.stmt, self.level)?);
            }
            return Ok(if fresh.len() == batch.len() { batch } else { batch.gather(&fresh) });
        };
        let (mut fresh, mut hashes) = (Vec::new(), Vec::new());
        for row in 0..batch.len() {
            let hash = hash_row(&columns, row);
            if self.seen.find_hashed(&columns, row, hash).is_none() {
                fresh.push(row as u32);
                hashes.push(hash);
            }
        }
        late.push(self.ctx.stmt, &batch, fresh, &hashes).await?;
        Ok(Batch::default())
    }

    /// After the input's end: more distinct rows; `None` when there are no more.
    pub(super) async fn rest(&mut self) -> Result<Option<Batch>> {
        loop {
            self.ctx.stmt.checkpoint().await?;
            if let Some(reading) = &mut self.reading {
                if let Some(batch) = reading.next().await? {
                    let fresh = self.pass(batch).await?;
                    if !fresh.is_empty() {
                        return Ok(Some(fresh));
                    }
                    continue;
                }
                self.reading = None;
            }
            if let Some(late) = self.late.take() {
                self.disk += late.bytes();
                let parts = late.finish(self.ctx.stmt).await?;
                self.parts.extend(parts.into_iter().flatten().map(|part| (part, self.level + 1)));
            }
            let Some((part, level)) = self.parts.pop() else { return Ok(None) };
            self.seen = GroupTable::new(self.types);
            self.share.empty();
            (self.accounted, self.level) = (0, level);
            self.reading = Some(part.reader(self.ctx));
            self.batches += 1;
        }
    }

    pub(super) fn spent(&self) -> Spent {
        Spent { memory: self.share.peak() as u64, disk: self.disk, batches: self.batches }
    }
}

/// DISTINCT.
pub(super) struct DistinctOp<'a> {
    ctx: Ctx<'a>,
    /// `None` when it has ended.
    input: Option<BoxOperator<'a>>,
    rows: Distinct<'a>,
}

impl<'a> DistinctOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, input: BoxOperator<'a>, types: &'a [DataType]) -> Self {
        DistinctOp { ctx, input: Some(input), rows: Distinct::new(ctx, types) }
    }
}

impl Operator for DistinctOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            while let Some(input) = &mut self.input {
                let Some(batch) = input.next().await? else {
                    self.input = None;
                    break;
                };
                self.ctx.stmt.checkpoint().await?;
                let fresh = self.rows.pass(batch).await?;
                if !fresh.is_empty() {
                    return Ok(Some(fresh));
                }
            }
            self.rows.rest().await
        })
    }

    fn spent(&self) -> Spent {
        self.rows.spent()
    }
}

/// DISTINCT ON: the first row of every run of equal keys.
pub(super) struct DistinctOnOp<'a> {
    input: BoxOperator<'a>,
    keys: &'a [usize],
    /// The keys of the last row seen, as a batch of one row.
    last: Option<Batch>,
}

impl<'a> DistinctOnOp<'a> {
    pub(super) fn new(input: BoxOperator<'a>, keys: &'a [usize]) -> Self {
        DistinctOnOp { input, keys, last: None }
    }
}

impl Operator for DistinctOnOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            while let Some(batch) = self.input.next().await? {
                let same = |a: &Batch, ra: usize, rb: usize, projected: bool| {
                    self.keys.iter().enumerate().all(|(i, &k)| {
                        let left = a.column(if projected { i } else { k });
                        left.cmp_rows(ra, batch.column(k), rb).is_eq()
                    })
                };
                let mut rows = Vec::new();
                for row in 0..batch.len() {
                    let repeated = if row == 0 {
                        self.last.as_ref().is_some_and(|l| same(l, 0, 0, true))
                    } else {
                        same(&batch, row - 1, row, false)
                    };
                    if !repeated {
                        rows.push(row as u32);
                    }
                }
                self.last = Some(batch.slice(batch.len() - 1..batch.len()).project(self.keys));
                if !rows.is_empty() {
                    return Ok(Some(batch.gather(&rows)));
                }
            }
            Ok(None)
        })
    }
}
