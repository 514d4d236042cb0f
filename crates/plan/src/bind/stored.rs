//! Expressions that indexes keep as text.
//!
//! An entry that was made under one session must be found under any other. So the text has only functions that count as
//! immutable, and no literal that reads differently under another time zone or date style. It is bound with fixed settings.
//! The bodies of its functions may read settings all the same, and the index records those.
//!
//! The text is brought into one form: columns without their table's name, which may change, and parentheses where
//! PostgreSQL prints them.

use meridian_catalog::{CatalogSnapshot, IndexDesc, IndexSettings, ObjectId, Sql, TableDesc, TableRef};
use meridian_datum::{DataType, EvalContext, Result, SqlError, SqlState, TimeZone};
use meridian_types::Gate;
use sqlparser::ast;

use super::builtin::drop_unused_arguments;
use super::definition::{Definition, definition_of};
use super::expr::{Clause, Cx, position};
use super::virtual_column::VirtualColumns;
use super::{At, Binder};
use crate::ddl::NewColumn;
use crate::expr::Expr;
use crate::lower::Lowerer;
use crate::{ContextReads, PlanContext};

impl Binder<'_> {
    /// Binds over all columns of a table, by their ordinals.
    pub(super) fn bind_stored(&mut self, e: &ast::Expr, d: &Definition, clause: Clause) -> Result<Expr> {
        let cols = self.draft.new_cols(d.columns.len());
        let scope = self.collated_row(d, &cols);
        let mut cx = Cx::new(&scope, clause);
        let outer = std::mem::replace(&mut self.nesting.in_definition, true);
        let bound = match clause {
            Clause::IndexPredicate => self.condition(e, &mut cx),
            _ => self.typed_expr(e, &mut cx),
        };
        self.nesting.in_definition = outer;
        let mut bound = bound?;
        if (self.resolver.is_in_definition || self.findings.is_some()) && clause != Clause::Check {
            // An entry must be computed again to be deleted, and a stored `pg_typeof` may have any argument. A tree
            // with findings is compared with the stored one, and may have such a call from an inlined function.
            drop_unused_arguments(&mut bound, &|_| true);
        }
        if bound.has_subquery() {
            let message = format!("cannot use subquery in {}", noun(clause));
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message).at(position(e)));
        }
        let read = bound.cols();
        let reads_virtual = d.columns.iter().zip(&cols).any(|(c, col)| c.is_virtual && read.contains(*col));
        let lowered =
            Lowerer::new(self.ctx.snapshot).expr_over(&bound, &cols).map(|e| self.with_programs(e))?;
        match clause {
            Clause::Check if reads_virtual => {
                Ok(VirtualColumns::of_definition(self.ctx.snapshot, d)?.expanded(lowered))
            }
            Clause::IndexExpression | Clause::IndexPredicate if reads_virtual => {
                Err(not_on_virtual("indexes"))
            }
            _ => Ok(lowered),
        }
    }

    /// The value of a generated column over the row, of the column's type. `text` is its stored expression.
    pub(super) fn generated_value(&mut self, text: &str, column: &NewColumn, d: &Definition) -> Result<Expr> {
        self.load(text, None, |b, e| b.generated_by(e, column, d))
    }

    fn generated_by(&mut self, e: &ast::Expr, column: &NewColumn, d: &Definition) -> Result<Expr> {
        let cols = self.draft.new_cols(d.columns.len());
        let scope = self.collated_row(d, &cols);
        let mut bound = self.expr(e, &mut Cx::new(&scope, Clause::Generated))?;
        // A stored `pg_typeof` may have an argument that needs a session, which some writers lack.
        drop_unused_arguments(&mut bound, &|_| true);
        let from = bound.ty();
        let assigned = self.assign(bound, &column.name, &column.ty, position(e)).map_err(|e| {
            if e.state != SqlState::DATATYPE_MISMATCH {
                return e;
            }
            let (name, ty) = (&column.name, column.ty.without_modifier());
            let message =
                format!("column \"{name}\" is of type {ty} but default expression is of type {from}");
            SqlError::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint("You will need to rewrite or cast the expression.")
        })?;
        Lowerer::new(self.ctx.snapshot).expr_over(&assigned, &cols).map(|e| self.with_programs(e))
    }
}

