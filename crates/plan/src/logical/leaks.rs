//! Validates in every build that nothing leaky has passed a security barrier.
//!
//! A *leak* is a call, a cast or a subquery that may tell of its operands, by an error or an effect. The binder has put
//! some number of barriers between each leak and each table. No rewrite may lower that number for a leak that reads a
//! row, whether in a condition, a key or a projection. The client counts as a leak outside of all barriers.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_datum::{ResolvedFunction, Result, SqlError};

use super::barrier::compares;
use super::{ColId, ColSet, Get, Rel};
use crate::expr::Expr;
use crate::optimize::strip_relabel;

/// The form of a leak, and the address of its built-in function or 0. The copies of a call share that address.
type Leak = (String, usize);

/// The numbers of the barriers around a place, the outermost first.
type Scope = Vec<usize>;

/// The places of a tree's tables and leaks before it is rewritten. Empty if the tree has no barrier.
#[derive(Default)]
pub(crate) struct Barriers {
    count: usize,
    /// By the table's first column.
    tables: BTreeMap<ColId, Vec<Scope>>,
    leaks: BTreeMap<Leak, Vec<Scope>>,
    /// Keeps the addresses in `leaks` from being given to the calls that rewrites make.
    functions: Vec<Arc<ResolvedFunction>>,
}

impl Barriers {
    /// Those of a tree that is filtered by the conditions `above`.
    pub(crate) fn of(rel: &Rel, above: &[Expr]) -> Barriers {
        let mut barriers = Barriers::default();
        if contains_guard(rel) {
            barriers.add_tree(rel, &[]);
            above.iter().for_each(|cond| barriers.add_expr(cond, &[]));
        }
        barriers
    }

    fn add_tree(&mut self, rel: &Rel, scope: &[usize]) {
        if let Rel::Guard { input } = rel {
            self.count += 1;
            let inner: Scope = scope.iter().copied().chain([self.count]).collect();
            return self.add_tree(input, &inner);
        }
        if let Rel::Get(get) = rel
            && let Some(col) = get.cols.first()
        {
            add_scope(self.tables.entry(*col).or_default(), scope);
        }
        rel.for_each_own_expr(&mut |e| self.add_expr(e, scope));
        rel.for_each_input(&mut |input| self.add_tree(input, scope));
    }

    fn add_expr(&mut self, e: &Expr, scope: &[usize]) {
        if let Some(leak) = leak_of(e) {
            add_scope(self.leaks.entry(leak).or_default(), scope);
            self.functions.extend(function_of(e).cloned());
        }
        if let Expr::Unplanned(u) = e {
            self.add_tree(&u.rel, scope);
            u.condition.iter().for_each(|cond| self.add_expr(cond, scope));
        }
        e.for_each_child(&mut |child| self.add_expr(child, scope));
    }

    /// Checks the rewritten tree. The subqueries that remain in it are checked when they are rewritten.
    ///
    /// # Errors
    /// XX000, so that a wrong rewrite fails its statement and shows no row.
    pub(crate) fn validate(&self, rel: &Rel) -> Result<()> {
        if self.count > 0 && self.is_exposed(&self.validate_tree(rel)?, &[Scope::new()]) {
            return Err(SqlError::internal("invalid plan: a security barrier is lost"));
        }
        Ok(())
    }

    /// Checks the conditions from which a table's scan takes its bounds and its filter.
    ///
    /// # Errors
    /// XX000, with the leak.
    pub(crate) fn validate_read(&self, get: &Get, conds: &[Expr]) -> Result<()> {
        let Some(first) = get.cols.first().filter(|_| self.count > 0) else { return Ok(()) };
        let own = ColSet::from_cols(get.cols.iter().copied());
        conds.iter().try_for_each(|cond| self.validate_expr(cond, &own, &[(*first, 0)]))
    }

