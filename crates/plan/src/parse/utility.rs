//! How a statement stands to transactions and to the steps of the extended protocol, as its words alone tell.

use sqlparser::ast::{ObjectType, Statement};

use super::{Command, ParsedStatement, PartitionAction, Rebuilt, Syntax};
use crate::session::{Discard, SessionStatement};

impl ParsedStatement {
    /// The command's name, where it can't be a part of a transaction that has more than this statement.
    pub fn stands_alone(&self) -> Option<&'static str> {
        match &*self.syntax {
            Syntax::Command(Command::CreateDatabase { .. }) => Some("CREATE DATABASE"),
            Syntax::Command(Command::Maintenance { command: "VACUUM", .. }) => Some("VACUUM"),
            Syntax::Command(Command::Rebuild { what, alone: true }) => Some(match what {
                Rebuilt::Database(None) => "CLUSTER",
                Rebuilt::Schema(_) => "REINDEX SCHEMA",
                Rebuilt::Database(_) => "REINDEX DATABASE",
                _ => "REINDEX CONCURRENTLY",
            }),
            Syntax::Command(Command::Partition { action, .. })
                if matches!(**action, PartitionAction::Detach { concurrently: true, .. }) =>
            {
                Some("ALTER TABLE ... DETACH CONCURRENTLY")
            }
            Syntax::Command(Command::Session(SessionStatement::Discard(Discard::All))) => Some("DISCARD ALL"),
            Syntax::Ast(Statement::Drop { object_type: ObjectType::Database, .. }) => Some("DROP DATABASE"),
            Syntax::Ast(Statement::Drop { object_type: ObjectType::Index, .. })
                if self.hooks.concurrently =>
            {
                Some("DROP INDEX CONCURRENTLY")
            }
            Syntax::Ast(Statement::CreateIndex(index)) if index.concurrently => {
                Some("CREATE INDEX CONCURRENTLY")
            }
            _ => None,
        }
    }

    /// Whether its names are looked for when it runs and no sooner: it may be parsed before what it names is made. So it is
    /// with statements that neither read nor write rows, and have neither parameters nor a result.
    pub fn is_planned_late(&self) -> bool {
        match &*self.syntax {
            Syntax::Ast(Statement::CreateTable(table)) => table.query.is_none(),
            Syntax::Ast(statement) => matches!(
                statement,
                Statement::CreateIndex(_)
                    | Statement::AlterTable(_)
                    | Statement::AlterIndex { .. }
                    | Statement::AlterSchema(_)
                    | Statement::CreateSchema { .. }
                    | Statement::Drop { .. }
                    | Statement::Truncate(_)
            ),
            Syntax::Command(command) => matches!(
                command,
                Command::AlterTable { .. }
                    | Command::Comment { .. }
                    | Command::Grant(_)
                    | Command::Owner(..)
                    | Command::Policy(..)
                    | Command::Publication(..)
                    | Command::Role(..)
                    | Command::CreateDatabase { .. }
                    | Command::Locality { .. }
                    | Command::Placement(_)
                    | Command::Region(_)
                    | Command::LimitConnections { .. }
                    | Command::Maintenance { .. }
                    | Command::Lock { .. }
            ),
        }
    }

    /// Whether it is a schema change that is to take effect at a time of the user's choice.
    pub fn is_scheduled(&self) -> bool {
        self.hooks.at_timestamp.is_some()
    }
}
