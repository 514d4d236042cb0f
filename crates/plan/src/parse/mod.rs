//! SQL text to syntax trees, within limits of size and nesting.
//!
//! The text is split into tokens by PostgreSQL's rules ([`lexer`]). The grammar is sqlparser's, with PostgreSQL's expressions
//! completed in [`dialect`]. Two things are done around it:
//!
//! - statements of the session (`BEGIN`, `SET`, `SHOW`, `COPY`, ...) are read from the tokens here, since their grammar is
//!   PostgreSQL's own and small ([`commands`]);
//! - clauses that sqlparser does not know are taken out of the token stream before it sees them ([`hooks`]):
//!   `AS OF SYSTEM TIME`, `INTERLEAVE IN PARENT`, `PARTITION BY`, `PARTITION OF`, `ON CONFLICT (...) WHERE`, `ON DELETE SET NULL (...)`, `OPERATOR(schema.op)`; and spellings that it does not know are
//!   changed to ones that it does.
//!
//! A statement whose syntax tree would be too deep to be walked on a small stack is refused with 54001, before any
//! recursion begins.

mod backups;
mod buckets;
mod commands;
mod comment;
mod conflict;
mod copy;
mod copy_options;
mod current_of;
mod cursor;
mod cursors;
mod defined;
mod dialect;
mod domains;
pub(crate) mod dotted;
mod error;
mod exclusion;
mod grants;
mod hints;
mod hooks;
mod keywords;
mod lexer;
mod like;
mod limits;
mod lock;
mod maintenance;
mod masked;
mod merge;
mod nested;
mod objects;
mod opaque;
mod owner;
mod partitions;
mod parts;
mod placement;
pub(crate) mod plpgsql;
mod policies;
mod publications;
mod range_types;
mod rebuild;
mod references;
mod regions;
mod roles;
mod routines;
mod search_cycle;
mod sequences;
mod spellings;
mod strings;
mod subject;
mod subscriptions;
mod table_forms;
mod triggers;
mod types;
mod utility;
mod views;
mod whole_rows;

use std::sync::Arc;

use meridian_datum::{Result, SqlError, SqlState};
use meridian_types::Timestamp;
use sqlparser::ast::Statement;
use sqlparser::parser::{Parser, ParserOptions};
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) use commands::{AlterSyntax, Command, MaintainedTable, TableName};
pub(crate) use conflict::target_number;
pub(crate) use copy::{CopySource, CopySyntax};
pub(crate) use copy_options::ForcedColumns;
pub(crate) use current_of::CURRENT_OF;
pub(crate) use defined::{DefinedSyntax, Setting};
pub(crate) use dialect::{SYMMETRIC, VARIADIC};
pub(crate) use domains::{DomainChange, DomainRule, DomainSyntax};
pub(crate) use exclusion::{exclusion, without_name};
pub(crate) use grants::{GrantSyntax, GrantTarget, PrivilegeSyntax};
pub(crate) use hints::{HintSyntax, HintedPart};
pub(crate) use hooks::{Hooks, InterleaveClause, is_empty_list, is_mere_name};
pub(crate) use keywords::{Category, all as key_words, key_word};
pub(crate) use like::{LikeClause, like_number};
pub(crate) use limits::too_complex;
pub use masked::{masked, without_passwords};
pub(crate) use merge::inserts_defaults;
pub(crate) use opaque::Opaque;
pub(crate) use owner::OwnerSyntax;
pub(crate) use partitions::{BoundSyntax, KeySyntax, PartitionAction};
pub(crate) use parts::part_number;
pub(crate) use placement::{Placed, PlacementSyntax};
pub(crate) use policies::{PolicyAction, PolicyRest, PolicySyntax};
pub(crate) use publications::{MemberSyntax, OptionSyntax, PublicationSyntax};
pub(crate) use range_types::RangeOptions;
pub(crate) use rebuild::Rebuilt;
pub(crate) use regions::{LocalityClause, NewRegions, RegionChange, RegionName, RegionSyntax};
pub(crate) use roles::{Members, RoleName, RoleSyntax};
pub(crate) use routines::{
    CreateRoutine, ParameterSyntax, ResultType, RoutineChange, RoutineName, RoutineSyntax, TYPE_OF,
    language as routine_language,
};
pub(crate) use sequences::{
    IdentityChange, Overriding, SequenceChange, SequenceOption, SequenceOptions, identity_change,
    options_number,
};
pub(crate) use spellings::{JOIN_ALIAS, ROWS_FROM};
pub(crate) use subject::Subject;
pub(crate) use table_forms::new_collation;
pub(crate) use triggers::{CreateTrigger, TriggerAction, TriggerSyntax};
pub(crate) use types::{Beside, TypeChange, TypeSyntax};
pub(crate) use views::{AlterView, CreateMaterialized, CreateView, Refresh, ViewAction};
pub(crate) use whole_rows::WHOLE_ROW;

static DIALECT: dialect::Postgres = dialect::Postgres { is_lenient: false };
static STORED: dialect::Postgres = dialect::Postgres { is_lenient: true };

