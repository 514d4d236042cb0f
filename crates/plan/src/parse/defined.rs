//! `CREATE AGGREGATE`, `OPERATOR`, `CAST`, `STATISTICS` and `COLLATION`, and how other statements name operators and casts.

use meridian_datum::{CastContext, Result, SqlError};
use sqlparser::ast;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::commands::{Command, TableName, table_name};
use super::cursor::{Cursor, option_text};
use super::domains::with_parser;
use super::routines::{ParameterSyntax, RoutineName, comma_separated, parameters, routine_name};
use super::subject::{self, Subject};
use super::text_search::{self, CONFIGURATION, DICTIONARY, SearchSyntax};

/// A statement about aggregates, operators or casts.
#[derive(Debug)]
pub(crate) enum DefinedSyntax {
    EventTrigger(super::EventTriggerSyntax),
    TextSearch(Subject, SearchSyntax),
    /// `ALTER EXTENSION ... UPDATE`
    UpdateExtension {
        name: String,
        version: Option<String>,
    },
    /// `ALTER EXTENSION ... SET SCHEMA`
    MoveExtension {
        name: String,
        schema: ast::Ident,
    },
    Aggregate {
        name: TableName,
        or_replace: bool,
        parameters: Option<Vec<ParameterSyntax>>,
        options: Vec<Setting>,
    },
    Operator {
        name: TableName,
        options: Vec<Setting>,
    },
    /// Without a function it is `WITH INOUT`.
    Cast {
        types: Vec<ast::DataType>,
        function: Option<RoutineName>,
        context: CastContext,
    },
    Statistics {
        name: Option<TableName>,
        if_not_exists: bool,
        kinds: Vec<String>,
        /// Names of columns, and expressions.
        parts: Vec<ast::Expr>,
        table: TableName,
    },
    /// `ALTER INDEX ... ALTER COLUMN number SET STATISTICS`
    IndexTarget {
        index: TableName,
        if_exists: bool,
        column: usize,
        target: i32,
    },
    /// `ALTER STATISTICS ... SET STATISTICS`, where -1 is the default.
    StatisticsTarget {
        name: TableName,
        if_exists: bool,
        target: i32,
    },
    Collation {
        name: TableName,
        if_not_exists: bool,
        source: CollationSource,
    },
    /// `ALTER COLLATION ... REFRESH VERSION`
    RefreshCollation(TableName),
    /// `ALTER DATABASE ... REFRESH COLLATION VERSION`
    RefreshDatabase(String),
    /// `ALTER DATABASE ... RENAME TO`
    RenameDatabase {
        database: String,
        name: String,
    },
    /// `ALTER DATABASE` with options, by their names in lower case. `None` is DEFAULT.
    DatabaseOptions {
        database: String,
        options: Vec<(String, Option<String>)>,
    },
    /// `RENAME TO`
    Rename {
        what: Subject,
        name: String,
    },
    /// `ALTER OPERATOR ... SET (...)`
    Estimators {
        what: Subject,
        options: Vec<Setting>,
    },
    /// `SET SCHEMA`
    Move {
        what: Subject,
        schema: String,
    },
    DropAbsent(super::absent::DropAbsent),
    /// `DROP` of all but aggregates
    Drop {
        what: Vec<Subject>,
        if_exists: bool,
        cascade: bool,
    },
}

/// The definition of a new collation.
#[derive(Debug)]
pub(crate) enum CollationSource {
    /// `FROM other`
    Copy(TableName),
    Options(Vec<Setting>),
}

/// `name [= value]` in the list of a definition. The name says how its value is read.
#[derive(Debug)]
pub(crate) struct Setting {
    pub(crate) name: String,
    tokens: Vec<TokenWithSpan>,
}

