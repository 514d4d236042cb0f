//! Binds the partitions of a table after the WHERE clause, and only those that it leaves.
//!
//! Until then an empty relation with the table's columns stands in. So planning a lookup does not grow with the number
//! of partitions.

use std::borrow::Cow;

use meridian_catalog::TableRef;
use meridian_datum::{Datum, Result};
use meridian_kv_api::Locking;
use sqlparser::ast;

use super::Binder;
use super::partition::Rows;
use crate::expr::Expr;
use crate::logical::{Get, Rel};

/// The tables whose partitions are not bound yet.
#[derive(Debug, Default)]
pub(super) struct Postponed {
    /// The addresses of the names in FROM clauses that a WHERE clause follows.
    names: Vec<usize>,
    tables: Vec<Get>,
}

/// The lengths of the lists before a query added to them.
#[derive(Clone, Copy)]
pub(super) struct Since(usize, usize);

impl Postponed {
    /// Begins a query or a write, which has to call [`Binder::bind_postponed`].
    pub(super) fn begin(&mut self, from: &[ast::TableWithJoins]) -> Since {
        let since = Since(self.names.len(), self.tables.len());
        for item in from {
            for factor in item.joins.iter().map(|join| &join.relation).chain([&item.relation]) {
                if let ast::TableFactor::Table { name, sample: None, .. } = factor {
                    self.names.push(std::ptr::from_ref(name).addr());
                }
            }
        }
        since
    }

    /// Forgets a query, also one that has failed: binding may go on without it.
    pub(super) fn end(&mut self, since: Since) {
        self.names.truncate(since.0);
        self.tables.truncate(since.1);
    }

    pub(super) fn has(&self, name: &ast::ObjectName) -> bool {
        self.names.contains(&std::ptr::from_ref(name).addr())
    }
}

impl Binder<'_> {
    /// Whether partitions of `table` that the statement cannot touch stay unbound.
    pub(super) fn prunes_early(&self, table: &TableRef) -> bool {
        self.ctx.steering.enabled.has(crate::PlanMethod::EarlyPruning)
            && table.partitioning.is_some()
            && self.findings.is_none()
    }

    /// The value that `e` has in every run of this plan.
    pub(super) fn known_value(&self, e: &Expr) -> Option<Datum> {
        match e {
            Expr::Const(value, _) => Some(value.clone()),
            // In the body of an inlined function, the parameters are the function's.
            Expr::Param { index, .. }
                if self.ctx.steering.are_values_final && self.ctx.variables.types().is_empty() =>
            {
                self.ctx.steering.values.get(*index).cloned()
            }
            Expr::Cast { input, from, to, context } if super::types::is_immutable_cast(from, to) => {
                let value = self.known_value(input)?;
                meridian_datum::fold(|| meridian_datum::cast(self.ctx.eval, value, from, to, *context)).ok()
            }
            _ => None,
        }
    }

    fn put_known_values(&self, e: &mut Expr) {
        match self.known_value(e) {
            Some(value) => *e = Expr::Const(value, e.ty()),
            None => e.for_each_child_mut(&mut |child| self.put_known_values(child)),
        }
    }

    /// Like [`Binder::all_partition_rows`], but the rows may be a stand-in.
    pub(super) fn postponed_rows(
        &mut self,
        table: &TableRef,
        locking: Locking,
        for_update: bool,
    ) -> Result<Rows> {
        if !self.prunes_early(table) {
            return self.all_partition_rows(table, locking, for_update);
        }
        self.effects.note_table(table);
        let (rel, cols) = self.no_rows(table);
        self.draft.postponed.tables.push(Get {
            table: table.clone(),
            alias: table.name.as_str().into(),
            cols: cols.clone(),
            virtuals: Vec::new(),
            locking,
            for_update,
            places: None,
        });
        Ok(self.split_mark(table, (rel, cols)))
    }

    /// Replaces the stand-ins in `rel` by the partitions that may have rows for `conds`.
    pub(super) fn bind_postponed(&mut self, rel: &mut Rel, since: Since, conds: &[Expr]) -> Result<()> {
        for get in self.draft.postponed.tables.split_off(since.1) {
            let mut conds = Cow::Borrowed(conds);
            if self.ctx.steering.are_values_final {
                conds.to_mut().iter_mut().for_each(|cond| self.put_known_values(cond));
            }
            let mut inputs = Vec::new();
            let lock = (get.locking, get.for_update);
            self.partition_rows((&get.table, Some((&get, &conds))), &get.table, &[], lock, &mut inputs)?;
            if !inputs.is_empty() {
                let (mut rows, cols) = self.append(inputs);
                rows.rename(&cols.into_iter().zip(get.cols.iter().copied()).collect());
                let mut rows = Some(rows);
                replace(rel, &get, &mut rows);
                assert!(rows.is_none(), "a stand-in is a part of its query");
            }
        }
        Ok(())
    }
}

fn replace(rel: &mut Rel, get: &Get, rows: &mut Option<Rel>) {
    let is_stand_in = matches!(&*rel, Rel::Project { input, exprs }
        if matches!(**input, Rel::Values { .. }) && exprs.first().map(|(col, _)| col) == get.cols.first());
    match rows.take_if(|_| is_stand_in) {
        Some(rows) => *rel = rows,
        None => rel.for_each_input_mut(&mut |input| replace(input, get, rows)),
    }
}
