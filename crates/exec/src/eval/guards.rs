//! Tells which rows get as far as a subquery, so that it is not run for a branch that is not taken.

use meridian_datum::Datum;
use meridian_plan::Expr;
use meridian_plan::expr::Subquery;

use super::awaited::is_call;
use super::{Row, Scope};

/// The value of an earlier operand with which evaluation goes on towards the subquery.
#[derive(Clone, Copy)]
enum Passes {
    True,
    AllBut(bool),
    Null,
}

/// The operands of CASE, COALESCE, AND and OR that are evaluated before a subquery, in their order.
#[derive(Default)]
pub(super) struct Guards<'e> {
    operands: Vec<(&'e Expr, Passes)>,
    /// `true` if an operand is left out because it calls a function that has no answer yet.
    pub(super) await_call: bool,
}

/// `true` if an operand has no value until the calls are made. A call among a subquery's inputs does not count, because
/// it is made when that subquery is answered.
fn awaits_call(e: &Expr) -> bool {
    let mut found = is_call(e);
    if !matches!(e, Expr::Subquery(_)) {
        e.for_each_child(&mut |child| found = found || awaits_call(child));
    }
    found
}

impl<'e> Guards<'e> {
    /// The guards of a subquery within `root`, which has nothing volatile.
    pub(super) fn of(root: &'e Expr, subquery: &Subquery) -> Self {
        let mut guards = Guards::default();
        guards.find(root, subquery);
        guards.await_call = guards.operands.iter().any(|(e, _)| awaits_call(e));
        // Calls are answered after subqueries, and may change the session's settings.
        guards
            .operands
            .retain(|(e, _)| !awaits_call(e) && !e.any(&mut |e| matches!(e, Expr::Session { .. })));
        guards
    }

    /// Leaves out the operands that hold one of these subqueries, which have no answers until the calls are made.
    pub(super) fn leave_out(&mut self, postponed: &[&Subquery]) {
        let mut is_postponed =
            |e: &Expr| matches!(e, Expr::Subquery(s) if postponed.iter().any(|p| std::ptr::eq(*p, &**s)));
        self.operands.retain(|(e, _)| !e.any(&mut is_postponed));
    }

    fn find(&mut self, e: &'e Expr, subquery: &Subquery) -> bool {
        let before = self.operands.len();
        let is_found = match e {
            Expr::Subquery(s) => std::ptr::eq(&**s, subquery),
            Expr::And(args) => args.iter().any(|arg| self.find_or_pass(arg, subquery, Passes::AllBut(false))),
            Expr::Or(args) => args.iter().any(|arg| self.find_or_pass(arg, subquery, Passes::AllBut(true))),
            Expr::Coalesce { args, .. } => {
                args.iter().any(|arg| self.find_or_pass(arg, subquery, Passes::Null))
            }
            Expr::Case { branches, otherwise, .. } => {
                for (when, value) in branches {
                    if self.find_or_pass(when, subquery, Passes::True) || self.find(value, subquery) {
                        return true;
                    }
                    self.operands.pop();
                    self.operands.push((when, Passes::AllBut(true)));
                }
                self.find(otherwise, subquery)
            }
            _ => {
                let mut is_found = false;
                e.for_each_child(&mut |child| is_found = is_found || self.find(child, subquery));
                is_found
            }
        };
        if !is_found {
            self.operands.truncate(before);
        }
        is_found
    }

    fn find_or_pass(&mut self, e: &'e Expr, subquery: &Subquery, passes: Passes) -> bool {
        let is_found = self.find(e, subquery);
        if !is_found {
            self.operands.push((e, passes));
        }
        is_found
    }

    /// `false` if the row will not ask for the subquery. The scope has the answers of the earlier subqueries.
    pub(super) fn let_through(&self, scope: Scope<'_>, row: Row<'_>) -> bool {
        self.operands.iter().all(|(e, passes)| match (scope.datum(e, row), passes) {
            // The evaluation itself reports an error.
            (Err(_), _) => true,
            (Ok(value), Passes::True) => matches!(value, Datum::Bool(true)),
            (Ok(value), Passes::AllBut(decisive)) => value.expect_bool() != Some(*decisive),
            (Ok(value), Passes::Null) => value.is_null(),
        })
    }
}
