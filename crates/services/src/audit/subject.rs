//! The classes and the tables of a statement.

use std::collections::BTreeSet;

use meridian_catalog::{CatalogSnapshot, Object, ObjectId, SchemaId, TableDesc, TableId};
use meridian_plan::ddl::{CopyDirection, Ddl};
use meridian_plan::needs::Need;
use meridian_plan::session::SessionStatement;
use meridian_plan::{PlannedStatement, StatementPlan};

use super::{Class, switches_role};

/// The class that a statement's line names, and all classes under which it is logged.
pub(super) fn classes_of(planned: &PlannedStatement) -> Option<(Class, u8)> {
    let class = class_of(planned)?;
    let mut all = class as u8;
    match &planned.plan {
        StatementPlan::Explain(explain) => return classes_of(&explain.statement),
        StatementPlan::Session(statement) => match &**statement {
            SessionStatement::SetCluster { .. }
            | SessionStatement::Backup(_)
            | SessionStatement::Subscription(_)
            | SessionStatement::Job { .. } => all |= Class::Admin as u8,
            SessionStatement::CommitPrepared(_) | SessionStatement::RollbackPrepared(_) => {
                all |= Class::Ddl as u8 | Class::Role as u8 | Class::Read as u8;
            }
            SessionStatement::Copy(_) if !planned.is_read_only => all |= Class::Write as u8,
            SessionStatement::Declare { query, .. } if !query.is_read_only => all |= Class::Write as u8,
            _ => {}
        },
        StatementPlan::Ddl(ddl) => match &**ddl {
            Ddl::CreateTableAs { .. } | Ddl::Refresh { .. } => all |= Class::Read as u8 | Class::Write as u8,
            Ddl::Truncate { .. } => all |= Class::Write as u8,
            // A new schema's elements are not planned yet, and may include a GRANT.
            Ddl::Several(changes) if matches!(changes[..], [Ddl::CreateSchema { .. }]) => {
                all |= Class::Role as u8;
            }
            _ => {}
        },
        _ if planned.changes_cluster() => all |= Class::Admin as u8,
        // FOR UPDATE or RETURNING must not take a read out of the log.
        _ if planned.columns.is_some() || planned.needs.all().iter().any(only_reads) => {
            all |= Class::Read as u8
        }
        _ => {}
    }
    Some((class, all))
}

fn only_reads(need: &Need) -> bool {
    matches!(need, Need::Rows(rows) if rows.insert.is_none() && rows.update.is_none() && rows.whole.is_empty())
}

fn class_of(planned: &PlannedStatement) -> Option<Class> {
    use SessionStatement as S;
    match &planned.plan {
        StatementPlan::Ddl(ddl) if is_about_roles(ddl) => Some(Class::Role),
        StatementPlan::Ddl(_) => Some(Class::Ddl),
        StatementPlan::Explain(explain) if explain.analyze => class_of(&explain.statement),
        StatementPlan::Explain(_) => None,
        StatementPlan::Session(statement) => match &**statement {
            S::Set { name, .. } | S::Reset(Some(name)) if switches_role(name) => Some(Class::Role),
            S::LargeObjects { .. } => Some(Class::Role),
            S::SetCluster { .. } | S::Backup(_) | S::Subscription(_) | S::Job { .. } => Some(Class::Ddl),
            S::Maintenance { .. } => Some(Class::Admin),
            S::CommitPrepared(_) | S::RollbackPrepared(_) => Some(Class::Write),
            S::Savepoint(_) | S::RollbackTo(_) | S::Batch(_) => Some(Class::Transaction),
            S::Copy(copy) if matches!(copy.direction, CopyDirection::From { .. }) => Some(Class::Write),
            S::Copy(_) | S::Declare { .. } => Some(Class::Read),
            _ => None,
        },
        _ if planned.is_read_only => Some(Class::Read),
        _ => Some(Class::Write),
    }
}

fn is_about_roles(ddl: &Ddl) -> bool {
    match ddl {
        Ddl::Roles(_) | Ddl::Grant(_) | Ddl::ChangeOwner { .. } | Ddl::DropOwned { .. } => true,
        Ddl::Several(all) => all.iter().any(is_about_roles),
        _ => false,
    }
}