impl Setting {
    fn read<T>(&self, source: &str, read: impl FnOnce(&mut Cursor<'_>) -> Result<T>) -> Result<T> {
        let mut c = Cursor::new(&self.tokens, source);
        let value = read(&mut c)?;
        c.expect_end()?;
        Ok(value)
    }

    /// The value as a type, whose name may be in quotes.
    pub(crate) fn data_type(&self, source: &str) -> Result<ast::DataType> {
        match self.tokens.as_slice() {
            [TokenWithSpan { token: Token::SingleQuotedString(name), .. }] => super::parse_type(name),
            _ => self.read(source, |c| with_parser(c, Parser::parse_data_type)),
        }
    }

    /// The value as the name of a function. Arguments behind it say nothing: the definition tells them.
    pub(crate) fn function(&self, source: &str) -> Result<String> {
        match self.tokens.as_slice() {
            [TokenWithSpan { token: Token::SingleQuotedString(name), .. }] => Ok(name.clone()),
            _ => Ok(super::dotted::join(&self.read(source, routine_name)?.name.parts)),
        }
    }

    /// The value as the symbol of an operator, which `OPERATOR(schema.symbol)` may surround.
    pub(crate) fn symbol(&self) -> String {
        let last = self.tokens.iter().rev().find(|t| t.token != Token::RParen);
        last.map(|t| t.token.to_string().trim_matches('\'').to_owned()).unwrap_or_default()
    }

    /// The value as a qualified name.
    pub(crate) fn dotted(&self, source: &str) -> Result<Vec<String>> {
        match self.tokens.as_slice() {
            [TokenWithSpan { token: Token::SingleQuotedString(name), .. }] => Ok(vec![name.clone()]),
            _ => self.read(source, |c| c.dotted()),
        }
    }

    /// The value as text; empty where there is none.
    pub(crate) fn text(&self) -> String {
        let text = |t: &TokenWithSpan| option_text(&t.token).unwrap_or_else(|| t.token.to_string());
        self.tokens.iter().map(text).collect()
    }
}

/// Reads such a statement behind its verb; `None` for others. ALTER and DROP of aggregates are those of routines.
pub(super) fn read(verb: &str, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let start = c.at;
    let or_replace = verb == "CREATE" && c.words(&["OR", "REPLACE"]);
    let is_other = c.words(&["OPERATOR", "CLASS"]) || c.words(&["OPERATOR", "FAMILY"]);
    let kind = ["AGGREGATE", "OPERATOR", "CAST", "STATISTICS", "COLLATION", CONFIGURATION, DICTIONARY]
        .into_iter()
        .find(|kind| !is_other && c.phrase(kind));
    let statement = match (verb, kind) {
        ("CREATE", Some("AGGREGATE")) => aggregate(c, or_replace)?,
        ("CREATE", Some("OPERATOR")) if !or_replace => {
            DefinedSyntax::Operator { name: operator_name(c)?, options: settings(c)? }
        }
        ("CREATE", Some("COLLATION")) if !or_replace => {
            let (if_not_exists, name) = (c.words(&["IF", "NOT", "EXISTS"]), table_name(c)?);
            let source = match c.word("FROM") {
                true => CollationSource::Copy(table_name(c)?),
                false => CollationSource::Options(settings(c)?),
            };
            DefinedSyntax::Collation { name, if_not_exists, source }
        }
        ("CREATE", Some(kind @ (CONFIGURATION | DICTIONARY))) if !or_replace => {
            DefinedSyntax::TextSearch(subject::named(kind, c)?, SearchSyntax::Create(settings(c)?))
        }
        ("ALTER", None) if !is_other && c.word("EXTENSION") => alter_extension(c)?,
        ("CREATE", Some("CAST")) if !or_replace => cast(c)?,
        ("CREATE", Some("STATISTICS")) if !or_replace => statistics(c)?,
        ("ALTER", Some(kind @ ("OPERATOR" | "STATISTICS" | "COLLATION" | CONFIGURATION | DICTIONARY))) => {
            let if_exists = kind == "STATISTICS" && c.words(&["IF", "EXISTS"]);
            let what = subject::named(kind, c)?;
            if kind == "STATISTICS" && c.words(&["SET", "STATISTICS"]) {
                DefinedSyntax::StatisticsTarget { name: what.name, if_exists, target: statistics_target(c)? }
            } else if if_exists {
                return Err(c.error());
            } else if kind == "COLLATION" && c.words(&["REFRESH", "VERSION"]) {
                DefinedSyntax::RefreshCollation(what.name)
            } else if kind != "OPERATOR" && c.words(&["RENAME", "TO"]) {
                DefinedSyntax::Rename { what, name: c.ident()? }
            } else if c.words(&["SET", "SCHEMA"]) {
                DefinedSyntax::Move { what, schema: c.ident()? }
            } else if matches!(kind, CONFIGURATION | DICTIONARY) {
                DefinedSyntax::TextSearch(what, text_search::alter(kind, c)?)
            } else if kind == "OPERATOR" && c.word("SET") {
                DefinedSyntax::Estimators { what, options: settings(c)? }
            } else {
                return Err(
                    SqlError::unsupported(format!("this form of ALTER {kind}")).with_position(c.position())
                );
            }
        }
        (
            "DROP",
            Some(kind @ ("OPERATOR" | "CAST" | "STATISTICS" | "COLLATION" | CONFIGURATION | DICTIONARY)),
        ) => {
            let if_exists = c.words(&["IF", "EXISTS"]);
            let mut what = vec![subject::named(kind, c)?];
            while c.token(&Token::Comma) {
                what.push(subject::named(kind, c)?);
            }
            let cascade = c.word("CASCADE");
            let _ = !cascade && c.word("RESTRICT");
            DefinedSyntax::Drop { what, if_exists, cascade }
        }
        _ => {
            c.at = start;
            return Ok(None);
        }
    };
    c.expect_end()?;
    Ok(Some(Command::Defined(Box::new(statement))))
}

fn alter_extension(c: &mut Cursor<'_>) -> Result<DefinedSyntax> {
    let name = c.ident()?;
    c.refuse("ALTER EXTENSION ... ", &["ADD", "DROP"])?;
    if c.phrase("SET SCHEMA") {
        return Ok(DefinedSyntax::MoveExtension { name, schema: super::ddl::names::identifier(c)? });
    }
    c.expect_word("UPDATE")?;
    let version = c.word("TO").then(|| super::commands::setting_parameter(c)).transpose()?;
    Ok(DefinedSyntax::UpdateExtension { name, version })
}

fn aggregate(c: &mut Cursor<'_>, or_replace: bool) -> Result<DefinedSyntax> {
    let name = table_name(c)?;
    let start = c.at;
    c.expect(&Token::LParen)?;
    let arguments = c.group()?;
    // The old form has one list, in which `basetype` is the argument.
    if c.at_end() {
        c.at = start;
        return Ok(DefinedSyntax::Aggregate { name, or_replace, parameters: None, options: settings(c)? });
    }
    let parameters = Some(parameters(&arguments, c.source)?);
    Ok(DefinedSyntax::Aggregate { name, or_replace, parameters, options: settings(c)? })
}

fn statistics(c: &mut Cursor<'_>) -> Result<DefinedSyntax> {
    let if_not_exists = c.words(&["IF", "NOT", "EXISTS"]);
    let has_name = if_not_exists || !c.is(&Token::LParen) && !c.is_word("ON");
    let name = has_name.then(|| table_name(c)).transpose()?;
    let mut kinds = Vec::new();
    if c.token(&Token::LParen) {
        while kinds.is_empty() || c.token(&Token::Comma) {
            kinds.push(c.ident()?);
        }
        c.expect(&Token::RParen)?;
    }
    c.expect_word("ON")?;
    let parts = c.list(|c| {
        let start = c.at;
        let mut e = with_parser(c, Parser::parse_expr)?;
        let is_bare = matches!(
            e,
            ast::Expr::BinaryOp { .. }
                | ast::Expr::UnaryOp { .. }
                | ast::Expr::Tuple(_)
                | ast::Expr::Value(_)
        );
        if is_bare {
            c.at = start + 1;
            return Err(c.error());
        }
        while let ast::Expr::Nested(inner) = e {
            e = *inner;
        }
        Ok(e)
    })?;
    c.expect_word("FROM")?;
    let table = (!c.at_end() && !c.is(&Token::LParen)).then(|| table_name(c)).transpose()?;
    match table {
        Some(table) if c.at_end() => {
            Ok(DefinedSyntax::Statistics { name, if_not_exists, kinds, parts, table })
        }
        None if c.at_end() => Err(c.error()),
        _ => {
            let message = "only a single relation is allowed in CREATE STATISTICS";
            Err(SqlError::new(meridian_datum::SqlState::FEATURE_NOT_SUPPORTED, message))
        }
    }
}

/// Reads what follows `ALTER INDEX name ALTER`.
pub(super) fn index_target(c: &mut Cursor<'_>, index: TableName, if_exists: bool) -> Result<Command> {
    let _ = c.word("COLUMN");
    let Some(Token::Number(digits, _)) = c.peek() else {
        return Err(c.unsupported("this form of ALTER INDEX"));
    };
    let Some(column) = digits.parse::<usize>().ok().filter(|number| (1..=32_767).contains(number)) else {
        return Err(SqlError::invalid_parameter("column number must be in range from 1 to 32767"));
    };
    c.at += 1;
    c.expect_words(&["SET", "STATISTICS"])?;
    let target = statistics_target(c)?;
    Ok(Command::Defined(Box::new(DefinedSyntax::IndexTarget { index, if_exists, column, target })))
}

fn statistics_target(c: &mut Cursor<'_>) -> Result<i32> {
    if c.word("DEFAULT") {
        return Ok(-1);
    }
    let sign = if c.token(&Token::Minus) { -1 } else { 1 };
    let Some(Token::Number(digits, _)) = c.peek() else { return Err(c.error()) };
    let number: i32 = digits.parse().map_err(|_| c.error())?;
    c.at += 1;
    Ok(sign * number)
}

fn cast(c: &mut Cursor<'_>) -> Result<DefinedSyntax> {
    let types = cast_types(c)?;
    if c.words(&["WITHOUT", "FUNCTION"]) {
        return Err(SqlError::unsupported("CREATE CAST ... WITHOUT FUNCTION").with_hint("Use WITH INOUT."));
    }
    c.expect_word("WITH")?;
    let function = match c.word("INOUT") {
        true => None,
        false => Some(c.expect_word("FUNCTION").and_then(|()| routine_name(c))?),
    };
    let context = match () {
        () if c.words(&["AS", "IMPLICIT"]) => CastContext::Implicit,
        () if c.words(&["AS", "ASSIGNMENT"]) => CastContext::Assignment,
        () => CastContext::Explicit,
    };
    Ok(DefinedSyntax::Cast { types, function, context })
}

/// `(source AS target)`
pub(super) fn cast_types(c: &mut Cursor<'_>) -> Result<Vec<ast::DataType>> {
    c.expect(&Token::LParen)?;
    let from = with_parser(c, Parser::parse_data_type)?;
    c.expect_word("AS")?;
    let to = with_parser(c, Parser::parse_data_type)?;
    c.expect(&Token::RParen)?;
    Ok(vec![from, to])
}

/// `[schema.]symbol`
pub(super) fn operator_name(c: &mut Cursor<'_>) -> Result<TableName> {
    let position = c.position();
    let mut parts = Vec::new();
    if matches!(c.peek(), Some(Token::Word(_))) {
        parts.push(c.ident()?);
        c.expect(&Token::Period)?;
    }
    let symbol = c.peek().map(ToString::to_string).unwrap_or_default();
    if symbol.is_empty() || symbol == "=>" || !symbol.chars().all(|ch| "+-*/<>=~!@#%^&|`?".contains(ch)) {
        return Err(c.error());
    }
    c.at += 1;
    parts.push(symbol);
    Ok(TableName { parts, position })
}

/// `(left, right)`, or `(NONE, right)` of a prefix operator.
pub(super) fn operand_types(c: &mut Cursor<'_>) -> Result<Vec<ast::DataType>> {
    c.expect(&Token::LParen)?;
    let left = if c.word("NONE") { None } else { Some(with_parser(c, Parser::parse_data_type)?) };
    c.expect(&Token::Comma)?;
    if c.word("NONE") {
        return Err(SqlError::new(
            meridian_datum::SqlState::SYNTAX_ERROR,
            "postfix operators are not supported",
        ));
    }
    let right = with_parser(c, Parser::parse_data_type)?;
    c.expect(&Token::RParen)?;
    Ok(left.into_iter().chain([right]).collect())
}

/// `(name [= value], ...)`
pub(super) fn settings(c: &mut Cursor<'_>) -> Result<Vec<Setting>> {
    c.expect(&Token::LParen)?;
    let (group, source) = (c.group()?, c.source);
    let setting = |tokens: &[TokenWithSpan]| {
        let mut c = Cursor::new(tokens, source);
        let name = c.ident()?;
        if !c.at_end() {
            c.expect(&Token::Eq)?;
        }
        Ok(Setting { name, tokens: tokens[c.at..].to_vec() })
    };
    comma_separated(&group).map(setting).collect()
}
