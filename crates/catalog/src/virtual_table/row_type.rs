//! The row types of the tables of `pg_catalog` and `information_schema`.
//!
//! A row type has one oid in both versions of PostgreSQL, and the columns of the version that asks. Descriptors store the
//! oid alone, so no column may store such rows.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use meridian_datum::{DataType, Field, PostgresVersion, UserKind, UserType};

use super::{VirtualTable, virtual_tables};

/// The oids of the row types of catalogs, and of the arrays over them, by the table's name.
static OF_CATALOGS: LazyLock<HashMap<&str, [u32; 2]>> = LazyLock::new(|| {
    let row = |line: &'static str| {
        let words: Vec<&str> = line.split(' ').collect();
        (words[0], [words[1], words[2]].map(|oid| oid.parse().expect("an oid is a number")))
    };
    include_str!("row_types.txt").lines().filter(|line| !line.starts_with('#')).map(row).collect()
});

impl VirtualTable {
    /// The oids of its row type and of the array over that. The views of the schema `meridian` have none.
    pub fn row_type_oids(&self) -> Option<[u32; 2]> {
        match OF_CATALOGS.get(self.name) {
            _ if self.schema == "meridian" || self.name == "pg_stat_statements" => None,
            Some(oids) => Some(*oids),
            // `initdb` numbers the array and the type right after their relation.
            None => Some([self.oid + 2, self.oid + 1]),
        }
    }

    /// The type of its rows in a version.
    pub fn row_type(&self, version: PostgresVersion) -> Option<DataType> {
        let [oid, array_oid] = self.row_type_oids()?;
        let fields = self.shape(version).iter().map(|c| Field::new(c.name, c.ty.clone())).collect();
        let name = self.name.to_owned();
        let sql_name =
            if self.schema == "pg_catalog" { name.clone() } else { format!("{}.{name}", self.schema) };
        let kind = UserKind::Composite(fields);
        Some(DataType::User(Arc::new(UserType { oid, array_oid, name, sql_name, kind })))
    }
}

/// The row type of a system table with this oid, or the array over one.
pub fn system_row_type(oid: u32, version: PostgresVersion) -> Option<DataType> {
    let table =
        virtual_tables().find(|table| table.row_type_oids().is_some_and(|oids| oids.contains(&oid)))?;
    table.row_type(version).map(|row| if row.oid() == oid { row } else { DataType::array(row) })
}
