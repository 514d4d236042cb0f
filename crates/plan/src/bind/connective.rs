//! AND, OR and NOT.

use meridian_datum::Result;
use meridian_types::Gate;
use sqlparser::ast::{self, BinaryOperator};

use super::Binder;
use super::expr::{Clause, Cx, conjunction, disjunction, negate, position, strip_nested};
use crate::expr::Expr;

impl Binder<'_> {
    /// A chain of AND or OR, read without recursion along the chain.
    pub(super) fn connective(
        &mut self,
        whole: &ast::Expr,
        op: &BinaryOperator,
        cx: &mut Cx<'_, '_>,
    ) -> Result<Expr> {
        let mut operands = Vec::new();
        let mut e = whole;
        while let ast::Expr::BinaryOp { left, op: o, right } = e {
            if o != op {
                break;
            }
            operands.push(&**right);
            e = left;
        }
        operands.push(e);
        let name = if *op == BinaryOperator::And { "AND" } else { "OR" };
        let mut parts = Vec::with_capacity(operands.len());
        for o in operands.into_iter().rev() {
            let bound = self.expr(o, cx)?;
            let part = self.coerce_bool(bound, name, position(o))?;
            // PostgreSQL's grammar merges a first operand with the same connective, also in parentheses.
            let continues = parts.is_empty()
                && matches!(strip_nested(o), ast::Expr::BinaryOp { op: own, .. } if own == op);
            parts.push(match part {
                _ if continues || !self.keeps_operands(cx) => part,
                // Only the outer list is flattened below.
                Expr::And(_) if name == "AND" => Expr::And(vec![part]),
                Expr::Or(_) if name == "OR" => Expr::Or(vec![part]),
                _ => part,
            });
        }
        Ok(if name == "AND" { conjunction(parts) } else { disjunction(parts) })
    }

    /// `NOT e`
    pub(super) fn negation(&mut self, e: &ast::Expr, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        let operand = self.expr(e, cx)?;
        let operand = self.coerce_bool(operand, "NOT", position(e))?;
        let is_kept = self.keeps_operands(cx) && operand.as_const().is_none();
        Ok(if is_kept { Expr::Not(Box::new(operand)) } else { negate(operand) })
    }

    /// `true` if an operand may be a key of grouping sets. It is NULL in other sets than its columns are, so it must not
    /// be merged with its connective.
    fn keeps_operands(&self, cx: &Cx<'_, '_>) -> bool {
        self.keeps_calls
            && (cx.aggregates.is_some() || cx.clause == Clause::GroupBy)
            && self.ctx.snapshot.has(Gate::Sql6)
    }
}
