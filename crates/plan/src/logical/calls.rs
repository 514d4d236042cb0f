//! Checks that the optimizer has neither copied nor lost a volatile call, for the variant `checked` of the tests' build.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_datum::{Result, SqlError};

use super::Rel;
use super::hazards::Hazards;
use crate::expr::{Expr, SharedResult};

/// The number of places in a tree that call one volatile function.
#[derive(Clone, Copy, Default)]
struct Places {
    all: usize,
    /// Those outside of conditions. A condition may fold to a constant, or go with a partition that is pruned.
    lasting: usize,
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
        calls.add_tree(rel, true);
        calls
    }

    fn add_tree(&mut self, rel: &Rel, lasts: bool) {
        if let Rel::Function { function, .. } = rel
            && function.hazards().has(Hazards::CALL)
        {
            self.add("a function in FROM".to_owned(), lasts);
        }
        let is_condition = matches!(rel, Rel::Filter { .. } | Rel::Join { .. });
        rel.for_each_own_expr(&mut |e| self.add_expr(e, lasts && !is_condition));
        rel.for_each_input(&mut |input| self.add_tree(input, lasts));
    }

    fn add_expr(&mut self, e: &Expr, lasts: bool) {
        match e {
            Expr::Unplanned(u) => {
                let is_known =
                    |own: &Arc<SharedResult>| self.shared.iter().any(|seen| Arc::ptr_eq(seen, own));
                if !u.shared.as_ref().is_some_and(is_known) {
                    self.shared.extend(u.shared.clone());
                    self.add_tree(&u.rel, lasts);
                }
            }
            _ if e.own_hazards().has(Hazards::CALL) => self.add(e.form(), lasts),
            _ => {}
        }
        e.for_each_child(&mut |child| self.add_expr(child, lasts));
    }

    fn add(&mut self, function: String, lasts: bool) {
        let places = self.places.entry(function).or_default();
        places.all += 1;
        places.lasting += usize::from(lasts);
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
            if !(before.lasting..=before.all).contains(&now) {
                let fault = if now > before.all { "copied" } else { "lost" };
                return Err(SqlError::internal(format!("invalid plan: {function} is {fault}")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use meridian_datum::lookup_function;

    use super::*;

    #[test]
    fn a_copy_and_a_loss_are_found() {
        let function = Arc::new(lookup_function("random", &[]).unwrap());
        let call = Expr::Call { function, args: Vec::new() };
        let calling = |times| Rel::Project {
            input: Box::new(Rel::single_row()),
            exprs: (0..times).map(|col| (col, call.clone())).collect(),
        };
        let calls = VolatileCalls::of(&calling(1));
        let verdict = |times| calls.validate(&calling(times)).map_err(|error| error.message.to_string());
        assert_eq!(verdict(1), Ok(()));
        assert_eq!(verdict(2), Err("invalid plan: a call of random is copied".to_owned()));
        assert_eq!(verdict(0), Err("invalid plan: a call of random is lost".to_owned()));
    }
}
