//! The parser: SQL text to syntax trees.
//!
//! [`lexer`] splits the text into tokens by PostgreSQL's rules. [`limits`] then refuses a statement that nests too
//! deeply (54001), before any recursion begins. One of three grammars reads each statement:
//!
//! - [`ddl`] reads the DDL of tables, indexes, schemas and extensions, DROP and TRUNCATE;
//! - [`commands`] dispatches the other utility statements (`BEGIN`, `SET`, `COPY`, `CREATE VIEW`, ...);
//! - sqlparser reads queries and writes, and the expressions and types within all statements.
//!
//! sqlparser lacks parts of PostgreSQL's syntax. [`dialect`] adds them where sqlparser has a hook, and [`rewrite`]
//! changes the tokens where it has none.

mod absent;
mod as_execute;
mod as_of;
mod at_local;
mod available;
mod backups;
mod commands;
mod comment;
pub(crate) mod constructs;
mod copy;
mod copy_options;
mod cursor;
mod cursors;
pub(crate) mod ddl;
mod defined;
pub(crate) mod definitions;
mod dialect;
mod domains;
pub(crate) mod dotted;
mod error;
mod event_triggers;
mod explain;
mod fragment;
mod generalized;
mod grants;
mod hints;
mod keywords;
mod large_objects;
mod lexer;
mod limits;
mod lock;
mod maintenance;
mod masked;
mod objects;
mod opaque;
mod operator_call;
mod owner;
mod partitions;
mod placement;
pub(crate) mod plpgsql;
mod policies;
mod pretty;
pub(crate) mod program_bound;
mod publications;
mod range_types;
mod rebuild;
mod references;
mod regions;
pub(crate) mod returning;
mod rewrite;
mod roles;
mod routines;
mod sequences;
mod session_only;
pub(crate) mod spanner;
mod strings;
mod subject;
mod subscriptions;
pub(crate) mod text_search;
mod triggers;
mod types;
mod utility;
mod views;

use std::sync::Arc;

use meridian_datum::{Result, SqlError, SqlState};
use meridian_types::Timestamp;
use sqlparser::ast::Statement;
use sqlparser::parser::{Parser, ParserOptions};
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) use absent::DropAbsent;
pub(crate) use available::{AvailableSyntax, RuleSyntax};
pub(crate) use commands::{AlterSyntax, Command, MaintainedTable, TableName};
pub(crate) use copy::{CopySource, CopySyntax};
pub(crate) use copy_options::ForcedColumns;
use cursor::Cursor;
pub(crate) use defined::{CollationSource, DefinedSyntax, Setting};
pub(crate) use dialect::{SYMMETRIC, VARIADIC};
pub(crate) use domains::{DomainChange, DomainRule, DomainSyntax};
pub(crate) use event_triggers::EventTriggerSyntax;
pub(crate) use explain::ExplainOption;
pub use generalized::{Generalized, without_literals};
pub(crate) use grants::{GrantSyntax, GrantTarget, PrivilegeSyntax};
pub(crate) use hints::HintSyntax;
pub(crate) use keywords::{Category, all as key_words, key_word};
pub(crate) use large_objects::LargeObjectSyntax;
pub(crate) use lexer::spellings;
pub use lexer::with_escape_strings;
pub(crate) use limits::too_complex;
pub use masked::{masked, without_passwords};
pub(crate) use opaque::Opaque;
pub(crate) use owner::OwnerSyntax;
pub(crate) use partitions::{BoundSyntax, KeySyntax, PartitionAction};
pub(crate) use placement::{Placed, PlacementSyntax};
pub(crate) use policies::{PolicyAction, PolicyRest, PolicySyntax};
pub use pretty::pretty;
pub(crate) use publications::{MemberSyntax, OptionSyntax, PublicationSyntax};
pub(crate) use range_types::RangeOptions;
pub(crate) use rebuild::Rebuilt;
pub(crate) use regions::{LocalityClause, NewRegions, RegionChange, RegionName, RegionSyntax, SuperChange};
pub(crate) use rewrite::{ExtraClauses, Overriding, exclusion, markers, without_name};
pub(crate) use roles::{Members, RoleName, RoleSyntax};
pub(crate) use routines::{
    CreateRoutine, ParameterSyntax, ResultType, RoutineChange, RoutineName, RoutineOptions, RoutineSyntax,
    TYPE_OF, language as routine_language,
};
pub(crate) use sequences::{IdentityChange, SequenceChange, SequenceOption, SequenceOptions};
pub(crate) use subject::Subject;
pub(crate) use triggers::{CreateTrigger, TriggerAction, TriggerSyntax};
pub(crate) use types::{Beside, FieldChange, TypeChange, TypeSyntax};
pub(crate) use views::{AlterView, CreateMaterialized, CreateView, Refresh, ViewAction, check_option_named};