/// Bytes of one query string; larger ones are 54000. PostgreSQL's own limit is 1 GB of message.
pub const SQL_BYTES_MAX: usize = 64 << 20;

/// A statement of a query string.
#[derive(Clone, Debug)]
pub struct ParsedStatement {
    pub(crate) syntax: Opaque<Syntax>,
    pub(crate) hooks: Opaque<Hooks>,
    /// The whole query string; positions of errors count in it.
    pub(crate) source: Arc<str>,
    /// The statement's text, without its terminator.
    pub text: Arc<str>,
    /// The text of a schema change without the clause that schedules it.
    pub(crate) change: Arc<str>,
    /// Where it begins in the query string: characters, counted from 1.
    pub(crate) position: u32,
    /// Planning it takes more stack than a task can be relied on to have.
    pub(crate) is_deep: bool,
    /// What stands in a comment `/*+ ... */` before it, or behind one of its first words.
    pub(crate) hints: Option<Arc<str>>,
    /// Asked at each run, which should not have to fetch the syntax from memory for it.
    pub(crate) is_about_backups: bool,
    /// Likewise.
    pub(crate) has_as_of: bool,
}

/// What a statement is.
#[derive(Debug)]
pub(crate) enum Syntax {
    /// Read by sqlparser.
    Ast(Statement),
    /// Read here.
    Command(Command),
}

impl ParsedStatement {
    /// The moment that `AS OF SYSTEM TIME` names, whose catalog the statement has to be planned on.
    pub fn as_of(&self, eval: &meridian_datum::EvalContext) -> Result<Option<crate::planned::AsOf>> {
        self.hooks.as_of.as_ref().map(|clause| clause.resolve(eval)).transpose()
    }

    /// Whether it says `AS OF SYSTEM TIME`.
    pub fn has_as_of(&self) -> bool {
        self.has_as_of
    }

    /// The moment at which the schema change shall take effect, and the statement without that clause.
    ///
    /// # Errors
    /// 22023 for a time that has passed.
    pub fn scheduled(&self, eval: &meridian_datum::EvalContext) -> Result<Option<(Timestamp, Arc<str>)>> {
        let Some(clause) = &self.hooks.at_timestamp else { return Ok(None) };
        let invalid = || {
            let message = format!("AT TIMESTAMP '{}' is no time to come", clause.value);
            SqlError::invalid_parameter(message).with_position(clause.position)
        };
        let crate::planned::AsOf::At(at) = hooks::as_of_value(&clause.value, eval).map_err(|_| invalid())?
        else {
            return Err(invalid());
        };
        let now = u64::try_from(eval.statement_timestamp.saturating_add(hooks::EPOCH_MICROS)).unwrap_or(0);
        if at <= Timestamp::from_nanos(now.saturating_mul(1_000)) {
            return Err(invalid());
        }
        Ok(Some((at, self.change.clone())))
    }

    /// The query that it is.
    pub(crate) fn query(&self) -> Option<&sqlparser::ast::Query> {
        if let Syntax::Ast(Statement::Query(q)) = &*self.syntax { Some(q) } else { None }
    }

    /// The same as the query of a cursor, which gives the keys of its rows behind its columns where it can.
    #[must_use]
    pub fn with_keys(mut self) -> Self {
        self.hooks = Opaque::new(Hooks { keeps_keys: true, ..(*self.hooks).clone() });
        self
    }

    /// This EXPLAIN, of another statement.
    ///
    /// # Errors
    /// 0A000 for one that has no plan.
    pub fn of(&self, other: &ParsedStatement) -> Result<ParsedStatement> {
        let (Syntax::Ast(explain), Syntax::Ast(other_syntax)) = (&*self.syntax, &*other.syntax) else {
            return Err(SqlError::unsupported("EXPLAIN of a utility statement"));
        };
        let mut explain = explain.clone();
        let Statement::Explain { statement, .. } = &mut explain else {
            panic!("{} is no EXPLAIN", self.text)
        };
        // Trees are copied by recursion.
        **statement = stacker::grow(crate::planner::DEEP_STACK, || other_syntax.clone());
        Ok(ParsedStatement {
            syntax: Opaque::new(Syntax::Ast(explain)),
            text: self.text.clone(),
            ..other.clone()
        })
    }

    /// Whether it is about backups: the moment that it names is one of theirs, which the cluster may know nothing of any more.
    pub fn is_about_backups(&self) -> bool {
        self.is_about_backups
    }

    /// Whether it is a query, which may read at a staleness that the session has set.
    pub fn is_query(&self) -> bool {
        matches!(&*self.syntax, Syntax::Ast(Statement::Query(_)))
    }

