//! Dispatches a schema change to the method that binds it, and gives it its command tag.

use meridian_datum::{Result, SqlError};

use super::{BoundDdl, DdlBinder};
use crate::parse::ddl::DdlStatement;
use crate::parse::{Command, GrantTarget, Placed};
use crate::planned::AsOf;

impl DdlBinder<'_> {
    /// Binds a utility statement. Returns `None` if it is not a schema change.
    pub(crate) fn command(&mut self, c: &Command, as_of: Option<AsOf>) -> Result<Option<BoundDdl>> {
        Ok(Some(match c {
            Command::AlterTable { table, if_exists, action } => {
                (self.alter_command(table, *if_exists, action)?, "ALTER TABLE")
            }
            Command::Partition { table, if_exists, action } => {
                let ddl = self.partition_command(table, *if_exists, action)?;
                (ddl, "ALTER TABLE")
            }
            Command::AttachIndex { index, partition } => {
                (self.attach_index(index, partition)?, "ALTER INDEX")
            }
            Command::IndexParameters { index, if_exists, parameters } => {
                (self.set_index_parameters(index, *if_exists, parameters)?, "ALTER INDEX")
            }
            Command::Rebuild {
                what: what @ crate::parse::Rebuilt::Order { table, index: Some(index) },
                ..
            } => {
                self.with_binder(|b| b.rebuild(what))?;
                (self.mark_clustered(table, index)?, "CLUSTER")
            }
            Command::Hint(s) => (self.hint(s)?, "ALTER TABLE"),
            Command::AlterSequence { name, if_exists, change } => {
                (self.alter_sequence(name, *if_exists, change)?, "ALTER SEQUENCE")
            }
            Command::CreateSequence { name, if_not_exists, options } => {
                let ddl = self.create_sequence(name, *if_not_exists, options)?;
                (ddl, "CREATE SEQUENCE")
            }
            Command::Comment { on, text } => (self.comment(on, text.as_deref())?, "COMMENT"),
            Command::Grant(g) => {
                let tag = match (&g.on, g.revoke) {
                    (GrantTarget::ToCome { .. }, _) => "ALTER DEFAULT PRIVILEGES",
                    (_, true) => "REVOKE",
                    (_, false) => "GRANT",
                };
                (self.grant(g)?, tag)
            }
            Command::Owner(s, tag) => (self.owner_statement(s)?, tag),
            Command::Policy(s, tag) => (self.policy_statement(s)?, tag),
            Command::Publication(s, tag) => (self.publication_statement(s)?, tag),
            Command::Trigger(s, tag) => (self.trigger_statement(s)?, tag),
            Command::Role(s, tag) => (self.role_statement(s)?, tag),
            Command::Available(s) => self.set_available(s)?,
            Command::Region(s) => (self.change_regions(s)?, "ALTER DATABASE"),
            Command::DatabaseSetting { database, setting, value } => {
                let ddl = self.set_for_database(database, setting.as_deref(), value.as_deref())?;
                (ddl, "ALTER DATABASE")
            }
            Command::Placement(s) => {
                let tag = match s.kind {
                    Placed::Database => "ALTER DATABASE",
                    Placed::Table => "ALTER TABLE",
                    Placed::Index => "ALTER INDEX",
                };
                (self.set_placement(s)?, tag)
            }
            Command::Locality { table, if_exists, locality, column } => {
                let ddl = self.set_locality(table, *if_exists, locality, column.as_deref())?;
                (ddl, "ALTER TABLE")
            }
            Command::CreateDatabase {
                name,
                position,
                if_not_exists,
                owner,
                connection_limit,
                regions,
                options,
            } => {
                let ddl = self
                    .create_database(
                        name,
                        *if_not_exists,
                        owner.as_ref(),
                        *connection_limit,
                        regions,
                        options,
                    )
                    .map_err(|e| e.or_position(*position))?;
                (ddl, "CREATE DATABASE")
            }
            Command::Domain(statement) => self.domain_statement(statement)?,
            Command::Type(statement) => self.type_statement(statement)?,
            Command::Defined(statement) => self.defined_statement(statement)?,
            Command::Routine(statement) => return self.routine_statement(statement),
            Command::CreateView(v) => {
                if as_of.is_some() {
                    return Err(SqlError::unsupported("AS OF SYSTEM TIME in a view"));
                }
                if v.is_rule {
                    (self.view_rule(v)?, "CREATE RULE")
                } else {
                    (self.create_view(v)?, "CREATE VIEW")
                }
            }
            Command::AlterMaterialized(statement) => {
                (self.alter_materialized(statement)?, "ALTER MATERIALIZED VIEW")
            }
            Command::CreateMaterialized(v) => {
                if as_of.is_some() {
                    return Err(SqlError::unsupported("AS OF SYSTEM TIME in a view"));
                }
                (self.create_materialized(v)?, "CREATE MATERIALIZED VIEW")
            }
            Command::Refresh(r) => (self.refresh_materialized(r)?, "REFRESH MATERIALIZED VIEW"),
            Command::AlterView(v) => (self.alter_view(v)?, "ALTER VIEW"),
            Command::Rebuild { what, .. } => return Ok(self.reindex(what)?.map(|ddl| (ddl, "REINDEX"))),
            Command::Session(_)
            | Command::Maintenance { .. }
            | Command::Lock { .. }
            | Command::Prepare { .. }
            | Command::Declare { .. }
            | Command::Execute { .. }
            | Command::Backup(_)
            | Command::Copy(_)
            | Command::LargeObjects(..)
            | Command::SetConstraints { .. }
            | Command::Refused(_)
            | Command::Unsupported(..)
            | Command::UnsupportedObject { .. } => return Ok(None),
        }))
    }

    /// Binds table DDL.
    pub(crate) fn statement(&mut self, s: &DdlStatement) -> Result<BoundDdl> {
        Ok(match s {
            DdlStatement::CreateTable(c) => self.create_table(c)?,
            DdlStatement::AlterTable(a) => (self.alter_table(a)?, "ALTER TABLE"),
            DdlStatement::CreateIndex(c) => (self.create_index(c)?, "CREATE INDEX"),
            DdlStatement::RenameIndex { index, if_exists, to } => {
                (self.alter_index(index, *if_exists, to)?, "ALTER INDEX")
            }
            DdlStatement::CreateSchema { name, owner, if_not_exists, elements } => (
                self.create_schema(name.as_deref(), owner.as_ref(), *if_not_exists, elements)?,
                "CREATE SCHEMA",
            ),
            DdlStatement::RenameSchema { schema, to } => (self.rename_schema(schema, to)?, "ALTER SCHEMA"),
            DdlStatement::CreateExtension(c) => (self.create_extension(c)?, "CREATE EXTENSION"),
            DdlStatement::Drop(d) => self.drop(d)?,
            DdlStatement::Truncate(t) => (self.truncate(t)?, "TRUNCATE TABLE"),
        })
    }
}
