//! Properties of a statement that the session needs before planning, derived from its syntax alone.

use sqlparser::ast::{Query, SetExpr, Statement};
use sqlparser::tokenizer::Token;

use super::cursor::Cursor;
use super::ddl::{DdlStatement, DropKind, TableBody};
use super::{Command, ParsedStatement, PartitionAction, Rebuilt, RoutineSyntax, Syntax};
use crate::session::{Discard, SessionStatement};

impl ParsedStatement {
    /// The statement within a PREPARE, or else this one.
    pub fn unprepared(&self) -> &ParsedStatement {
        match &*self.syntax {
            Syntax::Command(Command::Prepare { statement, .. }) => statement,
            _ => self,
        }
    }

    /// The text of the query within a DECLARE or a COPY.
    pub fn inner_text(&self) -> Option<&str> {
        match &*self.syntax {
            Syntax::Command(Command::Declare { text, .. }) => Some(text),
            Syntax::Command(Command::Copy(copy)) => match &copy.source {
                super::copy::CopySource::Query(_, text) => Some(text),
                super::copy::CopySource::Table { .. } => None,
            },
            _ => None,
        }
    }

    /// The command's name if it cannot run inside a transaction block.
    pub fn stands_alone(&self) -> Option<&'static str> {
        match &*self.syntax {
            Syntax::Command(Command::CreateDatabase { .. }) => Some("CREATE DATABASE"),
            Syntax::Command(Command::Maintenance { command: "VACUUM", .. }) => Some("VACUUM"),
            Syntax::Command(Command::Rebuild { what, alone: true }) => Some(match what {
                Rebuilt::AllOrders => "CLUSTER",
                Rebuilt::System(_) => "REINDEX SYSTEM",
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
                    | Command::Maintenance { .. }
                    | Command::Lock { .. }
                    | Command::Refused(_)
            ),
        }
    }

    /// `true` if the statement may write, as far as its syntax tells.
    pub fn may_write(&self) -> bool {
        match &*self.syntax {
            Syntax::Ast(Statement::Query(query)) => {
                let writes = |query: &Query| {
                    use SetExpr::{Delete, Insert, Merge, Update};
                    matches!(*query.body, Insert(_) | Update(_) | Delete(_) | Merge(_))
                };
                let mut ctes = query.with.iter().flat_map(|with| &with.cte_tables);
                writes(query) || !query.locks.is_empty() || ctes.any(|cte| writes(&cte.query))
            }
            Syntax::Ast(_) | Syntax::Ddl(_) => true,
            Syntax::Explain { .. } => false,
            Syntax::Command(Command::Copy(copy)) => copy.from,
            Syntax::Command(Command::Routine(_) | Command::CreateMaterialized(_)) => true,
            Syntax::Command(Command::Lock { .. } | Command::SetConstraints { .. } | Command::Refused(_)) => {
                false
            }
            Syntax::Command(_) => self.is_planned_late(),
        }
    }

    /// The ALTER DATABASE that means the same as `UPDATE pg_database SET datistemplate = value WHERE datname = 'name'`.
    /// pg_dumpall writes that before it drops a template. Test tools set `datallowconn` in the same way.
    pub(crate) fn template_mark(&self) -> Option<Command> {
        if !matches!(&*self.syntax, Syntax::Ast(Statement::Update(_))) || !self.text.contains("pg_database") {
            return None;
        }
        let tokens = super::lexer::tokens(&self.text).ok()?;
        let mut c = Cursor::new(&tokens, &self.text);
        c.expect_word("UPDATE").ok()?;
        let table = c.dotted().ok()?.join(".");
        let is_it = matches!(&*table, "pg_database" | "pg_catalog.pg_database") && c.word("SET");
        let option =
            c.optional_choice(&[("DATISTEMPLATE", "is_template"), ("DATALLOWCONN", "allow_connections")])?;
        (is_it && c.token(&Token::Eq)).then_some(())?;
        let value = super::commands::setting_parameter(&mut c).ok()?;
        (c.words(&["WHERE", "DATNAME"]) && c.token(&Token::Eq)).then_some(())?;
        let database = super::types::string(&mut c).ok().filter(|_| c.at_end())?;
        Some(Command::Defined(Box::new(super::DefinedSyntax::DatabaseOptions {
            database,
            options: vec![(option.to_owned(), Some(value))],
        })))
    }

    /// `true` for a schema change with `AT TIMESTAMP`.
    pub fn is_scheduled(&self) -> bool {
        self.clauses.at_timestamp.is_some()
    }
}
