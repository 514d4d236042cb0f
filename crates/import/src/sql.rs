//! Pieces of statements.

/// PostgreSQL gives smaller oids to its own objects.
pub(crate) const FIRST_USER_OID: u32 = 16_384;

/// A quoted name.
pub(crate) fn ident(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A quoted string. All sessions of the import have `standard_conforming_strings`.
pub(crate) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// True for the row `o` of a system table unless the object belongs to an extension. A dump has only such objects.
pub(crate) fn outside_extensions(catalog: &str) -> String {
    format!(
        "o.oid NOT IN (SELECT objid FROM pg_depend WHERE classid = '{catalog}'::regclass AND deptype = 'e')"
    )
}

/// True for the row `n` of `pg_namespace` if users have made the schema's objects.
pub(crate) const USER_SCHEMA: &str =
    "n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', 'meridian')";

/// The users' rows of `pg_class`, as `o` with their schema `n`. Conditions may follow after `AND`.
pub(crate) fn user_relations() -> String {
    let is_own = outside_extensions("pg_class");
    format!("pg_class o JOIN pg_namespace n ON n.oid = o.relnamespace WHERE {USER_SCHEMA} AND {is_own}")
}

/// The name of a row of [`user_relations`], with only the quotes that it needs.
pub(crate) const LABEL: &str = "format('%I.%I', n.nspname, o.relname)";

pub(crate) const THIS_DATABASE: &str = "(SELECT oid FROM pg_database WHERE datname = current_database())";
