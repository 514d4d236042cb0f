//! What becomes of a row when its table changes: bound from text wherever rows are written, with the settings of the
//! session that made the change.

use meridian_catalog::{CatalogSnapshot, Source, Successor, TableDesc};
use meridian_datum::{CastContext, DataType, EvalContext, Result};
use sqlparser::ast;

use super::Binder;
use super::definition::definition_of;
use super::expr::{Clause, Cx, position};
use super::virtual_column::VirtualColumns;
use crate::PlanContext;
use crate::expr::Expr;
use crate::lower::Lowerer;

/// A row's successor, as expressions.
#[derive(Clone, Debug)]
pub struct SuccessorExprs {
    /// The columns of the successor in order, over the columns of the table by ordinal.
    pub values: Vec<Expr>,
    /// The checks that it has to meet, over the columns of the successor.
    pub checks: Vec<(String, Expr)>,
}

/// Binds what a table's rows become. `eval` has the successor's settings.
///
/// # Errors
/// Those of the texts, which were bound before when the change was made.
pub fn plan_successor(
    snapshot: &CatalogSnapshot,
    table: &TableDesc,
    successor: &Successor,
    eval: &EvalContext,
) -> Result<SuccessorExprs> {
    let ctx = PlanContext::fixed(snapshot, eval);
    let mut binder = Binder::new(&ctx, "");
    let after = definition_of(snapshot, &successor.table);
    let mut values = Vec::with_capacity(after.columns.len());
    for ((column, new), source) in successor.table.columns.iter().zip(&after.columns).zip(&successor.sources)
    {
        values.push(match source {
            Source::Same => Expr::column(table.ordinal(column.id), column.ty.clone()),
            Source::Using(_) if new.generated && table.columns.iter().all(|old| old.id != column.id) => {
                Expr::null(column.ty.clone())
            }
            Source::Generated => Expr::null(column.ty.clone()),
            Source::Using(text) => binder.load(text, None, |b, e| b.transformed(table, e, &column.ty))?,
            Source::Fields(text) => {
                let before = definition_of(snapshot, table);
                binder.load(text, None, |b, e| b.bind_stored(e, &before, Clause::IndexExpression))?
            }
            Source::Default => match &new.default {
                Some(text) => binder.stored_default_value(text, new)?,
                None => binder.value_of_domain(new)?.unwrap_or_else(|| Expr::null(column.ty.clone())),
            },
            Source::Value(value) => Expr::Const(value.clone(), column.ty.clone()),
        });
    }
    // A new generated column is a function of the successor, whose other columns may have new types and values.
    for (at, new) in after.columns.iter().enumerate().filter(|(at, c)| {
        let is_new = table.columns.iter().all(|old| old.id != successor.table.columns[*at].id);
        c.generated && !c.is_virtual && (is_new || successor.sources[*at] == Source::Generated)
    }) {
        let mut value = binder.generated_value(new.default.as_deref().unwrap_or("NULL"), new, &after)?;
        put_values(&mut value, &values);
        values[at] = value;
    }
    let mut checks = Vec::with_capacity(successor.checks.len());
    for check in successor.table.checks.iter().filter(|c| successor.checks.contains(&c.name)) {
        let (condition, _) = binder.stored_check(&check.expr, &after)?;
        checks.push((check.name.clone(), condition));
    }
    Ok(SuccessorExprs { values, checks })
}

fn put_values(e: &mut Expr, values: &[Expr]) {
    match e {
        Expr::Column { index, .. } => *e = values[*index].clone(),
        _ => e.for_each_child_mut(&mut |child| put_values(child, values)),
    }
}

impl Binder<'_> {
    /// The value of a column after `ALTER TYPE`, over the table's columns as they were before, by ordinal.
    ///
    /// # Errors
    /// `CANNOT_COERCE` where the value has another type that is not assigned to this one.
    pub(super) fn transformed(
        &mut self,
        table: &TableDesc,
        using: &ast::Expr,
        ty: &DataType,
    ) -> Result<Expr> {
        let before = definition_of(self.ctx.snapshot, table);
        let cols = self.draft.new_cols(before.columns.len());
        let scope = self.collated_row(&before, &cols);
        let bound = self.expr(using, &mut Cx::new(&scope, Clause::Transform))?;
        let cast = self.coerce(bound, ty, CastContext::Assignment, position(using))?;
        let lowered = Lowerer::new(self.ctx.snapshot).expr_over(&cast, &cols)?;
        Ok(VirtualColumns::of_definition(self.ctx.snapshot, &before)?.expanded(lowered))
    }
}
