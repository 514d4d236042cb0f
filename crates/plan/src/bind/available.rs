//! Expressions of available tables: `meridian.siblings`, `meridian.is_tentative`, those that merge a column, and guards.

use std::sync::Arc;

use meridian_catalog::{
    ColumnDesc, ColumnId, MergeRule, PolicyCommand, ROW_STAMPS, StampsRecord, TableId, TableRef, ViewDesc,
};
use meridian_datum::{
    ArrayValue, CastContext, Code, DataType, Datum, EvalContext, FunctionDef, ResolvedFunction, Result,
    SqlError, SqlState, Ty, Volatility, decode_values,
};
use sqlparser::ast;

use super::definition::{Definition, row_scope};
use super::expr::{Clause, Cx};
use super::func::CallSyntax;
use super::scope::{Scope, ScopeColumn, ScopeTable, find_table};
use super::view_write::Write;
use super::virtual_column::VirtualColumns;
use super::{At, Binder, name_of};
use crate::PlanContext;
use crate::ddl::NewColumn;
use crate::expr::Expr;
use crate::logical::ColId;
use crate::lower::Lowerer;
use crate::needs::Needs;
use crate::physical::Plan;

const fn over_stamps(
    name: &'static str,
    result: Ty,
    eval: fn(&EvalContext, &[Datum]) -> Result<Datum>,
) -> FunctionDef {
    let volatility = Volatility::Stable;
    FunctionDef {
        name,
        args: &[],
        variadic: false,
        result,
        strict: false,
        volatility,
        eval: Code::Plain(eval),
        kernel: None,
        extension: "",
    }
}

static IS_TENTATIVE: FunctionDef = over_stamps("meridian.is_tentative", Ty::Bool, is_tentative);
static SIBLINGS: FunctionDef = over_stamps("meridian.siblings", Ty::AnyArray, siblings);

fn is_tentative(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    Ok(Datum::Bool(StampsRecord::of(&args[0])?.is_tentative))
}

fn siblings(_: &EvalContext, args: &[Datum]) -> Result<Datum> {
    let [stamps, shown, Datum::Int(column), Datum::Array(empty)] = args else {
        return Err(SqlError::internal("meridian.siblings has other arguments than the binder gave it"));
    };
    let (ty, mut values) = (empty.element_type(), Vec::new());
    for sibling in StampsRecord::of(stamps)?.siblings.iter().filter(|s| i64::from(s.column) == *column) {
        values.extend(decode_values(&sibling.value, std::slice::from_ref(ty))?);
    }
    values.push(shown.clone());
    Ok(Datum::Array(Arc::new(ArrayValue::new(ty.clone(), values))))
}

fn tables<'s>(scope: &'s Scope<'s>) -> impl Iterator<Item = &'s ScopeTable> {
    std::iter::successors(Some(scope), |scope| scope.parent).flat_map(|scope| &scope.from.tables)
}

/// The name of a table's column in a scope. The stamps have none, so that no query or definition can depend on them.
pub(super) fn scope_name(name: &str, is_hidden: bool) -> Arc<str> {
    if is_hidden && name == ROW_STAMPS { "".into() } else { name.into() }
}

/// Checks and index expressions have no stamps: their columns have no origin.
fn stamps_of(table: &ScopeTable) -> Option<&ScopeColumn> {
    table.columns.iter().find(|column| column.hidden && column.name.is_empty() && column.origin.0 != 0)
}

fn call_of(def: &'static FunctionDef, args: Vec<Expr>, result_type: DataType) -> Expr {
    let arg_types = args.iter().map(Expr::ty).collect();
    Expr::Call { function: Arc::new(ResolvedFunction { def, arg_types, result_type }), args }
}

impl Binder<'_> {
    /// Binds a call that reads the hidden column beside its argument. The argument's privileges count for it.
    pub(super) fn stamps_call(
        &self,
        call: &CallSyntax<'_>,
        args: &[(Expr, u32)],
        scope: &Scope<'_>,
    ) -> Result<Option<Expr>> {
        let ([written], [(value, at)]) = (call.args.as_slice(), args) else { return Ok(None) };
        let (bound, wanted) = if call.name == SIBLINGS.name {
            (self.siblings_of(value, scope), "a column with MERGE SIBLINGS")
        } else if call.name == IS_TENTATIVE.name {
            (tentative_row(written, scope), "the name of an available table in FROM")
        } else {
            return Ok(None);
        };
        let message = format!("the argument of {} must be {wanted}", call.name);
        bound.map(Some).ok_or_else(|| SqlError::new(SqlState::WRONG_OBJECT_TYPE, message).at(*at))
    }

    fn siblings_of(&self, value: &Expr, scope: &Scope<'_>) -> Option<Expr> {
        let is_value = |column: &&ScopeColumn| crate::same_expr(&column.expr, value);
        let (stamps, column) =
            tables(scope).find_map(|t| stamps_of(t).zip(t.columns.iter().find(is_value)))?;
        let id = ColumnId(u32::try_from(column.origin.1).ok()?);
        let table = self.ctx.snapshot.table(TableId(column.origin.0))?;
        table.merge_rule(id).filter(|rule| *rule == MergeRule::Siblings)?;
        let element = value.ty().base().without_modifier();
        let ty = DataType::array(element.clone());
        // The empty array carries the type, which the stored values lack.
        let empty = Expr::Const(Datum::Array(Arc::new(ArrayValue::new(element, Vec::new()))), ty.clone());
        let id = Expr::Const(Datum::Int(id.0.into()), DataType::Int4);
        Some(call_of(&SIBLINGS, vec![stamps.expr.clone(), value.clone(), id, empty], ty))
    }
}

