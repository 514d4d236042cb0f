//! The regions that a statement's conditions name, by which it can be sent to its rows (docs/decisions/0136).

use std::cell::RefCell;

use meridian_catalog::{TableDesc, TableId};
use meridian_datum::Datum;

use crate::expr::Expr;
use crate::modify::ModifyAction;
use crate::physical::{Operator, Plan};
use crate::planned::{PlannedStatement, StatementPlan};
use crate::regional::fixed_columns;
use crate::writes::all;

/// Collects the region of each access to a table by row.
struct Accesses<'a> {
    params: &'a [Datum],
    found: RefCell<Vec<(TableId, Option<String>)>>,
}

impl Accesses<'_> {
    /// Notes an access whose `filter` is over these `columns`, or over all.
    fn note(&self, table: &TableDesc, filter: Option<&Expr>, columns: Option<&[usize]>) {
        let Some(ordinal) = table.region_ordinal() else { return };
        let is_region =
            |at: usize| columns.map_or(Some(at), |columns| columns.get(at).copied()) == Some(ordinal);
        let fixed = filter.map(|filter| fixed_columns(filter, &|_| true)).unwrap_or_default();
        let value = fixed.into_iter().filter(|(at, _)| is_region(*at)).find_map(|(_, value)| match value {
            Expr::Param { index, .. } => self.params.get(*index),
            other => other.as_const(),
        });
        self.found.borrow_mut().push((table.id, value.and_then(Datum::expect_str).map(str::to_owned)));
    }

    /// A row that moves lies in two regions.
    fn note_assignments(&self, table: &TableDesc, assignments: &[(usize, Expr)]) {
        if assignments.iter().any(|(ordinal, _)| Some(*ordinal) == table.region_ordinal()) {
            self.note(table, None, None);
        }
    }

    fn note_tree(&self, plan: &Plan) {
        all(plan, &|op| {
            match op {
                Operator::Scan(scan) => self.note(&scan.table, scan.filter.as_ref(), Some(&scan.columns[..])),
                Operator::InvertedScan(scan) => self.note(&scan.whole.table, None, None),
                Operator::LookupJoin(join) => self.note(&join.table, None, None),
                Operator::Modify(write) => match &write.action {
                    ModifyAction::Update { input, assignments } => {
                        self.note_assignments(&write.table, assignments);
                        self.note_tree(input);
                    }
                    ModifyAction::Delete { input } => self.note_tree(input),
                    ModifyAction::Insert { .. } | ModifyAction::Merge { .. } => {
                        self.note(&write.table, None, None)
                    }
                },
                _ => {}
            }
            true
        });
    }

    fn note_statement(&self, planned: &PlannedStatement) {
        planned.ctes.iter().for_each(|plan| self.note_tree(plan));
        match &planned.plan {
            StatementPlan::Query(plan) => self.note_tree(plan),
            StatementPlan::PointSelect(p) => self.note(&p.table, p.filter.as_ref(), Some(&p.columns[..])),
            StatementPlan::PointUpdate(p) => {
                self.note_assignments(&p.table, &p.assignments);
                self.note(&p.table, p.filter.as_ref(), None);
            }
            StatementPlan::PointDelete(p) => self.note(&p.table, p.filter.as_ref(), None),
            StatementPlan::PointInsert(insert) => self.note(&insert.table, None, None),
            StatementPlan::Explain(explain) => self.note_statement(&explain.statement),
            StatementPlan::Ddl(_) | StatementPlan::Session(_) => {}
        }
    }
}

impl PlannedStatement {
    /// Each access to a REGIONAL BY ROW table outside of subqueries, with the region if a condition sets the region's
    /// column equal to a constant or to one of `params`.
    pub fn named_regions(&self, params: &[Datum]) -> Vec<(TableId, Option<String>)> {
        let accesses = Accesses { params, found: RefCell::default() };
        accesses.note_statement(self);
        accesses.found.into_inner()
    }
}
