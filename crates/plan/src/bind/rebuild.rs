//! `REINDEX` and `CLUSTER`.
//!
//! Entries of indexes are written with their rows, and old ones are removed in the background; rows lie in the order of the primary
//! key. So there is nothing to rebuild: names and rights are looked at, and an order that rows can't have is refused.

use meridian_catalog::{Hint, IndexId, Part, Relation, TableId, TableRef, must_be_owner};
use meridian_datum::{Result, SqlError, SqlState};

use super::resolver::undefined_schema;
use super::{At, Binder, undefined_table};
use crate::parse::{Rebuilt, TableName};
use crate::session::SessionStatement;

impl Binder<'_> {
    /// Refuses what PostgreSQL cannot do CONCURRENTLY, and tells of a table that has nothing to rebuild.
    pub(super) fn check_reindex(&mut self, what: &Rebuilt, concurrently: bool) -> Result<()> {
        let (Rebuilt::Index(name) | Rebuilt::Table(name)) = what else { return Ok(()) };
        match self.resolver.find_relation(&name.parts)? {
            Some(Relation::Virtual(table)) if concurrently && !table.is_view => {
                let message = "cannot reindex system catalogs concurrently";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            Some(Relation::Table(table))
                if table.partitioning.is_none() && !table.all_indexes().any(|i| table.is_named(i)) =>
            {
                let which = if concurrently { "that can be reindexed concurrently" } else { "to reindex" };
                self.effects.notices.push(format!("table \"{}\" has no indexes {which}", table.name));
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn rebuild(&mut self, what: &Rebuilt) -> Result<SessionStatement> {
        let command = match what {
            Rebuilt::Order { .. } | Rebuilt::AllOrders => "CLUSTER",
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
                if schema.is_some_and(|schema| !self.may_rebuild_all_of(&schema.owner)) {
                    return Err(must_be_owner("schema", last));
                }
            }
            Rebuilt::Database(Some(name)) | Rebuilt::System(Some(name))
                if name.parts != [self.ctx.database] =>
            {
                let message = "can only reindex the currently open database";
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            }
            Rebuilt::Database(_) | Rebuilt::System(_) => {
                let database = self.ctx.snapshot.database(self.ctx.database);
                if database.is_some_and(|database| !self.may_rebuild_all_of(&database.owner)) {
                    return Err(must_be_owner("database", self.ctx.database));
                }
            }
            Rebuilt::AllOrders => {}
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
            indexes: self.reindexed(what)?,
        })
    }

    /// The indexes that a REINDEX is about. Those of partitions stand for a partitioned one.
    fn reindexed(&self, what: &Rebuilt) -> Result<Vec<(TableId, IndexId)>> {
        let snapshot = self.ctx.snapshot;
        let database = snapshot.database(self.ctx.database).map(|d| d.id);
        let (schema, relation) = match what {
            Rebuilt::Index(name) | Rebuilt::Table(name) => (None, self.resolver.find_relation(&name.parts)?),
            Rebuilt::Schema(name) => (name.parts.last(), None),
            Rebuilt::Database(_) => (None, None),
            _ => return Ok(Vec::new()),
        };
        let (mut tables, only): (Vec<&TableRef>, _) = match &relation {
            Some(Relation::Table(table)) => (vec![table], None),
            Some(Relation::Index(table, index)) => (vec![table], Some((table, *index))),
            Some(_) => return Ok(Vec::new()),
            None => {
                let is_meant = |t: &&TableRef| {
                    let own = snapshot.schema_by_id(t.schema);
                    own.is_some_and(|own| {
                        Some(own.database) == database && schema.is_none_or(|name| own.name == *name)
                    })
                };
                (snapshot.tables().filter(is_meant).collect(), None)
            }
        };
        let mut indexes = Vec::new();
        let mut at = 0;
        while let Some(table) = tables.get(at).copied() {
            at += 1;
            if table.partitioning.is_some() {
                tables.extend(snapshot.partitions(table.id).into_iter().filter(|_| relation.is_some()));
                continue;
            }
            match only {
                Some((root, index)) if root.id == table.id => indexes.push((table.id, index)),
                Some((root, index)) => {
                    indexes.extend(snapshot.index_below(root, index, table).map(|own| (table.id, own)))
                }
                None => indexes.extend(table.all_indexes().map(|index| (table.id, index.id))),
            }
        }
        Ok(indexes)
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

    /// `true` if the role may rebuild a whole schema or database that has this owner.
    fn may_rebuild_all_of(&self, owner: &str) -> bool {
        let who = self.resolver.authority();
        who.is(owner) || who.is_member_of(self.ctx.snapshot, "pg_maintain")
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
