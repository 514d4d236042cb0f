//! `t.*` and `(value).*` in VALUES, where they stand for their fields.

use std::sync::Arc;

use meridian_datum::Result;
use sqlparser::ast::{self, VisitMut};

use super::Binder;
use super::expr::{Clause, Cx};
use super::scope::{Scope, find_table};
use crate::parse::markers::{is_whole_row, whole_row};

/// `true` for `t.*`, with or without its marker.
pub(super) fn is_table_star(e: &ast::Expr) -> bool {
    match e {
        ast::Expr::CompoundIdentifier(parts) => parts.last().is_some_and(|p| is_whole_row(&p.value)),
        _ => matches!(e, ast::Expr::QualifiedWildcard(..)),
    }
}

/// `t.*` or `(value).*` with a name in the place of its star.
pub(super) fn for_star(e: &ast::Expr, name: ast::Ident) -> ast::Expr {
    meridian_datum::tick(256);
    let mut named = e.clone();
    match &mut named {
        ast::Expr::QualifiedWildcard(table, _) => {
            let parts = table.0.iter().filter_map(|part| part.as_ident()).cloned();
            return ast::Expr::CompoundIdentifier(parts.chain([name]).collect());
        }
        ast::Expr::CompoundIdentifier(parts) => {
            parts.pop();
            parts.push(name);
        }
        ast::Expr::CompoundFieldAccess { access_chain, .. } => {
            access_chain.pop();
            access_chain.push(ast::AccessExpr::Dot(ast::Expr::Identifier(name)));
        }
        _ => {}
    }
    named
}

/// A copy in which the `t.*` of `f(t.*)` is an expression. The binder would make a copy of its own, and its findings
/// would then be about that.
pub(super) fn with_marked_rows<T: VisitMut + Clone>(tree: &T) -> T {
    let mut copy = tree.clone();
    crate::walk::rewrite_exprs(&mut copy, |e| {
        if let ast::Expr::Function(f) = e
            && let Some(marked) = super::func::marked_rows(f)
        {
            *f = marked;
        } else if matches!(e, ast::Expr::QualifiedWildcard(..)) {
            *e = for_star(e, whole_row());
        }
    });
    copy
}

impl Binder<'_> {
    /// Replaces each star by its fields; `None` if there is no star.
    pub(super) fn without_stars(
        &mut self,
        v: &ast::Values,
        scope: &Scope<'_>,
    ) -> Result<Option<Arc<ast::Values>>> {
        let is_star = |e: &ast::Expr| is_table_star(e) || super::row::is_expanded(e);
        if !v.rows.iter().any(|row| row.content.iter().any(is_star)) {
            return Ok(None);
        }
        let mut expanded = v.clone();
        for row in &mut expanded.rows {
            for e in std::mem::take(&mut row.content) {
                if !is_star(&e) {
                    row.content.push(e);
                    continue;
                }
                let whole = for_star(&e, whole_row());
                if let Some((name, true)) = super::row::named_row(&whole)
                    && let Some(table) = find_table(scope, None, &super::name_of(name))
                    && let Some(only) = super::row::only_value(table)
                {
                    row.content.push(for_star(&e, ast::Ident::with_quote('"', &*only.name)));
                    continue;
                }
                let ty = self.expr(&whole, &mut Cx::new(scope, Clause::Values))?.ty();
                for field in ty.base().fields() {
                    row.content.push(for_star(&e, ast::Ident::with_quote('"', field.name.as_str())));
                }
            }
        }
        Ok(Some(self.expansion(v, expanded)))
    }

    /// Notes that `expanded` is bound in the place of `part`, so that a stored definition gets its text.
    pub(super) fn expansion<T: Send + Sync + 'static>(&mut self, part: &T, expanded: T) -> Arc<T> {
        let expanded = Arc::new(expanded);
        if let Some(findings) = &mut self.findings {
            findings.note_expansion(part, expanded.clone());
        }
        expanded
    }
}
