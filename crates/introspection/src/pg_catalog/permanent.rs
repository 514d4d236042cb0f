//! The rows about built-in objects, where they are many and no schema change affects them.

use meridian_catalog::{CatalogSnapshot, VirtualTable};

use super::{Context, Rows, rows_in};
use crate::functions::{Scope, SessionInfo};

/// `true` if a table consists of its [`permanent_rows`] and its [`users_rows`](super::users_rows).
pub fn has_permanent_rows(table: &VirtualTable) -> bool {
    matches!(
        (table.schema, table.name),
        ("pg_catalog", "pg_attribute" | "pg_class" | "pg_proc" | "pg_type")
            | ("information_schema", "columns" | "parameters")
    )
}

/// The built-in rows of such a table. They depend only on the session's version and on the name of its database, and
/// the oids in their key columns lie below those of users' objects.
pub fn permanent_rows(table: &VirtualTable, session: &dyn SessionInfo) -> Rows {
    assert!(has_permanent_rows(table), "the built-in rows of {} may change", table.name);
    rows_in(Context::new(Scope { snapshot: &CatalogSnapshot::default(), session }), table)
}

#[cfg(test)]
mod tests {
    use meridian_catalog::{FIRST_USER_OID, virtual_tables};

    use super::*;
    use crate::fixture::snapshot;
    use crate::pg_catalog::{users_rows, virtual_rows};
    use crate::test_session::session;

    #[test]
    fn permanent_rows_and_those_of_users_make_the_table() {
        let (snapshot, session) = (snapshot(), session(&["public"]));
        for table in virtual_tables().filter(|table| has_permanent_rows(table)) {
            let mut parts = permanent_rows(table, &session);
            let is_oid_key = |at: &usize| table.is_key(*at) && table.columns[*at].ty.is_oid_like();
            for key in (0..table.columns.len()).filter(is_oid_key) {
                let greatest = parts.iter().filter_map(|row| row[key].expect_int()).max();
                assert!(greatest < Some(FIRST_USER_OID.into()), "{} has the oid {greatest:?}", table.name);
            }
            parts.extend(users_rows(table, &snapshot, &session));
            let whole = virtual_rows(table, &snapshot, &session).unwrap();
            let [parts, whole] = [parts, whole].map(|rows| {
                let mut lines: Vec<String> = rows.iter().map(|row| format!("{row:?}")).collect();
                lines.sort_unstable();
                lines
            });
            assert_eq!(parts.iter().zip(&whole).find(|(a, b)| a != b), None, "{}", table.name);
            assert_eq!(parts.len(), whole.len(), "{}", table.name);
        }
    }
}
