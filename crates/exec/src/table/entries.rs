//! The indexes that a table's rows have entries in: its own, and while its rows move, all of its successor's.

use meridian_catalog::{CatalogSnapshot, IndexDesc, TableDesc};
use meridian_datum::Result;

use super::successor::{Heir, Occasion};
use super::writer::IndexWriter;

/// What rows of a table have in an index, be it the table's own or its successor's.
pub struct Entries<'a> {
    /// Whose index it is.
    pub table: &'a TableDesc,
    pub index: &'a IndexDesc,
    /// Takes rows of the table that is written to.
    pub writer: IndexWriter,
}

impl<'a> Entries<'a> {
    /// In an index of the table.
    pub fn new(catalog: &CatalogSnapshot, table: &'a TableDesc, index: &'a IndexDesc) -> Result<Self> {
        Ok(Entries { table, index, writer: IndexWriter::new(catalog, table, index)? })
    }
}

/// What rows have in the successor of their table, in all of its indexes.
pub fn all_entries<'a>(
    catalog: &CatalogSnapshot,
    table: &'a TableDesc,
    occasion: Occasion,
) -> Result<Vec<Entries<'a>>> {
    let Some(successor) = table.successor.as_deref() else { return Ok(Vec::new()) };
    let heir = Heir::of(catalog, table, successor)?;
    let entries = |index| {
        let mut entries = Entries::new(catalog, &successor.table, index)?;
        entries.writer.heir = Some((heir.clone(), occasion));
        Ok(entries)
    };
    successor.table.all_indexes().map(entries).collect()
}
