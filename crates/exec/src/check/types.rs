//! Finds rows that store a value of another type than its column. Triggers of releases up to 0.5 could write them.

use meridian_datum::{Result, SqlError, SqlState, to_text};

use super::Check;
use crate::table::IndexReader;

impl Check<'_> {
    /// Fails with XX001 at the first such row. Readers convert its value, so nothing else shows it.
    pub(super) async fn check_types(&self) -> Result<()> {
        let mut rest = Some(self.row_span.clone());
        while let Some(span) = rest {
            let (page, next) = self.row_page(span).await?;
            for (key, value) in page.iter() {
                if let Some(ordinal) = self.rows.mistyped_column(key, value)? {
                    return Err(self.mistyped(key, value, ordinal)?);
                }
            }
            rest = next;
        }
        Ok(())
    }

    fn mistyped(&self, key: &[u8], value: &[u8], ordinal: usize) -> Result<SqlError> {
        let (table, catalog) = (self.table, &self.statement.catalog);
        let ordinals = table.key_ordinals();
        let values = IndexReader::new(catalog, table, &table.primary, &ordinals)?.read_row(key, value)?;
        let shown = ordinals.iter().zip(&values).map(|(&at, value)| {
            format!("{}={}", table.part_name(at), to_text(&self.statement.eval, value, table.part_type(at)))
        });
        let column = &table.columns[ordinal].name;
        let message = format!("column \"{column}\" of table \"{}\" has a value of another type", table.name);
        // A write encodes the key from the converted value, so it misses a row that is stored under another key.
        let remedy = if ordinals.contains(&ordinal) {
            "UPDATE and DELETE cannot reach this row. `meridian upgrade damage` prints the statements that mend it."
        } else {
            "An UPDATE that assigns the column to itself converts the value. Then REINDEX the table."
        };
        Ok(SqlError::new(SqlState::DATA_CORRUPTED, message)
            .with_detail(format!("It is in the row with {}.", shown.collect::<Vec<_>>().join(", ")))
            .with_hint(remedy)
            .with_table(catalog.schema_name(table), table.name.clone())
            .with_column(column.clone()))
    }
}
