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
    /// For one of the table's own indexes.
    pub fn new(catalog: &CatalogSnapshot, table: &'a TableDesc, index: &'a IndexDesc) -> Result<Self> {
        Ok(Entries { table, index, writer: IndexWriter::new(catalog, table, index)? })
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
        let is_of_block = table.scaffold.as_ref().is_some_and(|scaffold| scaffold.has_successor);
        entries.writer.scaffold_of = is_of_block.then(|| table.name.as_str().into());
        Ok(entries)
    };
    successor.table.all_indexes().map(entries).collect()
}
