//! The planner's part in REGIONAL BY ROW tables (docs/decisions/0133).

use meridian_catalog::TableDesc;

use crate::expr::Expr;
use crate::modify::{InsertSource, ModifyAction};
use crate::optimize::strip_relabel;
use crate::physical::Operator;
use crate::planned::{PlannedStatement, StatementPlan};

/// The columns that a condition sets equal to a value, each with that value. `is_own` selects the columns of one table,
/// which the values do not read.
pub fn fixed_columns<'e>(condition: &'e Expr, is_own: &dyn Fn(usize) -> bool) -> Vec<(usize, &'e Expr)> {
    let is_value = |e: &Expr| {
        let depends = |e: &Expr| match e {
            Expr::Column { index, .. } => is_own(*index),
            other => matches!(other, Expr::Routine { .. }),
        };
        e.is_pure() && !e.any(&mut |e| depends(e))
    };
    let mut fixed = Vec::new();
    for part in condition.conjuncts() {
        let Expr::Call { function, args } = part else { continue };
        if function.def.name != "=" || !crate::lower::hashable(&function.arg_types) {
            continue;
        }
        for (column, value) in [(&args[0], &args[1]), (&args[1], &args[0])] {
            if let Expr::Column { index, .. } = strip_relabel(column)
                && is_own(*index)
                && is_value(value)
            {
                fixed.push((*index, strip_relabel(value)));
            }
        }
    }
    fixed
}

/// The constants of `column IN (...)`, if that is a part of the condition.
pub fn listed_values(condition: &Expr, column: usize) -> Option<Vec<&meridian_datum::Datum>> {
    let is_column = |e: &Expr| strip_relabel(e).as_column() == Some(column);
    condition.conjuncts().iter().find_map(|part| match part {
        Expr::InSet { input, set, negated: false, .. } if is_column(input) => Some(set.iter().collect()),
        Expr::Or(arms) => {
            let constant = |arm| fixed_columns(arm, &|at| at == column).pop()?.1.as_const();
            arms.iter().map(constant).collect()
        }
        _ => None,
    })
}

impl PlannedStatement {
    /// `true` for an UPDATE or an upsert of a regional table whose only checks are those of its unique keys and its
    /// parents. As a whole transaction, it may leave them to its commit (docs/decisions/0096).
    pub fn takes_claims(&self) -> bool {
        let is_plain = |table: &TableDesc| {
            table.row_region.is_some() && table.notes.triggers.is_empty() && table.partition.is_none()
        };
        let takes = match &self.plan {
            StatementPlan::PointUpdate(update) => is_plain(&update.table),
            StatementPlan::Query(plan) => match &plan.op {
                Operator::Modify(write) if is_plain(&write.table) && write.routing.is_none() => {
                    match &write.action {
                        ModifyAction::Insert { source, .. } => matches!(source, InsertSource::Rows(_)),
                        ModifyAction::Update { .. } => !write.has_keys,
                        ModifyAction::Delete { .. } | ModifyAction::Merge { .. } => false,
                    }
                }
                _ => false,
            },
            _ => false,
        };
        takes && !self.writes_by_calls && !self.writes_in_with
    }
}
