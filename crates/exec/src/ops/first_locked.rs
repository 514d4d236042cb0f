//! ORDER BY and LIMIT over rows that are to be locked: found without locks, sorted, and only then locked, in their order.
//!
//! So whoever asks for the first job of a queue locks one job, whether an index has the order or not, and with SKIP LOCKED it gets the
//! first one that is free.

use meridian_datum::{Batch, Result};
use meridian_kv_api::{LockWait, Locking, ReadLock};
use meridian_plan::physical::{SortKey, Spans};
use meridian_plan::{Expr, Operator as Op, Plan};
use meridian_types::Key;

use super::filter::{limit_value, offset_value};
use super::locks::lock_found;
use super::lookup::IndexJoinOp;
use super::scan::ScanOp;
use super::{Next, Operator, Pieces};
use crate::context::Ctx;
use crate::spill::sorted_rows;

/// Rows beyond those wanted that are remembered where some may be skipped.
const SPARE: usize = 4096;

/// Finds rows with their primary keys.
enum Finder<'a> {
    Scan(ScanOp<'a>),
    Join(IndexJoinOp<'a>),
}

/// Sorts what it finds, and locks the first rows.
pub(super) struct FirstLockedOp<'a> {
    ctx: Ctx<'a>,
    finder: Option<Finder<'a>>,
    locking: Locking,
    keys: &'a [SortKey],
    limit: &'a Expr,
    offset: Option<&'a Expr>,
    out: Pieces,
}

impl<'a> FirstLockedOp<'a> {
    /// `None` where the input does not lock, or has to lock what it looks at.
    pub(super) fn new(
        ctx: Ctx<'a>,
        input: &'a Plan,
        keys: &'a [SortKey],
        (limit, offset): (&'a Expr, Option<&'a Expr>),
    ) -> Result<Option<Self>> {
        let (finder, locking) = match &input.op {
            Op::Scan(scan) if scan.for_update && !matches!(scan.spans, Spans::Points(_)) => {
                (Finder::Scan(ScanOp::new(ctx, scan)?), scan.locking)
            }
            Op::IndexJoin(join) if join.for_update => {
                (Finder::Join(IndexJoinOp::new(ctx, join)?), join.locking)
            }
            _ => return Ok(None),
        };
        if locking.lock == ReadLock::None || matches!(&finder, Finder::Join(join) if !join.finds()) {
            return Ok(None);
        }
        let (finder, out) = (Some(finder), Pieces::default());
        Ok(Some(FirstLockedOp { ctx, finder, locking, keys, limit, offset, out }))
    }

    async fn run(&self, mut finder: Finder<'a>) -> Result<Option<Batch>> {
        let offset = usize::try_from(offset_value(self.ctx, self.offset).await?).unwrap_or(usize::MAX);
        let limit = limit_value(self.ctx, Some(self.limit)).await?;
        let limit = limit.map_or(usize::MAX, |l| usize::try_from(l).unwrap_or(usize::MAX));
        let wanted = offset.saturating_add(limit);
        if limit == 0 {
            return Ok(None);
        }
        let skips = self.locking.wait == LockWait::SkipLocked;
        let kept = if skips { wanted.saturating_add(SPARE) } else { wanted };
        let mut memory = self.ctx.stmt.memory.reservation();
        let mut all: Option<(Batch, Vec<Key>)> = None;
        loop {
            self.ctx.stmt.checkpoint().await?;
            let found = match &mut finder {
                Finder::Scan(scan) => scan.find().await?,
                Finder::Join(join) => join.find().await?,
            };
            let Some((batch, mut keys)) = found else { break };
            memory.grow(batch.heap_size().min(1 << 16))?;
            let (batch, keys) = match all.take() {
                None => (batch, keys),
                Some((mut before, mut keys_before)) => {
                    before.append(&batch);
                    keys_before.append(&mut keys);
                    (before, keys_before)
                }
            };
            let is_much = batch.len() > kept.saturating_mul(2).saturating_add(1024);
            all = Some(if is_much { self.first(&batch, &keys, kept) } else { (batch, keys) });
        }
        let Some((batch, keys)) = all else { return Ok(None) };
        let (batch, keys) = self.first(&batch, &keys, kept);
        let mut have: Vec<u32> = Vec::new();
        for (at, chunk) in keys.chunks(wanted.clamp(64, 1024)).enumerate() {
            let left = wanted - have.len();
            if left == 0 {
                break;
            }
            let first = (at * wanted.clamp(64, 1024)) as u32;
            let chunk = if skips { chunk } else { &chunk[..chunk.len().min(left)] };
            let locked = lock_found(self.ctx.stmt, chunk.to_vec(), self.locking, left as u64).await?;
            have.extend((first..).zip(locked).filter_map(|(row, locked)| locked.then_some(row)));
        }
        have.drain(..offset.min(have.len()));
        Ok((!have.is_empty()).then(|| batch.gather(&have)))
    }

    /// The first rows in order.
    fn first(&self, batch: &Batch, keys: &[Key], count: usize) -> (Batch, Vec<Key>) {
        let mut rows = sorted_rows(self.keys, batch);
        rows.truncate(count);
        (batch.gather(&rows), rows.iter().map(|row| keys[*row as usize].clone()).collect())
    }
}

impl Operator for FirstLockedOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if let Some(finder) = self.finder.take()
                && let Some(batch) = self.run(finder).await?
            {
                self.out = Pieces::of(batch);
            }
            Ok(self.out.next())
        })
    }
}
