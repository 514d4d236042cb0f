//! Generated columns: functions of the row's other columns, which each writer of a row computes.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, TableDesc};
use meridian_datum::{Datum, EvalContext, PostgresVersion, Result};
use meridian_plan::{ContextReads, Expr, generated_columns, same_value};
use meridian_types::Gate;

use crate::eval::{Row, Scope};

/// `false` for a column that all sessions must compute alike: searches compute a region, and copies merge available rows.
pub(crate) fn follows_writer(table: &TableDesc, ordinal: usize) -> bool {
    !table.is_available() && table.region_ordinal() != Some(ordinal)
}

/// The generated columns of a table.
#[derive(Clone, Debug, Default)]
pub(super) struct Generated {
    /// Their ordinals, and their values over the row.
    columns: Option<Arc<[(usize, Expr)]>>,
    /// The ordinals of those that read their writer's settings or clock. Their values cannot be computed again.
    of_writer: Vec<usize>,
    /// `false` while older nodes, which compute all columns under version 15, may write rows.
    heeds_version: bool,
}

impl Generated {
    pub(super) fn of(catalog: &CatalogSnapshot, table: &TableDesc) -> Result<Generated> {
        let mut columns = Vec::new();
        if table.columns.iter().any(|c| c.generated) {
            columns = generated_columns(catalog, table)?;
            // The place of a virtual column stays NULL, whatever a trigger has put there.
            for (ordinal, value) in
                columns.iter_mut().filter(|(ordinal, _)| table.columns[*ordinal].is_virtual)
            {
                *value = Expr::null(table.columns[*ordinal].ty.clone());
            }
        }
        // Rows that are written before a block commits read its new columns as their missing values.
        for (ordinal, column) in
            table.columns.iter().enumerate().filter(|(_, c)| table.is_scaffold_column(c.id))
        {
            columns
                .extend(column.missing.clone().map(|value| (ordinal, Expr::Const(value, column.ty.clone()))));
        }
        let of_writer = columns.iter().filter(|(at, e)| {
            follows_writer(table, *at) && !ContextReads::of([e]).heeded(catalog).is_empty()
        });
        let of_writer = of_writer.map(|(at, _)| *at).collect();
        Ok(Generated {
            columns: (!columns.is_empty()).then(|| columns.into()),
            of_writer,
            heeds_version: catalog.has(Gate::Sql6),
        })
    }

    fn columns(&self) -> &[(usize, Expr)] {
        self.columns.as_deref().unwrap_or_default()
    }

    /// Gives a row the generated values that depend on it alone. None of them reads another.
    pub(super) fn complete(&self, row: &mut [Datum]) -> Result<()> {
        for (ordinal, e) in self.columns().iter().filter(|(at, _)| !self.of_writer.contains(at)) {
            row[*ordinal] = Scope::of_row().datum(e, Row::Values(row))?;
        }
        Ok(())
    }

    /// Gives a row the other values. An update keeps those whose inputs it leaves alone, as in PostgreSQL.
    pub(super) fn complete_by_writer(
        &self,
        writer: &EvalContext,
        old: Option<&[Datum]>,
        new: &mut [Datum],
        assigned: impl IntoIterator<Item = usize>,
    ) -> Result<()> {
        if self.of_writer.is_empty() {
            return Ok(());
        }
        let assigned = Vec::from_iter(assigned);
        let version = if self.heeds_version { writer.postgres_version() } else { PostgresVersion::V15 };
        let mut eval = EvalContext::with_formats(
            writer.time_zone.clone(),
            *writer.formats,
            writer.statement_timestamp,
            0,
        )
        .with_postgres_version(version);
        (*eval.date_style, eval.transaction_timestamp) = (*writer.date_style, writer.transaction_timestamp);
        for (ordinal, e) in self.columns().iter().filter(|(at, _)| self.of_writer.contains(at)) {
            let differs = |at: usize| old.is_none_or(|old| !same_value(&old[at], &new[at]));
            let mut is_changed = |e: &Expr| matches!(e, Expr::Column { index, .. } if assigned.contains(index) || differs(*index));
            if differs(*ordinal) || e.any(&mut is_changed) {
                new[*ordinal] = Scope::of_row_in(&eval).datum(e, Row::Values(new))?;
            }
        }
        Ok(())
    }

    /// Whether a column is generated, or read by one that is.
    pub(super) fn involves(&self, ordinal: usize) -> bool {
        let is = |e: &Expr| matches!(e, Expr::Column { index, .. } if *index == ordinal);
        self.columns().iter().any(|(own, e)| *own == ordinal || e.any(&mut |e| is(e)))
    }

    /// The ordinals that may differ after an update of these.
    pub(super) fn changed(&self, mut assigned: Vec<usize>) -> Vec<usize> {
        let generated = self.columns().iter().map(|(ordinal, _)| *ordinal);
        let more: Vec<usize> = generated.filter(|ordinal| !assigned.contains(ordinal)).collect();
        assigned.extend(more);
        assigned
    }
}