static DIALECT: dialect::Postgres = dialect::Postgres { is_lenient: false, locates_groups: false };
static STORED: dialect::Postgres = dialect::Postgres { is_lenient: true, locates_groups: false };

/// The maximum size of a query string; a larger one fails with 54000. PostgreSQL's limit is 1 GB.
pub const SQL_BYTES_MAX: usize = 64 << 20;

/// One statement of a query string.
#[derive(Clone, Debug)]
pub struct ParsedStatement {
    pub(crate) syntax: Opaque<Syntax>,
    pub(crate) clauses: Opaque<ExtraClauses>,
    /// The whole query string. Error positions refer to it.
    pub(crate) source: Arc<str>,
    /// The statement's text, without its terminator.
    pub text: Arc<str>,
    /// A text that determines the syntax tree: that of a template, or of the statement behind EXPLAIN's options.
    pub(crate) identity: Arc<str>,
    /// The statement's text without `AT TIMESTAMP`.
    pub(crate) change: Arc<str>,
    /// The statement's position in the query string, in characters from 1.
    pub(crate) position: u32,
    /// `true` if planning may need more stack than a task has.
    pub(crate) is_deep: bool,
    /// The text of a `/*+ ... */` comment before the statement or among its first words.
    pub(crate) hints: Option<Arc<str>>,
    /// The planner follows each of these, or refuses the statement.
    pub(crate) spanner_hints: Vec<spanner::hints::SpannerHint>,
    /// See [`Self::with_keys`].
    pub(crate) keeps_keys: bool,
    /// See [`Self::in_routine`].
    pub(crate) is_in_routine: bool,
    /// See [`Self::in_batches`].
    pub(crate) is_batched: bool,
    /// See [`Self::as_expiry`].
    pub(crate) is_expiry: bool,
    /// See [`Self::past_policies`].
    pub(crate) bypasses_policies: bool,
    /// The statement belongs to a routine that is being created, and its plan will not run.
    pub(crate) only_defines: bool,
    /// Derived from `syntax`. Every execution reads it, and the copy saves a cache miss.
    pub(crate) is_about_backups: bool,
    /// Derived from `clauses`, for the same reason.
    pub(crate) has_as_of: bool,
    pub(crate) has_past_queries: bool,
}

#[derive(Debug)]
pub(crate) enum Syntax {
    /// A query or a write, read by sqlparser.
    Ast(Statement),
    Ddl(ddl::DdlStatement),
    Command(Command),
    Explain {
        options: Vec<ExplainOption>,
        statement: Opaque<Syntax>,
    },
}

impl ParsedStatement {
    /// The time that `AS OF SYSTEM TIME` names. The statement must be planned on the catalog of that time.
    pub fn as_of(&self, eval: &meridian_datum::EvalContext) -> Result<Option<crate::planned::AsOf>> {
        self.clauses.as_of.as_ref().map(|clause| clause.resolve(eval)).transpose()
    }

    /// The whole query string, which `pg_cursors` and `pg_prepared_statements` show.
    pub fn query_string(&self) -> Arc<str> {
        self.source.clone()
    }

