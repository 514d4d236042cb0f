//! What the names of a statement mean, in the cluster and in a backup.

use std::collections::BTreeSet;

use meridian_backup::{Manifest, RestorePlan, Scope};
use meridian_catalog::collation::EMPTY_TEMPLATE;
use meridian_catalog::{CatalogSnapshot, Relation, SchemaId, TableDesc, TableRef};
use meridian_datum::{Result, SqlError, SqlState};
use meridian_plan::backup::Things;

/// How a session looks names up.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a> {
    /// Its database.
    pub database: &'a str,
    /// The setting `search_path`.
    pub search_path: &'a [String],
    /// Its role.
    pub user: &'a str,
}

/// A backup's scope, its databases, and its tables where it does not have all of them.
type Chosen = (Scope, Vec<u32>, Vec<u32>);

fn no_database(name: &str) -> SqlError {
    SqlError::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{name}\" does not exist"))
}

/// A table's name with its schema and its database.
pub(super) fn full_name(catalog: &CatalogSnapshot, schema: SchemaId, name: &str) -> String {
    let schema = catalog.schema_by_id(schema);
    let database = schema.and_then(|s| catalog.database_by_id(s.database));
    let quote = meridian_catalog::quote_ident;
    match (database, schema) {
        (Some(d), Some(s)) => format!("{}.{}.{}", quote(&d.name), quote(&s.name), quote(name)),
        _ => quote(name),
    }
}

/// Whether backups of a scope may have what is named. Tables without a database are those of `database`.
pub(super) fn may_have(scope: &Scope, things: &Things, database: &str) -> bool {
    let has = |name: &str| scope.names.iter().any(|own| own == name);
    match (things, scope.kind) {
        (_, Scope::CLUSTER) | (Things::Tables(_), Scope::TABLES) => true,
        (Things::Cluster, _) | (Things::Databases(_), Scope::TABLES) => false,
        (Things::Databases(names), _) => names.iter().all(|name| has(name)),
        (Things::Tables(names), _) => names.iter().all(|parts| match parts.as_slice() {
            [named, _, _] => has(named),
            _ => has(database),
        }),
    }
}

