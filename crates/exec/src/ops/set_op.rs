//! UNION, INTERSECT and EXCEPT.

use meridian_datum::{Batch, DataType, Result};
use meridian_plan::Plan;
use meridian_plan::physical::SetOpKind;

use super::distinct::Distinct;
use super::groups::{GroupTable, columns_of, hash_row};
use super::{Ahead, BoxOperator, Next, Operator, build};
use crate::context::Ctx;
use crate::memory::Share;
use crate::spill::{LEVELS, Part, Partitions, Spent};

/// The rows of two inputs, one after the other.
pub(super) struct UnionOp<'a> {
    ctx: Ctx<'a>,
    left: Ahead<'a>,
    right: Ahead<'a>,
    /// No input has been read.
    is_new: bool,
    left_done: bool,
    right_done: bool,
    /// Without ALL.
    distinct: Option<Distinct<'a>>,
}

impl<'a> UnionOp<'a> {
    pub(super) fn new(
        ctx: Ctx<'a>,
        all: bool,
        left: BoxOperator<'a>,
        right: BoxOperator<'a>,
        types: &'a [DataType],
    ) -> Self {
        let distinct = (!all).then(|| Distinct::new(ctx, types));
        let (left, right) = (Ahead::of(left), Ahead::of(right));
        UnionOp { ctx, left, right, is_new: true, left_done: false, right_done: false, distinct }
    }
}

impl Operator for UnionOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            while !self.right_done {
                self.ctx.stmt.checkpoint().await?;
                let next = if self.left_done {
                    self.right.next().await?
                } else if std::mem::take(&mut self.is_new) {
                    self.right.beside(self.ctx, self.left.next()).await?
                } else {
                    self.left.next().await?
                };
                let Some(batch) = next else {
                    self.right_done = std::mem::replace(&mut self.left_done, true);
                    continue;
                };
                let batch = match &mut self.distinct {
                    Some(distinct) => distinct.pass(batch).await?,
                    None => batch,
                };
                if !batch.is_empty() {
                    return Ok(Some(batch));
                }
            }
            match &mut self.distinct {
                Some(distinct) => distinct.rest().await,
                None => Ok(None),
            }
        })
    }

    fn limit(&mut self, rows: usize) {
        if self.distinct.is_none() {
            self.left.input.limit(rows);
            self.right.input.limit(rows);
        }
    }

    fn spent(&self) -> Spent {
        self.distinct.as_ref().map(Distinct::spent).unwrap_or_default()
    }
}

/// UNION ALL whose right input is built only when the left one has ended.
pub(super) struct LazyUnionOp<'a> {
    ctx: Ctx<'a>,
    input: BoxOperator<'a>,
    /// `None` once it has become `input`.
    right: Option<&'a Plan>,
    limit: Option<usize>,
}

impl<'a> LazyUnionOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, left: BoxOperator<'a>, right: &'a Plan) -> Self {
        LazyUnionOp { ctx, input: left, right: Some(right), limit: None }
    }
}

impl Operator for LazyUnionOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                if let Some(rows) = self.limit {
                    self.input.limit(rows);
                }
                if let Some(batch) = self.input.next().await? {
                    return Ok(Some(batch));
                }
                let Some(right) = self.right.take() else { return Ok(None) };
                self.input = build(self.ctx, right)?;
            }
        })
    }

    fn limit(&mut self, rows: usize) {
        self.limit = Some(rows);
    }
}

/// INTERSECT and EXCEPT.
///
/// The rows of the right input are counted in a table, and those of the left one are looked up in it. When the table is full
/// it takes no more rows: those of either input that are not in it go into partitions by hash, which are compared later in
/// the same way.
pub(super) struct CompareOp<'a> {
    ctx: Ctx<'a>,
    kind: SetOpKind,
    all: bool,
    types: &'a [DataType],
    left: Ahead<'a>,
    /// `None` when it is counted.
    right: Option<Ahead<'a>>,
    table: GroupTable,
    /// How often each row of the table is still to be matched. Without ALL it is 0 once the row needs no more answer.
    counts: Vec<u64>,
    share: Share,
    accounted: usize,
    level: u32,
    late: Option<Late>,
    /// Partitions of both inputs that are still to be compared, and how often they were split.
    parts: Vec<(Part, Option<Part>, u32)>,
    disk: u64,
    batches: u64,
}

/// Rows of both inputs that are not in the table.
struct Late {
    left: Partitions,
    right: Partitions,
}

impl<'a> CompareOp<'a> {
    pub(super) fn new(
        ctx: Ctx<'a>,
        kind: SetOpKind,
        all: bool,
        left: BoxOperator<'a>,
        right: BoxOperator<'a>,
        types: &'a [DataType],
    ) -> Self {
        CompareOp {
            ctx,
            kind,
            all,
            types,
            left: Ahead::of(left),
            right: Some(Ahead::of(right)),
            table: GroupTable::new(types),
            counts: Vec::new(),
            share: ctx.stmt.memory.share(),
            accounted: 0,
            level: 0,
            late: None,
            parts: Vec::new(),
            disk: 0,
            batches: 1,
        }
    }

