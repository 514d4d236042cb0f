//! Completes the rewrite of SEARCH and CYCLE for a query without a column list, whose names only binding tells.

use std::sync::Arc;

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast::{self, Ident, SelectItem, SetExpr, TableAlias, TableFactor};

use super::scope::Scope;
use super::{Binder, name_of};
use crate::parse::markers::OWN_COLUMNS;
use crate::walk::try_rewrite_exprs;

/// The parts of `SELECT items FROM (query) alias`, the form of both operands of the rewritten UNION.
fn parts(operand: &mut SetExpr) -> Result<(&mut Vec<SelectItem>, &ast::Query, &mut TableAlias)> {
    if let SetExpr::Select(select) = operand
        && let ast::Select { projection, from, .. } = &mut **select
        && let TableFactor::Derived { subquery, alias: Some(alias), .. } = &mut from[0].relation
    {
        return Ok((projection, subquery, alias));
    }
    Err(SqlError::internal("SEARCH and CYCLE are rewritten to a UNION of subqueries"))
}

impl Binder<'_> {
    /// The query with names in the places of [`OWN_COLUMNS`]; `None` if it has no such marker.
    pub(super) fn with_column_names(
        &mut self,
        cte: &ast::Cte,
        scope: &Scope<'_>,
    ) -> Result<Option<Arc<ast::Cte>>> {
        if cte.alias.columns.first().is_none_or(|column| column.name.value != OWN_COLUMNS) {
            return Ok(None);
        }
        let mut named = cte.clone();
        let SetExpr::SetOperation { left, right, .. } = &mut *named.query.body else { return Ok(None) };
        let ((first_items, first, first_alias), (items, _, alias)) = (parts(left)?, parts(right)?);
        let ctes = self.draft.ctes.len();
        let names: Vec<String> = self.query(first, scope)?.columns.into_iter().map(|c| c.name).collect();
        self.draft.ctes.truncate(ctes);

        let refused = |name: &Ident, fault: &str| {
            let message =
                format!("search or cycle column \"{}\" {fault} in WITH query column list", name.value);
            SqlError::new(SqlState::SYNTAX_ERROR, message)
        };
        if let Some(added) = cte.alias.columns.iter().find(|added| names.contains(&name_of(&added.name))) {
            return Err(refused(&added.name, "already used"));
        }
        try_rewrite_exprs(first_items, |e| match e {
            ast::Expr::CompoundIdentifier(by) if !names.contains(&name_of(&by[1])) => {
                Err(refused(&by[1], "not"))
            }
            _ => Ok(()),
        })?;

        let names = names.iter().map(|name| Ident::with_quote('"', name));
        let item =
            |name| SelectItem::UnnamedExpr(ast::Expr::CompoundIdentifier(vec![alias.name.clone(), name]));
        items.splice(..1, names.clone().map(item));
        for alias in [&mut named.alias, first_alias, alias] {
            alias
                .columns
                .splice(..1, names.clone().map(|name| ast::TableAliasColumnDef { name, data_type: None }));
        }
        Ok(Some(self.expansion(cte, named)))
    }
}