/// The name of the prepared transaction that a statement ends.
pub(super) fn gid_of(planned: &PlannedStatement) -> Option<&str> {
    let StatementPlan::Session(statement) = &planned.plan else { return None };
    match &**statement {
        SessionStatement::CommitPrepared(gid) | SessionStatement::RollbackPrepared(gid) => Some(gid),
        _ => None,
    }
}

/// Collects tables, views and sequences as `schema.name`. The catalog is the one from before the statement.
pub(super) struct Tables<'a> {
    pub(super) catalog: &'a CatalogSnapshot,
    pub(super) names: &'a mut BTreeSet<String>,
}

impl Tables<'_> {
    pub(super) fn of_statement(&mut self, planned: &PlannedStatement) {
        planned.uses.iter().chain(&planned.guarded).for_each(|id| self.object(*id));
        for need in planned.needs.all() {
            match need {
                Need::Rows(rows) => self.object(rows.object),
                Need::Virtual(table, _) => {
                    self.names.insert(format!("{}.{}", table.schema, table.name));
                }
                _ => {}
            }
        }
        match &planned.plan {
            StatementPlan::Ddl(ddl) => self.of_ddl(ddl),
            StatementPlan::Explain(explain) => self.of_statement(&explain.statement),
            StatementPlan::Session(statement) => match &**statement {
                SessionStatement::Declare { query, .. } => self.of_statement(query),
                SessionStatement::LockTable { tables, .. } | SessionStatement::Maintenance { tables, .. } => {
                    tables.iter().for_each(|table| self.table(table));
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn of_ddl(&mut self, ddl: &Ddl) {
        match ddl {
            Ddl::CreateTable(table) | Ddl::CreateTableAs { table, .. } => {
                self.name(table.schema, &table.name)
            }
            Ddl::CreateObject(object) | Ddl::ReplaceObject(object) => self.relation(object),
            Ddl::Drop(dropped) | Ddl::DropOwned { dropped, .. } => {
                dropped.tables.iter().for_each(|table| self.table(table));
                dropped.objects.iter().for_each(|object| self.relation(object));
                dropped.parts.iter().for_each(|(id, _)| self.object(*id));
            }
            Ddl::Refresh { table, .. }
            | Ddl::CreateIndex { table, .. }
            | Ddl::RenameIndex { table, .. }
            | Ddl::AlterTable { table, .. } => self.table(table),
            Ddl::Truncate { tables, .. } => tables.iter().for_each(|table| self.table(table)),
            Ddl::DropIndex { indexes } => indexes.iter().for_each(|(table, _)| self.table(table)),
            Ddl::Locality { table: id, .. }
            | Ddl::Secure { table: id, .. }
            | Ddl::Hint { table: id, .. }
            | Ddl::Triggers { table: id, .. }
            | Ddl::Placement { object: id, .. }
            | Ddl::Comment { object: id, .. } => self.object(*id),
            Ddl::Grant(all) => all.iter().for_each(|granted| self.object(granted.object)),
            Ddl::ChangeOwner { objects, .. } => objects.iter().for_each(|id| self.object(*id)),
            Ddl::Several(all) => all.iter().for_each(|ddl| self.of_ddl(ddl)),
            _ => {}
        }
    }

    pub(super) fn object(&mut self, id: ObjectId) {
        let catalog = self.catalog;
        if let Some(table) = catalog.table(TableId(id.0)) {
            self.table(table);
        } else if let Some(object) = catalog.object(id) {
            self.relation(object);
        }
    }

    fn relation(&mut self, object: &Object) {
        if matches!(object, Object::View(_) | Object::Sequence(_)) {
            self.name(object.head().schema, &object.head().name);
        }
    }

    fn table(&mut self, table: &TableDesc) {
        self.names.insert(format!("{}.{}", self.catalog.schema_name(table), table.name));
    }

    fn name(&mut self, schema: SchemaId, name: &str) {
        // Only the schema of temporary objects can be missing, before its first object exists.
        let schema = self.catalog.schema_by_id(schema).map_or("pg_temp", |schema| schema.name.as_str());
        self.names.insert(format!("{schema}.{name}"));
    }
}
