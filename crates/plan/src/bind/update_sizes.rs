//! UPDATE of the sizes in `pg_class`, with which programs state statistics before PostgreSQL 18.
//!
//! The catalog has no rows to write. Each selected row is passed to the code of `pg_restore_relation_stats` instead.

use meridian_catalog::Relation;
use meridian_datum::{CastContext, DataType, Datum, Result, SqlError, SqlState};
use sqlparser::ast::{self, AssignmentTarget, TableFactor};

use super::expr::{Clause, Cx, position};
use super::from::conjuncts;
use super::scope::Scope;
use super::{Binder, BoundQuery, name_of, names_of, position_of};
use crate::expr::Expr;
use crate::logical::Rel;
use crate::needs::Need;

const SIZES: [&str; 4] = ["reltuples", "relpages", "relallvisible", "relallfrozen"];

/// The column that an assignment sets, if it is one of [`SIZES`].
fn assigned_size(assignment: &ast::Assignment) -> Option<&'static str> {
    let AssignmentTarget::ColumnName(name) = &assignment.target else { return None };
    let [column] = name.0.as_slice() else { return None };
    let column = name_of(column.as_ident()?);
    SIZES.into_iter().find(|size| *size == column)
}

impl Binder<'_> {
    /// Binds a plain UPDATE that sets nothing but sizes in `pg_class`. `None` for any other UPDATE.
    pub(crate) fn update_sizes(&mut self, u: &ast::Update, parent: &Scope<'_>) -> Result<Option<BoundQuery>> {
        let Some(sizes) = u.assignments.iter().map(assigned_size).collect::<Option<Vec<_>>>() else {
            return Ok(None);
        };
        let TableFactor::Table { name, args: None, .. } = &u.table.relation else { return Ok(None) };
        let target = self.resolver.find_relation(&names_of(name)?)?;
        let is_plain = u.table.joins.is_empty() && u.from.is_none() && u.returning.is_none();
        if !is_plain || !matches!(target, Some(Relation::Virtual(table)) if table.name == "pg_class") {
            return Ok(None);
        }
        self.effects.needs.push(Need::Superuser("table pg_class"));
        let item = self.bind_from_clause(std::slice::from_ref(&u.table), parent)?;
        let mut scope = Scope::child(parent);
        scope.from = item.scope;
        let column = |name: &str| {
            let found = scope.from.tables[0].columns.iter().find(|column| *column.name == *name);
            found.map(|column| column.expr.clone()).ok_or_else(|| {
                let message = format!("column \"{name}\" of relation \"pg_class\" does not exist");
                SqlError::new(SqlState::UNDEFINED_COLUMN, message)
            })
        };
        let mut args = vec![column("oid")?];
        for (at, (size, assignment)) in sizes.iter().copied().zip(&u.assignments).enumerate() {
            if sizes[..at].contains(&size) {
                let message = format!("multiple assignments to same column \"{size}\"");
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
            let value = self.expr(&assignment.value, &mut Cx::new(&scope, Clause::UpdateSource))?;
            let value = self.coerce(
                value,
                &column(size)?.ty(),
                CastContext::Assignment,
                position(&assignment.value),
            )?;
            args.extend([Expr::Const(Datum::from(size), DataType::Text), value]);
        }
        let selected = match &u.selection {
            Some(clause) => conjuncts(self.condition(clause, &mut Cx::new(&scope, Clause::Where))?),
            None => Vec::new(),
        };
        let call = self.call_named("meridian_update_sizes", args, position_of(name))?;
        // The call counts the row and is false, so the statement gives no rows.
        let col = self.draft.new_col();
        let rel = Rel::Project { input: Box::new(item.rel.filter(selected)), exprs: vec![(col, call)] };
        Ok(Some(BoundQuery { rel: rel.filter(vec![Expr::column(col, DataType::Bool)]), columns: Vec::new() }))
    }
}