    /// Whether it ends a transaction block, and so may run in a failed one: `COMMIT`, `ROLLBACK`, `ROLLBACK TO`.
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
    let mut out = Vec::with_capacity(1);
    let offsets = Offsets::new(sql);
    let (has_hints, mut end) = (sql.contains("/*+"), 0);
    while tokens.len() > 0 {
        meridian_datum::tick(64);
        // Moved, not cloned: each token owns its text.
        let length = routines::statement_length(tokens.as_slice());
        let piece: Vec<TokenWithSpan> = tokens.by_ref().take(length).collect();
        tokens.next();
        let (Some(first), Some(last)) = (piece.first(), piece.last()) else { continue };
        let range = (offsets.byte(first.span.start.column), offsets.byte(last.span.end.column));
        let is_deep = limits::check(&piece)?;
        let hints = has_hints
            .then(|| hints_of(&piece, (sql, &offsets), std::mem::replace(&mut end, range.1)))
            .flatten();
        let mut statement = parse_statement(piece, &source, range)?;
        statement.hints = hints;
        statement.is_deep = is_deep;
        out.push(statement);
    }
    Ok(out)
}

/// The first comment with hints from a byte on, as far as EXPLAIN with its options may reach.
fn hints_of(tokens: &[TokenWithSpan], (sql, offsets): (&str, &Offsets), mut from: usize) -> Option<Arc<str>> {
    tokens.iter().take(24).find_map(|token| {
        let (start, end) = (offsets.byte(token.span.start.column), offsets.byte(token.span.end.column));
        let between = sql.get(std::mem::replace(&mut from, end)..start)?;
        Some(between.split_once("/*+")?.1.split_once("*/")?.0.into())
    })
}

/// Parses the text of a query that a descriptor keeps.
pub(crate) fn parse_stored(sql: &str) -> Result<ParsedStatement> {
    let mut statements = parse(sql)?;
    match statements.pop() {
        Some(query) if query.is_query() && statements.is_empty() => Ok(query),
        _ => Err(SqlError::internal("a stored query is one statement")),
    }
}

/// Parses the text of an expression that a descriptor keeps: a default or a check.
pub(crate) fn parse_expression(sql: &str) -> Result<sqlparser::ast::Expr> {
    let tokens = lexer::tokens(sql)?;
    limits::check(&tokens)?;
    let mut parser = parser_of(&STORED, tokens);
    parser.parse_expr().map_err(|e| error::syntax(e, sql, &parser))
}

/// Parses the name of a type.
pub(crate) fn parse_type(sql: &str) -> Result<sqlparser::ast::DataType> {
    let mut parser = parser(lexer::tokens(sql)?);
    let ty = parser.parse_data_type().map_err(|e| error::syntax(e, sql, &parser))?;
    let rest = parser.peek_token();
    if rest.token == Token::EOF { Ok(ty) } else { Err(error::near(&rest, sql)) }
}

/// Whether an expression's text needs a deep stack.
pub(crate) fn is_deep_expression(sql: &str) -> Result<bool> {
    limits::check(&lexer::tokens(sql)?)
}

pub(crate) fn parser(tokens: Vec<TokenWithSpan>) -> Parser<'static> {
    parser_of(&DIALECT, tokens)
}

fn parser_of(dialect: &'static dialect::Postgres, tokens: Vec<TokenWithSpan>) -> Parser<'static> {
    Parser::new(dialect)
        .with_options(ParserOptions::new().with_trailing_commas(false))
        .with_recursion_limit(limits::RECURSION_MAX)
        .with_tokens_with_locations(tokens)
}

fn parse_statement(
    mut tokens: Vec<TokenWithSpan>,
    source: &Arc<str>,
    range: (usize, usize),
) -> Result<ParsedStatement> {
    let position = tokens.first().map_or(1, |t| t.span.start.column as u32);
    let shown = regions::show(&tokens, source)?;
    if let Some(shown) = &shown {
        tokens = lexer::tokens(&shown.query)?;
    }
    let mut hooks = hooks::apply(&mut tokens, source)?;
    hooks.shown_database = shown.and_then(|shown| shown.database);
    let whole = range == (0, source.len());
    let text: Arc<str> = if whole { source.clone() } else { Arc::from(source[range.0..range.1].trim()) };
    let change = match &hooks.at_timestamp {
        Some(clause) => Arc::from(source[range.0..Offsets::new(source).byte(clause.start)].trim()),
        None => text.clone(),
    };
    let hooks = Opaque::new(hooks);
    let done = |syntax| ParsedStatement {
        is_about_backups: matches!(syntax, Syntax::Command(Command::Backup(_))),
        has_as_of: hooks.as_of.is_some(),
        change: change.clone(),
        syntax: Opaque::new(syntax),
        hooks: hooks.clone(),
        source: source.clone(),
        text: text.clone(),
        position,
        is_deep: true,
        hints: None,
    };
    if let Some(mut command) = commands::read(&tokens, source, range)? {
        if let Command::Placement(placement) = &mut command {
            placement.if_exists |= hooks.if_exists;
        }
        if let Command::Prepare { statement, .. } | Command::Declare { query: statement, .. } = &mut command {
            let own = Arc::make_mut(statement);
            own.hooks = Opaque::new((*own.hooks).clone().within(&hooks));
        }
        return Ok(done(Syntax::Command(command)));
    }
    let mut parser = parser(tokens);
    let statement = parser.parse_statement().map_err(|e| error::syntax(e, source, &parser))?;
    let rest = parser.peek_token();
    if rest.token != Token::EOF {
        return Err(error::near(&rest, source));
    }
    Ok(done(Syntax::Ast(statement)))
}

/// Character positions to byte positions.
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
