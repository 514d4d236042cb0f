//! Window functions and their frames.

use std::sync::Arc;

use meridian_datum::{AggregateFn, DataType};

use super::{Folding, Plan, SortKey};
use crate::expr::Expr;

/// Window functions over one partitioning and order; the input is sorted by both.
#[derive(Clone, Debug)]
pub struct Window {
    /// Sorted by `partition_by`, then `order_by`.
    pub input: Plan,
    /// Positions of the partition's columns.
    pub partition_by: Vec<usize>,
    /// The order within a partition.
    pub order_by: Vec<SortKey>,
    /// The functions.
    pub functions: Vec<WindowCall>,
}

/// One window function.
#[derive(Clone, Debug)]
pub struct WindowCall {
    /// Which.
    pub function: WindowFunction,
    /// Arguments over the input row.
    pub args: Vec<Expr>,
    /// So many of `args`, the last ones, are the frame's: for RANGE with an offset the ORDER BY value, and behind it the
    /// value at which the frame starts and the one at which it ends, as far as these have offsets. All are of one type.
    pub frame_args: usize,
    /// `FILTER` of an aggregate.
    pub filter: Option<Expr>,
    /// Over which rows, for aggregates and `first_value` and its kin.
    pub frame: WindowFrame,
    /// The result's type.
    pub ty: DataType,
}

/// A window function.
#[derive(Clone, Debug)]
pub enum WindowFunction {
    /// `row_number()`
    RowNumber,
    /// `rank()`
    Rank,
    /// `dense_rank()`
    DenseRank,
    /// `percent_rank()`
    PercentRank,
    /// `cume_dist()`
    CumeDist,
    /// `ntile(n)`
    Ntile,
    /// `lag(value, offset, default)`: always three arguments
    Lag,
    /// `lead(value, offset, default)`: always three arguments
    Lead,
    /// `first_value(value)`
    FirstValue,
    /// `last_value(value)`
    LastValue,
    /// `nth_value(value, n)`
    NthValue,
    /// An aggregate over the frame.
    Aggregate(Arc<AggregateFn>),
    /// A user's aggregate over the frame.
    Fold(Arc<Folding>),
}

/// The frame of a window function.
#[derive(Clone, Debug)]
pub struct WindowFrame {
    /// ROWS, RANGE or GROUPS.
    pub unit: FrameUnit,
    /// Where it starts.
    pub start: FrameBound,
    /// Where it ends.
    pub end: FrameBound,
    /// What it leaves out in between.
    pub exclusion: FrameExclusion,
}

impl WindowFrame {
    /// The offsets of its start and its end. They read no column of the window's rows, but may read outer ones.
    pub(crate) fn offsets(&self) -> impl Iterator<Item = &Expr> {
        [&self.start, &self.end].into_iter().filter_map(|bound| match bound {
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => Some(offset),
            _ => None,
        })
    }

    pub(crate) fn offsets_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        [&mut self.start, &mut self.end].into_iter().filter_map(|bound| match bound {
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => Some(offset),
            _ => None,
        })
    }
}

/// Rows around the current one that a frame leaves out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FrameExclusion {
    /// None.
    #[default]
    None,
    /// The current row.
    CurrentRow,
    /// The current row and its peers.
    Group,
    /// The current row's peers.
    Ties,
}

/// What a frame counts in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FrameUnit {
    /// Rows.
    Rows,
    /// Peers; an offset is a distance from the value of the only ORDER BY column.
    Range,
    /// Groups of peers.
    Groups,
}

/// An end of a frame.
#[derive(Clone, Debug)]
pub enum FrameBound {
    /// The partition's start.
    UnboundedPreceding,
    /// So many before.
    Preceding(Expr),
    /// The current row, with its peers in RANGE and GROUPS.
    CurrentRow,
    /// So many after.
    Following(Expr),
    /// The partition's end.
    UnboundedFollowing,
}