/// Refuses what needs stored values. `what` is a plural.
pub(super) fn not_on_virtual(what: &str) -> SqlError {
    SqlError::new(
        SqlState::FEATURE_NOT_SUPPORTED,
        format!("{what} on virtual generated columns are not supported"),
    )
}

pub(super) fn noun(clause: Clause) -> &'static str {
    match clause {
        Clause::IndexPredicate => "index predicate",
        Clause::Generated => "column generation expression",
        _ => "index expression",
    }
}

/// Binds a text with settings that are the same everywhere.
pub(super) fn bind_text(
    snapshot: &CatalogSnapshot,
    d: &Definition,
    text: &str,
    clause: Clause,
) -> Result<Expr> {
    let eval = EvalContext::new(TimeZone::Utc, 0, 0);
    let ctx = PlanContext::fixed(snapshot, &eval);
    Binder::new(&ctx, text).load(text, None, |b, e| b.bind_stored(e, d, clause))
}

/// The key of a partitioned table, which each writer computes under its own settings, as the partitions' conditions.
pub(super) fn partition_key(snapshot: &CatalogSnapshot, d: &Definition, text: &str) -> Result<Expr> {
    let eval = EvalContext::new(TimeZone::Utc, 0, 0);
    let ctx = PlanContext::fixed(snapshot, &eval);
    let mut binder = Binder::new(&ctx, text);
    binder.keeps_setting_reads = true;
    binder.load(text, None, |b, e| b.bind_stored(e, d, Clause::IndexExpression))
}

/// The objects that the value of an index expression or a generated column depends on, also through the bodies of its
/// functions, in order of id. `None` if writers can't compute it.
pub(super) fn reached_by(snapshot: &CatalogSnapshot, d: &Definition, text: &str) -> Option<Vec<ObjectId>> {
    let eval = EvalContext::new(TimeZone::Utc, 0, 0);
    let ctx = PlanContext::fixed(snapshot, &eval);
    let mut binder = Binder::new(&ctx, text);
    let bound = binder.load(text, None, |b, e| b.bind_stored(e, d, Clause::IndexExpression));
    let bound = bound.ok().filter(|bound| !super::program::lacks_program(bound))?;
    let mut reached = binder.finish().effects.uses;
    bound.any(&mut |e| {
        if let Expr::Routine { routine, .. } = e {
            reached.extend(routine.program.iter().flat_map(|program| &program.uses));
        }
        false
    });
    reached.sort_unstable();
    reached.dedup();
    Some(reached)
}

/// `true` if two checks over a table's row are the same. Releases have printed some in different ways.
pub(super) fn is_same_check(snapshot: &CatalogSnapshot, table: &TableDesc, texts: [&str; 2]) -> bool {
    if texts[0] == texts[1] {
        return true;
    }
    let d = definition_of(snapshot, table);
    match texts.map(|text| bind_text(snapshot, &d, text, Clause::Check)) {
        [Ok(one), Ok(other)] => crate::same::same_form(&one, &other),
        _ => false,
    }
}

/// Like [`bind_text`]. The literals in the bodies of functions are read under the index's settings.
fn bind_indexed(
    snapshot: &CatalogSnapshot,
    d: &Definition,
    index: &IndexDesc,
    text: &str,
    clause: Clause,
) -> Result<Expr> {
    let bound = bind_text(snapshot, d, text, clause)?;
    if index.settings.is_empty() {
        return Ok(bound);
    }
    let eval = index.settings.context()?;
    Ok(Binder::new(&PlanContext::fixed(snapshot, &eval), text).with_programs(bound))
}

