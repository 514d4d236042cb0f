//! Generated columns: functions of the row's other columns, which each writer of a row computes.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, TableDesc};
use meridian_datum::{Datum, Result};
use meridian_plan::{Expr, generated_columns};

use crate::eval::{Row, Scope};

/// The generated columns of a table: their ordinals, and their values over the row.
#[derive(Clone, Debug, Default)]
pub(super) struct Generated(Option<Arc<[(usize, Expr)]>>);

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
        Ok(Generated((!columns.is_empty()).then(|| columns.into())))
    }

    fn columns(&self) -> &[(usize, Expr)] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Gives a row its generated values. None of them reads another.
    pub(super) fn complete(&self, row: &mut [Datum]) -> Result<()> {
        for (ordinal, e) in self.columns() {
            row[*ordinal] = Scope::of_row().datum(e, Row::Values(row))?;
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
