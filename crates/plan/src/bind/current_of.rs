//! `WHERE CURRENT OF cursor`.
//!
//! The query of a cursor gives the keys of its rows behind its own columns, if each of these is a row of one table. The condition
//! compares them with those of the table that is written.

use meridian_catalog::{Relation, TableRef};
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState};
use meridian_introspection::CatalogFunction;
use sqlparser::ast;

use super::scope::Scope;
use super::select::Item;
use super::{Binder, name_of, names_of};
use crate::expr::Expr;
use crate::logical::ColId;
use crate::parse::markers::current_of;
use crate::routine::{KEY_COLUMN, cursor_row};

/// The cursor that a condition names.
pub(super) fn cursor_of(condition: &ast::Expr) -> Option<&str> {
    current_of(condition).map(|cursor| cursor.value.as_str())
}

impl Binder<'_> {
    /// The keys of the rows of a cursor, for its SELECT list.
    pub(super) fn key_items(
        &self,
        select: &ast::Select,
        locks: &[ast::LockClause],
        scope: &Scope<'_>,
        parent: &Scope<'_>,
    ) -> Result<Vec<Item>> {
        // In a join, only the table that the query locks by name counts.
        let own = match (scope.from.tables.as_slice(), locks) {
            ([only], _) => Some(only),
            (all, [ast::LockClause { of: Some(name), .. }]) => {
                let name = names_of(name)?.into_iter().next().unwrap_or_default();
                all.iter().find(|table| *table.alias == *name)
            }
            _ => None,
        };
        let Some(own) = own else { return Ok(Vec::new()) };
        let mut factors = select
            .from
            .iter()
            .flat_map(|item| item.joins.iter().map(|join| &join.relation).chain([&item.relation]));
        let name = factors.find_map(|factor| {
            let ast::TableFactor::Table { name, alias, args: None, .. } = factor else { return None };
            let called = alias.as_ref().map(|alias| &alias.name).or(name.0.last()?.as_ident())?;
            (name_of(called) == *own.alias).then_some(name)
        });
        let Some(name) = name else { return Ok(Vec::new()) };
        let parts = names_of(name)?;
        let is_named = matches!(parts.as_slice(), [single] if parent.cte(single).is_some());
        let (Some(Relation::Table(table)), false) = (self.resolver.find_relation(&parts)?, is_named) else {
            return Ok(Vec::new());
        };
        if lacks_key(&table)
            || self.ctx.snapshot.has_heirs(table.id) && !self.is_only(super::position_of(name))
        {
            return Ok(Vec::new());
        }
        let key = table.key_ordinals().into_iter().enumerate();
        let item = |(at, ordinal): (usize, usize)| {
            let column = own.columns.get(ordinal)?;
            Some(Item::new(column.expr.clone(), format!("{KEY_COLUMN}{at}"), (table.id.oid(), 0)))
        };
        Ok(key.filter_map(item).collect())
    }

    /// The condition that a row of the table is the one on which a cursor stands.
    pub(super) fn current_of(&mut self, cursor: &str, table: &TableRef, cols: &[ColId]) -> Result<Expr> {
        if self.written.is_some() || self.ctx.snapshot.table(table.id).is_none() {
            let message = "WHERE CURRENT OF on a view is not implemented";
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        if lacks_key(table) {
            return Err(SqlError::unsupported(
                "WHERE CURRENT OF with a partitioned table without a primary key",
            ));
        }
        if table.partitioning.is_none() && cols.len() > table.columns.len() {
            return Err(SqlError::unsupported("WHERE CURRENT OF with a table that others inherit from"));
        }
        // A cursor of the routine that the statement stands in comes before the session's.
        let variables = self.ctx.variables;
        let wanted = cursor_row(cursor);
        let row = variables.0.iter().position(|row| *row.name == *wanted);
        let before = row.map(|at| variables.0[..at].iter().map(|row| row.values.len()).sum::<usize>());
        let mut pairs = Vec::new();
        for (at, ordinal) in table.key_ordinals().iter().enumerate() {
            let ty = table.columns[*ordinal].ty.of_values();
            let value = match (row, before) {
                (Some(row), Some(before)) => {
                    let key = &variables.0[row].values;
                    if key.len() != table.key_ordinals().len() || key[at].ty.of_values() != ty {
                        return Err(not_a_scan(cursor, &table.name));
                    }
                    Expr::Param { index: before + at, ty: ty.clone() }
                }
                _ => {
                    let args = vec![
                        Expr::Const(Datum::from(cursor), DataType::Text),
                        Expr::Const(Datum::Int(i64::from(table.id.oid())), DataType::Oid),
                        Expr::Const(Datum::Int(at as i64), DataType::Int4),
                    ];
                    let text = Expr::Session { function: CatalogFunction::CursorKey, args };
                    self.coerce(text, &ty, CastContext::Explicit, 0)?
                }
            };
            pairs.push((Expr::column(cols[*ordinal], ty), value));
        }
        self.equal_pairs(pairs, 0)
    }
}

/// `true` for a partitioned table without a primary key: each partition has a key of its own.
fn lacks_key(table: &TableRef) -> bool {
    table.partitioning.is_some() && table.key_ordinals().iter().any(|ordinal| table.columns[*ordinal].hidden)
}

fn not_a_scan(cursor: &str, table: &str) -> SqlError {
    let message = format!("cursor \"{cursor}\" is not a simply updatable scan of table \"{table}\"");
    SqlError::new(SqlState::INVALID_CURSOR_STATE, message)
}