/// The inputs of an index's expressions and condition, besides the row.
///
/// # Errors
/// Those of [`index_expressions`].
pub fn index_reads(snapshot: &CatalogSnapshot, table: &TableDesc, index: &IndexDesc) -> Result<ContextReads> {
    if index.expressions.is_empty() && index.predicate.is_none() {
        return Ok(ContextReads::default());
    }
    remembered(snapshot, table, index, || {
        let predicate = index_predicate(snapshot, table, index)?;
        Ok(ContextReads::of(index_expressions(snapshot, table, index)?.iter().chain(&predicate)))
    })
}

/// The inputs of a table's check, besides the row. A text that can't be bound has none.
pub fn check_reads(snapshot: &CatalogSnapshot, table: &TableRef, text: &str) -> ContextReads {
    reads_of(snapshot, |b| b.table_condition(table, text))
}

/// Like [`check_reads`], for a check of the domain `home` over `base`.
pub fn domain_check_reads(
    snapshot: &CatalogSnapshot,
    home: ObjectId,
    base: &DataType,
    text: &str,
) -> ContextReads {
    reads_of(snapshot, |b| b.load(text, Some(home), |b, e| b.value_condition(e, base)))
}

/// Like [`check_reads`], for the key by which a table is partitioned.
pub fn partition_key_reads(snapshot: &CatalogSnapshot, table: &TableDesc) -> ContextReads {
    let Some(partitioning) = &table.partitioning else { return ContextReads::default() };
    let d = definition_of(snapshot, table);
    let keys: Vec<Expr> =
        partitioning.texts(table).iter().filter_map(|text| partition_key(snapshot, &d, text).ok()).collect();
    ContextReads::of(&keys)
}

fn reads_of(snapshot: &CatalogSnapshot, bind: impl FnOnce(&mut Binder<'_>) -> Result<Expr>) -> ContextReads {
    let eval = EvalContext::new(TimeZone::Utc, 0, 0);
    let ctx = PlanContext::fixed(snapshot, &eval);
    let mut binder = Binder::new(&ctx, "");
    binder.keeps_calls = true;
    let bound = crate::planner::contain(|| bind(&mut binder));
    bound.map(|e| ContextReads::of([&binder.with_programs(e)])).unwrap_or_default()
}

/// The record of an index that a session builds. Older nodes compute all entries under the defaults.
pub fn index_settings(
    snapshot: &CatalogSnapshot,
    reads: ContextReads,
    session: &EvalContext,
) -> IndexSettings {
    IndexSettings::of(reads.heeded(snapshot).settings().filter(|_| snapshot.has(Gate::Sql5)), session)
}

/// The condition of a partial index over the row: columns are ordinals. `None` for an index of all rows.
///
/// # Errors
/// None that is not a bug: the text was bound when it was stored.
pub fn index_predicate(
    snapshot: &CatalogSnapshot,
    table: &TableDesc,
    index: &IndexDesc,
) -> Result<Option<Expr>> {
    let Some(text) = &index.predicate else { return Ok(None) };
    remembered(snapshot, table, index, || {
        bind_indexed(snapshot, &definition_of(snapshot, table), index, text, Clause::IndexPredicate).map(Some)
    })
}

/// Binds something of an index once for each snapshot. Schema changes also pass descriptors that are in no snapshot.
fn remembered<T: Clone + Send + Sync + 'static>(
    snapshot: &CatalogSnapshot,
    table: &TableDesc,
    index: &IndexDesc,
    bind: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let known = snapshot.table(table.id).and_then(|known| known.index(index.id));
    if !known.is_some_and(|known| std::ptr::eq(known, index)) {
        return bind();
    }
    snapshot.derived.get_or_make((table.id.0, index.id.0), bind).map(|bound| T::clone(&bound))
}

/// The expressions of an index's key over the row, in order: columns are ordinals.
///
/// # Errors
/// None that is not a bug: the texts were bound when they were stored.
pub fn index_expressions(
    snapshot: &CatalogSnapshot,
    table: &TableDesc,
    index: &IndexDesc,
) -> Result<Vec<Expr>> {
    if index.expressions.is_empty() {
        return Ok(Vec::new());
    }
    remembered(snapshot, table, index, || {
        let d = definition_of(snapshot, table);
        index
            .expressions
            .iter()
            .map(|e| bind_indexed(snapshot, &d, index, &e.text, Clause::IndexExpression))
            .collect()
    })
}

