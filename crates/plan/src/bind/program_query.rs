//! The queries that a [program](super::program) may have: those that compute their rows from its variables.

use meridian_datum::{DataType, Datum};
use sqlparser::ast;

use super::{Binder, Scope, variables_scope};
use crate::expr::Expr;
use crate::logical::{Rel, Unplanned, UnplannedKind};
use crate::physical::{Aggregation, SetFunction};
use crate::routine::Variables;

impl Binder<'_> {
    /// The only column of a query's first row. Further rows are an error unless `takes_first` is set.
    pub(super) fn first_value(
        &mut self,
        query: &ast::Query,
        variables: &Variables,
        takes_first: bool,
    ) -> Option<Expr> {
        let bound =
            self.query(query, &Scope { from: variables_scope(variables), ..Scope::default() }).ok()?;
        let [column] = bound.columns.as_slice() else { return None };
        let limit = Some(Expr::Const(Datum::Int(1), DataType::Int8));
        Some(Expr::Unplanned(Box::new(Unplanned {
            kind: UnplannedKind::Scalar,
            rel: if takes_first {
                Rel::Limit { input: Box::new(bound.rel), limit, offset: None }
            } else {
                bound.rel
            },
            cols: vec![column.col],
            left: Vec::new(),
            left_cols: Vec::new(),
            condition: None,
            is_equality: false,
            ty: column.ty.clone(),
            written: None,
            shared: None,
        })))
    }
}

/// Calls `f` with all parts of an expression and of its subqueries, operands first.
pub(super) fn each_node(e: &mut Expr, f: &mut dyn FnMut(&mut Expr)) {
    e.for_each_child_mut(&mut |child| each_node(child, f));
    if let Expr::Unplanned(u) = e {
        u.condition.iter_mut().for_each(|condition| each_node(condition, f));
        u.rel.for_each_expr_mut(&mut |e| each_node(e, f));
    }
    f(e);
}

/// `true` if the executor can run all operators of the tree without a statement.
pub(super) fn is_computed(rel: &Rel) -> bool {
    use SetFunction as F;
    !rel.any(&|rel| match rel {
        Rel::Function { function, .. } => !matches!(
            function,
            F::GenerateSeries(_)
                | F::GenerateSubscripts
                | F::Unnest
                | F::UnnestCall(_)
                | F::Rows(_)
                | F::JsonRecords { .. }
                | F::Scalar(_)
                | F::Given(_)
        ),
        Rel::Aggregate(a) => {
            a.sets.is_some()
                || a.aggs.iter().any(|(_, call)| matches!(call.function, Aggregation::Defined(_)))
        }
        Rel::Get(_)
        | Rel::Virtual { .. }
        | Rel::Cte { .. }
        | Rel::Window { .. }
        | Rel::Lock { .. }
        | Rel::Modify(_) => true,
        Rel::Values { .. }
        | Rel::Recursive(_)
        | Rel::Work { .. }
        | Rel::Filter { .. }
        | Rel::Project { .. }
        | Rel::Join { .. }
        | Rel::Distinct { .. }
        | Rel::Guard { .. }
        | Rel::DistinctOn { .. }
        | Rel::Sort { .. }
        | Rel::Limit { .. }
        | Rel::SetOp(_) => false,
    }) && !rel.reads_outer_work()
}
