//! The numbers by which clients know columns (`attnum`).
//!
//! A column's number is its id, except that the hidden key of a table without a primary key does not count. Clients
//! would take its number for that of a dropped column.

use meridian_datum::DataType;

use crate::{CatalogSnapshot, ColumnId, TableDesc, TableId};

impl TableDesc {
    fn hidden_key(&self) -> Option<ColumnId> {
        let last = self.primary.columns.last()?.column;
        let column = &self.columns[self.columns.binary_search_by_key(&last, |c| c.id).ok()?];
        (column.hidden && column.ty == DataType::Int8).then_some(last)
    }

    /// The number of a column.
    pub fn attnum(&self, column: ColumnId) -> u32 {
        column.0 - u32::from(self.hidden_key().is_some_and(|key| key < column))
    }

    /// The id that a number stands for.
    pub fn numbered(&self, attnum: u32) -> ColumnId {
        ColumnId(attnum.saturating_add(u32::from(self.hidden_key().is_some_and(|key| key.0 <= attnum))))
    }
}

impl CatalogSnapshot {
    /// The number of a column of any relation.
    pub fn attnum(&self, relation: u32, column: ColumnId) -> u32 {
        self.table(TableId(relation)).map_or(column.0, |table| table.attnum(column))
    }

    /// The id that a number stands for in any relation.
    pub fn numbered(&self, relation: u32, attnum: u32) -> ColumnId {
        self.table(TableId(relation)).map_or(ColumnId(attnum), |table| table.numbered(attnum))
    }
}
