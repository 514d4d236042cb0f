//! Replaces the stand-ins in single rows, for writes that find their rows without operators.

use futures::future::BoxFuture;
use meridian_catalog::{ColumnDesc, ForeignKeyDesc, KeyAction, TableDesc};
use meridian_datum::large::StandIn;
use meridian_datum::{DataType, Datum, Result};
use meridian_kv_api::Locking;
use meridian_plan::Expr;
use meridian_plan::modify::{ConflictAction, OnConflict};

use super::needs::mark;
use super::{in_row, read};
use crate::context::Statement;
use crate::dml::{TableRow, Target};
use crate::table::TableWriter;

/// An update or a removal of rows of one table.
#[derive(Clone, Copy)]
pub(crate) struct RowWrite<'a> {
    pub(crate) table: &'a TableDesc,
    pub(crate) writer: &'a TableWriter,
    /// The ordinals that an update assigns; `None` for a removal.
    pub(crate) assigned: Option<&'a [usize]>,
}

impl RowWrite<'_> {
    /// By ordinal: whether the table's indexes, keys, triggers or publications look at the old value.
    pub(super) fn needs(self, stmt: &Statement) -> Vec<bool> {
        if stmt.catalog.triggers(self.table).is_empty() {
            self.needs_besides_triggers()
        } else {
            vec![true; self.table.columns.len()]
        }
    }

    pub(super) fn needs_besides_triggers(self) -> Vec<bool> {
        let RowWrite { table, writer, assigned } = self;
        let changed = assigned.map(|assigned| writer.changed(assigned.to_vec()));
        let refers =
            |at: usize| table.foreign_keys.iter().any(|key| key.columns.contains(&table.columns[at].id));
        (0..table.columns.len()).map(|at| refers(at) || writer.reads(at, changed.as_deref())).collect()
    }

    /// Reads the values of a locked row that the write looks at, or one of the expressions over the row.
    pub(crate) fn load<'s, 'e>(
        self,
        stmt: &'s Statement,
        exprs: impl IntoIterator<Item = &'e Expr>,
        row: &'s mut TableRow,
    ) -> BoxFuture<'s, Result<()>> {
        let mut needed = self.needs(stmt);
        mark(&mut needed, exprs);
        load_rows(stmt, wanted(self.table, &needed), std::slice::from_mut(row))
    }
}

pub(super) fn wanted(table: &TableDesc, needed: &[bool]) -> Vec<(usize, DataType)> {
    table.columns.iter().map(|column| column.ty.clone()).enumerate().filter(|(at, _)| needed[*at]).collect()
}

/// Reads the values of some columns of locked rows.
pub(crate) fn load_rows<'a>(
    stmt: &'a Statement,
    wanted: Vec<(usize, DataType)>,
    rows: &'a mut [TableRow],
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        for (at, ty) in wanted {
            let (places, values): (Vec<usize>, Vec<StandIn>) =
                (0..rows.len()).filter_map(|row| Some((row, StandIn::of(&rows[row][at])?))).unzip();
            if values.is_empty() {
                continue;
            }
            let payloads = read::payloads(stmt, &values, Locking::SHARED).await?;
            for ((row, value), payload) in places.into_iter().zip(&values).zip(payloads) {
                rows[row][at] = value.reference.value(&payload, &ty)?;
            }
        }
        Ok(())
    })
}

/// Reads the old values of a locked row that RETURNING shows.
pub(crate) fn load_returned<'a>(
    stmt: &'a Statement,
    table: &TableDesc,
    returns_old: Option<&[usize]>,
    row: &'a mut TableRow,
) -> BoxFuture<'a, Result<()>> {
    let ordinals = returns_old.unwrap_or_default().iter();
    load_rows(
        stmt,
        ordinals.map(|at| (*at, table.columns[*at].ty.clone())).collect(),
        std::slice::from_mut(row),
    )
}

/// Reads all values of a row of these columns. The row is locked, or the transaction is read-only.
pub fn load_row<'a>(
    stmt: &'a Statement,
    columns: &[ColumnDesc],
    row: &'a mut Vec<Datum>,
) -> BoxFuture<'a, Result<()>> {
    load_rows(
        stmt,
        columns.iter().map(|column| column.ty.clone()).enumerate().collect(),
        std::slice::from_mut(row),
    )
}

/// Reads the values of locked rows that any action of their foreign key looks at.
pub(crate) async fn load_referring(
    stmt: &Statement,
    table: &TableDesc,
    key: &ForeignKeyDesc,
    rows: &mut [TableRow],
) -> Result<()> {
    if !rows.iter().any(|row| in_row(row)) {
        return Ok(());
    }
    let wanted = {
        let writer = &TableWriter::prepared(&stmt.catalog, table)?;
        let mut needed = RowWrite { table, writer, assigned: None }.needs(stmt);
        if matches!(key.on_delete, KeyAction::SetNull | KeyAction::SetDefault)
            || !matches!(key.on_update, KeyAction::NoAction | KeyAction::Restrict)
        {
            let assigned: Vec<usize> = key.columns.iter().map(|id| table.ordinal(*id)).collect();
            let of_update = RowWrite { table, writer, assigned: Some(&assigned) }.needs(stmt);
            // The checks are not bound yet, and a row of a partition may move.
            let needs_all =
                !table.checks.is_empty() || table.has_virtual_columns() || table.partition.is_some();
            needed.iter_mut().zip(of_update).for_each(|(needed, more)| *needed |= more || needs_all);
        }
        wanted(table, &needed)
    };
    load_rows(stmt, wanted, rows).await
}

/// Reads the values of an existing row that ON CONFLICT DO UPDATE looks at.
pub(crate) fn load_conflicting<'a>(
    target: &'a Target<'_>,
    on_conflict: &OnConflict,
    row: &'a mut TableRow,
) -> BoxFuture<'a, Result<()>> {
    let (stmt, plan) = (target.ctx.stmt, target.plan);
    // The plan of a partition does not say what the statement returns.
    let returns_old = plan.returns_old.as_ref().is_some_and(|ordinals| !ordinals.is_empty());
    let (ConflictAction::Update { assignments, filter, .. }, None, false) =
        (&on_conflict.action, &plan.table.partition, returns_old)
    else {
        return load_row(stmt, &plan.table.columns, row);
    };
    let (assigned, mut exprs): (Vec<usize>, Vec<&Expr>) = assignments.iter().map(|(at, e)| (*at, e)).unzip();
    let checks = plan.checks.iter().chain(&on_conflict.update_checks).chain(&on_conflict.view_checks);
    exprs.extend(checks.map(|check| &check.condition));
    exprs.extend(filter.iter().chain(&on_conflict.allowed).chain(plan.returning.iter().flatten()));
    RowWrite { table: &plan.table, writer: &target.writer, assigned: Some(&assigned) }.load(stmt, exprs, row)
}
