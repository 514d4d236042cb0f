//! The locking clauses of a query: FOR UPDATE, FOR NO KEY UPDATE, FOR SHARE and FOR KEY SHARE.

use std::collections::HashSet;

use meridian_catalog::TableId;
use meridian_datum::{Result, SqlError, SqlState};
use meridian_kv_api::{LockWait, Locking, Newer, ReadLock};
use sqlparser::ast::{self, LockType, NonBlock};

use super::scope::Scope;
use super::{At, Binder, BoundQuery, names_of, position_of};
use crate::expr::Expr;
use crate::logical::{ColSet, Get, Rel};
use crate::parse::markers::is_key_lock;

impl Binder<'_> {
    /// Marks the tables of the FROM clause whose rows are locked.
    pub(super) fn lock_rows(
        &mut self,
        rel: &mut Rel,
        locks: &[ast::LockClause],
        scope: &Scope<'_>,
    ) -> Result<()> {
        self.effects.locks_rows |= !locks.is_empty();
        let mut queues = HashSet::new();
        for clause in locks {
            let mut names = clause.of.as_ref().map(names_of).transpose()?.unwrap_or_default();
            let (lock, words) = match (clause.lock_type, names.pop_if(|name| is_key_lock(name))) {
                (LockType::Update, None) => (ReadLock::Exclusive, "FOR UPDATE"),
                (LockType::Update, Some(_)) => (ReadLock::NoKeyExclusive, "FOR NO KEY UPDATE"),
                (LockType::Share, None) => (ReadLock::Shared, "FOR SHARE"),
                (LockType::Share, Some(_)) => (ReadLock::KeyShare, "FOR KEY SHARE"),
            };
            let wait = match clause.nonblock {
                None => LockWait::Wait,
                Some(NonBlock::Nowait) => LockWait::NoWait,
                Some(NonBlock::SkipLocked) => LockWait::SkipLocked,
            };
            let mut of = None;
            if let Some(alias) = names.last() {
                let table = scope.from.tables.iter().find(|t| *t.alias == **alias).ok_or_else(|| {
                    let message = format!("relation \"{alias}\" in {words} clause not found in FROM clause");
                    SqlError::new(SqlState::UNDEFINED_TABLE, message)
                        .at(clause.of.as_ref().map_or(0, position_of))
                })?;
                let cols = of.insert(ColSet::new());
                table.columns.iter().for_each(|c| c.expr.collect_cols(cols));
                add_sources(rel, cols);
            }
            if !self.draft.never_locked.is_empty() {
                let named = of.unwrap_or_else(|| rel.all_cols());
                of = Some(ColSet::from_cols(
                    named.iter().filter(|col| !self.draft.never_locked.contains(*col)),
                ));
            }
            self.reach_locked(rel, of.as_ref())?;
            let mut materialized = None;
            for_each_get(rel, &mut |get| {
                if of.as_ref().is_none_or(|cols| get.cols.iter().any(|c| cols.contains(*c))) {
                    strengthen(get, lock, wait);
                    queues.extend((get.locking.wait == LockWait::SkipLocked).then_some(get.table.id));
                    if get.table.materialized.is_some() {
                        materialized = Some(get.table.name.clone());
                    }
                }
            });
            if let Some(name) = materialized {
                let message = format!("cannot lock rows in materialized view \"{name}\"");
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
        }
        if !queues.is_empty() {
            skim(rel, &queues);
        }
        lock_below_limits(rel);
        Ok(())
    }

    /// Makes an uncorrelated locking subquery run once. The optimizer copies conditions into each partition, and each
    /// copy could claim other rows.
    pub(super) fn once_if_locking(&mut self, bound: BoundQuery) -> BoundQuery {
        let is_claim = bound.rel.any(&|rel| matches!(rel, Rel::Lock { is_limited: true, .. }));
        if !is_claim || !bound.rel.free_cols().is_empty() || bound.rel.reads_outer_work() {
            return bound;
        }
        self.materialized(bound)
    }

    /// Makes an uncorrelated subquery run once, however often its rows are read.
    pub(super) fn materialized(&mut self, mut bound: BoundQuery) -> BoundQuery {
        let index = self.draft.ctes.len();
        let exprs =
            bound.columns.iter().map(|c| (self.draft.new_col(), Expr::column(c.col, c.ty.clone()))).collect();
        self.draft.ctes.push(Rel::Project { input: Box::new(bound.rel), exprs });
        for column in &mut bound.columns {
            let col = self.draft.new_col();
            self.copy_collations(&[column.col], &[col]);
            column.col = col;
        }
        let (cols, types) = bound.columns.iter().map(|c| (c.col, c.ty.clone())).unzip();
        BoundQuery { rel: Rel::Cte { index, cols, types }, columns: bound.columns }
    }
}