    /// `true` if the whole statement reads the time of an `AS OF SYSTEM TIME`.
    pub fn has_as_of(&self) -> bool {
        self.has_as_of
    }

    /// The time in `AT TIMESTAMP`, and the statement's text without that clause.
    ///
    /// # Errors
    /// 22023 if the time is not in the future.
    pub fn scheduled(&self, eval: &meridian_datum::EvalContext) -> Result<Option<(Timestamp, Arc<str>)>> {
        let Some(clause) = &self.clauses.at_timestamp else { return Ok(None) };
        let invalid = || {
            let message = format!("AT TIMESTAMP '{}' is no time to come", clause.value);
            SqlError::invalid_parameter(message).with_position(clause.position)
        };
        let crate::planned::AsOf::At(at) = as_of::as_of_value(&clause.value, eval).map_err(|_| invalid())?
        else {
            return Err(invalid());
        };
        let now = u64::try_from(eval.statement_timestamp.saturating_add(as_of::EPOCH_MICROS)).unwrap_or(0);
        if at <= Timestamp::from_nanos(now.saturating_mul(1_000)) {
            return Err(invalid());
        }
        Ok(Some((at, self.change.clone())))
    }

    /// The text and the hints by which the result cache knows a query. EXPLAIN has those of its query.
    pub fn identity(&self) -> [&str; 2] {
        [self.identity.trim(), self.hints.as_deref().unwrap_or_default()]
    }

    /// The syntax tree, if the statement is a query.
    pub(crate) fn query(&self) -> Option<&sqlparser::ast::Query> {
        if let Syntax::Ast(Statement::Query(q)) = &*self.syntax { Some(q) } else { None }
    }

    /// Marks the query of a cursor. Where possible, its plan appends each row's key, for `WHERE CURRENT OF`.
    #[must_use]
    pub fn with_keys(mut self) -> Self {
        self.keeps_keys = true;
        self
    }

    /// Marks a statement whose rows go to a routine. A `regclass` in them stays one, where a client gets its text.
    #[must_use]
    pub fn in_routine(mut self) -> Self {
        self.is_in_routine = true;
        self
    }

    /// This EXPLAIN or CREATE TABLE AS with `other` in the place of its EXECUTE.
    ///
    /// # Errors
    /// 42809 if a table is to be made of a statement that is no query.
    pub fn of(&self, other: &ParsedStatement) -> Result<ParsedStatement> {
        let Syntax::Explain { options, .. } = &*self.syntax else {
            return as_execute::filled(self, other);
        };
        let syntax = Syntax::Explain { options: options.clone(), statement: other.syntax.clone() };
        Ok(ParsedStatement { syntax: Opaque::new(syntax), text: self.text.clone(), ..other.clone() })
    }

    /// `true` for BACKUP, RESTORE and related statements. Their `AS OF SYSTEM TIME` refers to a backup, and may be
    /// older than any catalog that the cluster still has.
    pub fn is_about_backups(&self) -> bool {
        self.is_about_backups
    }

    /// `true` for EXPLAIN.
    pub fn is_explain(&self) -> bool {
        matches!(&*self.syntax, Syntax::Explain { .. })
    }

    /// `true` for a query.
    pub fn is_query(&self) -> bool {
        matches!(&*self.syntax, Syntax::Ast(Statement::Query(_)))
    }

    /// `true` for `COMMIT`, `ROLLBACK` and `ROLLBACK TO`, which may run in a failed transaction block.
    pub fn ends_transaction(&self) -> bool {
        match &*self.syntax {
            Syntax::Command(Command::Session(s)) => s.ends_transaction(),
            _ => false,
        }
    }
}

/// Parses a query string into its statements. Empty statements are left out, so that `;` gives none.
pub fn parse(sql: &str) -> Result<Vec<ParsedStatement>> {
    meridian_datum::interruptible(usize::MAX, || parse_all(sql))
}

