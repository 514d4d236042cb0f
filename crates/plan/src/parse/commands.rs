//! Dispatch of utility statements to their grammars, and the grammar of transaction control, settings and PREPARE.

use std::sync::Arc;

use meridian_catalog::Privileges;
use meridian_catalog::quote_ident;
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::cursor::{Cursor, option_text};
use super::lock::lock;
use super::sequences::{SequenceChange, SequenceOptions};
use super::{
    DomainSyntax, GrantSyntax, HintSyntax, NewRegions, OwnerSyntax, ParsedStatement, PartitionAction,
    PolicySyntax, PublicationSyntax, Rebuilt, RegionSyntax, RoleName, RoleSyntax, RoutineSyntax, Subject,
    TriggerSyntax, TypeSyntax, parse_statement, references,
};
use crate::backup::BackupStatement;
use crate::planned::AsOf;
use crate::session::{Discard, Isolation, JobAction, Listening, SessionStatement, TransactionModes};

use super::copy::CopySyntax;
use super::views::{AlterView, CreateMaterialized, CreateView, Refresh};

/// A utility statement.
#[derive(Debug)]
pub(crate) enum Command {
    /// A statement that needs no name resolution.
    Session(SessionStatement),
    /// `VACUUM`, `ANALYZE`, `CHECKPOINT`
    Maintenance { command: &'static str, analyze: bool, tables: Vec<MaintainedTable> },
    /// `REINDEX`, `CLUSTER`; `alone`: not in a transaction block.
    Rebuild { what: Rebuilt, alone: bool },
    /// `LOCK TABLE`; each privilege of `enough` allows the mode, and each of `inherited` allows a stronger one.
    Lock {
        tables: Vec<TableName>,
        exclusive: bool,
        awaits_writers: bool,
        is_writer: bool,
        nowait: bool,
        enough: Privileges,
        inherited: Privileges,
    },
    /// `ATTACH PARTITION`, `DETACH PARTITION`
    Partition { table: TableName, if_exists: bool, action: Box<PartitionAction> },
    /// `ALTER INDEX ... ATTACH PARTITION`
    AttachIndex { index: TableName, partition: TableName },
    /// `ALTER INDEX ... SET/RESET (...)`
    IndexParameters { index: TableName, if_exists: bool, parameters: Vec<(String, Option<String>)> },
    /// `PREPARE`
    Prepare { name: String, types: Vec<sqlparser::ast::DataType>, statement: Arc<ParsedStatement> },
    /// `DECLARE`
    Declare {
        name: String,
        options: crate::session::CursorOptions,
        query: Arc<ParsedStatement>,
        text: Arc<str>,
    },
    /// `EXECUTE`
    Execute { name: String, args: Vec<sqlparser::ast::Expr>, explain: Option<Arc<ParsedStatement>> },
    /// `BACKUP`, `RESTORE` and the other statements about backups
    Backup(Box<BackupStatement>),
    /// `COPY`
    Copy(Box<CopySyntax>),
    /// `ALTER TABLE ... SET/RESET (...)`, `SET SCHEMA`
    AlterTable { table: TableName, if_exists: bool, action: AlterSyntax },
    /// `ALTER TABLE` with a storage hint, such as `SET STATISTICS` or `CLUSTER ON`
    Hint(HintSyntax),
    /// `ALTER TABLE ... SET LOCALITY`
    Locality {
        table: TableName,
        if_exists: bool,
        locality: meridian_catalog::Locality,
        column: Option<String>,
    },
    /// `SET AVAILABLE` of a database, or `SET LOCALITY AVAILABLE` of a table.
    Available(Box<super::AvailableSyntax>),
    /// `SET PLACEMENT`, `RESET PLACEMENT`
    Placement(Box<super::PlacementSyntax>),
    /// `ALTER DATABASE` about regions
    Region(Box<RegionSyntax>),
    /// `ALTER DATABASE ... SET`, `RESET`. Without a setting all are reset.
    DatabaseSetting { database: String, setting: Option<String>, value: Option<String> },
    /// `ALTER SEQUENCE`
    AlterSequence { name: TableName, if_exists: bool, change: SequenceChange },
    /// A statement about the large objects with these oids.
    LargeObjects(Vec<u32>, super::LargeObjectSyntax),
    /// `COMMENT ON`
    Comment { on: Subject, text: Option<String> },
    /// `CREATE SEQUENCE`
    CreateSequence { name: TableName, if_not_exists: bool, options: SequenceOptions },
    /// `SET CONSTRAINTS`; `None` is ALL.
    SetConstraints { names: Option<Vec<TableName>>, is_deferred: bool },
    /// `CREATE DATABASE`
    CreateDatabase {
        name: String,
        position: u32,
        if_not_exists: bool,
        owner: Option<RoleName>,
        connection_limit: i32,
        regions: NewRegions,
        /// TEMPLATE and the options about the locale, by their names in lower case.
        options: Vec<(String, String)>,
    },
    /// `GRANT`, `REVOKE`, `ALTER DEFAULT PRIVILEGES`
    Grant(Box<GrantSyntax>),
    /// `ALTER ... OWNER TO` and the like, with its tag.
    Owner(OwnerSyntax, &'static str),
    /// Policies of a table, with the tag.
    Policy(Box<PolicySyntax>, &'static str),
    /// A statement about a publication, with its command tag.
    Publication(Box<PublicationSyntax>, &'static str),
    /// Triggers of a table, with the tag.
    Trigger(Box<TriggerSyntax>, &'static str),
    /// Statements about roles, with their tags.
    Role(Box<RoleSyntax>, &'static str),
    /// `CREATE DOMAIN`, `ALTER DOMAIN`, `DROP DOMAIN`
    Domain(Box<DomainSyntax>),
    /// `CREATE TYPE`, `ALTER TYPE`
    Type(Box<TypeSyntax>),
    /// Statements about functions and procedures, `CALL`, `DO`
    Routine(Box<RoutineSyntax>),
    /// Statements about aggregates, operators and casts
    Defined(Box<super::DefinedSyntax>),
    /// `ALTER MATERIALIZED VIEW`, as ALTER TABLE
    AlterMaterialized(Box<super::Syntax>),
    /// `CREATE MATERIALIZED VIEW`
    CreateMaterialized(Box<CreateMaterialized>),
    /// `CREATE VIEW`
    CreateView(Box<CreateView>),
    /// `REFRESH MATERIALIZED VIEW`
    Refresh(Refresh),
    /// `ALTER VIEW`
    AlterView(Box<AlterView>),
    /// Table DDL with an unsupported clause. The error is raised when the statement is planned.
    Refused(SqlError),
    /// The name and position of an unsupported feature.
    Unsupported(&'static str, u32),
    /// A statement about a kind of object that the database does not have.
    UnsupportedObject { verb: &'static str, kind: &'static str, position: u32 },
}

/// An action of `ALTER TABLE` that must be the only one of its statement.
#[derive(Debug)]
pub(crate) enum AlterSyntax {
    SetParameters(Vec<(String, Option<String>)>),
    SetSchema(String),
    /// `None` for `SET NO INTERLEAVE`.
    Interleave(Option<super::ddl::InterleaveClause>),
}

/// A possibly qualified name, with its position.
#[derive(Clone, Debug)]
pub(crate) struct TableName {
    pub(crate) parts: Vec<String>,
    pub(crate) position: u32,
}

impl TableName {
    /// The name without its qualifiers.
    pub(crate) fn last(&self) -> &str {
        self.parts.last().map_or("", String::as_str)
    }
}

/// A table of `VACUUM` or `ANALYZE`, with the columns that are named.
#[derive(Clone, Debug)]
pub(crate) struct MaintainedTable {
    pub(crate) name: TableName,
    /// Without its partitions and children.
    pub(crate) only: bool,
    pub(crate) columns: Vec<(String, u32)>,
}

/// Reads a utility statement. Returns `None` for other statements.
pub(super) fn read(
    tokens: &[TokenWithSpan],
    source: &Arc<str>,
    range: (usize, usize),
) -> Result<Option<Command>> {
    let Some(Token::Word(first)) = tokens.first().map(|t| &t.token) else { return Ok(None) };
    let mut c = Cursor::new(tokens, source);
    c.at = 1;
    let word = first.value.to_ascii_uppercase();
    let session = |s| Ok(Some(Command::Session(s)));
    if matches!(word.as_str(), "CREATE" | "ALTER" | "DROP")
        && let Some(command) = super::roles::read(&word, &mut c)?
    {
        return Ok(Some(command));
    }
    if let Some(command) = super::large_objects::read(&word, &mut c)? {
        return Ok(Some(command));
    }
    if let Some(statement) = super::backups::read(&word, &mut c)? {
        return Ok(Some(Command::Backup(Box::new(statement))));
    }
    if let Some(step) = super::spanner::batch(Cursor::new(tokens, source))? {
        return session(SessionStatement::Batch(step));
    }
    let command = match word.as_str() {
        "BEGIN" => {
            let _ = c.word("WORK") || c.word("TRANSACTION");
            SessionStatement::Begin(modes(&mut c)?)
        }
        "START" => {
            c.one_of(&["TRANSACTION", "WORK"]).ok_or_else(|| c.error())?;
            SessionStatement::Begin(crate::session::TransactionModes { is_start: true, ..modes(&mut c)? })
        }
        "COMMIT" if c.word("PREPARED") => SessionStatement::CommitPrepared(super::types::string(&mut c)?),
        "ROLLBACK" if c.word("PREPARED") => SessionStatement::RollbackPrepared(super::types::string(&mut c)?),
        "COMMIT" | "END" => {
            let _ = c.word("WORK") || c.word("TRANSACTION");
            SessionStatement::Commit { chain: chain(&mut c)? }
        }
        "ROLLBACK" | "ABORT" => rollback(&mut c)?,
        "SAVEPOINT" => SessionStatement::Savepoint(c.ident()?),
        "RELEASE" => {
            let _ = c.peek_nth(1).is_some() && c.word("SAVEPOINT");
            SessionStatement::Release(c.ident()?)
        }
        "SET" if !is_at_name(&c) && c.word("CONSTRAINTS") => {
            return references::set_constraints(&mut c).map(Some);
        }
        "SET" => set(&mut c)?,
        "RESET" => SessionStatement::Reset(reset_name(&mut c)?),
        "SHOW" => show(&mut c)?,
        "DEALLOCATE" => {
            let _ = c.peek_nth(1).is_some() && c.word("PREPARE");
            if c.word("ALL") {
                SessionStatement::Deallocate(None)
            } else {
                SessionStatement::Deallocate(Some(c.ident()?))
            }
        }
        "DISCARD" => SessionStatement::Discard(if c.word("ALL") {
            Discard::All
        } else if c.word("PLANS") {
            Discard::Plans
        } else if c.word("SEQUENCES") {
            Discard::Sequences
        } else if c.word("TEMP") || c.word("TEMPORARY") {
            Discard::Temp
        } else {
            return Err(c.error());
        }),
        "PAUSE" | "RESUME" | "CANCEL" => {
            c.expect_word("JOB")?;
            let action = match word.as_str() {
                "PAUSE" => JobAction::Pause,
                "RESUME" => JobAction::Resume,
                _ => JobAction::Cancel,
            };
            SessionStatement::Job { action, job: integer(&mut c)? }
        }
        "VACUUM" | "ANALYZE" | "ANALYSE" | "CHECKPOINT" | "REINDEX" | "CLUSTER" => {
            return super::maintenance::read(&word, &mut c).map(Some);
        }
        "COMMENT" => return super::comment::read(&mut c).map(Some),
        "REFRESH" => return super::views::refresh(&mut c).map(Some),
        "LOCK" => return lock(&mut c).map(Some),
        "PREPARE" => return prepare(&mut c, source, range).map(Some),
        "EXECUTE" => return execute(&mut c).map(Some),
        "COPY" => return super::copy::read(&mut c).map(|s| Some(Command::Copy(Box::new(s)))),
        "ALTER" if c.words(&["DEFAULT", "PRIVILEGES"]) => return super::grants::defaults(&mut c).map(Some),
        "CREATE" if c.word("POLICY") => return super::policies::read("CREATE", &mut c).map(Some),
        "ALTER" if c.word("POLICY") => return super::policies::read("ALTER", &mut c).map(Some),
        "DROP" if c.word("POLICY") => return super::policies::read("DROP", &mut c).map(Some),
        "ALTER" => {
            if let Some(command) = super::placement::alter(&mut c)? {
                return Ok(Some(command));
            }
            if let Some(command) = super::regions::alter(&mut c)? {
                return Ok(Some(command));
            }
            if let Some(command) = super::objects::alter_database(&mut c)? {
                return Ok(Some(command));
            }
            if let Some(command) = super::owner::alter(&mut c)? {
                return Ok(Some(command));
            }
            if let Some(command) = super::views::alter(&mut c)? {
                return Ok(Some(command));
            }
            return super::objects::read("ALTER", &mut c);
        }
        "CREATE" => {
            return match super::views::create(&mut c, source, range)? {
                Some(command) => Ok(Some(command)),
                None => super::objects::read("CREATE", &mut c),
            };
        }
        "DROP" if c.word("OWNED") => return super::owner::drop_owned(&mut c).map(Some),
        "DROP" => return super::objects::read("DROP", &mut c),
        "LISTEN" => SessionStatement::Listen(Listening::To(c.ident()?)),
        "UNLISTEN" if c.token(&Token::Mul) => SessionStatement::Listen(Listening::ToNothing),
        "UNLISTEN" => SessionStatement::Listen(Listening::NotTo(c.ident()?)),
        "NOTIFY" => {
            let channel = c.ident()?;
            let mut payload = String::new();
            if c.token(&Token::Comma) {
                match c.peek() {
                    Some(Token::SingleQuotedString(s) | Token::EscapedStringLiteral(s)) => {
                        payload = s.clone()
                    }
                    _ => return Err(c.error()),
                }
                c.at += 1;
            }
            SessionStatement::Notify { channel, payload }
        }
        "DECLARE" => return super::cursors::declare(&mut c, source, range).map(Some),
        "FETCH" => super::cursors::fetch(&mut c, false)?,
        "MOVE" => super::cursors::fetch(&mut c, true)?,
        "CLOSE" => SessionStatement::Close(if c.word("ALL") { None } else { Some(c.ident()?) }),
        "DO" => return super::routines::read_do(&mut c).map(Some),
        "CALL" => return super::routines::read_call(&mut c).map(Some),
        "LOAD" => return Ok(Some(Command::Unsupported("LOAD", c.start()))),
        "SECURITY" => {
            let refusal = SqlError::invalid_parameter("no security label providers have been loaded");
            return Ok(Some(Command::Refused(refusal)));
        }
        "IMPORT" => return Ok(Some(Command::Unsupported("IMPORT FOREIGN SCHEMA", c.start()))),
        "GRANT" => return super::grants::read(false, &mut c).map(Some),
        "REVOKE" => return super::grants::read(true, &mut c).map(Some),
        "REASSIGN" => return super::owner::reassign(&mut c).map(Some),
        _ => return Ok(None),
    };
    c.expect_end()?;
    session(command)
}

pub(super) fn integer(c: &mut Cursor<'_>) -> Result<i64> {
    match c.peek() {
        Some(Token::Number(n, _)) => {
            let value = n
                .parse()
                .map_err(|_| SqlError::literal_out_of_range(n, "bigint").with_position(c.position()))?;
            c.at += 1;
            Ok(value)
        }
        _ => Err(c.error()),
    }
}

fn chain(c: &mut Cursor<'_>) -> Result<bool> {
    if c.words(&["AND", "NO", "CHAIN"]) {
        return Ok(false);
    }
    Ok(c.words(&["AND", "CHAIN"]))
}

fn rollback(c: &mut Cursor<'_>) -> Result<SessionStatement> {
    let _ = c.word("WORK") || c.word("TRANSACTION");
    if c.word("TO") {
        let _ = c.peek_nth(1).is_some() && c.word("SAVEPOINT");
        return Ok(SessionStatement::RollbackTo(c.ident()?));
    }
    Ok(SessionStatement::Rollback { chain: chain(c)? })
}

fn modes(c: &mut Cursor<'_>) -> Result<TransactionModes> {
    let mut m = TransactionModes::default();
    loop {
        if c.words(&["ISOLATION", "LEVEL"]) {
            m.isolation = if c.word("DEFAULT") { None } else { Some(isolation(c)?) };
        } else if c.words(&["READ", "ONLY"]) {
            m.read_only = Some(true);
        } else if c.words(&["READ", "WRITE"]) {
            m.read_only = Some(false);
        } else if c.words(&["NOT", "DEFERRABLE"]) {
            m.deferrable = Some(false);
        } else if c.word("DEFERRABLE") {
            m.deferrable = Some(true);
        } else {
            return Ok(m);
        }
        c.token(&Token::Comma);
    }
}

fn isolation(c: &mut Cursor<'_>) -> Result<Isolation> {
    Ok(if c.words(&["READ", "UNCOMMITTED"]) {
        Isolation::ReadUncommitted
    } else if c.words(&["READ", "COMMITTED"]) {
        Isolation::ReadCommitted
    } else if c.words(&["REPEATABLE", "READ"]) {
        Isolation::RepeatableRead
    } else if c.word("SERIALIZABLE") {
        Isolation::Serializable
    } else {
        return Err(c.error());
    })
}

fn set(c: &mut Cursor<'_>) -> Result<SessionStatement> {
    if c.words(&["CLUSTER", "SETTING"]) {
        let name = c.dotted()?.join(".").to_lowercase();
        if !(c.token(&Token::Eq) || c.word("TO")) {
            return Err(c.error());
        }
        return Ok(SessionStatement::SetCluster { name, value: setting_value(c)? });
    }
    if c.words(&["SESSION", "CHARACTERISTICS", "AS", "TRANSACTION"]) {
        return Ok(SessionStatement::SetSessionCharacteristics(modes(c)?));
    }
    let local = !is_at_name(c) && c.one_of(&["LOCAL", "SESSION"]) == Some("LOCAL");
    if is_at_name(c) {
        return assignment(c, local);
    }
    if c.word("TRANSACTION") {
        if c.word("SNAPSHOT") {
            let name = super::types::string(c)?;
            let moment = AsOf::of_snapshot(&name).ok_or_else(|| {
                let message = format!("invalid snapshot identifier: \"{name}\"");
                SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
            })?;
            let modes =
                TransactionModes { as_of: Some(moment), is_imported: true, ..TransactionModes::default() };
            return Ok(SessionStatement::SetTransaction(modes));
        }
        return Ok(SessionStatement::SetTransaction(modes(c)?));
    }
    if c.words(&["TIME", "ZONE"]) {
        return Ok(SessionStatement::Set { name: "timezone".into(), value: zone_value(c)?, local });
    }
    if c.words(&["XML", "OPTION"]) {
        let value = c.choice(&[("DOCUMENT", "document"), ("CONTENT", "content")])?;
        return Ok(SessionStatement::Set { name: "xmloption".into(), value: Some(value.into()), local });
    }
    if c.word("NAMES") {
        return Ok(SessionStatement::Set { name: "client_encoding".into(), value: setting_value(c)?, local });
    }
    if c.words(&["SESSION", "AUTHORIZATION"]) || c.word("AUTHORIZATION") {
        return Ok(SessionStatement::Set {
            name: "session_authorization".into(),
            value: setting_value(c)?,
            local,
        });
    }
    if c.word("SCHEMA") {
        return Ok(SessionStatement::Set { name: "search_path".into(), value: list_value(c, true)?, local });
    }
    assignment(c, local)
}

/// `true` if the next word begins the name of a setting, like `session.user_id`, whatever else it can mean.
pub(super) fn is_at_name(c: &Cursor<'_>) -> bool {
    matches!(c.peek_nth(1), Some(Token::Period | Token::Eq))
}

/// The name of a setting, which some have in words. Quotes do not keep its case.
fn setting_name(c: &mut Cursor<'_>) -> Result<String> {
    let in_words = c.optional_choice(&[
        ("TIME ZONE", "timezone"),
        ("TRANSACTION ISOLATION LEVEL", "transaction_isolation"),
        ("SESSION AUTHORIZATION", "session_authorization"),
    ]);
    match in_words {
        Some(name) => Ok(name.to_owned()),
        None => Ok(c.dotted()?.join(".").to_ascii_lowercase()),
    }
}

/// The setting after RESET. `None` is ALL.
pub(super) fn reset_name(c: &mut Cursor<'_>) -> Result<Option<String>> {
    if c.word("ALL") { Ok(None) } else { setting_name(c).map(Some) }
}

/// `name {= | TO} value`
fn assignment(c: &mut Cursor<'_>, local: bool) -> Result<SessionStatement> {
    let name = setting_name(c)?;
    c.refuse("SET ... ", &["FROM CURRENT"])?;
    if !(c.token(&Token::Eq) || c.word("TO")) && name != "role" {
        return Err(c.error());
    }
    let value = match name.as_str() {
        "search_path" | "temp_tablespaces" => list_value(c, true)?,
        "datestyle" => list_value(c, false)?,
        _ => {
            let value = setting_value(c)?;
            if c.peek() == Some(&Token::Comma) {
                return Err(SqlError::invalid_parameter(format!("SET {name} takes only one argument")));
            }
            value
        }
    };
    Ok(SessionStatement::Set { name, value, local })
}

/// Reads `name = value` after SET, as in `ALTER ROLE ... SET`.
pub(super) fn setting(c: &mut Cursor<'_>) -> Result<(String, Option<String>)> {
    match set(c)? {
        SessionStatement::Set { name, value, local: false } => Ok((name, value)),
        _ => Err(c.error()),
    }
}

/// `SET TIME ZONE`: a name, a number of hours, LOCAL, DEFAULT or an interval.
fn zone_value(c: &mut Cursor<'_>) -> Result<Option<String>> {
    if c.word("LOCAL") {
        return Ok(None);
    }
    if c.word("INTERVAL") {
        let value = setting_value(c)?;
        // A bare number counts the last of the fields.
        let has_fields = c.words(&["HOUR", "TO", "MINUTE"]);
        return Ok(value.map(|v| {
            let unit = if has_fields && v.trim().parse::<i32>().is_ok() { " minutes" } else { "" };
            format!("INTERVAL '{v}{unit}'")
        }));
    }
    setting_value(c)
}

/// A value as text. `None` is DEFAULT.
fn setting_value(c: &mut Cursor<'_>) -> Result<Option<String>> {
    if c.word("DEFAULT") {
        return Ok(None);
    }
    let minus = c.token(&Token::Minus);
    let _ = !minus && c.token(&Token::Plus);
    let value = setting_parameter(c)?;
    Ok(Some(if minus { format!("-{value}") } else { value }))
}

/// A list of values as text. With `of_names`, each value is quoted as an identifier where needed.
fn list_value(c: &mut Cursor<'_>, of_names: bool) -> Result<Option<String>> {
    let Some(mut value) = setting_value(c)? else { return Ok(None) };
    let mut list = String::new();
    loop {
        list.push_str(&if of_names { quote_ident(&value) } else { value });
        if !c.token(&Token::Comma) {
            return Ok(Some(list));
        }
        list.push_str(", ");
        value = setting_value(c)?.ok_or_else(|| c.error())?;
    }
}

fn show(c: &mut Cursor<'_>) -> Result<SessionStatement> {
    // Spanner allows this word before the name.
    let _ = matches!(c.peek_nth(1), Some(Token::Word(_))) && c.word("VARIABLE");
    if c.word("ALL") {
        return Ok(SessionStatement::ShowAll);
    }
    if c.words(&["CLUSTER", "SETTING"]) {
        return Ok(SessionStatement::ShowCluster(c.dotted()?.join(".").to_lowercase()));
    }
    setting_name(c).map(SessionStatement::Show)
}

pub(super) fn table_name(c: &mut Cursor<'_>) -> Result<TableName> {
    let position = c.position();
    Ok(TableName { parts: c.dotted()?, position })
}

fn prepare(c: &mut Cursor<'_>, source: &Arc<str>, range: (usize, usize)) -> Result<Command> {
    if matches!(c.peek_nth(1), Some(Token::SingleQuotedString(_))) && c.word("TRANSACTION") {
        let gid = super::types::string(c)?;
        c.expect_end()?;
        return Ok(Command::Session(SessionStatement::PrepareTransaction(gid)));
    }
    let name = c.ident()?;
    let types = if c.is(&Token::LParen) { c.list_in_parentheses(Cursor::data_type)? } else { Vec::new() };
    c.expect_word("AS")?;
    let rest = c.tokens[c.at..].to_vec();
    // A chain of PREPAREs would recurse without limit.
    if rest.is_empty() || c.is_word("PREPARE") {
        return Err(c.error());
    }
    let statement = Arc::new(parse_statement(rest, source, range)?);
    Ok(Command::Prepare { name, types, statement })
}

fn execute(c: &mut Cursor<'_>) -> Result<Command> {
    let name = c.ident()?;
    let has_args = !c.empty_parentheses() && c.is(&Token::LParen);
    let args = if has_args { c.list_in_parentheses(Cursor::expression)? } else { Vec::new() };
    c.expect_end()?;
    Ok(Command::Execute { name, args, explain: None })
}

pub(super) fn setting_parameter(c: &mut Cursor<'_>) -> Result<String> {
    let text = c.peek().and_then(option_text).ok_or_else(|| c.error())?;
    c.at += 1;
    Ok(text)
}
