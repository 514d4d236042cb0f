//! The column under which a query reads the [update marks](meridian_datum::row::update_mark) of a table's rows.

use meridian_datum::DataType;
use meridian_datum::row::update_mark::FIELD;

use crate::{ColumnDesc, ColumnId, TableDesc};

/// It lies above all other ids, since the column comes last.
const UPDATE_MARK: ColumnId = ColumnId(u32::MAX);

impl ColumnId {
    /// The identifier under which a stored row has this column.
    pub fn field(self) -> u32 {
        if self == UPDATE_MARK { FIELD } else { self.0 }
    }
}

impl TableDesc {
    /// `false` for an available table. Its writes are committed later than they are made, and by other transactions.
    pub fn has_update_marks(&self) -> bool {
        !self.is_available()
    }

    /// `true` for a descriptor that [`Self::with_update_mark`] has made.
    pub fn shows_update_mark(&self) -> bool {
        self.columns.last().is_some_and(|column| column.id == UPDATE_MARK)
    }

    /// A descriptor for reading only, which has the mark as one more column.
    #[must_use]
    pub fn with_update_mark(&self) -> TableDesc {
        let mut table = self.clone();
        table.columns.push(ColumnDesc {
            id: UPDATE_MARK,
            name: "meridian_update_mark".to_owned(),
            ty: DataType::Int4,
            nullable: true,
            refuses_null: false,
            not_null: None,
            default: None,
            identity: None,
            generated: false,
            is_virtual: false,
            missing: None,
            hidden: true,
        });
        table
    }
}
