//! Statements of the session.

use std::sync::Arc;

use meridian_catalog::{ColumnId, Relation, TableRef, Timing};
use meridian_datum::{DataType, Result, SqlError, SqlState};

use super::expr::{Clause, Cx};
use super::scope::Scope;
use super::{At, Binder, Resolver};
use crate::backup::{BackupAction, BackupStatement};
use crate::expr::Expr;
use crate::lower::Lowerer;
use crate::needs::Need;
use crate::parse::{Command, MaintainedTable, RoutineSyntax, TableName};
use crate::planned::AsOf;
use crate::session::SessionStatement;

impl Binder<'_> {
    pub(crate) fn command(&mut self, c: &Command, as_of: Option<AsOf>) -> Result<SessionStatement> {
        Ok(match c {
            Command::Session(s) => {
                if matches!(s, SessionStatement::SetCluster { .. } | SessionStatement::Job { .. }) {
                    self.effects.needs.push(Need::Superuser("the cluster"));
                }
                with_snapshot(s.clone(), as_of)
            }
            Command::Maintenance { command, analyze, tables } => {
                if *command == "CHECKPOINT" {
                    self.effects.needs.push(Need::Member("CHECKPOINT", &["pg_checkpoint"]));
                }
                let verb = if *command == "VACUUM" { "vacuum" } else { "analyze" };
                let mut named = Vec::with_capacity(tables.len());
                let mut columns = Vec::new();
                for t in tables {
                    if self.is_passed_over(t, verb)? {
                        continue;
                    }
                    let (table, some) = self.maintained_table(t)?;
                    columns.extend((!some.is_empty()).then_some((table.id, some)));
                    for table in self.maintained_tree(table, t.only, verb) {
                        if named.iter().all(|known: &TableRef| known.id != table.id) {
                            named.push(table);
                        }
                    }
                }
                let own = self.maintained(named, verb);
                // No table at all means every one.
                let has_work = own.is_empty() == tables.is_empty();
                let (vacuum, analyze) = (has_work && *command == "VACUUM", has_work && *analyze);
                SessionStatement::Maintenance {
                    command,
                    vacuum,
                    analyze,
                    tables: own,
                    columns,
                    indexes: Vec::new(),
                }
            }
            Command::Rebuild { what, alone } => {
                let statement = self.rebuild(what)?;
                // A table or an index stands alone only with CONCURRENTLY.
                self.check_reindex(what, *alone)?;
                statement
            }
            Command::Lock { tables, exclusive, awaits_writers, is_writer, nowait, enough, inherited } => {
                // Since PostgreSQL 16 a privilege that allows a mode also allows the weaker ones.
                let enough = if self.postgres_version().is_18() { enough.and(*inherited) } else { *enough };
                let enough = enough.and(meridian_catalog::Privileges::MAINTAIN);
                let mut all = Vec::new();
                for name in tables {
                    if let Some(tables) = self.tables_to_lock(name, enough)? {
                        all.extend(tables);
                        continue;
                    }
                    let table = self.command_table(name)?;
                    if table.materialized.is_some() {
                        let message = format!("cannot lock relation \"{}\"", table.name);
                        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                            .with_detail("This operation is not supported for materialized views."));
                    }
                    self.may_lock(&table, enough)?;
                    all.push(table.clone());
                    if !self.is_only(name.position) {
                        all.extend(self.ctx.snapshot.descendants(table.id).into_iter().cloned());
                    }
                }
                let tables = self.resolver.with_partitions(all);
                SessionStatement::LockTable {
                    tables,
                    exclusive: *exclusive,
                    awaits_writers: *awaits_writers,
                    is_writer: *is_writer,
                    nowait: *nowait,
                }
            }
            Command::Prepare { name, types, statement } => {
                let types = types
                    .iter()
                    .map(|t| Ok(self.resolver.data_type(t)?.without_modifier()))
                    .collect::<Result<Vec<DataType>>>()?;
                SessionStatement::Prepare {
                    name: name.clone(),
                    types,
                    statement: statement.with_hints(self.spanner_hints),
                }
            }
            Command::Declare { .. } => panic!("a cursor is planned with its query"),
            Command::Execute { name, args, explain } => {
                let mut bound = Vec::with_capacity(args.len());
                let scope = Scope::default();
                for a in args {
                    let e = self.expr(a, &mut Cx::new(&scope, Clause::Execute))?;
                    super::params::refuse_in(&e)?;
                    bound.push(Lowerer::new(self.ctx.snapshot).expr_alone(&e)?);
                }
                let types = bound.iter().map(Expr::ty).collect();
                let calls = match (self.effects.calls_volatile, self.effects.calls_routine) {
                    (true, _) => crate::session::ArgumentCalls::Write,
                    (false, true) => crate::session::ArgumentCalls::Read,
                    (false, false) => crate::session::ArgumentCalls::Absent,
                };
                let (name, explain) = (name.clone(), explain.clone());
                SessionStatement::Execute { name, args: bound, types, calls, explain }
            }
            Command::Backup(statement) => {
                self.effects.needs.push(match statement.action {
                    BackupAction::Restore { .. } | BackupAction::Undrop { .. } => Need::Superuser("RESTORE"),
                    BackupAction::Unschedule(_) => Need::Superuser("schedules"),
                    BackupAction::Alter { .. } if as_of.is_some() => {
                        return Err(meridian_datum::SqlError::unsupported(
                            "AS OF SYSTEM TIME in ALTER BACKUP",
                        ));
                    }
                    BackupAction::Alter { .. } => Need::Superuser("ALTER BACKUP"),
                    BackupAction::Write(_) | BackupAction::Schedule { .. } => {
                        Need::Member("BACKUP", &["pg_read_all_data", "pg_write_server_files"])
                    }
                    BackupAction::List
                    | BackupAction::ListSchedules
                    | BackupAction::Show
                    | BackupAction::Check => Need::Member("backups", &["pg_read_server_files"]),
                });
                if statement.names_key_file() {
                    self.effects.needs.push(Need::Superuser("keys in files"));
                }
                SessionStatement::Backup(Box::new(BackupStatement {
                    as_of,
                    ..BackupStatement::clone(statement)
                }))
            }
            Command::LargeObjects(oids, syntax) => self.alter_large_objects(oids, syntax)?,
            Command::Copy(c) => SessionStatement::Copy(Box::new(self.copy(c)?)),
            Command::SetConstraints { names, is_deferred } => {
                let constraints =
                    names.as_ref().map(|names| self.resolver.deferrable(names, *is_deferred)).transpose()?;
                SessionStatement::SetConstraints { constraints, is_deferred: *is_deferred }
            }
            Command::Routine(statement) => match &**statement {
                RoutineSyntax::Call(call) => self.call_procedure(call)?,
                RoutineSyntax::Do { body } => {
                    let rules = self.ctx.body_rules;
                    let block = crate::routine::parse_body(&rules.conforming(body)?)?;
                    // As in PostgreSQL, only CREATE reports shadowed variables.
                    crate::routine::check_body(&block, None, Default::default())?;
                    SessionStatement::Do { block: Arc::new(block) }
                }
                _ => unreachable!("the planner has dispatched schema changes"),
            },
            Command::Refused(error) => return Err(error.clone()),
            Command::Unsupported(what, at) => return Err(SqlError::unsupported(what).at(*at)),
            Command::UnsupportedObject { verb, kind, position } => {
                return Err(SqlError::unsupported(format!("{verb} {kind}")).at(*position));
            }
            _ => unreachable!("the planner has dispatched schema changes"),
        })
    }

    /// Whether a relation has no stored rows to maintain. `vacuumdb` names the tables of the catalog too.
    fn is_passed_over(&mut self, t: &MaintainedTable, verb: &str) -> Result<bool> {
        let name = t.name.parts.last().map_or("", String::as_str);
        match self.resolver.relation(&t.name.parts, t.name.position)? {
            Relation::Table(_) => return Ok(false),
            Relation::Virtual(table) if !table.is_view && !self.owns_database() => {
                let message =
                    format!("skipping \"{name}\" --- only superuser or database owner can {verb} it");
                self.effects.tell(SqlState::WARNING, message);
            }
            Relation::Virtual(table) if !table.is_view => {
                if let Some((column, _)) =
                    t.columns.iter().find(|(name, _)| table.columns.iter().all(|c| c.name != name))
                {
                    let message = format!("column \"{column}\" of relation \"{name}\" does not exist");
                    return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
                }
            }
            _ => self.effects.tell(
                SqlState::WARNING,
                format!("skipping \"{name}\" --- cannot {verb} non-tables or special system tables"),
            ),
        }
        Ok(true)
    }

    /// The tables that a name in VACUUM or ANALYZE stands for.
    fn maintained_tree(&mut self, table: TableRef, only: bool, verb: &str) -> Vec<TableRef> {
        if only && table.partitioning.is_some() && verb == "vacuum" {
            let message = format!("VACUUM ONLY of partitioned table \"{}\" has no effect", table.name);
            self.effects.tell(SqlState::WARNING, message);
        }
        if only {
            return vec![table];
        }
        let mut all = vec![table.clone()];
        // Children are included since PostgreSQL 18.
        if self.postgres_version().is_18() {
            all.extend(self.ctx.snapshot.descendants(table.id).into_iter().cloned());
        }
        self.resolver.with_partitions(all)
    }

    /// The table, and its columns that are named.
    fn maintained_table(&mut self, t: &MaintainedTable) -> Result<(TableRef, Vec<ColumnId>)> {
        let table = self.command_table(&t.name)?;
        let named = self.listed_columns(&table, &t.columns, true)?;
        let columns = named.into_iter().map(|ordinal| table.columns[ordinal].id).collect();
        Ok((table, columns))
    }

    pub(super) fn command_table(&mut self, t: &TableName) -> Result<meridian_catalog::TableRef> {
        let table = self.resolver.stored_table(&t.parts, t.position)?;
        self.effects.note_table(&table);
        Ok(table)
    }
}

