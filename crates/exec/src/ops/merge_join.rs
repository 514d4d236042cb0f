//! Joins of inputs whose keys ascend.
//!
//! ```text
//!   left     1 2 2 | 5 7          a left row is joined when a right row with a greater key is in sight, or there is none
//!   right    0 2 2 3 5 | 5 8      what lies before its key is dropped when the next batch comes
//! ```

use std::cmp::Ordering;

use meridian_datum::{Batch, Result};
use meridian_plan::physical::{JoinKind, MergeJoin};

use super::pairs::{Joined, PAIRS_MAX, Pairs, filter_pairs};
use super::{Ahead, BoxOperator, JoinFilter, Next, Operator, build};
use crate::context::Ctx;
use crate::memory::Reservation;

/// A merge join.
pub(super) struct MergeJoinOp<'a> {
    ctx: Ctx<'a>,
    plan: &'a MergeJoin,
    left_input: Ahead<'a>,
    /// The left batch at hand, and its first row that is not joined.
    left: (Batch, usize),
    /// `None` when it has ended.
    right_input: Option<BoxOperator<'a>>,
    /// Right rows in sight, and the first that a left row may still match.
    right: (Batch, usize),
    has_begun: bool,
    out: Joined,
    memory: Reservation,
    reserved: usize,
}

impl<'a> MergeJoinOp<'a> {
    pub(super) fn new(ctx: Ctx<'a>, plan: &'a MergeJoin) -> Result<Self> {
        Ok(MergeJoinOp {
            ctx,
            plan,
            left_input: Ahead::of(build(ctx, &plan.left)?),
            left: Default::default(),
            right_input: Some(build(ctx, &plan.right)?),
            right: (Batch::with_capacity(plan.right.types.iter(), 0), 0),
            has_begun: false,
            out: Joined::default(),
            memory: ctx.stmt.memory.reservation(),
            reserved: 0,
        })
    }

    /// Pairs left rows as far as their matches are in sight. Returns the pairs, and how many rows these are.
    fn pairs(&mut self) -> (Pairs, usize) {
        let ((left, from), (right, at)) = (&self.left, &mut self.right);
        let keys: Vec<_> = self.plan.keys.iter().map(|(l, r)| (left.column(*l), right.column(*r))).collect();
        let (mut pairs, mut row) = (Pairs::default(), *from);
        // Without a further condition, one match decides a row of a semi or anti join.
        let most = if self.plan.kind.emits_right() || self.plan.on.is_some() { usize::MAX } else { 1 };
        while row < left.len() && !PAIRS_MAX.is_reached_by(pairs.left.len()) {
            if !keys.iter().any(|(key, _)| key.is_null(row)) {
                let order = |at: usize| {
                    let mut orders = keys.iter().map(|(l, r)| r.cmp_rows(at, l, row));
                    (at < right.len()).then(|| orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal))
                };
                while order(*at) == Some(Ordering::Less) {
                    *at += 1;
                }
                let mut end = *at;
                while end - *at < most && order(end) == Some(Ordering::Equal) {
                    end += 1;
                }
                if end == right.len() && self.right_input.is_some() {
                    break;
                }
                pairs.right.extend(*at as u32..end as u32);
                pairs.left.resize(pairs.right.len(), row as u32);
            }
            row += 1;
        }
        (pairs, row - from)
    }

    /// Brings more right rows into sight.
    async fn read_right(&mut self) -> Result<()> {
        let Some(input) = &mut self.right_input else { return Ok(()) };
        let next = match std::mem::replace(&mut self.has_begun, true) {
            true => input.next().await?,
            false => self.left_input.beside(self.ctx, input.next()).await?,
        };
        let Some(next) = next else {
            self.right_input = None;
            return Ok(());
        };
        let (rows, at) = &mut self.right;
        if *at > 0 {
            *rows = rows.slice(std::mem::take(at)..rows.len());
        }
        // Batches on their way are counted nowhere.
        self.memory.grow(rows.heap_size().saturating_sub(self.reserved))?;
        self.reserved = self.reserved.max(rows.heap_size());
        rows.append(&next);
        Ok(())
    }
}

impl Operator for MergeJoinOp<'_> {
    fn next(&mut self) -> Next<'_> {
        Box::pin(async move {
            if !self.has_begun {
                self.read_right().await?;
            }
            loop {
                self.ctx.stmt.checkpoint().await?;
                if let Some(piece) = self.out.next(&self.left.0, &self.right.0) {
                    return Ok(Some(piece));
                }
                let is_passed = self.right_input.is_none() && self.right.1 == self.right.0.len();
                if is_passed && matches!(self.plan.kind, JoinKind::Inner | JoinKind::Semi) {
                    return Ok(None);
                }
                if self.left.1 == self.left.0.len() {
                    let Some(batch) = self.left_input.next().await? else { return Ok(None) };
                    self.left = (batch, 0);
                }
                let (pairs, rows) = self.pairs();
                if rows == 0 {
                    self.read_right().await?;
                    continue;
                }
                let ((left, from), (right, _)) = (&mut self.left, &self.right);
                *from += rows;
                let pairs = filter_pairs(self.ctx, self.plan.on.as_ref(), left, right, pairs).await?;
                self.out = Joined::of(self.plan.kind, *from - rows..*from, pairs);
            }
        })
    }

    fn narrow(&mut self, filter: JoinFilter) {
        if filter.column < self.plan.left.types.len() {
            self.left_input.narrow(filter);
        }
    }
}