fn parse_all(sql: &str) -> Result<Vec<ParsedStatement>> {
    if sql.len() > SQL_BYTES_MAX {
        return Err(SqlError::new(
            SqlState::PROGRAM_LIMIT_EXCEEDED,
            format!("query string of {} bytes exceeds the limit of {SQL_BYTES_MAX} bytes", sql.len()),
        ));
    }
    let source: Arc<str> = Arc::from(sql);
    let mut tokens = lexer::tokens(sql)?.into_iter();
    let mut spanner_hints = spanner::hints::read(sql, tokens.as_slice()).into_iter().peekable();
    let mut out = Vec::with_capacity(1);
    let offsets = Offsets::new(sql);
    let (has_hints, mut end) = (sql.contains("/*+"), 0);
    while tokens.len() > 0 {
        meridian_datum::tick(64);
        // Moved, not cloned: each token owns its text.
        let length = routines::statement_length(tokens.as_slice());
        let piece: Vec<TokenWithSpan> = tokens.by_ref().take(length).collect();
        let terminator = tokens.next().map_or(u32::MAX, |token| token.span.start.column as u32);
        let own_hints =
            std::iter::from_fn(|| spanner_hints.next_if(|hint| hint.position < terminator)).collect();
        let (Some(first), Some(last)) = (piece.first(), piece.last()) else { continue };
        let range = (offsets.byte(first.span.start.column), offsets.byte(last.span.end.column));
        let is_deep = limits::check(&piece)?;
        let hints = has_hints
            .then(|| hints_of(&piece, (sql, &offsets), std::mem::replace(&mut end, range.1)))
            .flatten();
        let start = first.span.start.column as u32;
        let mut statement = parse_statement(piece, &source, range)
            .map_err(|e| spanner::absent::name_feature(e, sql, start))?;
        statement.spanner_hints = own_hints;
        statement.hints = hints;
        statement.is_deep = is_deep;
        out.push(statement);
    }
    Ok(out)
}

/// The first hint comment after byte `from`. The search covers enough tokens to get past the options of EXPLAIN.
fn hints_of(tokens: &[TokenWithSpan], (sql, offsets): (&str, &Offsets), mut from: usize) -> Option<Arc<str>> {
    tokens.iter().take(24).find_map(|token| {
        let (start, end) = (offsets.byte(token.span.start.column), offsets.byte(token.span.end.column));
        let between = sql.get(std::mem::replace(&mut from, end)..start)?;
        Some(between.split_once("/*+")?.1.split_once("*/")?.0.into())
    })
}

/// Parses a query stored in the catalog.
pub(crate) fn parse_stored(sql: &str) -> Result<ParsedStatement> {
    let mut statements = parse(sql)?;
    match statements.pop() {
        Some(query) if query.is_query() && statements.is_empty() => Ok(query),
        _ => Err(SqlError::internal("a stored query is one statement")),
    }
}

/// Parses an expression for its syntax alone. A stored one is bound only by `Binder::load`.
pub(crate) fn parse_expression(sql: &str) -> Result<sqlparser::ast::Expr> {
    parse_definition(sql).map(|(tree, _)| tree)
}

/// Parses an expression stored in the catalog, such as a default or a check. `true` if binding it needs a large stack.
pub(crate) fn parse_definition(sql: &str) -> Result<(sqlparser::ast::Expr, bool)> {
    let mut tokens = lexer::tokens(sql)?;
    let is_deep = limits::check(&tokens)?;
    rewrite::name_before_variadic(&mut tokens, sql)?;
    let mut parser = parser_of(&STORED, tokens);
    let tree = parser.parse_expr().map_err(|e| error::syntax(e, sql, &parser))?;
    Ok((tree, is_deep))
}

/// Refuses a client's text unless it is one expression and nothing more.
pub(crate) fn check_whole_expression(sql: &str) -> Result<()> {
    let tokens = lexer::tokens(sql)?;
    limits::check(&tokens)?;
    let mut parser = parser(tokens);
    parser.parse_expr().map_err(|e| error::syntax(e, sql, &parser))?;
    let rest = parser.peek_token();
    if rest.token == Token::EOF { Ok(()) } else { Err(error::near(&rest, sql)) }
}

