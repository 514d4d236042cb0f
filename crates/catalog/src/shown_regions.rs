//! The hidden column with a row's region, for clients that copy whole tables.
//!
//! Applications and PostgreSQL subscribers must not meet a column that the table's definition lacks. Dumps and Meridian's
//! subscribers need it, or all rows would go to the region that loads them.

use meridian_datum::{SqlError, SqlState};

use crate::descriptor::{ColumnDesc, TableDesc};
use crate::region::{ROW_REGION, Regions};
use crate::snapshot::CatalogSnapshot;

/// The setting by which a session asks for the column. Its name has a dot, so that servers of any release accept it.
pub const SHOW_REGIONS: &str = "meridian.show_regions";

impl ColumnDesc {
    /// `true` for the hidden column with a row's region.
    pub fn is_hidden_region(&self) -> bool {
        self.hidden && self.name == ROW_REGION
    }
}

impl TableDesc {
    /// The ordinal of the hidden column with a row's region.
    pub fn hidden_region(&self) -> Option<usize> {
        self.columns.iter().position(ColumnDesc::is_hidden_region)
    }
}

impl CatalogSnapshot {
    /// Checks a value for the region of a table's row.
    ///
    /// # Errors
    /// 42704 if the table's database has regions, and this is none of them.
    pub fn check_region_of(&self, table: &TableDesc, region: &str) -> Result<(), SqlError> {
        let database =
            self.schema_by_id(table.schema).and_then(|schema| self.database_by_id(schema.database));
        let (Some(database), Some(regions)) = (database, self.regions_of(table)) else { return Ok(()) };
        regions.check_name(&database.name, region)
    }
}

impl Regions {
    /// Checks the name of one of the regions of `database`.
    ///
    /// # Errors
    /// 42704 if it is none of them.
    pub fn check_name(&self, database: &str, region: &str) -> Result<(), SqlError> {
        if self.all.contains(region) {
            return Ok(());
        }
        let all: Vec<&str> = self.all.iter().map(String::as_str).collect();
        let message = format!("region \"{region}\" is not a region of database \"{database}\"");
        Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message)
            .with_hint(format!("It has these: {}.", all.join(", "))))
    }
}
