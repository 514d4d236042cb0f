//! Names of relations and schemas, resolved along a search path.

use std::sync::Arc;

use meridian_datum::PostgresVersion;

use crate::descriptor::SchemaDesc;
use crate::ids::SchemaId;
use crate::snapshot::{CatalogSnapshot, Relation, VIRTUAL_SCHEMAS};
use crate::virtual_table::virtual_table;

impl Relation {
    /// `false` for a system table that sessions of this version lack.
    pub fn exists_in(&self, version: PostgresVersion) -> bool {
        !matches!(self, Relation::Virtual(table) if !table.exists_in(version))
    }
}

fn of_all_versions(schema: &str, name: &str) -> Option<Relation> {
    virtual_table(schema, name).filter(|table| table.exists_in(PostgresVersion::V15)).map(Relation::Virtual)
}

impl CatalogSnapshot {
    /// A relation by name. `schema` is the name's qualifier; without one, the session's temporary objects are searched
    /// first, then `pg_catalog` and the search path, as in PostgreSQL. A path that names either of the two gives it that place.
    ///
    /// The system tables that PostgreSQL 15 lacks are found last, so that they take no name from a user's relation. Callers
    /// that know the session's version ask [`Relation::exists_in`].
    pub fn resolve(
        &self,
        database: &str,
        search_path: &[String],
        user: &str,
        schema: Option<&str>,
        name: &str,
    ) -> Option<Relation> {
        let newer = || virtual_table(schema.unwrap_or("pg_catalog"), name).map(Relation::Virtual);
        self.resolve_in_path(database, search_path, user, schema, name).or_else(newer)
    }

    fn resolve_in_path(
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
                if !explicit && let Some(found) = of_all_versions("pg_catalog", name) {
                    return Some(found);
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
        if let Some(found) = of_all_versions(schema, name) {
            return Some(found);
        }
        let database = self.database(database)?;
        let schema = self.schema(database.id, schema)?.id;
        // The view is in `pg_catalog`, and also where its extension was made.
        let is_of_extension =
            name == "pg_stat_statements" && database.notes.extensions.get(name) == Some(&schema);
        self.relation_in(schema, name)
            .or_else(|| if is_of_extension { of_all_versions("pg_catalog", name) } else { None })
    }

    /// The schemas in which a user's type is looked for: the one that is named, or else those of the search path. The
    /// temporary schema comes first, unless the path gives it another place.
    pub fn type_schemas(
        &self,
        database: &str,
        search_path: &[String],
        user: &str,
        schema: Option<&str>,
    ) -> Vec<SchemaId> {
        let Some(database) = self.database(database) else { return Vec::new() };
        let named = |name: &str| match name {
            "pg_temp" => self.schema_by_id(SchemaId::TEMPORARY).map(|schema| schema.id),
            _ => self.schema(database.id, name).map(|schema| schema.id),
        };
        if let Some(name) = schema {
            return named(name).into_iter().collect();
        }
        let path = search_path.iter().map(|s| if s == "$user" { user } else { s.as_str() });
        let mut all: Vec<SchemaId> = path.filter_map(named).collect();
        if let Some(temporary) = named("pg_temp").filter(|id| !all.contains(id)) {
            all.insert(0, temporary);
        }
        all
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
