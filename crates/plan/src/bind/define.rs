//! The one way to make the stored text of an expression: bind it, print the binder's choices, and read the text back.

use meridian_datum::{DataType, Result, SqlError, SqlState};
use sqlparser::ast;

use super::collation::{marked_like, unmarked};
use super::stars::with_marked_rows;
use super::text::{Findings, Rows, expression_text};
use super::{Binder, BoundQuery, Scope};
use crate::expr::Expr;
use crate::parse::is_deep_expression;

impl Binder<'_> {
    /// Runs `bind`, and also returns what each part of its syntax tree resolved to.
    pub(super) fn with_findings<T>(
        &mut self,
        bind: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<(T, Box<Findings>)> {
        let outer = (self.findings.replace(Box::default()), self.resolver.lookups.replace(Box::default()));
        let bound = bind(self);
        let mut findings = std::mem::replace(&mut self.findings, outer.0).expect("set above");
        let lookups = std::mem::replace(&mut self.resolver.lookups, outer.1).expect("set above");
        findings.close(lookups.into_inner(), self.draft.domains.clone());
        Ok((bound?, findings))
    }

    /// Binds the query of a view.
    pub(super) fn query_with_findings(&mut self, query: &ast::Query) -> Result<(BoundQuery, Box<Findings>)> {
        self.with_findings(|b| b.query(query, &Scope::default()).inspect(|bound| b.note_query_tree(bound)))
    }

    /// The text that [`Self::load`] will read. `bind` binds the expression in its place, where it names `rows`, and
    /// where an untyped literal gets the type `ty`. It must number the columns alike each time.
    pub(super) fn define(
        &mut self,
        e: &ast::Expr,
        (rows, ty): (Rows, &DataType),
        mut bind: impl FnMut(&mut Self, &ast::Expr) -> Result<Expr>,
    ) -> Result<String> {
        let e = &with_marked_rows(e);
        let (_, findings) = self.with_findings(|b| bind(b, e).map(|bound| b.note_tree(&bound, &Some)))?;
        self.params.refuse_any()?;
        let ctx = self.ctx;
        let print = |is_lean| expression_text(ctx, &findings, (unmarked(e), ty), rows, is_lean);
        let mut text = print(false)?;
        // PostgreSQL's form has parentheses around each operator of a chain, and these nest less deeply than chains.
        if is_deep_expression(&text).is_err_and(|error| error.state == SqlState::STATEMENT_TOO_COMPLEX) {
            text = print(true)?;
        }
        let text = marked_like(e, text);
        let again =
            self.with_findings(|b| b.load(&text, None, &mut bind).map(|bound| b.note_tree(&bound, &Some)));
        findings.check_read_back(&again.map_err(SqlError::without_position)?.1)?;
        Ok(text)
    }
}
