//! Lowers the input of UPDATE, DELETE and MERGE, so that they lock only the rows that they change.
//!
//! The target is read without locks, and a `LockRows` above all joins and conditions locks the remaining rows. A read
//! keeps its own lock in the cases of [`Lowerer::changes_all_it_locks`]. That saves a round trip, and a read by key
//! waits for the newest version where a later lock would restart the statement.

use meridian_datum::{DataType, Datum, Result};

use super::lock_rows::unused_col;
use super::{Demand, Lowerer, arrange};
use crate::expr::Expr;
use crate::logical::{ColId, ColSet, LogicalMergeClause, LogicalModify, MergeAction, Rel};
use crate::physical::{Operator, Plan, Spans};
use crate::writes::all;

impl Lowerer<'_> {
    /// The plan outputs all columns of the table, then `extra`.
    pub(super) fn write_input(&mut self, input: &Rel, old_cols: &[ColId], extra: &[ColId]) -> Result<Plan> {
        let cols: Vec<ColId> = old_cols.iter().chain(extra).copied().collect();
        let demand = || Demand::columns(ColSet::from_cols(cols.iter().copied()));
        let aggregates = self.aggregates.len();
        let direct = self.rel(input, demand())?;
        // A batch of partitioned DML locks within its window, and soon commits.
        if !self.est.guide.walked.is_empty() || self.changes_all_it_locks(&direct.plan) {
            return arrange(direct, &cols);
        }
        self.aggregates.truncate(aggregates);
        self.finds_target = true;
        let late = self.lock_above(input.clone(), &demand());
        self.finds_target = false;
        arrange(late?.unwrap_or(direct), &cols)
    }

    /// `true` if no operator drops a locked row, unless the statement has named that row by its key or claimed it.
    fn changes_all_it_locks(&self, plan: &Plan) -> bool {
        match &plan.op {
            Operator::Scan(_) | Operator::IndexJoin(_) | Operator::LockRows(_) => true,
            Operator::Project { input, .. } | Operator::Distinct { input } => {
                self.changes_all_it_locks(input)
            }
            Operator::Filter { input, condition } if condition.is_fixed() || is_one_row(input) => {
                self.changes_all_it_locks(input)
            }
            Operator::SetOp { left, right, .. } => {
                self.changes_all_it_locks(left) && self.changes_all_it_locks(right)
            }
            Operator::LookupJoin(join) if join.for_update => {
                join.on.is_none() || is_one_row(plan) || (join.is_point && self.is_claim(&join.input))
            }
            Operator::Apply(apply) if locks(&apply.right) => {
                // A scan of whole keys locks before it filters.
                let filters_first = |op: &Operator| !matches!(op, Operator::Scan(scan) if scan.filter.is_some() && matches!(scan.spans, Spans::Points(_)));
                self.is_claim(&apply.left)
                    || (apply.on.is_none()
                        && self.changes_all_it_locks(&apply.right)
                        && (is_one_row(&apply.left) || all(&apply.right, &filters_first)))
            }
            _ => !locks(plan),
        }
    }

    /// `true` if the rows may come from a locking query.
    fn is_claim(&self, rows: &Plan) -> bool {
        self.has_locks
            && (locks(rows)
                || !all(rows, &|op| !matches!(op, Operator::LockRows(_) | Operator::CteScan { .. })))
    }
}

/// `true` if a read in the tree takes locks itself.
fn locks(plan: &Plan) -> bool {
    !all(plan, &|op| match op {
        Operator::Scan(scan) => !scan.for_update,
        Operator::IndexJoin(join) => !join.for_update,
        Operator::LookupJoin(join) => !join.for_update,
        _ => true,
    })
}

/// `true` for one row of values, with the rows that it names by whole keys.
fn is_one_row(plan: &Plan) -> bool {
    all(plan, &|op| match op {
        Operator::Values { rows } => rows.len() == 1,
        Operator::LookupJoin(join) => join.is_point,
        Operator::Project { .. } => true,
        _ => false,
    })
}

/// Moves the choice of a MERGE's clause into its input, which then has only rows that change. `None` if all do anyway.
pub(super) fn choose_in_input(
    m: &LogicalModify,
    input: &Rel,
    clauses: &[LogicalMergeClause],
) -> Option<(Rel, Vec<LogicalMergeClause>)> {
    let writes = |clause: &LogicalMergeClause| !matches!(clause.action, MergeAction::Nothing);
    let is_total = clauses.iter().any(|clause| clause.is_matched)
        && clauses.iter().all(|clause| clause.condition.is_none() && writes(clause));
    if is_total || !input.locks() {
        return None;
    }
    let mut taken = ColSet::from_cols(m.new_cols.iter().copied());
    taken.extend(m.change.iter().flat_map(|c| c.old_cols.iter().copied().chain([c.has_old, c.has_new])));
    let (col, ty) = (unused_col(input, &taken), DataType::Int4);
    let chosen = || Box::new(Expr::column(col, DataType::Int4));
    let (mut branches, mut numbered) = (Vec::new(), clauses.to_vec());
    for (number, clause) in (0..).map(Datum::Int).zip(&mut numbered) {
        let is_own =
            Expr::InSet { input: chosen(), set: [number.clone()].into(), has_null: false, negated: false };
        let kind = std::mem::replace(&mut clause.kind, is_own);
        let fits = crate::bind::conjunction([kind].into_iter().chain(clause.condition.take()).collect());
        branches.push((fits, Expr::Const(if writes(clause) { number } else { Datum::Null }, ty.clone())));
    }
    let choice = Expr::Case { branches, otherwise: Box::new(Expr::null(ty.clone())), ty };
    let changes = Expr::IsNull { input: chosen(), negated: true };
    Some((input.clone().extended(vec![(col, choice)]).filter(vec![changes]), numbered))
}
