//! The operator of FOR UPDATE and FOR SHARE above joins and sorts.

use meridian_catalog::TableRef;
use meridian_kv_api::Locking;

use super::Plan;
use crate::expr::Expr;

/// Locks the table rows behind each input row, in order, and only as many as a LIMIT above takes.
#[derive(Clone, Debug)]
pub struct LockRows {
    /// Reads without locks.
    pub input: Plan,
    /// The tables that the marks refer to.
    pub tables: Vec<TableRef>,
    /// One for each locked table in FROM. Partitions share one.
    pub marks: Vec<RowMark>,
}

/// Identifies the table row behind an input row.
#[derive(Clone, Debug)]
pub struct RowMark {
    /// Over the input row: a position in [`LockRows::tables`], then the primary key. NULL means that there is no row.
    pub row: Vec<Expr>,
    /// How the row is locked.
    pub locking: Locking,
}
