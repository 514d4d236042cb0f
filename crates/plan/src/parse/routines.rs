//! `CREATE FUNCTION`, `CREATE PROCEDURE`, `DROP` of them, `CALL` and `DO`.

use meridian_catalog::{Language, Mode, Planning, RoutineVolatility};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::commands::{Command, TableName, reset_name, setting, table_name};
use super::cursor::{Cursor, is_word};
use super::domains::with_parser;
use super::{parser, slice};

/// A statement about routines.
#[derive(Debug)]
pub(crate) enum RoutineSyntax {
    /// `CREATE [OR REPLACE] FUNCTION`, `CREATE [OR REPLACE] PROCEDURE`
    Create(Box<CreateRoutine>),
    /// `DROP FUNCTION`, `DROP PROCEDURE`, `DROP ROUTINE`
    Drop { kind: &'static str, names: Vec<RoutineName>, if_exists: bool, cascade: bool },
    /// `ALTER FUNCTION ...`
    Alter { kind: &'static str, name: RoutineName, change: RoutineChange },
    /// `CALL`
    Call(ast::Function),
    /// `DO`
    Do { body: String },
}

/// A routine as DROP and ALTER name it.
#[derive(Clone, Debug)]
pub(crate) struct RoutineName {
    pub(crate) name: TableName,
    /// The types of its arguments, where they are written.
    pub(crate) arguments: Option<Vec<ast::DataType>>,
}

/// What `ALTER FUNCTION` does.
#[derive(Debug)]
pub(crate) enum RoutineChange {
    Rename(String),
    SetSchema(String),
    Options(RoutineOptions),
}

/// A routine's type.
#[derive(Debug)]
pub(crate) enum ResultType {
    Trigger,
    Type(ast::DataType),
}

/// A new routine.
#[derive(Debug)]
pub(crate) struct CreateRoutine {
    pub(crate) name: TableName,
    pub(crate) is_procedure: bool,
    pub(crate) or_replace: bool,
    pub(crate) parameters: Vec<ParameterSyntax>,
    /// `RETURNS [SETOF] type`
    pub(crate) returns: Option<(ResultType, bool)>,
    pub(crate) language: Option<String>,
    pub(crate) body: Option<String>,
    /// `AS 'library', 'symbol'`, where the symbol is the body.
    pub(crate) library: Option<String>,
    /// The body was written without quotes.
    pub(crate) is_atomic: bool,
    /// The body is `RETURN value`.
    pub(crate) is_return: bool,
    pub(crate) options: RoutineOptions,
}

#[derive(Debug)]
pub(crate) struct ParameterSyntax {
    pub(crate) mode: Mode,
    pub(crate) name: Option<String>,
    pub(crate) ty: ast::DataType,
    pub(crate) default: Option<ast::Expr>,
}

/// What is said of a routine besides.
#[derive(Debug, Default)]
pub(crate) struct RoutineOptions {
    pub(crate) volatility: Option<RoutineVolatility>,
    pub(crate) is_strict: Option<bool>,
    pub(crate) is_definer: Option<bool>,
    pub(crate) is_leakproof: Option<bool>,
    pub(crate) settings: Vec<(String, Option<String>)>,
    pub(crate) planning: Planning,
    /// PARALLEL was written, so that UNSAFE is more than the default.
    pub(crate) has_parallel: bool,
    /// `SET search_path FROM CURRENT`
    pub(crate) takes_path: bool,
}

const KINDS: [&str; 4] = ["FUNCTION", "PROCEDURE", "ROUTINE", "AGGREGATE"];

/// How many tokens the first statement has. Semicolons between `BEGIN ATOMIC` and its `END` do not end it, nor do those
/// between the actions of a rule.
pub(super) fn statement_length(tokens: &[TokenWithSpan]) -> usize {
    let may_have_body = tokens.first().is_some_and(|t| is_word(&t.token, "CREATE"));
    let kind = tokens.iter().skip(1).find(|t| !is_word(&t.token, "OR") && !is_word(&t.token, "REPLACE"));
    let is_rule = kind.is_some_and(|t| is_word(&t.token, "RULE"));
    let mut depth = 0usize;
    for (at, t) in tokens.iter().enumerate() {
        match &t.token {
            Token::SemiColon if depth == 0 => return at,
            _ if !may_have_body => {}
            Token::LParen if is_rule => depth += 1,
            Token::RParen if is_rule => depth = depth.saturating_sub(1),
            // Behind a dot or AS, CASE and END are names.
            _ if depth > 0
                && (tokens[at - 1].token == Token::Period || is_word(&tokens[at - 1].token, "AS"))
                && !is_rule => {}
            token if is_word(token, "ATOMIC") && is_word(&tokens[at - 1].token, "BEGIN") => depth += 1,
            token if depth > 0 && is_word(token, "CASE") => depth += 1,
            token if depth > 0 && is_word(token, "END") => depth -= 1,
            _ => {}
        }
    }
    tokens.len()
}

/// The index at which a routine's body without quotes begins. For other statements, the number of tokens.
pub(super) fn body_start(mut c: Cursor<'_>) -> usize {
    if c.one_of(&["CREATE OR REPLACE", "CREATE"]).is_none() || c.one_of(&["FUNCTION", "PROCEDURE"]).is_none()
    {
        return c.tokens.len();
    }
    c.find_unnested(|c| c.is_word("RETURN") || c.is_phrase("BEGIN ATOMIC"))
}

/// A body without quotes, up to the statement's end, as the statements that a body in quotes would have.
fn atomic_body(c: &mut Cursor<'_>) -> Result<String> {
    let mut tokens = &c.tokens[c.at..];
    if c.words(&["BEGIN", "ATOMIC"]) {
        match c.tokens[c.at..].split_last() {
            Some((last, inner)) if is_word(&last.token, "END") => tokens = inner,
            _ => return Err(super::error::end_of_input(c.source)),
        }
    }
    c.at = c.tokens.len();
    let text = |statement: &[TokenWithSpan]| {
        let (first, last) = (statement.first()?, statement.last()?);
        Some(match is_word(&first.token, "RETURN") {
            true => format!("SELECT {}", slice(c.source, first.span.end.column, last.span.end.column).trim()),
            false => slice(c.source, first.span.start.column, last.span.end.column).to_owned(),
        })
    };
    Ok(tokens.split(|t| t.token == Token::SemiColon).filter_map(text).collect::<Vec<_>>().join(";\n"))
}

/// Reads a statement about routines whose verb is read; `None` for others.
pub(super) fn read(verb: &str, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let start = c.at;
    let or_replace = verb == "CREATE" && c.words(&["OR", "REPLACE"]);
    let Some(kind) = KINDS.into_iter().find(|kind| c.word(kind)) else {
        c.at = start;
        return Ok(None);
    };
    let statement = match verb {
        "CREATE" if matches!(kind, "ROUTINE" | "AGGREGATE") => return Err(c.error()),
        "CREATE" => RoutineSyntax::Create(Box::new(create(c, kind == "PROCEDURE", or_replace)?)),
        "DROP" => {
            let if_exists = c.words(&["IF", "EXISTS"]);
            let mut names = vec![routine_name(c)?];
            while c.token(&Token::Comma) {
                names.push(routine_name(c)?);
            }
            let cascade = c.word("CASCADE");
            let _ = !cascade && c.word("RESTRICT");
            RoutineSyntax::Drop { kind, names, if_exists, cascade }
        }
        _ => {
            let name = routine_name(c)?;
            let change = if c.words(&["RENAME", "TO"]) {
                RoutineChange::Rename(c.ident()?)
            } else if c.words(&["SET", "SCHEMA"]) {
                RoutineChange::SetSchema(c.ident()?)
            } else {
                let mut options = RoutineOptions::default();
                while option(c, &mut options)? {}
                let _ = c.word("RESTRICT");
                RoutineChange::Options(options)
            };
            RoutineSyntax::Alter { kind, name, change }
        }
    };
    c.expect_end()?;
    Ok(Some(Command::Routine(Box::new(statement))))
}

/// `DO [LANGUAGE l] 'body'`
pub(super) fn read_do(c: &mut Cursor<'_>) -> Result<Command> {
    let (mut name, mut body) = (None, None);
    while !c.at_end() {
        if c.word("LANGUAGE") {
            name = Some(language_name(c)?);
        } else {
            body = Some(text(c)?);
        }
    }
    let language = language(name.as_deref().unwrap_or("plpgsql"))?;
    if language != Language::PlPgSql {
        let message = format!("language \"{}\" does not support inline code execution", language.name());
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    let body = body.ok_or_else(|| SqlError::new(SqlState::SYNTAX_ERROR, "no inline code specified"))?;
    Ok(Command::Routine(Box::new(RoutineSyntax::Do { body })))
}

/// `CALL f(...)`
pub(super) fn read_call(c: &mut Cursor<'_>) -> Result<Command> {
    match with_parser(c, Parser::parse_expr)? {
        ast::Expr::Function(call) => {
            c.expect_end()?;
            Ok(Command::Routine(Box::new(RoutineSyntax::Call(call))))
        }
        _ => Err(c.error()),
    }
}

/// The language with this name.
pub(crate) fn language(name: &str) -> Result<Language> {
    match name.to_ascii_lowercase().as_str() {
        "sql" => Ok(Language::Sql),
        "plpgsql" => Ok(Language::PlPgSql),
        "c" | "internal" => Err(SqlError::unsupported(format!("functions of LANGUAGE {name}"))),
        _ => {
            let message = format!("language \"{name}\" does not exist");
            Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message))
        }
    }
}

fn language_name(c: &mut Cursor<'_>) -> Result<String> {
    if let Some(Token::SingleQuotedString(name)) = c.peek() {
        c.at += 1;
        return Ok(name.clone());
    }
    c.ident()
}

fn text(c: &mut Cursor<'_>) -> Result<String> {
    let Some(Token::SingleQuotedString(text)) = c.peek() else { return Err(c.error()) };
    c.at += 1;
    Ok(text.clone())
}

/// Reads a name, with the types of arguments where they follow.
pub(super) fn routine_name(c: &mut Cursor<'_>) -> Result<RoutineName> {
    let name = table_name(c)?;
    let mut arguments = None;
    if c.token(&Token::LParen) {
        let group = c.group()?;
        let parameters = parameters(&group, c.source)?;
        let inputs = parameters.into_iter().filter(|p| p.mode.is_input());
        arguments = Some(inputs.map(|p| p.ty).collect());
    }
    Ok(RoutineName { name, arguments })
}

fn create(c: &mut Cursor<'_>, is_procedure: bool, or_replace: bool) -> Result<CreateRoutine> {
    let name = table_name(c)?;
    c.expect(&Token::LParen)?;
    let group = c.group()?;
    let mut routine = CreateRoutine {
        name,
        is_procedure,
        or_replace,
        parameters: parameters(&group, c.source)?,
        returns: None,
        language: None,
        body: None,
        library: None,
        is_atomic: false,
        is_return: false,
        options: RoutineOptions::default(),
    };
    if !is_procedure && !c.is_phrase("RETURNS NULL") && c.word("RETURNS") {
        if c.word("TABLE") {
            c.expect(&Token::LParen)?;
            for mut column in parameters(&c.group()?, c.source)? {
                if column.name.is_none() {
                    return Err(c.error());
                }
                column.mode = Mode::Table;
                routine.parameters.push(column);
            }
        } else {
            let is_set = c.word("SETOF");
            let ty = if c.peek_nth(1) != Some(&Token::Period) && c.word("TRIGGER") {
                ResultType::Trigger
            } else {
                ResultType::Type(with_parser(c, signature_type)?)
            };
            routine.returns = Some((ty, is_set));
        }
    }
    while !c.at_end() {
        let position = c.position();
        if c.word("LANGUAGE") {
            routine.language = Some(language_name(c)?);
        } else if c.word("AS") {
            routine.body = Some(text(c)?);
            if c.token(&Token::Comma) {
                routine.library = routine.body.replace(text(c)?);
            }
        } else if c.peek().is_some_and(|t| is_word(t, "RETURN") || is_word(t, "BEGIN")) {
            if routine.body.is_some() {
                let message = "duplicate function body specified";
                return Err(SqlError::new(SqlState::INVALID_FUNCTION_DEFINITION, message));
            }
            routine.is_return = c.is_word("RETURN");
            routine.body = Some(atomic_body(c)?);
            routine.is_atomic = true;
            routine.language.get_or_insert_with(|| "sql".to_owned());
        } else if c.word("WINDOW") {
            return Err(SqlError::unsupported("CREATE FUNCTION ... WINDOW").with_position(position));
        } else if c.word("TRANSFORM") {
            return Err(SqlError::unsupported("CREATE FUNCTION ... TRANSFORM").with_position(position));
        } else if !option(c, &mut routine.options)? {
            return Err(c.error());
        }
    }
    Ok(routine)
}

/// Reads one option, if one follows.
fn option(c: &mut Cursor<'_>, options: &mut RoutineOptions) -> Result<bool> {
    let position = c.position();
    let _ = c.word("EXTERNAL");
    if c.word("IMMUTABLE") {
        options.volatility = Some(RoutineVolatility::Immutable);
    } else if c.word("STABLE") {
        options.volatility = Some(RoutineVolatility::Stable);
    } else if c.word("VOLATILE") {
        options.volatility = Some(RoutineVolatility::Volatile);
    } else if c.words(&["NOT", "LEAKPROOF"]) {
        options.is_leakproof = Some(false);
    } else if c.word("LEAKPROOF") {
        options.is_leakproof = Some(true);
    } else if c.words(&["CALLED", "ON", "NULL", "INPUT"]) {
        options.is_strict = Some(false);
    } else if c.word("STRICT") || c.words(&["RETURNS", "NULL", "ON", "NULL", "INPUT"]) {
        options.is_strict = Some(true);
    } else if c.words(&["SECURITY", "INVOKER"]) {
        options.is_definer = Some(false);
    } else if c.words(&["SECURITY", "DEFINER"]) {
        options.is_definer = Some(true);
    } else if c.word("PARALLEL") {
        options.has_parallel = true;
        options.planning.parallel = match c.ident()?.as_str() {
            "safe" => 's',
            "restricted" => 'r',
            "unsafe" => 'u',
            _ => {
                let message = "parameter \"parallel\" must be SAFE, RESTRICTED, or UNSAFE";
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
            }
        };
    } else if c.word("COST") {
        options.planning.cost = Some(number(c)?);
    } else if c.word("ROWS") {
        options.planning.rows = Some(number(c)?);
    } else if c.is_phrase("DEPENDS ON") || c.is_phrase("NO DEPENDS ON") {
        return Err(c.unsupported("DEPENDS ON EXTENSION"));
    } else if c.word("SUPPORT") {
        return Err(SqlError::unsupported("SUPPORT of a function").with_position(position));
    } else if c.phrase("SET search_path FROM CURRENT") {
        options.takes_path = true;
    } else if c.is_word("SET") && c.peek_nth(2).is_some_and(|t| super::cursor::is_word(t, "FROM")) {
        return Err(c.unsupported("FROM CURRENT for another setting than search_path"));
    } else if c.word("SET") {
        let (name, value) = setting(c)?;
        options.takes_path &= name != "search_path";
        options.settings.push((name, value));
    } else if c.word("RESET") {
        let name = reset_name(c)?.unwrap_or_else(|| "all".to_owned());
        options.takes_path &= !matches!(name.as_str(), "search_path" | "all");
        options.settings.push((name, None));
    } else {
        return Ok(false);
    }
    Ok(true)
}

fn number(c: &mut Cursor<'_>) -> Result<String> {
    let Some(Token::Number(n, _)) = c.peek() else { return Err(c.error()) };
    c.at += 1;
    Ok(n.clone())
}

/// The parts of a list, between the commas that are in no parentheses.
pub(super) fn comma_separated(tokens: &[TokenWithSpan]) -> impl Iterator<Item = &[TokenWithSpan]> {
    let mut depth = 0usize;
    tokens.split(move |t| {
        match t.token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0 && t.token == Token::Comma
    })
}

/// `[mode] [name] type [DEFAULT e], ...`, also with the mode behind the name. An aggregate without parameters has `*`.
pub(super) fn parameters(tokens: &[TokenWithSpan], source: &str) -> Result<Vec<ParameterSyntax>> {
    if matches!(tokens, [] | [TokenWithSpan { token: Token::Mul, .. }]) {
        return Ok(Vec::new());
    }
    if tokens.windows(2).any(|pair| is_word(&pair[0].token, "ORDER") && is_word(&pair[1].token, "BY")) {
        return Err(SqlError::unsupported("an ordered-set aggregate of one's own"));
    }
    comma_separated(tokens).map(|own| parameter(own, source)).collect()
}

/// A type in a signature. `table.column%TYPE` comes out as the column's name with this modifier.
pub(crate) const TYPE_OF: &str = "%TYPE";

fn signature_type(p: &mut Parser<'_>) -> std::result::Result<ast::DataType, sqlparser::parser::ParserError> {
    let of_column = p.maybe_parse(|p| {
        let name = p.parse_object_name(false)?;
        p.expect_token(&Token::Mod)?;
        p.expect_keyword(sqlparser::keywords::Keyword::TYPE)?;
        Ok(ast::DataType::Custom(name, vec![TYPE_OF.to_owned()]))
    })?;
    of_column.map_or_else(|| p.parse_data_type(), Ok)
}

fn mode(c: &mut Cursor<'_>) -> Option<Mode> {
    if c.words(&["IN", "OUT"]) || c.word("INOUT") {
        Some(Mode::InOut)
    } else if c.word("IN") {
        Some(Mode::In)
    } else if c.word("OUT") {
        Some(Mode::Out)
    } else if c.word("VARIADIC") {
        Some(Mode::Variadic)
    } else {
        None
    }
}

fn parameter(tokens: &[TokenWithSpan], source: &str) -> Result<ParameterSyntax> {
    let mut c = Cursor::new(tokens, source);
    let mut first = mode(&mut c);
    let rest = &tokens[c.at..];
    let end = rest.iter().position(|t| t.token == Token::Eq || is_word(&t.token, "DEFAULT"));
    let (named, default) = rest.split_at(end.unwrap_or(rest.len()));
    let whole = |tokens: &[TokenWithSpan]| {
        let mut p = parser(tokens.to_vec());
        signature_type(&mut p).ok().filter(|_| p.peek_token().token == Token::EOF)
    };
    // A type that takes all of it has no name before it.
    let (name, ty) = match whole(named) {
        Some(ty) => (None, ty),
        None => {
            let mut c = Cursor::new(named, source);
            let name = c.ident()?;
            first = first.or_else(|| mode(&mut c));
            let ty = &named[c.at..];
            match whole(ty) {
                Some(ty) => (Some(name), ty),
                None => return Err(c.error()),
            }
        }
    };
    let default = match default {
        [] => None,
        [_, expr @ ..] => {
            let mut own = Cursor::new(expr, source);
            let value = with_parser(&mut own, Parser::parse_expr)?;
            own.expect_end()?;
            Some(value)
        }
    };
    Ok(ParameterSyntax { mode: first.unwrap_or(Mode::In), name, ty, default })
}