impl Names<'_> {
    fn table(&self, parts: &[String], catalog: &CatalogSnapshot, database: &str) -> Result<TableRef> {
        let (database, schema, name) = match parts {
            [name] => (database, None, name),
            [schema, name] => (database, Some(schema.as_str()), name),
            [database, schema, name] => (database.as_str(), Some(schema.as_str()), name),
            _ => {
                let message = format!("improper qualified name (too many dotted names): {}", parts.join("."));
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        };
        match catalog.resolve(database, self.search_path, self.user, schema, name) {
            Some(Relation::Table(table)) => Ok(table),
            Some(_) => {
                let message = format!("\"{name}\" is not a table");
                Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
            }
            None => {
                let message = format!("relation \"{}\" does not exist", parts.join("."));
                Err(SqlError::new(SqlState::UNDEFINED_TABLE, message))
            }
        }
    }

    /// What a backup is to be of.
    pub(super) fn of_cluster(&self, things: &Things, catalog: &CatalogSnapshot) -> Result<Chosen> {
        match things {
            Things::Cluster => {
                let all = catalog.databases().map(|d| d.id.0).collect();
                Ok((Scope { kind: Scope::CLUSTER, names: Vec::new() }, all, Vec::new()))
            }
            Things::Databases(names) => {
                let names: BTreeSet<&str> =
                    names.iter().map(|name| catalog.whole_database_name(name)).collect();
                let found = names.iter().map(|name| catalog.database(name).ok_or_else(|| no_database(name)));
                let found = found.map(|d| d.map(|d| d.id.0)).collect::<Result<_>>()?;
                let names = names.into_iter().map(str::to_owned).collect();
                Ok((Scope { kind: Scope::DATABASES, names }, found, Vec::new()))
            }
            Things::Tables(names) => {
                let mut tables = Vec::with_capacity(names.len());
                for name in names {
                    let table = self.table(name, catalog, self.database)?;
                    tables.push((full_name(catalog, table.schema, &table.name), table));
                }
                tables.sort_by(|a, b| a.0.cmp(&b.0));
                tables.dedup_by(|a, b| a.1.id == b.1.id);
                let names = tables.iter().map(|(name, _)| name.clone()).collect();
                let mut ids: BTreeSet<u32> = tables.iter().map(|(_, table)| table.id.0).collect();
                // The rows of a partitioned table are those of its partitions, and a parent's include those of its children.
                let is_part = |t: &TableDesc, ids: &BTreeSet<u32>| {
                    let mut parents = t.partition.iter().map(|p| &p.parent).chain(&t.notes.lineage.parents);
                    parents.any(|parent| ids.contains(&parent.0)) && !ids.contains(&t.id.0)
                };
                while let Some(part) = catalog.tables().find(|t| is_part(t, &ids)) {
                    ids.insert(part.id.0);
                }
                let databases = tables.iter().filter_map(|(_, t)| catalog.schema_by_id(t.schema));
                let databases: BTreeSet<u32> = databases.map(|schema| schema.database.0).collect();
                let scope = Scope { kind: Scope::TABLES, names };
                Ok((scope, databases.into_iter().collect(), ids.into_iter().collect()))
            }
        }
    }

    /// What is wanted of a backup. Tables without a database are those of `database`.
    pub(super) fn of_backup(
        &self,
        things: &Things,
        name: Option<&[String]>,
        manifest: &Manifest,
        database: &str,
        now: &CatalogSnapshot,
    ) -> Result<RestorePlan> {
        let too_long = || SqlError::new(SqlState::SYNTAX_ERROR, "INTO takes the name of what is restored");
        let (covers, carried) = (manifest.covers(), super::load::carried(manifest)?);
        let then = carried.snapshot();
        match things {
            Things::Cluster => {
                if name.is_some() {
                    return Err(SqlError::unsupported("RESTORE of several things INTO one name")
                        .with_hint("Restore one database: RESTORE DATABASE ... FROM ... INTO new_name."));
                }
                if covers.kind != Scope::CLUSTER {
                    let message = format!("the backup is one of {}, not of the whole cluster", covers.text());
                    return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message)
                        .with_hint("Say what of it is wanted: RESTORE DATABASE ... or RESTORE TABLE ..."));
                }
                Ok(RestorePlan { kind: Scope::CLUSTER, ..RestorePlan::default() })
            }
            Things::Databases(names) => {
                let [wanted] = names.as_slice() else {
                    return Err(SqlError::unsupported("RESTORE of several databases by one statement"));
                };
                let found =
                    then.database(then.whole_database_name(wanted)).ok_or_else(|| no_database(wanted))?;
                if covers.kind == Scope::TABLES {
                    let message = format!("the backup is one of {}", covers.text());
                    return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(
                        "It does not have the rows of the database's other tables: RESTORE TABLE ...",
                    ));
                }
                let name = match name {
                    None => found.name.clone(),
                    Some([name]) if name.as_str() == EMPTY_TEMPLATE => {
                        let message = format!("database \"{name}\" already exists");
                        return Err(SqlError::new(SqlState::DUPLICATE_DATABASE, message));
                    }
                    Some([name]) => name.clone(),
                    Some(_) => return Err(too_long()),
                };
                let objects = vec![found.id.0];
                Ok(RestorePlan {
                    kind: Scope::DATABASES,
                    objects,
                    name: Some(name),
                    ..RestorePlan::default()
                })
            }
            Things::Tables(names) => {
                let mut objects = Vec::with_capacity(names.len());
                for name in names {
                    let table = self.table(name, then, database).map_err(|e| match name.len() {
                        ..3 => e.with_detail(format!(
                            "It was looked for in database \"{database}\". Another's is named as database.schema.table."
                        )),
                        _ => e,
                    })?;
                    if !manifest.tables.iter().any(|t| t.id == table.id.0) {
                        let message =
                            format!("the backup does not have the rows of table \"{}\"", table.name);
                        return Err(SqlError::new(SqlState::UNDEFINED_TABLE, message));
                    }
                    objects.push(table.id.0);
                }
                let (schema, name) = match name {
                    None => (None, None),
                    Some(_) if names.len() > 1 => {
                        return Err(SqlError::unsupported("RESTORE of several tables INTO one name"));
                    }
                    Some([name]) => (None, Some(name.clone())),
                    Some([schema, name]) => (Some(schema.clone()), Some(name.clone())),
                    Some(_) => return Err(too_long()),
                };
                let into = now.database(self.database).ok_or_else(|| no_database(self.database))?.id.0;
                Ok(RestorePlan { kind: Scope::TABLES, objects, into, schema, name, ..RestorePlan::default() })
            }
        }
    }
}