/// Parses the name of a type.
pub(crate) fn parse_type(sql: &str) -> Result<sqlparser::ast::DataType> {
    let mut parser = parser(lexer::tokens(sql)?);
    let ty = parser.parse_data_type().map_err(|e| error::syntax(e, sql, &parser))?;
    let rest = parser.peek_token();
    if rest.token == Token::EOF { Ok(ty) } else { Err(error::near(&rest, sql)) }
}

/// `true` if binding the expression needs a large stack.
pub(crate) fn is_deep_expression(sql: &str) -> Result<bool> {
    limits::check_as_usual(&lexer::tokens(sql)?)
}

pub(crate) fn parser(tokens: Vec<TokenWithSpan>) -> Parser<'static> {
    parser_of(&DIALECT, tokens)
}

fn parser_of(dialect: &dialect::Postgres, tokens: Vec<TokenWithSpan>) -> Parser<'_> {
    Parser::new(dialect)
        .with_options(ParserOptions::new().with_trailing_commas(false))
        .with_recursion_limit(limits::RECURSION_MAX)
        .with_tokens_with_locations(tokens)
}

/// Parses one statement. `range` is its byte range in `source`.
fn parse_statement(
    mut tokens: Vec<TokenWithSpan>,
    source: &Arc<str>,
    range: (usize, usize),
) -> Result<ParsedStatement> {
    let position = tokens.first().map_or(1, |t| t.span.start.column as u32);
    let mut clauses = rewrite::statement(&mut tokens, source)?;
    let times = rewrite::TimeClauses::take(&mut tokens)?;
    let mut c = Cursor::new(&tokens, source);
    let explain = explain::options(&mut c)?;
    if ["CREATE", "ALTER", "COPY", "LOCK"].iter().any(|word| c.is_word(word)) {
        clauses.note_only(c);
    }
    if explain.is_some() {
        // PREPARE may contain an EXPLAIN, so the reverse would allow unlimited recursion.
        if ["EXPLAIN", "DESC", "PREPARE"].iter().any(|word| c.is_word(word)) {
            return Err(c.error());
        }
        tokens = tokens[c.at..].to_vec();
    }
    let explained_from = tokens.first().filter(|_| explain.is_some()).map(|t| t.span.start.column);
    let syntax = read_syntax(tokens, source, range, &mut clauses)?;
    times.settle(&syntax, &mut clauses)?;
    let whole = range == (0, source.len());
    let text: Arc<str> = if whole { source.clone() } else { Arc::from(source[range.0..range.1].trim()) };
    let change = match &clauses.at_timestamp {
        Some(clause) => Arc::from(source[range.0..Offsets::new(source).byte(clause.start)].trim()),
        None => text.clone(),
    };
    let identity = explained_from.and_then(|from| source.get(Offsets::new(source).byte(from)..range.1));
    let identity = identity.map_or_else(|| text.clone(), Arc::from);
    let clauses = Opaque::new(clauses);
    let parsed = |syntax| ParsedStatement {
        is_about_backups: matches!(syntax, Syntax::Command(Command::Backup(_))),
        has_as_of: clauses.as_of.is_some(),
        has_past_queries: !clauses.past_queries.is_empty(),
        change: change.clone(),
        identity: identity.clone(),
        syntax: Opaque::new(syntax),
        clauses: clauses.clone(),
        source: source.clone(),
        text: text.clone(),
        position,
        is_deep: true,
        hints: None,
        spanner_hints: Vec::new(),
        keeps_keys: false,
        is_in_routine: false,
        is_batched: false,
        is_expiry: false,
        bypasses_policies: false,
        only_defines: false,
    };
    let Some(options) = explain else { return Ok(parsed(syntax)) };
    let explained = |statement| parsed(Syntax::Explain { options, statement });
    Ok(match syntax {
        // Only the session knows the prepared statement, and fills it in with `ParsedStatement::of`. Before that it
        // plans the EXPLAIN to describe its result, so any query must hold the place.
        Syntax::Command(Command::Execute { name, args, explain: None }) => {
            let explain = explained(parse_stored("SELECT 1")?.syntax);
            parsed(Syntax::Command(Command::Execute { name, args, explain: Some(Arc::new(explain)) }))
        }
        other => explained(Opaque::new(other)),
    })
}

