//! Join operators.

use std::sync::Arc;

use meridian_catalog::{IndexId, TableRef};
use meridian_kv_api::Locking;

use super::Plan;
use crate::expr::{Expr, SharedResult};

/// What a join yields.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinKind {
    /// Matching pairs.
    Inner,
    /// And left rows without match, with NULLs.
    Left,
    /// And right rows without match, with NULLs.
    Right,
    /// Both.
    Full,
    /// Left rows that have a match, once.
    Semi,
    /// Left rows that have none.
    Anti,
    /// `NOT IN`: a left row passes only if the comparison is false for every right row: a NULL on either side (unless
    /// the right side is empty) keeps it out.
    NullAwareAnti,
}

impl JoinKind {
    /// Whether the right columns are in the output.
    pub fn emits_right(self) -> bool {
        matches!(self, JoinKind::Inner | JoinKind::Left | JoinKind::Right | JoinKind::Full)
    }
}

/// For every input row, reads the rows of a table whose index key begins with the row's key. Inner, Left, Semi, Anti.
#[derive(Clone, Debug)]
pub struct LookupJoin {
    /// Left side.
    pub input: Plan,
    /// Which rows are yielded.
    pub kind: JoinKind,
    /// The inner table.
    pub table: TableRef,
    /// The name by which the statement knows the table, for EXPLAIN.
    pub alias: Arc<str>,
    /// Which index is read by key.
    pub index: IndexId,
    /// Values of the first columns of the index, over the input row; NULL matches nothing.
    pub key: Vec<Expr>,
    /// The key is a whole key of a unique index: one row at most.
    pub is_point: bool,
    /// Inner columns of the output, as ordinals. Where the index lacks one, primary rows are read too.
    pub columns: Vec<usize>,
    /// Further condition over input row and inner columns.
    pub on: Option<Expr>,
    /// Parts of `on` that spare reading the primary rows of some entries.
    pub entry_filter: Option<EntryFilter>,
    /// How inner rows are locked.
    pub locking: Locking,
    /// See [`Scan::for_update`].
    pub for_update: bool,
}

impl LookupJoin {
    /// `true` if a key's entries are read only until its left rows have a match.
    pub fn stops_at_match(&self) -> bool {
        !(self.kind.emits_right() || self.is_point || self.for_update || self.table.row_region.is_some())
    }
}

/// A condition on the entries of a secondary index.
#[derive(Clone, Debug)]
pub struct EntryFilter {
    /// The ordinals that are read from an entry. They begin with those that locate its row.
    pub columns: Vec<usize>,
    /// Over these columns, without subqueries and volatile functions.
    pub condition: Expr,
}

/// Equi-join; the hash table is over the right input.
#[derive(Clone, Debug)]
pub struct HashJoin {
    /// Which rows are yielded.
    pub kind: JoinKind,
    /// Probe side.
    pub left: Plan,
    /// Build side.
    pub right: Plan,
    /// Keys over the left row.
    pub left_keys: Vec<Expr>,
    /// Keys over the right row, of the same types. NULL matches nothing.
    pub right_keys: Vec<Expr>,
    /// Further condition over left and right row.
    pub on: Option<Expr>,
    /// Scans of the left side are told which keys the hash table has.
    pub filters: bool,
}

/// Equi-join of inputs whose keys ascend, with NULLs last. Rows come in the order of the left ones. Inner, Left, Semi, Anti.
#[derive(Clone, Debug)]
pub struct MergeJoin {
    /// Which rows are yielded.
    pub kind: JoinKind,
    /// Left.
    pub left: Plan,
    /// Right. The rows of one key are held in memory.
    pub right: Plan,
    /// Positions in the left and in the right row. NULL matches nothing.
    pub keys: Vec<(usize, usize)>,
    /// Further condition over left and right row.
    pub on: Option<Expr>,
}

/// Join on any condition.
#[derive(Clone, Debug)]
pub struct NestedLoopJoin {
    /// Which rows are yielded.
    pub kind: JoinKind,
    /// Outer.
    pub left: Plan,
    /// Inner, run once.
    pub right: Plan,
    /// Condition over left and right row; none for a cross join.
    pub on: Option<Expr>,
}

/// Join whose right side depends on the left row. Inner, Left, Semi, Anti.
#[derive(Clone, Debug)]
pub struct Apply {
    /// Which rows are yielded.
    pub kind: JoinKind,
    /// Outer.
    pub left: Plan,
    /// Inner, run per left row; reads `args` as [`Expr::Outer`].
    pub right: Plan,
    /// Over the left row.
    pub args: Vec<Expr>,
    /// The volatile subqueries in `right` whose results last for one left row.
    pub shared: Vec<Arc<SharedResult>>,
    /// Condition over left and right row.
    pub on: Option<Expr>,
}