    /// Accounts for the table, and closes it when it is full.
    fn account(&mut self) -> Result<()> {
        let size = self.table.heap_size() + self.counts.len() * size_of::<u64>();
        self.share.grow(size.saturating_sub(self.accounted))?;
        self.accounted = self.accounted.max(size);
        if self.late.is_none() && self.share.is_full(0) && self.level < LEVELS {
            let new = || Partitions::new(self.ctx.stmt, self.level);
            self.late = Some(Late { left: new()?, right: new()? });
        }
        Ok(())
    }

    async fn count(&mut self, right: &mut Ahead<'a>) -> Result<()> {
        while let Some(batch) = right.next().await? {
            self.ctx.stmt.checkpoint().await?;
            let columns = columns_of(&batch);
            let Some(late) = &mut self.late else {
                for row in 0..batch.len() {
                    let (group, is_new) = self.table.insert(&columns, row);
                    if is_new {
                        self.counts.push(0);
                    }
                    self.counts[group as usize] += 1;
                }
                self.account()?;
                continue;
            };
            let (mut rows, mut hashes) = (Vec::new(), Vec::new());
            for row in 0..batch.len() {
                let hash = hash_row(&columns, row);
                match self.table.find_hashed(&columns, row, hash) {
                    Some(group) => self.counts[group as usize] += 1,
                    None => {
                        rows.push(row as u32);
                        hashes.push(hash);
                    }
                }
            }
            late.right.push(self.ctx.stmt, &batch, rows, &hashes).await?;
        }
        Ok(())
    }

    /// The rows of a left batch that are in the answer.
    async fn look_up(&mut self, batch: &Batch) -> Result<Vec<u32>> {
        let intersects = self.kind == SetOpKind::Intersect;
        let columns = columns_of(batch);
        let (mut wanted, mut rows, mut hashes) = (Vec::new(), Vec::new(), Vec::new());
        for row in 0..batch.len() {
            let hash = hash_row(&columns, row);
            let is_wanted = match self.table.find_hashed(&columns, row, hash) {
                Some(group) => {
                    let left = &mut self.counts[group as usize];
                    let is_matched = *left > 0;
                    *left = if self.all { left.saturating_sub(1) } else { 0 };
                    // EXCEPT without ALL never gives what is in the table: a row of the right input, or one given before.
                    if intersects { is_matched } else { self.all && !is_matched }
                }
                None if self.late.is_some() => {
                    rows.push(row as u32);
                    hashes.push(hash);
                    false
                }
                None if intersects => false,
                None => {
                    if !self.all {
                        self.table.insert(&columns, row);
                        self.counts.push(0);
                    }
                    true
                }
            };
            if is_wanted {
                wanted.push(row as u32);
            }
        }
        match &mut self.late {
            Some(late) => late.left.push(self.ctx.stmt, batch, rows, &hashes).await?,
            None => self.account()?,
        }
        Ok(wanted)
    }

    /// Goes on with the next partitions: whether there are any.
    async fn next_parts(&mut self) -> Result<bool> {
        if let Some(late) = self.late.take() {
            self.disk += late.left.bytes() + late.right.bytes();
            let (left, right) =
                (late.left.finish(self.ctx.stmt).await?, late.right.finish(self.ctx.stmt).await?);
            // Without left rows there is nothing to answer.
            let pairs =
                left.into_iter().zip(right).filter_map(|(left, right)| Some((left?, right, self.level + 1)));
            self.parts.extend(pairs);
        }
        let Some((left, right, level)) = self.parts.pop() else { return Ok(false) };
        self.left = Ahead::of(left.reader(self.ctx));
        self.right = right.map(|right| Ahead::of(right.reader(self.ctx)));
        self.table = GroupTable::new(self.types);
        self.counts.clear();
        self.share.empty();
        (self.accounted, self.level) = (0, level);
        self.batches += 1;
        Ok(true)
    }
}

impl Operator for CompareOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            loop {
                if let Some(mut right) = self.right.take() {
                    let ctx = self.ctx;
                    let mut left = std::mem::replace(&mut self.left, Ahead::ended());
                    let counted = left.beside(ctx, self.count(&mut right)).await;
                    self.left = left;
                    counted?;
                }
                self.ctx.stmt.checkpoint().await?;
                let Some(batch) = self.left.next().await? else {
                    if self.next_parts().await? {
                        continue;
                    }
                    return Ok(None);
                };
                let wanted = self.look_up(&batch).await?;
                if !wanted.is_empty() {
                    return Ok(Some(batch.gather(&wanted)));
                }
            }
        })
    }

    fn spent(&self) -> Spent {
        Spent { memory: self.share.peak() as u64, disk: self.disk, batches: self.batches }
    }
}
