//! Identifiers of catalog objects.
//!
//! Every object that PostgreSQL's catalog would give an oid draws it from one cluster-wide counter, so that an oid names
//! one object in any system table. Column and index numbers count within their table and are never used again after
//! a drop: keys and rows on disk carry them.

use std::fmt;

pub use meridian_keys::FIRST_USER_OID;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
        pub struct $name(pub u32);

        impl $name {
            /// The oid that clients see.
            pub fn oid(self) -> u32 {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

id!(
    /// A database.
    DatabaseId
);
id!(
    /// A schema of a database.
    SchemaId
);
id!(
    /// A table; also the number in its keys.
    TableId
);
id!(
    /// Whatever has an oid, a name and an owner: a table, a view, a sequence, a type.
    ObjectId
);

impl From<TableId> for ObjectId {
    fn from(table: TableId) -> Self {
        ObjectId(table.0)
    }
}

impl From<SchemaId> for ObjectId {
    fn from(schema: SchemaId) -> Self {
        ObjectId(schema.0)
    }
}

impl From<DatabaseId> for ObjectId {
    fn from(database: DatabaseId) -> Self {
        ObjectId(database.0)
    }
}

id!(
    /// A column within its table, from 1 in order of creation.
    ColumnId
);
id!(
    /// An index within its table; 1 is the primary index.
    IndexId
);

impl IndexId {
    /// The primary index of every table.
    pub const PRIMARY: IndexId = IndexId(1);
}

impl ObjectId {
    /// Stands for the numbering of rows by `ctid`, which changes with cluster versions 5 and 6. A transaction that has
    /// used it cannot go on across such a change. The value is the oid of the type `tid`.
    pub const CTIDS: ObjectId = ObjectId(27);
}
