//! The statement-wide parts of a logical plan under construction.

use super::size::Size;
use crate::logical::{ColId, Rel};

/// Passed from binder to binder within a statement, so that ids are unique and limits apply to the whole plan.
#[derive(Debug, Default)]
pub(crate) struct PlanDraft {
    pub(super) next_col: ColId,
    next_work_table: usize,
    /// Materialized common table expressions. The plan refers to them by index.
    pub(crate) ctes: Vec<Rel>,
    pub(super) size: Size,
}

impl PlanDraft {
    pub(super) fn new_col(&mut self) -> ColId {
        self.next_col += 1;
        self.next_col - 1
    }

    pub(super) fn new_cols(&mut self, n: usize) -> Vec<ColId> {
        (0..n).map(|_| self.new_col()).collect()
    }

    /// Allocates the id of a recursive query's work table.
    pub(super) fn new_work_table(&mut self) -> usize {
        self.next_work_table += 1;
        self.next_work_table - 1
    }
}