/// Chooses the grammar for a statement and runs it.
fn read_syntax(
    mut tokens: Vec<TokenWithSpan>,
    source: &Arc<str>,
    range: (usize, usize),
    clauses: &mut ExtraClauses,
) -> Result<Syntax> {
    let is_select_into = rewrite::select_into(&mut tokens);
    let c = Cursor::new(&tokens, source);
    if let Some(command) = as_execute::read(c)? {
        return Ok(Syntax::Command(command));
    }
    if let Some(mut syntax) = ddl::read(c, clauses)? {
        if let Syntax::Ddl(ddl::DdlStatement::CreateTable(table)) = &mut syntax {
            table.options.is_select_into = is_select_into;
        }
        return Ok(syntax);
    }
    // The parts of these statements are rewritten when they are parsed.
    if !["PREPARE", "DECLARE", "EXECUTE"].iter().any(|word| c.is_word(word)) {
        // A routine keeps the text of its body, which is cut out by the positions of unchanged tokens.
        let body_start = routines::body_start(c);
        let mut body = tokens.split_off(body_start);
        rewrite::for_sqlparser(&mut tokens, source, clauses)?;
        tokens.append(&mut body);
    }
    if let Some(command) = commands::read(&tokens, source, range)? {
        return Ok(Syntax::Command(command));
    }
    let mut c = Cursor::new(&tokens, source);
    if c.word("CREATE") || c.word("ALTER") || c.word("DROP") {
        // No grammar knows this kind of object.
        return Err(c.error());
    }
    let mut parser = parser(tokens);
    let mut statement = parser.parse_statement().map_err(|e| error::syntax(e, source, &parser))?;
    returning::separate(&mut statement);
    let rest = parser.peek_token();
    if rest.token == Token::EOF { Ok(Syntax::Ast(statement)) } else { Err(error::near(&rest, source)) }
}

/// Parses the query of a view or a cursor. Any other statement is a syntax error.
fn parse_query(
    tokens: Vec<TokenWithSpan>,
    source: &Arc<str>,
    range: (usize, usize),
) -> Result<ParsedStatement> {
    let c = Cursor::new(&tokens, source);
    let not_a_query = c.error();
    // These statements contain statements. Refusing them before they are parsed bounds the recursion.
    if ["CREATE", "DECLARE", "PREPARE", "EXPLAIN", "DESC"].iter().any(|word| c.is_word(word)) {
        return Err(not_a_query);
    }
    let statement = parse_statement(tokens, source, range)?;
    if statement.is_query() { Ok(statement) } else { Err(not_a_query) }
}

/// Converts character positions to byte offsets.
struct Offsets<'a> {
    sql: &'a str,
    ascii: bool,
}

impl<'a> Offsets<'a> {
    fn new(sql: &'a str) -> Self {
        Offsets { sql, ascii: sql.is_ascii() }
    }

    /// The byte at which the character with this 1-based position begins.
    fn byte(&self, position: u64) -> usize {
        let skip = position.saturating_sub(1) as usize;
        if self.ascii {
            return skip.min(self.sql.len());
        }
        self.sql.char_indices().nth(skip).map_or(self.sql.len(), |(i, _)| i)
    }
}

/// The part of a text between two character positions, the second exclusive.
pub(crate) fn slice(sql: &str, start: u64, end: u64) -> &str {
    let offsets = Offsets::new(sql);
    let (a, b) = (offsets.byte(start), offsets.byte(end));
    if a <= b { &sql[a..b] } else { "" }
}

#[cfg(test)]
mod tests;
