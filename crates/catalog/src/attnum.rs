//! The numbers by which clients know columns (`attnum`).
//!
//! A column's number is its id, except that a hidden row id and a hidden region do not count. Clients would take
//! their numbers for those of dropped columns.

use meridian_datum::DataType;

use crate::{CatalogSnapshot, ColumnId, TableDesc, TableId};

impl TableDesc {
    fn hidden_key(&self) -> Option<ColumnId> {
        let last = self.primary.columns.last()?.column;
        let column = &self.columns[self.columns.binary_search_by_key(&last, |c| c.id).ok()?];
        (column.hidden && column.ty == DataType::Int8).then_some(last)
    }

    /// The columns that do not count, in the order of their ids.
    fn uncounted(&self) -> impl Iterator<Item = ColumnId> {
        let region = self.region_ordinal().map(|at| &self.columns[at]).filter(|c| c.hidden).map(|c| c.id);
        let mut ids = [self.hidden_key(), region];
        ids.sort_unstable();
        ids.into_iter().flatten()
    }

    /// The number of a column. A hidden region, which dumps are shown, comes behind all others.
    pub fn attnum(&self, column: ColumnId) -> u32 {
        if self.is_region_column(column) && self.columns[self.ordinal(column)].hidden {
            let shown = self.columns.iter().filter(|c| !c.hidden).map(|c| c.id);
            let last =
                shown.chain(self.notes.dropped_columns.keys().copied()).filter(|id| *id != column).max();
            return last.map_or(0, |id| self.attnum(id)) + 1;
        }
        column.0 - self.uncounted().filter(|id| *id < column).count() as u32
    }

    /// The id that a number stands for.
    pub fn numbered(&self, attnum: u32) -> ColumnId {
        ColumnId(self.uncounted().fold(attnum, |id, hidden| id.saturating_add(u32::from(hidden.0 <= id))))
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
