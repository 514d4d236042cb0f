//! Names of relations and schemas, resolved along a search path.

use std::sync::Arc;

use crate::descriptor::SchemaDesc;
use crate::ids::SchemaId;
use crate::snapshot::{CatalogSnapshot, Relation, VIRTUAL_SCHEMAS};
use crate::virtual_table::virtual_table;

impl CatalogSnapshot {
    /// A relation by name. `schema` is the name's qualifier; without one, the session's temporary objects are searched
    /// first, then `pg_catalog` and the search path, as in PostgreSQL. A path that names either of the two gives it that place.
    pub fn resolve(
        &self,
        database: &str,
        search_path: &[String],
        user: &str,
        schema: Option<&str>,
        name: &str,
    ) -> Option<Relation> {
        let temporary = || self.relation_in(SchemaId::TEMPORARY, name);
        match schema {
            Some("pg_temp") => temporary(),
            Some(schema) => self.resolve_in(database, schema, name),
            None => {
                let is_placed = search_path.iter().any(|s| s == "pg_temp");
                if !is_placed && let Some(found) = temporary() {
                    return Some(found);
                }
                let explicit = search_path.iter().any(|s| s == "pg_catalog");
                if !explicit && let Some(v) = virtual_table("pg_catalog", name) {
                    return Some(Relation::Virtual(v));
                }
                search_path.iter().find_map(|s| match s.as_str() {
                    "pg_temp" => temporary(),
                    "$user" => self.resolve_in(database, user, name),
                    schema => self.resolve_in(database, schema, name),
                })
            }
        }
    }

    fn resolve_in(&self, database: &str, schema: &str, name: &str) -> Option<Relation> {
        if let Some(v) = virtual_table(schema, name) {
            return Some(Relation::Virtual(v));
        }
        let database = self.database(database)?.id;
        self.relation_in(self.schema(database, schema)?.id, name)
    }

    /// Whether a schema exists, virtual ones included.
    pub fn has_schema(&self, database: &str, name: &str) -> bool {
        VIRTUAL_SCHEMAS.iter().any(|(n, _)| *n == name)
            || self.database(database).is_some_and(|d| self.schema(d.id, name).is_some())
    }

    /// The schema in which unqualified names are created: the first of the search path that exists.
    pub fn creation_schema(
        &self,
        database: &str,
        search_path: &[String],
        user: &str,
    ) -> Option<&Arc<SchemaDesc>> {
        let database = self.database(database)?.id;
        search_path.iter().find_map(|s| self.schema(database, if s == "$user" { user } else { s }))
    }
}
