//! The values of a serial or identity column that a block is adding (docs/decisions/0166).
//!
//! The column is hidden in the table's scaffold. Writers fill it in their new rows, and the block's job in all others.

use std::sync::Arc;

use meridian_catalog::{Numbered, TableDesc};
use meridian_datum::row::{append_column, last_column};
use meridian_datum::{Datum, Result, SqlState};
use meridian_kv_api::KvWrite;

use super::misfit;
use crate::context::Statement;
use crate::session_view::SequenceCall;

/// `true` if a stored row has no values of these columns. They are the table's last, and a row gets all at once.
///
/// # Errors
/// XX001 if the bytes are no row.
pub fn lacks_numbers(row: &[u8], columns: &[Numbered]) -> Result<bool> {
    let last = last_column(row)?;
    Ok(columns.first().is_some_and(|first| last < u64::from(first.column.0)))
}

impl Statement {
    /// Draws a value for a row that this statement writes, before `more` other rows.
    async fn draw_number(&self, table: &TableDesc, numbered: &Numbered, more: u64) -> Result<Datum> {
        let call = SequenceCall::Hidden { of: Arc::clone(&numbered.sequence), more };
        match self.session.sequence(call, &self.catalog, &self.cancel).await {
            Err(e) if e.state == SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED => Err(misfit(&table.name, e)),
            drawn => drawn.map(Datum::Int),
        }
    }

    /// Fills the table's numbered columns in new rows.
    pub(crate) async fn number_rows(&self, table: &TableDesc, rows: &mut [Vec<Datum>]) -> Result<()> {
        for numbered in table.numbered_columns() {
            let (at, mut more) = (table.ordinal(numbered.column), self.expected_rows() + rows.len() as u64);
            for row in rows.iter_mut() {
                more -= 1;
                row[at] = self.draw_number(table, numbered, more).await?;
            }
        }
        Ok(())
    }

    /// Fills the table's numbered columns in buffered rows that lack them, both in `writes` and in the transaction.
    pub(crate) async fn number_buffered(&self, table: &TableDesc, writes: &mut [KvWrite]) -> Result<()> {
        let mut changed = Vec::new();
        for write in writes.iter_mut() {
            let Some(value) = &write.value else { continue };
            if !lacks_numbers(value, table.numbered_columns())? {
                continue;
            }
            let mut row = value.to_vec();
            for numbered in table.numbered_columns() {
                let number = self.draw_number(table, numbered, 0).await?;
                append_column(&mut row, numbered.column.0, &number)?;
            }
            write.value = Some(row.into());
            changed.push(write.clone());
        }
        if changed.is_empty() { Ok(()) } else { self.write(changed).await }
    }
}