/// `AS OF SYSTEM TIME` of BEGIN and SET TRANSACTION.
fn with_snapshot(mut s: SessionStatement, as_of: Option<AsOf>) -> SessionStatement {
    if let SessionStatement::Begin(m) | SessionStatement::SetTransaction(m) = &mut s {
        m.as_of = as_of.or(m.as_of);
    }
    s
}

impl Resolver<'_> {
    /// The oids of constraints that SET CONSTRAINTS names: all of a name in the first schema that has one.
    pub(super) fn deferrable(&self, names: &[TableName], defers: bool) -> Result<Vec<u32>> {
        let snapshot = self.ctx.snapshot;
        let database = snapshot.database(self.ctx.database).map(|d| d.id);
        let mut found = Vec::new();
        for wanted in names {
            let name = wanted.parts.last().map_or("", String::as_str);
            let path = self.ctx.search_path.iter().map(|s| if s == "$user" { self.ctx.user } else { s });
            let schemas: Vec<&str> = match wanted.parts.as_slice() {
                [.., schema, _] => vec![schema],
                _ => ["pg_temp"].into_iter().chain(path).collect(),
            };
            let in_schema = |schema: &str| {
                let schema = match schema {
                    "pg_temp" => meridian_catalog::SchemaId::TEMPORARY,
                    _ => snapshot.schema(database?, schema)?.id,
                };
                let tables = snapshot.tables_in(schema);
                // The indexes of partitions have names of their own.
                let of = |t: &TableRef| {
                    let mut own = constraints_of(t, name);
                    for index in
                        t.indexes.iter().filter(|i| i.name == name && i.timing() != Timing::Immediate)
                    {
                        let below = |p: &TableRef| {
                            Some((p.index(snapshot.index_below(t, index.id, p)?)?.constraint_oid?, true))
                        };
                        own.extend(snapshot.partition_tree(t.id).into_iter().filter_map(below));
                    }
                    // Their foreign keys may have other names too, or lie in other schemas.
                    for key in
                        t.foreign_keys.iter().filter(|k| k.name == name && k.timing != Timing::Immediate)
                    {
                        for p in snapshot.partition_tree(t.id) {
                            let oids = p.foreign_keys.iter().map(|k| k.oid);
                            let below = oids.filter(|oid| snapshot.key_lineage(p, *oid).contains(&key.oid));
                            own.extend(below.map(|oid| (oid, true)));
                        }
                    }
                    own
                };
                let constraints: Vec<(u32, bool)> = tables.flat_map(of).collect();
                (!constraints.is_empty()).then_some(constraints)
            };
            let Some(constraints) = schemas.into_iter().find_map(in_schema) else {
                let message = format!("constraint \"{}\" does not exist", wanted.parts.join("."));
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            };
            if defers && constraints.iter().any(|(_, is_deferrable)| !is_deferrable) {
                let message = format!("constraint \"{name}\" is not deferrable");
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            found.extend(
                constraints.into_iter().filter(|(_, is_deferrable)| *is_deferrable).map(|(oid, _)| oid),
            );
        }
        Ok(found)
    }
}

/// The constraints of a table with a name, and whether they are deferrable.
fn constraints_of(table: &TableRef, name: &str) -> Vec<(u32, bool)> {
    let checks = table.checks.iter().filter(|c| c.name == name).map(|c| (c.oid, false));
    let indexes = table.all_indexes().filter(|i| i.name == name);
    let indexes = indexes.filter_map(|i| Some((i.constraint_oid?, i.timing() != Timing::Immediate)));
    let keys = table.foreign_keys.iter().filter(|k| k.name == name);
    let keys = keys.map(|k| (k.oid, k.timing));
    let triggers = table.notes.triggers.iter().filter(|t| t.name == name);
    let triggers = triggers.filter_map(|t| Some((t.oid, t.constraint?)));
    let timed = keys.chain(triggers).map(|(oid, timing)| (oid, timing != Timing::Immediate));
    checks.chain(indexes).chain(timed).collect()
}
