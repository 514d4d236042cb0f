//! `REINDEX` and `CLUSTER`.
//!
//! Entries of indexes are written with their rows, and old ones are removed in the background; rows lie in the order of the primary
//! key. So there is nothing to rebuild: names and rights are looked at, and an order that rows can't have is refused.

use meridian_catalog::{Hint, Part, Relation, TableRef, must_be_owner};
use meridian_datum::{Result, SqlError, SqlState};

use super::resolver::undefined_schema;
use super::{At, Binder, undefined_table};
use crate::parse::{Rebuilt, TableName};
use crate::session::SessionStatement;

impl Binder<'_> {
    pub(super) fn rebuild(&mut self, what: &Rebuilt) -> Result<SessionStatement> {
        let command = match what {
            Rebuilt::Order { .. } | Rebuilt::Database(None) => "CLUSTER",
            _ => "REINDEX",
        };
        let mut tables = Vec::new();
        match what {
            Rebuilt::Index(name) => {
                let table = match self.resolver.find_relation(&name.parts)? {
                    Some(Relation::Index(table, _)) => table,
                    Some(_) => return Err(wrong(name, "is not an index")),
                    None => return Err(undefined_table(&name.parts).at(name.position)),
                };
                self.may_rebuild(&table, "index", name)?;
                tables.push(table);
            }
            Rebuilt::Table(name) if matches!(self.resolver.find_relation(&name.parts)?, Some(Relation::Virtual(v)) if !v.is_view) =>
            {
                self.effects.needs.push(crate::needs::Need::Superuser("REINDEX of a system catalog"));
            }
            Rebuilt::Table(name) => {
                let table = self.rebuilt_table(name)?;
                self.may_rebuild(&table, "table", name)?;
                tables.push(table);
            }
            Rebuilt::Schema(name) => {
                let last = name.parts.last().map_or("", String::as_str);
                if !self.ctx.snapshot.has_schema(self.ctx.database, last) {
                    return Err(undefined_schema(last));
                }
                let snapshot = self.ctx.snapshot;
                let schema = snapshot.database(self.ctx.database).and_then(|d| snapshot.schema(d.id, last));
                if schema.is_some_and(|schema| !self.resolver.authority().is(&schema.owner)) {
                    return Err(must_be_owner("schema", last));
                }
            }
            Rebuilt::Database(Some(name)) if name.parts != [self.ctx.database] => {
                let message = "can only reindex the currently open database";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            Rebuilt::Database(Some(_)) => {
                let database = self.ctx.snapshot.database(self.ctx.database);
                if database.is_some_and(|database| !self.resolver.authority().is(&database.owner)) {
                    return Err(must_be_owner("database", self.ctx.database));
                }
            }
            Rebuilt::Database(None) => {}
            Rebuilt::Order { table: name, index } => {
                let table = self.rebuilt_table(name)?;
                self.may_rebuild(&table, "table", name)?;
                check_order(&table, index.as_deref())?;
                tables.push(table);
            }
        }
        Ok(SessionStatement::Maintenance {
            command,
            vacuum: false,
            analyze: false,
            tables,
            columns: Vec::new(),
        })
    }

    fn rebuilt_table(&mut self, name: &TableName) -> Result<TableRef> {
        match self.resolver.find_relation(&name.parts)? {
            Some(Relation::Table(table)) => Ok(table),
            Some(Relation::Virtual(_)) => self.resolver.stored_table(&name.parts, name.position),
            Some(_) => Err(wrong(name, "is not a table or materialized view")),
            None => Err(undefined_table(&name.parts).at(name.position)),
        }
    }

    fn may_rebuild(&self, table: &TableRef, kind: &'static str, name: &TableName) -> Result<()> {
        let last = name.parts.last().map_or("", String::as_str);
        if self.may_maintain(table) { Ok(()) } else { Err(must_be_owner(kind, last)) }
    }
}

fn wrong(name: &TableName, what: &str) -> SqlError {
    let message = format!("\"{}\" {what}", name.parts.last().map_or("", String::as_str));
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
}

/// Rows have the order of one index.
fn check_order(table: &TableRef, index: Option<&str>) -> Result<()> {
    let undefined = |message: String| Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
    let marked =
        table.all_indexes().find(|i| table.notes.hints.contains_key(&(Part::Index(i.id), Hint::Clustered)));
    let Some(name) = index.or(marked.map(|i| i.name.as_str())) else {
        return undefined(format!("there is no previously clustered index for table \"{}\"", table.name));
    };
    let found = table.all_indexes().find(|i| table.is_named(i) && i.name == name);
    match found {
        None => undefined(format!("index \"{name}\" for table \"{}\" does not exist", table.name)),
        Some(index) if table.is_key(index) => Ok(()),
        Some(_) => Err(SqlError::unsupported("CLUSTER by another index than the primary key's")
            .with_hint("Rows lie in the order of the primary key.")),
    }
}