fn tentative_row(written: &ast::Expr, scope: &Scope<'_>) -> Option<Expr> {
    let name = match written {
        ast::Expr::Identifier(name) => name,
        ast::Expr::CompoundIdentifier(parts) => match parts.as_slice() {
            [name, all] if crate::parse::markers::is_whole_row(&all.value) => name,
            _ => return None,
        },
        _ => return None,
    };
    let stamps = stamps_of(find_table(scope, None, &name_of(name))?)?;
    Some(call_of(&IS_TENTATIVE, vec![stamps.expr.clone()], DataType::Bool))
}

/// The merged value of a column, over a row of the old, the new and the current value. For rules that need no SQL it is
/// the new value. The result must fit the column's type and domain, and `who` must be allowed to call their functions.
pub fn plan_merge(
    ctx: &PlanContext<'_>,
    who: &meridian_catalog::Authority,
    column: &ColumnDesc,
    rule: MergeRule,
) -> Result<Expr> {
    let text = match rule {
        // Only the sum has to fit, and not the difference.
        MergeRule::Counter => "c::numeric + n::numeric - o::numeric".to_owned(),
        MergeRule::Using(_) => format!("{}(o, n, c)", rule.hint()),
        _ => "n".to_owned(),
    };
    let columns = ["o", "n", "c"].map(|name| NewColumn::plain(name.to_owned(), column.ty.base())).into();
    let mut binder = Binder::new(ctx, &text);
    let cols = binder.draft.new_cols(3);
    let scope = row_scope(&Definition { columns, ..Definition::default() }, &cols);
    let value = binder.load(&text, None, |b, e| b.expr(e, &mut Cx::new(&scope, Clause::Check)))?;
    let value = binder.coerce(value, &column.ty, CastContext::Assignment, 0)?;
    binder.finish_for(who)?;
    Lowerer::new(ctx.snapshot).expr_over(&value, &cols)
}

/// A table's policies, or the conditions of a view, over one of its rows.
#[derive(Debug)]
pub struct PlannedPolicies {
    /// All must be true of the row that is changed or deleted.
    pub using: Vec<Expr>,
    /// All must be true of the changed row.
    pub checks: Vec<Expr>,
    /// The WITH queries of their subqueries.
    pub ctes: Vec<Plan>,
    /// The privileges that their subqueries and functions need.
    pub needs: Needs,
}

/// The policies of a write, for the current role or for the owner of a view. If the statement `reads`
/// the rows, those for SELECT apply too.
pub fn plan_policies(
    ctx: &PlanContext<'_>,
    table: &TableRef,
    view_owner: Option<&str>,
    command: PolicyCommand,
    reads: bool,
) -> Result<PlannedPolicies> {
    let mut binder = Binder::new(ctx, "");
    binder.acting_as = view_owner.map(str::to_owned);
    let (cols, mut using, mut checks) = (binder.draft.new_cols(table.columns.len()), Vec::new(), Vec::new());
    if command != PolicyCommand::Insert {
        for command in [command].into_iter().chain(reads.then_some(PolicyCommand::Select)) {
            using.extend(binder.merged_rows(table, &cols, command)?);
        }
    }
    if command != PolicyCommand::Delete {
        checks
            .extend(binder.policy_checks(table, &cols, command, reads)?.into_iter().map(|(_, check)| check));
    }
    lower_conditions(binder, &cols, using, checks)
}

/// The conditions of the views from `view` down to `table`, and their check options. There are none if `command` on
/// that view goes elsewhere.
pub fn plan_view_conditions(
    ctx: &PlanContext<'_>,
    table: &TableRef,
    view: &Arc<ViewDesc>,
    command: PolicyCommand,
) -> Result<PlannedPolicies> {
    let write = match command {
        PolicyCommand::Insert => Write::Insert,
        PolicyCommand::Delete => Write::Delete,
        _ => Write::Update,
    };
    let mut binder = Binder::new(ctx, "");
    let (cols, mut using, mut checks) = (binder.draft.new_cols(table.columns.len()), Vec::new(), Vec::new());
    if binder.written_view(view, write)?.id == table.id {
        let virtual_columns = VirtualColumns::of(ctx.snapshot, table)?;
        let expanded = |condition: Expr| virtual_columns.in_rows(&[&cols[..]]).expanded(condition);
        using.extend(binder.written_scope(table, None, &cols)?.1.into_iter().map(expanded));
        checks.extend(binder.view_checks(table, &cols)?.into_iter().map(|(_, check)| expanded(check)));
    }
    lower_conditions(binder, &cols, using, checks)
}

fn lower_conditions(
    binder: Binder<'_>,
    cols: &[ColId],
    mut using: Vec<Expr>,
    mut checks: Vec<Expr>,
) -> Result<PlannedPolicies> {
    let mut lowerer = Lowerer::new(binder.ctx.snapshot);
    let mut bound = binder.finish();
    let ctes = bound.ctes.into_iter().map(|rel| lowerer.cte(rel)).collect::<Result<_>>()?;
    for condition in using.iter_mut().chain(&mut checks) {
        *condition = lowerer.expr_over(condition, cols)?;
    }
    Ok(PlannedPolicies { using, checks, ctes, needs: bound.effects.take_needs().into() })
}
