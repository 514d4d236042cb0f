//! The indexes that a table's rows have entries in: its own and, during an online rewrite, those of its successor.

use meridian_catalog::{CatalogSnapshot, IndexDesc, TableDesc};
use meridian_datum::Result;

use super::successor::{Occasion, RowConverter};
use super::writer::IndexWriter;

/// An index of a table or of its successor, with the writer of its entries.
pub struct Entries<'a> {
    /// The table that `index` belongs to, which may be the successor.
    pub table: &'a TableDesc,
    pub index: &'a IndexDesc,
    /// Takes rows of the original table, even for an index of the successor.
    pub writer: IndexWriter,
}

impl<'a> Entries<'a> {
    /// For the build or the check of one of the table's own indexes. A row that does not fit is an error.
    pub fn new(catalog: &CatalogSnapshot, table: &'a TableDesc, index: &'a IndexDesc) -> Result<Self> {
        let mut writer = IndexWriter::new(catalog, table, index)?;
        writer.unfinished_in = None;
        Ok(Entries { table, index, writer })
    }
}

/// All indexes of the table's successor, or none if it has no successor.
pub fn all_entries<'a>(
    catalog: &CatalogSnapshot,
    table: &'a TableDesc,
    occasion: Occasion,
) -> Result<Vec<Entries<'a>>> {
    let Some(successor) = table.successor.as_deref() else { return Ok(Vec::new()) };
    let converter = RowConverter::of(catalog, table, successor)?;
    let entries = |index| {
        let mut entries = Entries::new(catalog, &successor.table, index)?;
        entries.writer.converter = Some((converter.clone(), occasion));
        entries.writer.unfinished_in = (occasion == Occasion::Written).then(|| table.name.as_str().into());
        Ok(entries)
    };
    successor.table.all_indexes().map(entries).collect()
}
