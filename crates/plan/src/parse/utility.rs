//! Properties of a statement that the session needs before planning, derived from its syntax alone.

use super::ddl::{DdlStatement, DropKind, TableBody};
use super::{Command, ParsedStatement, PartitionAction, Rebuilt, RoutineSyntax, Syntax};
use crate::session::{Discard, SessionStatement};

impl ParsedStatement {
    /// The command's name if it cannot run inside a transaction block.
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
            Syntax::Ddl(DdlStatement::Drop(drop)) => match drop.kind {
                DropKind::Database { .. } => Some("DROP DATABASE"),
                DropKind::Index { concurrently: true } => Some("DROP INDEX CONCURRENTLY"),
                _ => None,
            },
            Syntax::Ddl(DdlStatement::CreateIndex(index)) if index.concurrently => {
                Some("CREATE INDEX CONCURRENTLY")
            }
            _ => None,
        }
    }

    /// `true` if names are resolved only at execution, so that a client may prepare the statement before its objects
    /// exist. Such a statement has no parameters and no result rows.
    pub fn is_planned_late(&self) -> bool {
        match &*self.syntax {
            Syntax::Ddl(DdlStatement::CreateTable(table)) => !matches!(table.body, TableBody::Query { .. }),
            Syntax::Ddl(_) => true,
            Syntax::Ast(_) | Syntax::Explain { .. } => false,
            Syntax::Command(Command::Routine(statement)) => {
                !matches!(**statement, RoutineSyntax::Call(_) | RoutineSyntax::Do { .. })
            }
            Syntax::Command(command) => matches!(
                command,
                Command::AlterTable { .. }
                    | Command::AlterMaterialized(_)
                    | Command::AlterSequence { .. }
                    | Command::AlterView(_)
                    | Command::AttachIndex { .. }
                    | Command::CreateSequence { .. }
                    | Command::CreateView(_)
                    | Command::DatabaseSetting { .. }
                    | Command::Defined(_)
                    | Command::Domain(_)
                    | Command::Hint(_)
                    | Command::IndexParameters { .. }
                    | Command::LargeObjects(..)
                    | Command::Partition { .. }
                    | Command::Rebuild { .. }
                    | Command::Refresh(_)
                    | Command::SetConstraints { .. }
                    | Command::Trigger(..)
                    | Command::Type(_)
                    | Command::Comment { .. }
                    | Command::Grant(_)
                    | Command::Owner(..)
                    | Command::Policy(..)
                    | Command::Publication(..)
                    | Command::Role(..)
                    | Command::CreateDatabase { .. }
                    | Command::Locality { .. }
                    | Command::Available(_)
                    | Command::Placement(_)
                    | Command::Region(_)
                    | Command::LimitConnections { .. }
                    | Command::Maintenance { .. }
                    | Command::Lock { .. }
                    | Command::Refused(_)
            ),
        }
    }

    /// `true` for a schema change with `AT TIMESTAMP`.
    pub fn is_scheduled(&self) -> bool {
        self.clauses.at_timestamp.is_some()
    }
}
