//! `spanner.commit_timestamp` and `spanner.pending_commit_timestamp()` (docs/decisions/0188).
//!
//! The call is bound only as the whole value of a column of that type, so no expression computes with a placeholder.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, ColumnId, TableId};
use meridian_datum::commit_timestamp::{NAME, SCHEMA, data_type, misplaced, placeholder};
use meridian_datum::{
    Code, DataType, Datum, FunctionDef, ResolvedFunction, Result, SqlError, SqlState, Ty, Volatility,
};
use meridian_types::Gate;
use sqlparser::ast;

use super::definition::Definition;
use super::expr::{Cx, strip_nested};
use super::scope::ScopeColumn;
use super::{Binder, Resolver, name_of};
use crate::expr::Expr;
use crate::needs::Need;

const FUNCTION: &str = "spanner.pending_commit_timestamp";

/// The stored text of a default.
pub(super) const PENDING_DEFAULT: &str = "spanner.pending_commit_timestamp()";

static PENDING: FunctionDef = FunctionDef {
    name: FUNCTION,
    args: &[],
    variadic: false,
    result: Ty::TimestampTz,
    strict: false,
    volatility: Volatility::Stable,
    eval: Code::Plain(|ctx, _| Ok(placeholder(ctx))),
    kernel: None,
    extension: "",
};

static PASSED: FunctionDef = FunctionDef {
    name: "spanner.passed_timestamp",
    args: &[Ty::TimestampTz],
    variadic: false,
    result: Ty::TimestampTz,
    strict: true,
    volatility: Volatility::Stable,
    eval: Code::Plain(|ctx, args| match args[0] {
        Datum::TimestampTz(value) if value > ctx.clock_timestamp() => {
            Err(SqlError::invalid_parameter("an existing row would get a commit timestamp in the future")
                .with_hint("Give it NULL, or a time that has passed."))
        }
        _ => Ok(args[0].clone()),
    }),
    kernel: None,
    extension: "",
};

/// Makes a value for existing rows fail if it lies in the future. A poller that had seen it would miss later rows.
pub(super) fn only_passed(value: Expr) -> Expr {
    let function =
        ResolvedFunction { def: &PASSED, arg_types: vec![DataType::TimestampTz], result_type: value.ty() };
    Expr::Call { function: Arc::new(function), args: vec![value] }
}

/// Checks the default with which ADD COLUMN fills a commit timestamp of existing rows.
pub(super) fn default_for_existing_rows(default: Expr) -> Result<Expr> {
    // A job computes a volatile default from its stored text, which has no check.
    if is_pending(&default) || default.is_volatile() {
        return Err(SqlError::unsupported("giving existing rows a pending or volatile commit timestamp")
            .with_hint("Add the column without this default, and then use ALTER COLUMN ... SET DEFAULT."));
    }
    Ok(only_passed(default))
}

pub(super) fn pending() -> Expr {
    let function =
        ResolvedFunction { def: &PENDING, arg_types: Vec::new(), result_type: DataType::TimestampTz };
    Expr::Call { function: Arc::new(function), args: Vec::new() }
}

pub(super) fn is_pending(e: &Expr) -> bool {
    matches!(e, Expr::Call { function, .. } if function.def.name == FUNCTION)
}

fn is_call(e: &ast::Expr) -> bool {
    let ast::Expr::Function(f) = strip_nested(e) else { return false };
    super::func::call_syntax(f).is_ok_and(|call| {
        call.name == FUNCTION
            && call.args.is_empty()
            && !call.star
            && call.over.is_none()
            && call.filter.is_none()
    })
}

/// `true` for `excluded.column`, which hands a proposed value on without looking at it.
fn is_proposed(e: &ast::Expr) -> bool {
    matches!(strip_nested(e), ast::Expr::CompoundIdentifier(parts) if parts.len() == 2 && name_of(&parts[0]) == "excluded")
}

pub(super) fn is_commit_timestamp(snapshot: &CatalogSnapshot, table: TableId, column: ColumnId) -> bool {
    snapshot
        .table(table)
        .is_some_and(|table| table.commit_timestamps().any(|at| table.columns[at].id == column))
}

/// The tables whose commit timestamps a statement needs the privilege to read, as for a join's USING. The proposed rows
/// of an INSERT do not count.
pub(crate) fn selected_commit_timestamps<'a>(
    snapshot: &'a CatalogSnapshot,
    needs: &'a [Need],
) -> impl Iterator<Item = TableId> {
    needs.iter().filter_map(move |need| {
        let Need::Rows(access) = need else { return None };
        let (table, mut columns) = (TableId(access.object.0), access.select.iter().flatten());
        (access.insert.is_none() && columns.any(|id| is_commit_timestamp(snapshot, table, *id)))
            .then_some(table)
    })
}

/// Refuses a stored expression over the ordinals of `d` that reads a commit timestamp.
pub(super) fn refuse_commit_timestamps(e: &Expr, d: &Definition, place: &str) -> Result<()> {
    let read = e.cols();
    match d.columns.iter().enumerate().find(|(at, c)| c.ty.is_commit_timestamp() && read.contains(*at)) {
        Some((_, column)) => Err(misplaced(&column.name, place)),
        None => Ok(()),
    }
}

impl Resolver<'_> {
    /// The built-in type, if these are its names. The caller has found no user's type.
    pub(super) fn commit_timestamp_type(&self, parts: &[String]) -> Result<Option<DataType>> {
        if parts != [SCHEMA, NAME] {
            return Ok(None);
        }
        if !self.ctx.snapshot.has(Gate::Sql5) {
            return Err(SqlError::unsupported("type spanner.commit_timestamp during an upgrade")
                .with_hint("Upgrade all nodes, then run SET CLUSTER SETTING version = 5."));
        }
        Ok(Some(data_type()))
    }
}

impl Binder<'_> {
    /// Binds the whole value of a column of type `to`, without its cast.
    pub(super) fn column_value(&mut self, e: &ast::Expr, to: &DataType, cx: &mut Cx<'_, '_>) -> Result<Expr> {
        if !to.is_commit_timestamp() {
            return self.expr(e, cx);
        }
        if is_call(e) && self.resolver.routines_named(FUNCTION).is_empty() {
            return Ok(pending());
        }
        let read = self.effects.commit_timestamps_read.len();
        let value = self.expr(e, cx)?;
        if is_proposed(e) {
            self.effects.commit_timestamps_read.truncate(read);
        }
        Ok(value)
    }

    /// Refuses the call anywhere but in [`Self::column_value`].
    pub(super) fn refuse_pending_call(&self, name: &str) -> Result<()> {
        if name != FUNCTION || !self.resolver.routines_named(FUNCTION).is_empty() {
            return Ok(());
        }
        let message = format!("{PENDING_DEFAULT} must be the whole value of a commit timestamp column");
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint(
            "Assign it to a column of type spanner.commit_timestamp, or make it the column's default.",
        ))
    }

    /// Notes that the statement names a column.
    pub(super) fn note_read(&mut self, column: &ScopeColumn) {
        self.effects.accesses.note_read(column);
        let (snapshot, table) = (self.ctx.snapshot, TableId(column.origin.0));
        if snapshot.may_have_commit_timestamps()
            && is_commit_timestamp(snapshot, table, ColumnId(column.origin.1 as u32))
        {
            self.effects.commit_timestamps_read.push(table);
        }
    }
}
