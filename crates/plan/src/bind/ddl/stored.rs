//! Validates the expressions of indexes and generated columns, and produces the text that the catalog stores.

use meridian_catalog::collation::ASCII_CASES;
use meridian_catalog::{
    CatalogSnapshot, IndexDesc, IndexSettings, RoutineVolatility, TableDesc, quote_ident,
};
use meridian_datum::{DataType, Result, SqlError, SqlState, Volatility};
use meridian_types::Gate;
use sqlparser::ast;

use super::DdlBinder;
use super::unstable::is_unstable;
use crate::bind::collation::unmarked;
use crate::bind::commit_timestamp::refuse_commit_timestamps;
use crate::bind::definition::Definition;
use crate::bind::expr::{Clause, position};
use crate::bind::stored::{bind_text, index_expressions, index_predicate, noun};
use crate::bind::text::Rows;
use crate::bind::types::is_immutable_cast;
use crate::bind::{At, Binder};
use crate::ddl::{NewColumn, NewExpression};
use crate::expr::Expr;
use crate::same::same_expr;

impl<'a> DdlBinder<'a> {
    /// A new definition, with the mark for ASCII's cases if that changes what `bind` makes of it.
    pub(super) fn with_cases<T>(
        &mut self,
        e: &ast::Expr,
        bind: impl FnOnce(&mut Binder<'a>) -> Result<T>,
    ) -> Result<ast::Expr> {
        self.draft.collations.depends_on_mark.set(false);
        self.with_binder(bind)?;
        if !(self.draft.collations.depends_on_mark.get() && self.ctx.snapshot.has(Gate::Catalog4)) {
            return Ok(e.clone());
        }
        let collation = vec![ast::Ident::with_quote('"', ASCII_CASES)].into();
        Ok(ast::Expr::Collate { expr: Box::new(e.clone()), collation })
    }

    /// Like [`Self::stored_text`], for an expression that the statement has written.
    fn new_text(&mut self, e: &ast::Expr, d: &Definition, clause: Clause) -> Result<(String, DataType)> {
        let e = self.with_cases(e, |b| b.bind_stored(e, d, clause))?;
        self.stored_text(&e, d, clause)
    }

    /// The condition of a partial index to be made, as text.
    pub(super) fn index_predicate(&mut self, e: &ast::Expr, d: &Definition) -> Result<String> {
        self.new_text(e, d, Clause::IndexPredicate).map(|(text, _)| text)
    }

    /// An expression in the key of an index to be made.
    pub(super) fn index_expression(&mut self, e: &ast::Expr, d: &Definition) -> Result<NewExpression> {
        let (text, ty) = self.new_text(e, d, Clause::IndexExpression)?;
        if crate::bind::row::is_record(&ty) {
            return Err(SqlError::unsupported("a row value in the key of an index").at(position(e)));
        }
        let name = crate::bind::column_name::column_name(e).unwrap_or_else(|| "expr".to_owned());
        // A user's operator has become a call of its function.
        let is_call = is_call(e) || is_call(unmarked(&crate::parse::parse_expression(&text)?));
        Ok(NewExpression { name, text, ty, is_call })
    }

    /// The session's settings that a new index reads.
    pub(super) fn index_settings(
        &self,
        expressions: &[NewExpression],
        predicate: Option<&str>,
        d: &Definition,
    ) -> Result<IndexSettings> {
        let keys = expressions.iter().map(|e| (e.text.as_str(), Clause::IndexExpression));
        let texts = keys.chain(predicate.map(|text| (text, Clause::IndexPredicate)));
        let bound = texts.map(|(text, clause)| bind_text(self.ctx.snapshot, d, text, clause));
        let reads = crate::ContextReads::of(&bound.collect::<Result<Vec<_>>>()?);
        Ok(crate::index_settings(self.ctx.snapshot, reads, self.ctx.eval))
    }

    pub(super) fn stored_text(
        &mut self,
        e: &ast::Expr,
        d: &Definition,
        clause: Clause,
    ) -> Result<(String, DataType)> {
        let at = position(e);
        let bound = self.with_binder(|b| b.bind_stored(e, d, clause))?;
        refuse_commit_timestamps(&bound, d, &format!("this {}", crate::bind::stored::noun(clause))).at(at)?;
        // A function counts as what it declares, whatever its body calls.
        let declared = self.with_binder(|b| {
            b.keeps_calls = b.effects.calls_routine;
            b.bind_stored(e, d, clause)
        });
        // As in PostgreSQL, a function in SQL needs no label if it is replaced by an immutable body.
        let declared = declared?;
        let has_routine = declared.any(&mut |e| matches!(e, Expr::Routine { .. }));
        // An earlier release's expression stays valid where it is stored, and in a dump, which empties the search path.
        let is_dump = self.ctx.search_path.iter().all(String::is_empty);
        let is_new = !self.resolver.reads_stored_text() && !is_dump;
        let is_fit = |bound: &Expr| is_immutable(bound) && !(is_new && is_unstable(e, bound));
        let judged = if has_routine && is_fit(&bound) { &bound } else { &declared };
        check_stored(judged, is_fit(judged), clause).at(at)?;
        // Nodes of the last release know no programs.
        let is_too_new =
            !self.ctx.snapshot.has(Gate::Catalog3) && bound.any(&mut |e| matches!(e, Expr::Routine { .. }));
        if is_too_new || crate::bind::program::lacks_program(&bound) {
            let what = format!(
                "a function that does more than compute in {} {}",
                super::drop::article(noun(clause)),
                noun(clause)
            );
            return Err(SqlError::unsupported(what)
                .with_hint("Its body may have variables, branches, loops, handlers and simple queries, but may read no table.")
                .at(at));
        }
        let ty = if clause == Clause::IndexPredicate { DataType::Bool } else { DataType::Text };
        let text = self
            .with_binder(|b| b.define(e, (Rows::Columns, &ty), |b, e| b.bind_stored(e, d, clause)))
            .at(at)?;
        // Such texts are bound wherever rows are written, on stacks of ordinary size.
        if crate::parse::is_deep_expression(&text)? {
            return Err(SqlError::unsupported(format!("a deeply nested {}", noun(clause))).at(at));
        }
        let fixed = bind_text(self.ctx.snapshot, d, &text, clause)?;
        let here = self.with_binder(|b| b.load(&text, None, |b, e| b.bind_stored(e, d, clause)))?;
        if self.effects.time_dependent || !same_expr(&here, &fixed) {
            let what = format!(
                "a constant in {} {} that is read by the time zone or date style of the session",
                super::drop::article(noun(clause)),
                noun(clause)
            );
            return Err(SqlError::unsupported(what).at(at));
        }
        Ok((text, bound.ty()))
    }

    /// The text of a column's generation expression, and the ordinals that it reads.
    pub(super) fn generation_text(
        &mut self,
        e: &ast::Expr,
        column: &NewColumn,
        d: &Definition,
    ) -> Result<(String, Vec<usize>)> {
        let (text, _) = self.new_text(e, d, Clause::Generated)?;
        let value = self.with_binder(|b| b.generated_value(&text, column, d))?;
        let reads =
            |ordinal: &usize| value.any(&mut |e| matches!(e, Expr::Column { index, .. } if index == ordinal));
        Ok((text, (0..d.columns.len()).filter(reads).collect()))
    }
}

/// Whether the index's stored expressions read a column.
pub(in crate::bind) fn reads_column(
    snapshot: &CatalogSnapshot,
    table: &TableDesc,
    index: &IndexDesc,
    ordinal: usize,
) -> Result<bool> {
    let predicate = index_predicate(snapshot, table, index)?;
    let mut texts = index_expressions(snapshot, table, index)?.into_iter().chain(predicate);
    Ok(texts.any(|e| e.cols().contains(ordinal)))
}

/// What a stored expression may not hold.
fn check_stored(e: &Expr, is_immutable: bool, clause: Clause) -> Result<()> {
    if e.any(&mut |e| matches!(e, Expr::Param { .. })) {
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1"));
    }
    if !is_immutable {
        let message = match clause {
            Clause::Generated => "generation expression is not immutable".to_owned(),
            _ => format!("functions in {} must be marked IMMUTABLE", noun(clause)),
        };
        return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
    }
    Ok(())
}

/// Whether the value depends on nothing but the row.
pub(in crate::bind) fn is_immutable(e: &Expr) -> bool {
    !e.any(&mut |e| match e {
        // `text || value` is as immutable as the cast of the value to text.
        Expr::Call { function, args }
            if function.def.name == "||" && function.def.volatility == Volatility::Stable =>
        {
            args.iter().map(Expr::ty).any(|ty| {
                !is_immutable_cast(&ty, &DataType::Text)
                    || prints_by_style(&ty)
                    || ty.is_enum()
                    || ty.is_composite()
            })
        }
        // PostgreSQL labels it immutable although it reads the time zone, which an index records.
        Expr::Call { function, args } if function.def.name == "age" && args.len() == 2 => false,
        Expr::Call { function, .. } | Expr::AnyAll { function, .. } => {
            function.def.volatility != Volatility::Immutable
        }
        Expr::Session { .. } => true,
        Expr::Routine { routine, .. } => routine.desc.volatility != RoutineVolatility::Immutable,
        Expr::Cast { from, to, .. } => {
            !is_immutable_cast(from, to)
                || to.is_string() && prints_by_style(from)
                || from.is_string() && to.is_composite() && prints_by_style(to)
        }
        _ => false,
    })
}

/// Types whose values print by the session's date style. The text of a row also changes when a label in it is renamed.
fn prints_by_style(ty: &DataType) -> bool {
    let ty = ty.element().as_ref().unwrap_or(ty).of_values();
    let varies = |field: &DataType| {
        prints_by_style(field) || field.element().as_ref().unwrap_or(field).base().is_enum()
    };
    matches!(ty, DataType::Date | DataType::Timestamp | DataType::TimestampTz | DataType::Interval)
        || ty.fields().iter().any(|field| varies(&field.ty))
}

/// Whether an expression is printed as a call, as PostgreSQL has it.
fn is_call(e: &ast::Expr) -> bool {
    use ast::Expr as A;
    match e {
        A::Nested(inner) => is_call(inner),
        A::Function(_)
        | A::Extract { .. }
        | A::Position { .. }
        | A::Substring { .. }
        | A::Trim { .. }
        | A::Overlay { .. }
        | A::Ceil { .. }
        | A::Floor { .. } => true,
        _ => false,
    }
}

/// A name, in quotes where it needs them.
pub(super) fn plain_ident(name: &str) -> ast::Ident {
    if quote_ident(name) == name { ast::Ident::new(name) } else { ast::Ident::with_quote('"', name) }
}
