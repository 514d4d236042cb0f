//! Statements of the session.

use meridian_catalog::{ColumnId, TableRef};
use meridian_datum::{DataType, Result, SqlError};

use super::expr::{Clause, Cx};
use super::scope::Scope;
use super::{At, Binder};
use crate::backup::{BackupAction, BackupStatement};
use crate::expr::Expr;
use crate::lower::Lowerer;
use crate::needs::Need;
use crate::parse::{Command, GrantTarget, MaintainedTable, Placed, TableName};
use crate::planned::AsOf;
use crate::session::SessionStatement;

/// What a command is bound to.
pub(crate) enum BoundCommand {
    Session(SessionStatement),
    Ddl(crate::ddl::Ddl, &'static str),
}

impl Binder<'_> {
    pub(crate) fn command(&mut self, c: &Command, as_of: Option<AsOf>) -> Result<BoundCommand> {
        Ok(BoundCommand::Session(match c {
            Command::Session(s) => {
                if matches!(s, SessionStatement::SetCluster { .. } | SessionStatement::Job { .. }) {
                    self.needs.push(Need::Superuser("the cluster"));
                }
                with_snapshot(s.clone(), as_of)
            }
            Command::Maintenance { command, analyze, tables } => {
                let mut named = Vec::with_capacity(tables.len());
                let mut columns = Vec::new();
                for t in tables {
                    let (table, some) = self.maintained_table(t)?;
                    columns.extend((!some.is_empty()).then_some((table.id, some)));
                    named.push(table);
                }
                let named = self.with_partitions(named);
                let verb = if *command == "VACUUM" { "vacuum" } else { "analyze" };
                let own = self.maintained(named, verb);
                // No table at all means every one.
                let analyze = *analyze && own.is_empty() == tables.is_empty();
                SessionStatement::Maintenance { command, analyze, tables: own, columns }
            }
            Command::Rebuild { what, .. } => self.rebuild(what)?,
            Command::Lock { tables, exclusive, nowait, enough } => {
                let tables = tables.iter().map(|t| self.command_table(t)).collect::<Result<Vec<_>>>()?;
                tables.iter().try_for_each(|t| self.may_lock(t, *enough))?;
                let tables = self.with_partitions(tables);
                SessionStatement::LockTable { tables, exclusive: *exclusive, nowait: *nowait }
            }
            Command::Prepare { name, types, statement } => {
                let types = types
                    .iter()
                    .map(|t| Ok(self.data_type(t)?.without_modifier().base()))
                    .collect::<Result<Vec<DataType>>>()?;
                SessionStatement::Prepare { name: name.clone(), types, statement: statement.clone() }
            }
            Command::Declare { .. } => panic!("a cursor is planned with its query"),
            Command::Execute { name, args, explain } => {
                let mut bound = Vec::with_capacity(args.len());
                let scope = Scope::default();
                for a in args {
                    let e = self.expr(a, &mut Cx::new(&scope, Clause::Execute))?;
                    bound.push(Lowerer::new(self.ctx.snapshot).expr_alone(&e)?);
                }
                let types = bound.iter().map(Expr::ty).collect();
                SessionStatement::Execute { name: name.clone(), args: bound, types, explain: explain.clone() }
            }
            Command::Backup(statement) => {
                self.needs.push(match statement.action {
                    BackupAction::Restore { .. } | BackupAction::Undrop { .. } => Need::Superuser("RESTORE"),
                    BackupAction::Unschedule(_) => Need::Superuser("schedules"),
                    BackupAction::Write(_) | BackupAction::Schedule { .. } => {
                        Need::Member("BACKUP", &["pg_read_all_data", "pg_write_server_files"])
                    }
                    BackupAction::List
                    | BackupAction::ListSchedules
                    | BackupAction::Show
                    | BackupAction::Check => Need::Member("backups", &["pg_read_server_files"]),
                });
                SessionStatement::Backup(Box::new(BackupStatement {
                    as_of,
                    ..BackupStatement::clone(statement)
                }))
            }
            Command::Copy(c) => SessionStatement::Copy(Box::new(self.copy(c)?)),
            Command::AlterTable { table, if_exists, action } => {
                return Ok(BoundCommand::Ddl(self.alter_command(table, *if_exists, action)?, "ALTER TABLE"));
            }
            Command::Partition { table, if_exists, action } => {
                let ddl = self.partition_command(table, *if_exists, action)?;
                return Ok(BoundCommand::Ddl(ddl, "ALTER TABLE"));
            }
            Command::AttachIndex { index, partition } => {
                return Ok(BoundCommand::Ddl(self.attach_index(index, partition)?, "ALTER INDEX"));
            }
            Command::IndexParameters { index, parameters } => {
                return Ok(BoundCommand::Ddl(self.set_index_parameters(index, parameters)?, "ALTER INDEX"));
            }
            Command::Hint(s) => return Ok(BoundCommand::Ddl(self.hint(s)?, "ALTER TABLE")),
            Command::AlterSequence { name, if_exists, change } => {
                return Ok(BoundCommand::Ddl(
                    self.alter_sequence(name, *if_exists, change)?,
                    "ALTER SEQUENCE",
                ));
            }
            Command::CreateSequence { name, if_not_exists, options } => {
                let ddl = self.create_sequence(name, *if_not_exists, options)?;
                return Ok(BoundCommand::Ddl(ddl, "CREATE SEQUENCE"));
            }
            Command::Comment { on, text } => {
                return Ok(BoundCommand::Ddl(self.comment(on, text.as_deref())?, "COMMENT"));
            }
            Command::SetConstraints { names, is_deferred } => {
                let constraints = names.as_ref().map(|names| self.deferrable(names)).transpose()?;
                SessionStatement::SetConstraints { constraints, is_deferred: *is_deferred }
            }
            Command::Grant(g) => {
                let tag = match (&g.on, g.revoke) {
                    (GrantTarget::ToCome { .. }, _) => "ALTER DEFAULT PRIVILEGES",
                    (_, true) => "REVOKE",
                    (_, false) => "GRANT",
                };
                return Ok(BoundCommand::Ddl(self.grant(g)?, tag));
            }
            Command::Owner(s, tag) => return Ok(BoundCommand::Ddl(self.owner_statement(s)?, tag)),
            Command::Policy(s, tag) => return Ok(BoundCommand::Ddl(self.policy_statement(s)?, tag)),
            Command::Publication(s, tag) => {
                return Ok(BoundCommand::Ddl(self.publication_statement(s)?, tag));
            }
            Command::Trigger(s, tag) => return Ok(BoundCommand::Ddl(self.trigger_statement(s)?, tag)),
            Command::Role(s, tag) => return Ok(BoundCommand::Ddl(self.role_statement(s)?, tag)),
            Command::Region(s) => {
                return Ok(BoundCommand::Ddl(self.change_regions(s)?, "ALTER DATABASE"));
            }
            Command::LimitConnections { database, position, limit } => {
                let ddl = self.limit_connections(database, *limit).map_err(|e| e.or_position(*position))?;
                return Ok(BoundCommand::Ddl(ddl, "ALTER DATABASE"));
            }
            Command::DatabaseSetting { database, setting, value } => {
                let ddl = self.set_for_database(database, setting.as_deref(), value.as_deref())?;
                return Ok(BoundCommand::Ddl(ddl, "ALTER DATABASE"));
            }
            Command::Placement(s) => {
                let tag = match s.kind {
                    Placed::Database => "ALTER DATABASE",
                    Placed::Table => "ALTER TABLE",
                    Placed::Index => "ALTER INDEX",
                };
                return Ok(BoundCommand::Ddl(self.set_placement(s)?, tag));
            }
            Command::Locality { table, if_exists, locality } => {
                let ddl = self.set_locality(table, *if_exists, locality)?;
                return Ok(BoundCommand::Ddl(ddl, "ALTER TABLE"));
            }
            Command::CreateDatabase { name, position, if_not_exists, owner, connection_limit, regions } => {
                let ddl = self
                    .create_database(name, *if_not_exists, owner.as_ref(), *connection_limit, regions)
                    .map_err(|e| e.or_position(*position))?;
                return Ok(BoundCommand::Ddl(ddl, "CREATE DATABASE"));
            }
            Command::Domain(statement) => {
                let (ddl, tag) = self.domain_statement(statement)?;
                return Ok(BoundCommand::Ddl(ddl, tag));
            }
            Command::Type(statement) => return self.type_statement(statement),
            Command::Defined(statement) => return self.defined_statement(statement),
            Command::Routine(statement) => return self.routine_statement(statement),
            Command::CreateView(v) => {
                if as_of.is_some() {
                    return Err(SqlError::unsupported("AS OF SYSTEM TIME in a view"));
                }
                return Ok(BoundCommand::Ddl(self.create_view(v)?, "CREATE VIEW"));
            }
            Command::AlterMaterialized(statement) => {
                return Ok(BoundCommand::Ddl(self.alter_materialized(statement)?, "ALTER MATERIALIZED VIEW"));
            }
            Command::CreateMaterialized(v) => {
                if as_of.is_some() {
                    return Err(SqlError::unsupported("AS OF SYSTEM TIME in a view"));
                }
                return Ok(BoundCommand::Ddl(self.create_materialized(v)?, "CREATE MATERIALIZED VIEW"));
            }
            Command::Refresh(r) => {
                return Ok(BoundCommand::Ddl(self.refresh_materialized(r)?, "REFRESH MATERIALIZED VIEW"));
            }
            Command::AlterView(v) => return Ok(BoundCommand::Ddl(self.alter_view(v)?, "ALTER VIEW")),
            Command::Unsupported(what, at) => return Err(SqlError::unsupported(what).at(*at)),
            Command::UnsupportedObject { verb, kind, position } => {
                return Err(SqlError::unsupported(format!("{verb} {kind}")).at(*position));
            }
        }))
    }

    /// The table, and its columns that are named.
    fn maintained_table(&mut self, t: &MaintainedTable) -> Result<(TableRef, Vec<ColumnId>)> {
        let table = self.command_table(&t.name)?;
        let named = if t.columns.is_empty() { Vec::new() } else { self.copy_columns(&table, &t.columns)? };
        let columns = named.into_iter().map(|ordinal| table.columns[ordinal].id).collect();
        Ok((table, columns))
    }

    pub(super) fn command_table(&mut self, t: &TableName) -> Result<meridian_catalog::TableRef> {
        let table = self.stored_table(&t.parts, t.position)?;
        self.note_table(&table);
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
