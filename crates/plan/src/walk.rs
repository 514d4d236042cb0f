//! Walks over sqlparser's syntax tree.
//!
//! sqlparser's traversal is generic over the visitor, and each visitor gets its own copy of it for all types of the
//! tree. This module has the only two visitors of the crate, which call a `dyn` hook. `clippy.toml` bans others.
#![expect(clippy::disallowed_methods, reason = "this is the one place that walks")]

use std::ops::ControlFlow::{self, Break, Continue};

use sqlparser::ast::{self, Visit, VisitMut, Visitor, VisitorMut};

/// A node that [`walk`] has reached. Nodes come before their children.
pub(crate) enum Step<'a> {
    Expr(&'a ast::Expr),
    /// The name of a table, view or common table expression.
    Relation(&'a ast::ObjectName),
    Query,
    /// The children of a query are done.
    QueryEnd,
}

/// A node that [`walk_mut`] has reached. Nodes come before their children, except for `ExprEnd`.
pub(crate) enum StepMut<'a> {
    Expr(&'a mut ast::Expr),
    /// An expression whose children are done.
    ExprEnd(&'a mut ast::Expr),
    Query(&'a mut ast::Query),
    Select(&'a mut ast::Select),
    OrderBy,
    GroupBy(&'a mut ast::GroupByExpr),
}

/// Calls `hook` for the nodes of `tree` until it breaks.
pub(crate) fn walk(tree: &impl Visit, hook: &mut dyn FnMut(Step<'_>) -> ControlFlow<()>) -> ControlFlow<()> {
    tree.visit(&mut Walker(hook))
}

/// Like [`walk`], for a hook that changes the tree.
pub(crate) fn walk_mut(
    tree: &mut impl VisitMut,
    hook: &mut dyn FnMut(StepMut<'_>) -> ControlFlow<()>,
) -> ControlFlow<()> {
    tree.visit(&mut WalkerMut(hook))
}

/// `true` if `test` holds for an expression in `tree`, subqueries included.
pub(crate) fn any_expr(tree: &impl Visit, mut test: impl FnMut(&ast::Expr) -> bool) -> bool {
    let mut hook = |step: Step<'_>| match step {
        Step::Expr(e) if test(e) => Break(()),
        _ => Continue(()),
    };
    walk(tree, &mut hook).is_break()
}

/// Calls `rewrite` for each expression of `tree`, from the leaves up. It does not see what it has put in.
pub(crate) fn rewrite_exprs(tree: &mut impl VisitMut, mut rewrite: impl FnMut(&mut ast::Expr)) {
    let _ = walk_mut(tree, &mut |step| {
        if let StepMut::ExprEnd(e) = step {
            rewrite(e);
        }
        Continue(())
    });
}

/// Like [`rewrite_exprs`], and stops at the first error.
pub(crate) fn try_rewrite_exprs<E>(
    tree: &mut impl VisitMut,
    mut rewrite: impl FnMut(&mut ast::Expr) -> Result<(), E>,
) -> Result<(), E> {
    let mut result = Ok(());
    let _ = walk_mut(tree, &mut |step| {
        if let StepMut::ExprEnd(e) = step {
            result = rewrite(e);
        }
        if result.is_ok() { Continue(()) } else { Break(()) }
    });
    result
}

struct Walker<'h>(&'h mut dyn FnMut(Step<'_>) -> ControlFlow<()>);

impl Visitor for Walker<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, e: &ast::Expr) -> ControlFlow<()> {
        self.0(Step::Expr(e))
    }

    fn pre_visit_relation(&mut self, name: &ast::ObjectName) -> ControlFlow<()> {
        self.0(Step::Relation(name))
    }

    fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
        self.0(Step::Query)
    }

    fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
        self.0(Step::QueryEnd)
    }
}

struct WalkerMut<'h>(&'h mut dyn FnMut(StepMut<'_>) -> ControlFlow<()>);

impl VisitorMut for WalkerMut<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, e: &mut ast::Expr) -> ControlFlow<()> {
        self.0(StepMut::Expr(e))
    }

    fn post_visit_expr(&mut self, e: &mut ast::Expr) -> ControlFlow<()> {
        self.0(StepMut::ExprEnd(e))
    }

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<()> {
        self.0(StepMut::Query(query))
    }

    fn pre_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<()> {
        self.0(StepMut::Select(select))
    }

    fn pre_visit_order_by(&mut self, _: &mut ast::OrderBy) -> ControlFlow<()> {
        self.0(StepMut::OrderBy)
    }

    fn pre_visit_group_by(&mut self, group_by: &mut ast::GroupByExpr) -> ControlFlow<()> {
        self.0(StepMut::GroupBy(group_by))
    }
}
