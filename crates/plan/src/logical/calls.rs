//! Checks that the optimizer has neither copied nor lost a volatile call, for the variant `checked` of the tests' build.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_datum::{Result, SqlError};

use super::Rel;
use super::hazards::Hazards;
use crate::expr::{Expr, SharedResult};

/// When a rewrite may lose a call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    Never,
    /// The call is in a condition, which goes with a filter that is found to pass no row.
    WithRows,
    /// The call is in a part of a condition that may fold to a constant, or in a partition that may be pruned.
    Always,
}

/// The number of places in a tree that call one volatile function.
#[derive(Clone, Copy, Default)]
struct Places {
    all: usize,
    /// Those of [`Loss::Never`].
    lasting: usize,
    /// Those of [`Loss::WithRows`].
    tested: usize,
}

/// The volatile calls of a tree, by function. The copies of a shared subquery count once.
#[derive(Default)]
pub(crate) struct VolatileCalls {
    places: BTreeMap<String, Places>,
    shared: Vec<Arc<SharedResult>>,
}

impl VolatileCalls {
    pub(crate) fn of(rel: &Rel) -> VolatileCalls {
        let mut calls = VolatileCalls::default();
        calls.add_tree(rel, Loss::Never);
        calls
    }

    fn add_tree(&mut self, rel: &Rel, loss: Loss) {
        if let Rel::Function { function, .. } = rel
            && function.hazards().has(Hazards::CALL)
        {
            self.add("a function in FROM".to_owned(), loss);
        }
        let own = if has_conditions(rel) { loss.max(Loss::WithRows) } else { loss };
        rel.for_each_own_expr(&mut |e| self.add_expr(e, own));
        let below = if matches!(rel, Rel::SetOp(s) if s.appends) { Loss::Always } else { loss };
        rel.for_each_input(&mut |input| self.add_tree(input, below));
    }

    fn add_expr(&mut self, e: &Expr, loss: Loss) {
        let keeps_operands = matches!(
            e,
            Expr::Call { .. }
                | Expr::Routine { .. }
                | Expr::Session { .. }
                | Expr::Cast { .. }
                | Expr::And(_)
        );
        let within = if loss == Loss::WithRows && !keeps_operands { Loss::Always } else { loss };
        match e {
            Expr::Unplanned(u) => {
                let is_known =
                    |own: &Arc<SharedResult>| self.shared.iter().any(|seen| Arc::ptr_eq(seen, own));
                if !u.shared.as_ref().is_some_and(is_known) {
                    self.shared.extend(u.shared.clone());
                    self.add_tree(&u.rel, within);
                }
            }
            _ if e.is_volatile_call() => self.add(e.form(), loss),
            _ => {}
        }
        e.for_each_child(&mut |child| self.add_expr(child, within));
    }

    fn add(&mut self, function: String, loss: Loss) {
        let places = self.places.entry(function).or_default();
        places.all += 1;
        places.lasting += usize::from(loss == Loss::Never);
        places.tested += usize::from(loss == Loss::WithRows);
    }

    /// Compares them with those of the rewritten tree.
    ///
    /// # Errors
    /// XX000, with the function.
    pub(crate) fn validate(&self, rewritten: &Rel) -> Result<()> {
        let after = VolatileCalls::of(rewritten);
        let places =
            |calls: &VolatileCalls, function: &str| calls.places.get(function).copied().unwrap_or_default();
        for function in self.places.keys().chain(after.places.keys()) {
            let (before, now) = (places(self, function), places(&after, function).all);
            let least = before.lasting + if rewritten.any(&passes_no_row) { 0 } else { before.tested };
            if !(least..=before.all).contains(&now) {
                let fault = if now > before.all { "copied" } else { "lost" };
                return Err(SqlError::internal(format!("invalid plan: {function} is {fault}")));
            }
        }
        Ok(())
    }
}

fn has_conditions(rel: &Rel) -> bool {
    matches!(rel, Rel::Filter { .. } | Rel::Join { .. })
}

/// `true` for an operator that is known to have no rows or no matches. Rewriting leaves no condition that is just TRUE.
fn passes_no_row(rel: &Rel) -> bool {
    let mut found = matches!(rel, Rel::Values { rows, .. } if rows.is_empty());
    if has_conditions(rel) {
        rel.for_each_own_expr(&mut |cond| found |= cond.as_const().is_some());
    }
    found
}
