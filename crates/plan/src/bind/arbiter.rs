//! Which unique indexes an `ON CONFLICT (...) WHERE ...` means: those on exactly its elements whose condition, if they have
//! one, follows from its own. All of them may find the conflict.

use meridian_catalog::{IndexDesc, IndexId, IndexState, TableRef};
use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::builtin::drop_unused_arguments;
use super::expr::{Clause, Cx};
use super::extension::is_citext;
use super::scope::Scope;
use super::{At, Binder, name_of, pos};
use crate::expr::Expr;
use crate::logical::{ColId, Conjuncts};
use crate::lower::partial::{self, Row};
use crate::same::same_expr;

/// What a clause names.
struct Wanted {
    /// Ordinals, ascending.
    columns: Vec<usize>,
    /// Expressions over the statement's columns.
    expressions: Vec<Expr>,
    /// The conjuncts of its condition.
    conds: Conjuncts,
    /// The elements that name a collation, each with that collation.
    collations: Vec<(Expr, u32)>,
}

impl Binder<'_> {
    /// The indexes that an inference specification names. Its expressions read the row under the ids `cols`.
    ///
    /// # Errors
    /// 42P10 where there is none.
    pub(super) fn arbiters(
        &mut self,
        table: &TableRef,
        alias: Option<String>,
        names: &[ast::Ident],
        cols: &[ColId],
    ) -> Result<Vec<IndexId>> {
        let row = Row { table, cols };
        let scope = Scope { from: self.written_scope(table, alias, cols)?.0, ..Scope::default() };
        // The clause means an index with or without the mark for ASCII's cases.
        let mut readings = vec![self.with_mark(true, |b| b.wanted(row, names, &scope))?];
        if self.draft.collations.depends_on_mark.get() || self.effects.calls_routine {
            readings.push(self.wanted(row, names, &scope)?);
        }
        let mut found = Vec::new();
        // A deferrable constraint is found, too, and refused for what it is.
        for index in table
            .all_indexes()
            .filter(|i| i.is_shown_unique() && !i.is_temporal() && i.state != IndexState::DeleteOnly)
        {
            for wanted in &readings {
                if !table.is_scaffold_index(index.id) && self.is_meant(row, index, wanted)? {
                    found.push(index.id);
                    break;
                }
            }
        }
        // An index that some partition lacks is not valid.
        found.retain(|id| self.ctx.snapshot.is_index_whole(table, *id));
        if found.is_empty() && !self.only_defines {
            let message = "there is no unique or exclusion constraint matching the ON CONFLICT specification";
            return Err(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message));
        }
        Ok(found)
    }

    fn wanted(&mut self, row: Row<'_>, names: &[ast::Ident], scope: &Scope<'_>) -> Result<Wanted> {
        let mut wanted = Wanted {
            columns: Vec::new(),
            expressions: Vec::new(),
            conds: Conjuncts::none(),
            collations: Vec::new(),
        };
        match self.clauses.conflict_target(names) {
            Some(target) => {
                for mut e in &target.elements {
                    let (mut named, columns) = (None, wanted.columns.len());
                    if let ast::Expr::Collate { expr, collation } = super::expr::strip_nested(e) {
                        named = Some(self.resolver.collation(&super::names_of(collation)?)?);
                        e = expr;
                    }
                    match super::expr::strip_nested(e) {
                        ast::Expr::Identifier(name) => self.want_column(row, name, scope, &mut wanted)?,
                        other => {
                            let mut cx =
                                Cx { is_of_statement: true, ..Cx::new(scope, Clause::IndexExpression) };
                            let mut bound = self.typed_expr(other, &mut cx)?;
                            // The expressions of an index lack these arguments too.
                            drop_unused_arguments(&mut bound, &|_| true);
                            crate::collated::unlabel(&mut bound);
                            wanted.expressions.push(bound);
                        }
                    }
                    let element = match wanted.columns.get(columns) {
                        Some(o) => Some(Expr::column(row.cols[*o], row.table.columns[*o].ty.of_values())),
                        None => wanted.expressions.last().cloned(),
                    };
                    wanted.collations.extend(element.zip(named));
                }
                if let Some(e) = &target.predicate {
                    // PostgreSQL asks no boolean of it.
                    let mut cx = Cx { is_of_statement: true, ..Cx::new(scope, Clause::IndexPredicate) };
                    let mut condition = self.typed_expr(e, &mut cx)?;
                    drop_unused_arguments(&mut condition, &|_| true);
                    wanted.conds = Conjuncts::new(condition.conjuncts().to_vec());
                }
            }
            None => {
                for name in names {
                    self.want_column(row, name, scope, &mut wanted)?;
                }
            }
        }
        wanted.columns.sort_unstable();
        wanted.columns.dedup();
        Ok(wanted)
    }

    /// Adds a column of the target. That of a view is a column of its table, or an expression.
    fn want_column(
        &mut self,
        row: Row<'_>,
        name: &ast::Ident,
        scope: &Scope<'_>,
        wanted: &mut Wanted,
    ) -> Result<()> {
        if self.written.is_none() {
            wanted.columns.push(conflict_column(row.table, &self.resolver.unmarked_ident(name))?);
            return Ok(());
        }
        let column = ast::Expr::Identifier(name.clone());
        match self.typed_expr(&column, &mut Cx::new(scope, Clause::IndexExpression))? {
            Expr::Column { index, .. } => {
                wanted.columns.extend(row.cols.iter().position(|col| *col == index))
            }
            other => wanted.expressions.push(other),
        }
        Ok(())
    }

    fn is_meant(&self, row: Row<'_>, index: &IndexDesc, wanted: &Wanted) -> Result<bool> {
        let mut columns = row.table.index_ordinals(index);
        columns.retain(|o| *o < row.cols.len());
        // With a class of `text`, the index of a `citext` column has its cast, which the column's name means too.
        let is_absent = |o: &usize| !columns.contains(o) && is_citext(&row.table.columns[*o].ty);
        let absent: Vec<usize> = wanted.columns.iter().copied().filter(is_absent).collect();
        let cast_of = |e: &Expr| match e {
            Expr::Cast { input, to: DataType::Text, .. } => {
                absent.iter().copied().find(|o| input.as_column() == Some(row.cols[*o]))
            }
            _ => None,
        };
        if !absent.is_empty() {
            columns.extend(partial::expressions(self.ctx.snapshot, row, index)?.iter().filter_map(cast_of));
        }
        columns.sort_unstable();
        let collation = |c: &meridian_catalog::IndexColumn| {
            let ty = row.table.part_type(row.table.ordinal(c.column));
            c.collation.map_or_else(
                || self.ctx.snapshot.column_collation(&row.table.notes, c.column, ty),
                |own| own.oid,
            )
        };
        if columns != wanted.columns {
            return Ok(false);
        }
        let mut expressions = partial::expressions(self.ctx.snapshot, row, index)?;
        let is_part = |element: &Expr, c: &meridian_catalog::IndexColumn| {
            let is_column = |o: usize| element.as_column().is_some_and(|col| row.cols.get(o) == Some(&col));
            match index.expressions.iter().zip(&expressions).find(|(own, _)| own.id == c.column) {
                Some((_, e)) => {
                    same_expr(element, e)
                        || cast_of(e).is_some_and(is_column)
                        || e.as_column().is_some_and(|col| element.as_column() == Some(col))
                }
                None => is_column(row.table.ordinal(c.column)),
            }
        };
        let has_collation = |(element, oid): &(Expr, u32)| {
            index.columns.iter().any(|c| is_part(element, c) && collation(c) == *oid)
        };
        if !wanted.collations.iter().all(has_collation) {
            return Ok(false);
        }
        // A column that the key repeats is named once.
        expressions
            .retain(|e| cast_of(e).is_none() && !columns.iter().any(|o| e.as_column() == Some(row.cols[*o])));
        let among = |e: &Expr, list: &[Expr]| list.iter().any(|other| same_expr(e, other));
        if !expressions.iter().all(|e| among(e, &wanted.expressions))
            || !wanted.expressions.iter().all(|e| among(e, &expressions))
        {
            return Ok(false);
        }
        let predicate = partial::predicate(self.ctx.snapshot, row, index)?;
        Ok(partial::all_implied(row, &wanted.conds, &predicate))
    }
}

fn conflict_column(table: &meridian_catalog::TableDesc, name: &ast::Ident) -> Result<usize> {
    let text = name_of(name);
    let found = table
        .column_by_name(&text)
        .filter(|(_, column)| !column.hidden || column.name == meridian_catalog::ROW_REGION);
    found.map(|(ordinal, _)| ordinal).ok_or_else(|| {
        let message = format!("column \"{text}\" does not exist");
        SqlError::new(SqlState::UNDEFINED_COLUMN, message).at(pos(name.span))
    })
}

/// Refuses deferrable constraints among the arbiters; `None` is all constraints. Whether a row is in conflict is open there.
pub(super) fn refuse_deferrable(
    table: &meridian_catalog::TableDesc,
    arbiters: Option<&[meridian_catalog::IndexId]>,
) -> Result<()> {
    let mut deferrable = table.indexes.iter().filter(|i| i.timing() != meridian_catalog::Timing::Immediate);
    if deferrable.any(|i| !table.is_scaffold_index(i.id) && arbiters.is_none_or(|ids| ids.contains(&i.id))) {
        let message =
            "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as arbiters";
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }
    Ok(())
}
