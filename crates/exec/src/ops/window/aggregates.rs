//! Aggregates over the frames of a partition.
//!
//! Both ends of a frame only move forward. A frame that grows at its end goes on from the state that it had. One that also
//! leaves rows behind is a queue of two stacks, so that each row is taken in twice, however long frames are:
//!
//! ```text
//!   start                    middle                end
//!     |  a state for each row:  |  one state for    |      the frame is the first state of the front, merged with the back
//!     |  from it to the middle  |  all these rows   |
//! ```
//! Sums of floats would get other last digits that way, and begin anew for each frame, as they do in PostgreSQL.

use std::ops::Range;

use meridian_datum::{AggState, AggregateFn, Column, Datum, Result};
use meridian_plan::physical::{Folding, FrameBound, FrameExclusion};
use meridian_tuning::shortcut;

use super::{Frame, Partition};
use crate::context::Ctx;
use crate::ops::fold::Folded;

shortcut! {
    /// A moving frame merges kept states, and does not take its rows in again.
    const SLIDING_STATES;
}

/// The arguments of a call in one partition.
pub(super) struct Framed<'a> {
    pub(super) ctx: Ctx<'a>,
    pub(super) args: &'a [Column],
    /// What passes FILTER, by row.
    pub(super) passes: Option<&'a [bool]>,
    pub(super) p: &'a Partition,
    pub(super) frame: &'a Frame<'a>,
}

/// A run of rows that moves forward. See the module's documentation.
struct Queue {
    /// The state of the first row comes last.
    front: Vec<AggState>,
    back: AggState,
    middle: usize,
    end: usize,
}

impl Queue {
    fn new(function: &AggregateFn) -> Queue {
        Queue { front: Vec::new(), back: function.init(), middle: 0, end: 0 }
    }

    /// Moves to some rows, and adds them to a state.
    fn add(&mut self, of: &Framed<'_>, f: &AggregateFn, rows: Range<usize>, to: &mut AggState) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let start = self.middle - self.front.len();
        if rows.start > self.middle || rows.start < start || rows.end < self.end {
            self.front.clear();
            for row in rows.clone().rev() {
                let mut state = f.init();
                of.feed(f, &mut state, row..row + 1)?;
                self.front.last().map_or(Ok(()), |later| f.merge(&mut state, later))?;
                self.front.push(state);
            }
            (self.back, self.middle) = (f.init(), rows.end);
        } else {
            self.front.truncate(self.middle - rows.start);
            of.feed(f, &mut self.back, self.end..rows.end)?;
        }
        self.end = rows.end;
        self.front.last().into_iter().chain([&self.back]).try_for_each(|part| f.merge(to, part))
    }
}

impl Framed<'_> {
    fn passing(&self, rows: impl Iterator<Item = usize>) -> impl Iterator<Item = usize> {
        rows.filter(|row| self.passes.is_none_or(|passes| passes[*row]))
    }

    fn feed(&self, f: &AggregateFn, state: &mut AggState, rows: impl Iterator<Item = usize>) -> Result<()> {
        let mut values = Vec::new();
        self.passing(rows).try_for_each(|row| {
            values.clear();
            values.extend(self.args.iter().map(|column| column.get(row)));
            f.update(state, &values)
        })
    }

    fn excludes(&self) -> bool {
        self.frame.plan.exclusion != FrameExclusion::None
    }

    fn leaves_rows_behind(&self) -> bool {
        !matches!(self.frame.plan.start, FrameBound::UnboundedPreceding)
    }

    /// A built-in aggregate over each frame.
    pub(super) fn aggregate(&self, f: &AggregateFn, out: &mut Column) -> Result<()> {
        let (stmt, rows) = (self.ctx.stmt, self.p.rows.clone());
        let slides = f.is_associative()
            && (self.leaves_rows_behind() || self.excludes())
            && SLIDING_STATES.is_allowed();
        let mut queues = [Queue::new(f), Queue::new(f), Queue::new(f)];
        let (mut memory, mut held) = (stmt.memory.reservation(), 0);
        let (mut state, mut fed) = (f.init(), rows.start..rows.start);
        let mut last: Option<([Range<usize>; 3], Datum)> = None;
        for row in rows {
            let pieces = self.frame.pieces(self.p, row);
            if let Some((_, value)) = last.as_ref().filter(|(before, _)| *before == pieces) {
                out.push_ref(value);
                continue;
            }
            stmt.cancel.check()?;
            if slides {
                state = f.init();
                for (queue, piece) in queues.iter_mut().zip(pieces.clone()) {
                    queue.add(self, f, piece, &mut state)?;
                }
                let states = queues.iter().map(|queue| queue.front.len()).sum::<usize>().max(held);
                memory.grow((states - std::mem::replace(&mut held, states)) * size_of::<AggState>())?;
            } else if self.excludes() || pieces[0].start != fed.start || pieces[0].end < fed.end {
                state = f.init();
                self.feed(f, &mut state, pieces.clone().into_iter().flatten())?;
            } else {
                self.feed(f, &mut state, fed.end..pieces[0].end)?;
            }
            fed = pieces[0].clone();
            let value = f.finish(&stmt.eval, &state)?;
            out.push_ref(&value);
            last = Some((pieces, value));
        }
        Ok(())
    }

    /// A user's aggregate over each frame. Rows that are left behind are undone, where it has an inverse step.
    pub(super) async fn fold(&self, folding: &Folding, may_undo: bool, out: &mut Column) -> Result<()> {
        let moving = folding.moving.as_deref().filter(|_| may_undo && self.leaves_rows_behind());
        let (ctx, folding) = (self.ctx, moving.unwrap_or(folding));
        let mut state = Folded::new(folding);
        let mut fed = self.p.rows.start..self.p.rows.start;
        let mut last: Option<([Range<usize>; 3], Datum)> = None;
        for row in self.p.rows.clone() {
            ctx.stmt.checkpoint().await?;
            let frame = self.frame.pieces(self.p, row);
            // A final function may look at all rows again, as that of a median does.
            if let Some((_, value)) = last.as_ref().filter(|(before, _)| *before == frame) {
                out.push_ref(value);
                continue;
            }
            let mut pieces = frame.clone();
            let rows = pieces[0].clone();
            let mut goes_on =
                !self.excludes() && (fed.start..=fed.end).contains(&rows.start) && rows.end >= fed.end;
            for left in self.passing(fed.start..rows.start) {
                goes_on =
                    goes_on && rows.start < fed.end && state.undo(ctx, folding, self.args, left).await?;
            }
            if goes_on {
                pieces[0].start = fed.end;
            } else {
                state = Folded::new(folding);
            }
            for fresh in self.passing(pieces.into_iter().flatten()) {
                state.step(ctx, folding, self.args, fresh).await?;
            }
            fed = rows;
            let value = state.finish(ctx, folding).await?;
            out.push_ref(&value);
            last = Some((frame, value));
        }
        Ok(())
    }
}