/// The generated columns of a table: their ordinals, and their values over the row.
///
/// # Errors
/// None that is not a bug: the texts were bound when they were stored.
pub fn generated_columns(snapshot: &CatalogSnapshot, table: &TableDesc) -> Result<Vec<(usize, Expr)>> {
    generation_expressions(snapshot, &definition_of(snapshot, table), |column| column.generated)
}

/// The value of one generated column over the row.
pub(super) fn generated_column(
    snapshot: &CatalogSnapshot,
    table: &TableDesc,
    ordinal: usize,
) -> Result<Expr> {
    let (d, eval) = (definition_of(snapshot, table), EvalContext::new(TimeZone::Utc, 0, 0));
    let text = d.columns[ordinal].default.as_deref().unwrap_or("NULL");
    Binder::new(&PlanContext::fixed(snapshot, &eval), text).generated_value(text, &d.columns[ordinal], &d)
}

/// Like [`generated_columns`], for those generated columns of a definition that are `wanted`.
pub(super) fn generation_expressions(
    snapshot: &CatalogSnapshot,
    d: &Definition,
    wanted: fn(&NewColumn) -> bool,
) -> Result<Vec<(usize, Expr)>> {
    if !d.columns.iter().any(wanted) {
        return Ok(Vec::new());
    }
    let generated = d.columns.iter().enumerate().filter(|(_, c)| wanted(c));
    let eval = EvalContext::new(TimeZone::Utc, 0, 0);
    let ctx = PlanContext::fixed(snapshot, &eval);
    let value = |(ordinal, column): (usize, &NewColumn)| {
        let text = column.default.as_deref().unwrap_or("NULL");
        let mut value = Binder::new(&ctx, text).generated_value(text, column, d)?;
        if column.is_virtual {
            drop_domain_checks(&mut value);
        }
        Ok((ordinal, value))
    };
    generated.map(value).collect()
}

/// A virtual column of release 0.4 may cast to a domain, whose checks must not run with each reader's rights.
fn drop_domain_checks(e: &mut Expr) {
    e.for_each_child_mut(&mut drop_domain_checks);
    if let Expr::Domain { input, .. } = e {
        *e = Expr::clone(input);
    }
}

/// The rows of a table whose changes a publication sends: a condition over the row, in which columns are ordinals.
///
/// # Errors
/// None that is not a bug: the text was bound when it was stored.
pub fn published_rows(snapshot: &CatalogSnapshot, table: &TableRef, filter: &Sql) -> Result<Expr> {
    let eval = EvalContext::new(TimeZone::Utc, 0, 0);
    let ctx = PlanContext::fixed(snapshot, &eval);
    let mut binder = Binder::new(&ctx, &filter.text);
    let cols = binder.draft.new_cols(table.columns.len());
    let bound = binder.without_column_privileges(|b| b.kept_condition(filter, table, &cols))?;
    Lowerer::new(snapshot).expr_over(&bound, &cols)
}

/// The validated checks of a table over its row, in which columns are ordinals. One that needs a session is left out.
///
/// Each row has met them under its writer's settings. So a part that may read one, such as a user's function, stays a
/// call, which proves nothing.
pub(crate) fn proven_checks(snapshot: &CatalogSnapshot, table: &TableDesc) -> Vec<Expr> {
    let d = definition_of(snapshot, table);
    let checks = table.checks.iter().filter(|check| check.validated);
    let eval = EvalContext::new(TimeZone::Utc, 0, 0);
    let ctx = PlanContext::fixed(snapshot, &eval);
    let bind = |text: &str| {
        let mut binder = Binder::new(&ctx, text);
        (binder.keeps_calls, binder.keeps_setting_reads) = (true, true);
        binder.load(text, None, |b, e| b.bind_stored(e, &d, Clause::Check))
    };
    checks.filter_map(|check| bind(&check.expr).ok()).collect()
}