/// Puts the lock of a query above its sort and below its LIMIT. A query without a locking clause may still limit the
/// rows of a locking subquery.
pub(super) fn place_lock(rel: &mut Rel, has_clause: bool) {
    match rel {
        Rel::Project { input, .. } if matches!(**input, Rel::Limit { .. }) => place_lock(input, has_clause),
        Rel::Limit { input, .. } if has_clause => wrap(input, true),
        Rel::Limit { input, .. } => note_limit(input),
        _ if has_clause => wrap(rel, false),
        _ => {}
    }
}

fn wrap(rel: &mut Rel, is_limited: bool) {
    if is_limited {
        note_limit(rel);
    }
    *rel = Rel::Lock { input: Box::new(std::mem::replace(rel, Rel::single_row())), is_limited };
}

fn note_limit(rel: &mut Rel) {
    match rel {
        Rel::Lock { is_limited, .. } => *is_limited = true,
        Rel::Project { input, .. } | Rel::Filter { input, .. } => note_limit(input),
        _ => {}
    }
}

/// A locking clause applies within the subqueries and views that it names, and so below their limits.
fn lock_below_limits(rel: &mut Rel) {
    rel.for_each_input_mut(&mut lock_below_limits);
    if let Rel::Limit { input, .. } = rel
        && input.locks()
    {
        wrap(input, true);
    }
}

/// Adds the columns of all tables behind a named view, subquery or partitioned table.
fn add_sources(rel: &Rel, named: &mut ColSet) {
    if matches!(rel, Rel::Project { .. } | Rel::SetOp(_)) && rel.col_set().intersects(named) {
        named.union(&rel.all_cols());
    } else {
        rel.for_each_input(&mut |input| add_sources(input, named));
    }
}

fn for_each_get(rel: &mut Rel, f: &mut dyn FnMut(&mut Get)) {
    match rel {
        Rel::Get(get) => f(get),
        _ => rel.for_each_input_mut(&mut |input| for_each_get(input, f)),
    }
}

/// Among several clauses for one table the strongest lock counts, and NOWAIT comes before SKIP LOCKED.
fn strengthen(get: &mut Get, lock: ReadLock, wait: LockWait) {
    let before = if get.for_update { get.locking } else { Locking::PLAIN };
    let wait = if wait == LockWait::Wait || before.wait == LockWait::NoWait { before.wait } else { wait };
    get.locking = Locking { lock: lock.max(before.lock), wait, newer: Newer::Counts, ..Locking::PLAIN };
    get.for_update = true;
}

/// Exempts a SKIP LOCKED query's other reads of its `queues` from validation. Otherwise each new job would fail every
/// open claim that compares jobs with each other (docs/decisions/0070).
fn skim(rel: &mut Rel, queues: &HashSet<TableId>) {
    fn within(e: &mut Expr, queues: &HashSet<TableId>) {
        if let Expr::Unplanned(subquery) = e {
            skim(&mut subquery.rel, queues);
        }
        e.for_each_child_mut(&mut |child| within(child, queues));
    }
    for_each_get(rel, &mut |get| {
        if !get.for_update && queues.contains(&get.table.id) {
            get.locking.wait = LockWait::SkipLocked;
        }
    });
    rel.for_each_expr_mut(&mut |e| within(e, queues));
}
