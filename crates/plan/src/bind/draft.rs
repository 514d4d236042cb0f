//! The statement-wide parts of a logical plan under construction.

use meridian_datum::Field;

use super::size::Size;
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, Rel};

/// Passed from binder to binder within a statement, so that ids are unique and limits apply to the whole plan.
#[derive(Debug, Default)]
pub(crate) struct PlanDraft {
    pub(crate) next_col: ColId,
    next_work_table: usize,
    /// Materialized common table expressions. The plan refers to them by index.
    pub(crate) ctes: Vec<Rel>,
    /// The plan runs without a statement that could keep their rows.
    pub(super) inlines_ctes: bool,
    pub(super) size: Size,
    /// The columns within inlined functions, which a locking clause does not reach.
    pub(super) never_locked: ColSet,
    pub(super) renamable: super::join::Renamable,
    pub(super) postponed: super::pruning::Postponed,
    /// The fields of the columns that `ROW(...)` fills. Their type `record` does not tell them.
    records: std::collections::BTreeMap<ColId, Vec<Field>>,
    pub(super) row_types: super::row_types::RowTypes,
    pub(super) collations: super::collation::Collations,
    pub(super) domains: super::declared::Domains,
    pub(super) hints: super::spanner_dialect::PlacedHints,
    /// The `ctid`s that conditions have compared with a bound, until their SELECT takes them.
    pub(super) ranged_ctids: Vec<Expr>,
    pub(super) xmins: super::xmin::Xmins,
    pub(super) marks: super::update_mark::UpdateMarks,
}

impl PlanDraft {
    /// Remembers the fields of a column, if its value is an anonymous row.
    pub(super) fn note_record(&mut self, col: ColId, value: &Expr) {
        self.row_types.note(col, &value.ty(), [value]);
        if let Some(fields) = self.record_fields(value) {
            self.records.insert(col, fields);
        }
    }

    /// The fields of an anonymous row, which are called `f1`, `f2` and so on.
    pub(super) fn record_fields(&self, value: &Expr) -> Option<Vec<Field>> {
        match value {
            Expr::Row(items) => {
                Some(items.iter().zip(1..).map(|(item, n)| Field::new(format!("f{n}"), item.ty())).collect())
            }
            Expr::Column { index, .. } => self.records.get(index).cloned(),
            _ => None,
        }
    }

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
