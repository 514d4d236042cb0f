//! What the text plugins tell of tables, columns and types.

/// What `wal2json` and `test_decoding` tell of a table beyond its [`Relation`](crate::Relation).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableDetails {
    /// The name with its schema, quoted as in SQL.
    pub quoted_name: String,
    /// One for each column of the relation.
    pub columns: Vec<ColumnDetails>,
}

/// The same of a column.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ColumnDetails {
    /// The name, quoted as in SQL.
    pub quoted_name: String,
    /// `pg_attribute.attnum`
    pub position: i32,
    /// It accepts NULL.
    pub is_optional: bool,
    /// It is part of a primary key that is not deferrable.
    pub is_primary: bool,
    /// The default, as `pg_get_expr` gives it.
    pub default: Option<String>,
    /// The declared type.
    pub ty: TypeWords,
    /// The type beneath it, if it is a domain.
    pub base: Option<TypeWords>,
}

/// The spellings of a type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TypeWords {
    /// Its object id.
    pub oid: u32,
    /// `pg_type.typname`
    pub name: String,
    /// `format_type` with the modifier.
    pub full: String,
    /// `format_type` without it.
    pub bare: String,
}
