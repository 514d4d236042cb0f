//! The pairs of a join, as numbers of rows. One wide row may match many others, so values are copied a batch at a time.

use std::ops::Range;

use meridian_datum::{Batch, Column, Result};
use meridian_kv_api::Locking;
use meridian_plan::Expr;
use meridian_plan::physical::JoinKind;
use meridian_tuning::tunable;

use super::{BATCH_BYTES, BATCH_ROWS};
use crate::context::Ctx;

tunable! {
    /// Pairs that are looked at together.
    pub(super) const PAIRS_MAX: usize = 4096, small = 3;
}

/// Stands for the right row of a left one without a match.
const NO_ROW: u32 = u32::MAX;

/// Pairs of a left and a right row.
#[derive(Debug, Default)]
pub(super) struct Pairs {
    pub(super) left: Vec<u32>,
    pub(super) right: Vec<u32>,
}

impl Pairs {
    /// The columns of the pairs from `from` on, side by side: `rows_max` at most, and fewer if they are wide.
    fn batch(&self, left: &Batch, right: &Batch, from: usize, rows_max: usize) -> Batch {
        let present = |row: &u32| (*row != NO_ROW).then_some(*row);
        let to = self.left.len().min(from + rows_max);
        let to = from + left.rows_within(self.left[from..to].iter().map(present), BATCH_BYTES.get());
        let to = from + right.rows_within(self.right[from..to].iter().map(present), BATCH_BYTES.get());
        let (lefts, rights) = (&self.left[from..to], &self.right[from..to]);
        let mut columns: Vec<Column> = left.columns().iter().map(|c| c.gather(lefts)).collect();
        if rights.contains(&NO_ROW) {
            let rights: Vec<Option<u32>> = rights.iter().map(present).collect();
            columns.extend(right.columns().iter().map(|c| c.gather_optional(&rights)));
        } else {
            columns.extend(right.columns().iter().map(|c| c.gather(rights)));
        }
        Batch::new(columns, to - from)
    }

    pub(super) fn append(&mut self, later: Pairs) {
        self.left.extend(later.left);
        self.right.extend(later.right);
    }

    fn push(&mut self, left: u32, right: u32) {
        self.left.push(left);
        self.right.push(right);
    }
}

/// The pairs for which the condition holds.
pub(super) async fn filter_pairs(
    ctx: Ctx<'_>,
    on: Option<&Expr>,
    left: &Batch,
    right: &Batch,
    pairs: Pairs,
) -> Result<Pairs> {
    filter_found_pairs(ctx, on, left, right, pairs, None).await
}

/// Like [`filter_pairs`]. With `unread`, the right rows were read under that locking, and their large values were not.
pub(super) async fn filter_found_pairs(
    ctx: Ctx<'_>,
    on: Option<&Expr>,
    left: &Batch,
    right: &Batch,
    pairs: Pairs,
    unread: Option<Locking>,
) -> Result<Pairs> {
    let Some(on) = on else { return Ok(pairs) };
    let (mut kept, mut from) = (Pairs::default(), 0);
    while from < pairs.left.len() {
        if from > 0 {
            ctx.stmt.checkpoint().await?;
        }
        let batch = pairs.batch(left, right, from, 2 * PAIRS_MAX.get());
        let passed = match unread {
            Some(locking) => crate::large::passing(ctx, Some(on), &batch, locking).await?,
            None => super::filter::passing(ctx, Some(on), &batch).await?,
        };
        for at in passed {
            kept.push(pairs.left[from + at as usize], pairs.right[from + at as usize]);
        }
        from += batch.len();
    }
    Ok(kept)
}

/// Rows of a join's output that are still to be handed out.
#[derive(Debug, Default)]
pub(super) struct Joined {
    pairs: Pairs,
    has_right: bool,
    next: usize,
}

impl Joined {
    /// The output for some left rows, in their order, given their pairs that hold.
    pub(super) fn of(kind: JoinKind, rows: Range<usize>, pairs: Pairs) -> Self {
        let (from, to) = (rows.start as u32, rows.end as u32);
        match kind {
            JoinKind::Inner | JoinKind::Right => Joined::of_pairs(pairs),
            JoinKind::Left | JoinKind::Full => {
                let (mut all, mut at) = (Pairs::default(), 0);
                for row in from..to {
                    if pairs.left.get(at) != Some(&row) {
                        all.push(row, NO_ROW);
                    }
                    while pairs.left.get(at) == Some(&row) {
                        all.push(row, pairs.right[at]);
                        at += 1;
                    }
                }
                Joined::of_pairs(all)
            }
            JoinKind::Semi | JoinKind::Anti | JoinKind::NullAwareAnti => {
                let mut matched = vec![false; rows.len()];
                for row in pairs.left {
                    matched[(row - from) as usize] = true;
                }
                let wanted = kind == JoinKind::Semi;
                Joined::of_left((from..to).filter(|row| matched[(row - from) as usize] == wanted).collect())
            }
        }
    }

    pub(super) fn of_pairs(pairs: Pairs) -> Self {
        Joined { pairs, has_right: true, next: 0 }
    }

    /// Left rows without the columns of the right input.
    pub(super) fn of_left(left: Vec<u32>) -> Self {
        Joined { pairs: Pairs { right: vec![0; left.len()], left }, has_right: false, next: 0 }
    }

    /// The left row of each output row.
    pub(super) fn left_rows(&self) -> &[u32] {
        &self.pairs.left
    }

    /// The next rows, from the batches that the pairs refer to.
    pub(super) fn next(&mut self, left: &Batch, right: &Batch) -> Option<Batch> {
        if self.next == self.pairs.left.len() {
            return None;
        }
        let no_columns = Batch::default();
        let batch = self.pairs.batch(
            left,
            if self.has_right { right } else { &no_columns },
            self.next,
            BATCH_ROWS.get(),
        );
        self.next += batch.len();
        Some(batch)
    }
}