    /// Returns the tree's tables, each with the number of barriers above it.
    fn validate_tree(&self, rel: &Rel) -> Result<Vec<(ColId, usize)>> {
        let (mut inputs, mut exprs, mut tables, mut own) =
            (Vec::new(), Vec::new(), Vec::new(), ColSet::new());
        rel.for_each_input(&mut |input| inputs.push(input));
        rel.for_each_own_expr(&mut |e| exprs.push(e));
        for input in inputs {
            tables.extend(self.validate_tree(input)?);
            own.union(&input.col_set());
        }
        exprs.into_iter().try_for_each(|e| self.validate_expr(e, &own, &tables))?;
        match rel {
            Rel::Get(get) => tables.extend(get.cols.first().map(|col| (*col, 0))),
            Rel::Guard { .. } => tables.iter_mut().for_each(|(_, barriers)| *barriers += 1),
            _ => {}
        }
        Ok(tables)
    }

    /// Checks an expression of an operator whose inputs have the columns `own` and read these `tables`.
    fn validate_expr(&self, e: &Expr, own: &ColSet, tables: &[(ColId, usize)]) -> Result<()> {
        let mut found = None;
        for_each_reader(e, own, &mut |part| {
            let is_early =
                |leak: &Leak| self.leaks.get(leak).is_some_and(|scopes| self.is_exposed(tables, scopes));
            if found.is_none() {
                found = leak_of(part).filter(is_early);
            }
        });
        match found {
            Some((form, _)) => {
                Err(SqlError::internal(format!("invalid plan: {form} precedes a security barrier")))
            }
            None => Ok(()),
        }
    }

    /// `true` if a table now has fewer barriers above it than there were between it and each of these `scopes`.
    fn is_exposed(&self, tables: &[(ColId, usize)], scopes: &[Scope]) -> bool {
        let between = |table: &Scope, reader: &Scope| {
            table.len() - table.iter().zip(reader).take_while(|(a, b)| a == b).count()
        };
        tables.iter().any(|(col, now)| {
            self.tables.get(col).is_some_and(|places| {
                places.iter().all(|table| scopes.iter().all(|reader| *now < between(table, reader)))
            })
        })
    }
}

fn add_scope(scopes: &mut Vec<Scope>, scope: &[usize]) {
    if !scopes.iter().any(|known| known == scope) {
        scopes.push(scope.to_vec());
    }
}

fn contains_guard(rel: &Rel) -> bool {
    rel.any(&|rel| {
        let mut found = matches!(rel, Rel::Guard { .. });
        rel.for_each_own_expr(&mut |e| {
            found = found || e.any(&mut |e| matches!(e, Expr::Unplanned(u) if contains_guard(&u.rel)));
        });
        found
    })
}

fn function_of(e: &Expr) -> Option<&Arc<ResolvedFunction>> {
    match e {
        Expr::Call { function, .. } | Expr::AnyAll { function, .. } => Some(function),
        _ => None,
    }
}

/// The leak that this node is, without its operands.
fn leak_of(e: &Expr) -> Option<Leak> {
    if let Some(function) = function_of(e) {
        return (!compares(function.def.name)).then(|| (e.form(), Arc::as_ptr(function) as usize));
    }
    match e {
        Expr::Cast { .. } if !std::ptr::eq(strip_relabel(e), e) => None,
        Expr::Cast { .. } | Expr::Routine { .. } | Expr::Session { .. } | Expr::Unplanned(_) => {
            Some((e.form(), 0))
        }
        Expr::Domain { .. } => Some(("a domain's check".to_owned(), 0)),
        _ => None,
    }
}

/// Calls `f` with the parts of an expression that read one of the columns `own`. Returns `true` if there are any.
fn for_each_reader(e: &Expr, own: &ColSet, f: &mut dyn FnMut(&Expr)) -> bool {
    let mut reads = e.as_column().is_some_and(|col| own.contains(col));
    if let Expr::Unplanned(u) = e {
        u.rel.for_each_expr(&mut |part| reads |= for_each_reader(part, own, f));
    }
    e.for_each_child(&mut |part| reads |= for_each_reader(part, own, f));
    if reads {
        f(e);
    }
    reads
}
