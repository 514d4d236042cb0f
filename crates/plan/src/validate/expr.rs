//! Validates expressions: each column has a source of its type, and each operand has the type that its consumer declares.

use meridian_datum::{DataType, Result};

use super::Validator;
use crate::expr::{Expr, Subquery, SubqueryKind};

impl Validator<'_> {
    /// Validates an expression over a row of these types, and returns its type.
    pub(super) fn expr(self, e: &Expr, row: &[DataType]) -> Result<DataType> {
        stacker::maybe_grow(64 << 10, 1 << 20, || {
            let mut children = Vec::new();
            e.for_each_child(&mut |child| children.push(child));
            self.exprs(children, row)?;
            self.operands(e, row)?;
            Ok(e.ty())
        })
    }

    pub(super) fn exprs<'e>(
        self,
        exprs: impl IntoIterator<Item = &'e Expr>,
        row: &[DataType],
    ) -> Result<Vec<DataType>> {
        exprs.into_iter().map(|e| self.expr(e, row)).collect()
    }

    pub(super) fn conditions<'e>(
        self,
        conditions: impl IntoIterator<Item = &'e Expr>,
        row: &[DataType],
    ) -> Result<()> {
        self.exprs(conditions, row)?.iter().try_for_each(|ty| self.agree(ty, &DataType::Bool, "a condition"))
    }

    fn operands(self, e: &Expr, row: &[DataType]) -> Result<()> {
        let operand = |operand: &Expr, declared: &DataType| {
            self.agree(&operand.ty(), declared, &format!("an operand of {}", e.form()))
        };
        match e {
            Expr::Const(value, ty) => match value.misfit(ty) {
                Some(found) => Err(self.invalid(&format!("a constant is declared {ty}, but has {found}"))),
                None => Ok(()),
            },
            Expr::Column { index, ty } => self.agree(&self.column(row, *index)?, ty, &e.form()),
            Expr::Outer { index, ty } => self.agree(&self.column(self.outer, *index)?, ty, &e.form()),
            Expr::Call { function, args } => {
                args.iter().zip(&function.arg_types).try_for_each(|(arg, ty)| operand(arg, ty))
            }
            // Such a cast reads a text like a literal.
            Expr::Cast { input, from: DataType::Unknown, .. } => operand(input, &DataType::Text),
            Expr::Cast { input, from, .. } => operand(input, from),
            Expr::And(parts) | Expr::Or(parts) => parts.iter().try_for_each(|e| operand(e, &DataType::Bool)),
            Expr::Not(input) | Expr::IsBool { input, .. } => operand(input, &DataType::Bool),
            Expr::Case { branches, otherwise, ty } => {
                branches.iter().try_for_each(|(condition, _)| operand(condition, &DataType::Bool))?;
                branches.iter().try_for_each(|(_, result)| operand(result, ty))?;
                operand(otherwise, ty)
            }
            Expr::Coalesce { args, ty } | Expr::Extremum { args, ty, .. } => {
                args.iter().try_for_each(|arg| operand(arg, ty))
            }
            Expr::Subquery(subquery) => self.subquery(subquery),
            Expr::Unplanned(_) => Err(self.invalid("a subquery has no plan")),
            _ => Ok(()),
        }
    }

    fn subquery(self, subquery: &Subquery) -> Result<()> {
        let args: Vec<DataType> = subquery.args.iter().map(Expr::ty).collect();
        Validator { outer: &args, ..self }.plan(&subquery.plan)?;
        let columns = &subquery.plan.types;
        match &subquery.kind {
            SubqueryKind::Scalar => self.agree(&self.column(columns, 0)?, &subquery.ty, "a subquery"),
            SubqueryKind::Any(comparison) | SubqueryKind::All(comparison) => {
                let row: Vec<DataType> =
                    comparison.left.iter().map(Expr::ty).chain(columns.iter().cloned()).collect();
                self.conditions([&comparison.condition], &row)
            }
            SubqueryKind::Exists | SubqueryKind::Array => Ok(()),
        }
    }
}
