//! Statements about views and materialized views.

use std::sync::Arc;

use meridian_catalog::CheckOption;
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName, table_name};
use super::cursor::{Cursor, is_word};
use super::ddl::storage;
use super::{ParsedStatement, error, parse_query, parser, rewrite};

/// `CREATE VIEW`
#[derive(Debug)]
pub(crate) struct CreateView {
    pub(crate) name: TableName,
    pub(crate) or_replace: bool,
    /// It is written as the rule `_RETURN` of an existing table or view.
    pub(crate) is_rule: bool,
    pub(crate) is_temporary: bool,
    /// Names for the first columns, with their positions.
    pub(crate) columns: Vec<(String, u32)>,
    pub(crate) options: Vec<(String, String)>,
    pub(crate) query: Arc<ParsedStatement>,
    pub(crate) check_option: Option<CheckOption>,
}

/// `CREATE MATERIALIZED VIEW`
#[derive(Debug)]
pub(crate) struct CreateMaterialized {
    /// The view; options are storage parameters.
    pub(crate) view: CreateView,
    pub(crate) if_not_exists: bool,
    pub(crate) with_data: bool,
}

/// `REFRESH MATERIALIZED VIEW`
#[derive(Debug)]
pub(crate) struct Refresh {
    pub(crate) name: TableName,
    pub(crate) concurrently: bool,
    pub(crate) with_data: bool,
}

/// `ALTER VIEW`
#[derive(Debug)]
pub(crate) struct AlterView {
    pub(crate) name: TableName,
    pub(crate) if_exists: bool,
    pub(crate) action: ViewAction,
}

#[derive(Debug)]
pub(crate) enum ViewAction {
    Rename(String),
    RenameColumn {
        from: String,
        to: String,
    },
    SetSchema(String),
    /// `None` resets an option.
    SetOptions(Vec<(String, Option<String>)>),
    /// A column's default for rows that are inserted through the view.
    SetDefault {
        column: String,
        default: Option<Box<ast::Expr>>,
    },
}

/// Reads the statement after CREATE if it creates a view. Otherwise the cursor does not move.
pub(super) fn create(
    c: &mut Cursor<'_>,
    source: &Arc<str>,
    range: (usize, usize),
) -> Result<Option<Command>> {
    let start = c.at;
    if c.words(&["MATERIALIZED", "VIEW"]) {
        return materialized(c, source, range).map(Some);
    }
    let or_replace = c.words(&["OR", "REPLACE"]);
    if c.word("RULE") {
        if c.ident()? != "_RETURN" || !c.phrase("AS ON SELECT TO") {
            c.at = start;
            return Ok(None);
        }
        let name = table_name(c)?;
        if !c.phrase("DO INSTEAD") || c.is_word("NOTHING") {
            c.at = start;
            return Ok(None);
        }
        let query = Arc::new(parse_query(c.tokens[c.at..].to_vec(), source, range)?);
        let (columns, options) = (Vec::new(), Vec::new());
        let view = CreateView {
            name,
            or_replace,
            is_rule: true,
            is_temporary: false,
            columns,
            options,
            query,
            check_option: None,
        };
        return Ok(Some(Command::CreateView(Box::new(view))));
    }
    let _ = c.word("LOCAL") || c.word("GLOBAL");
    let is_temporary = c.word("TEMPORARY") || c.word("TEMP");
    let is_recursive = c.word("RECURSIVE");
    if !c.word("VIEW") {
        c.at = start;
        return Ok(None);
    }
    let name = table_name(c)?;
    let list = c.at;
    let columns = column_names(c)?;
    let list = c.tokens[list..c.at].to_vec();
    let mut options = Vec::new();
    if c.word("WITH") {
        options = parameters(c)?;
    }
    if options.iter().all(|(name, _)| name != "security_invoker") {
        options.extend(super::spanner::sql_security(c)?);
    }
    c.expect_word("AS")?;
    let (end, mut check_option) = check_option(c);
    for (_, value) in options.extract_if(.., |(name, _)| name == "check_option") {
        if check_option.replace(check_option_named(&value)?).is_some() {
            return Err(SqlError::invalid_parameter("parameter \"check_option\" specified more than once"));
        }
    }
    if c.at >= end {
        return Err(c.error());
    }
    let mut query = c.tokens[c.at..end].to_vec();
    if is_recursive {
        if columns.is_empty() {
            return Err(c.error());
        }
        query = rewrite::recursive_view(&name, &list, query);
    }
    let query = Arc::new(parse_query(query, source, range)?);
    let view =
        CreateView { name, or_replace, is_rule: false, is_temporary, columns, options, query, check_option };
    Ok(Some(Command::CreateView(Box::new(view))))
}

/// Reads the statement after `CREATE MATERIALIZED VIEW`.
fn materialized(c: &mut Cursor<'_>, source: &Arc<str>, range: (usize, usize)) -> Result<Command> {
    let if_not_exists = c.words(&["IF", "NOT", "EXISTS"]);
    let name = table_name(c)?;
    let columns = column_names(c)?;
    storage::table_method(c)?;
    let options = if c.word("WITH") { parameters(c)? } else { Vec::new() };
    storage::tablespace(c)?;
    c.expect_word("AS")?;
    let (end, with_data) = with_data(c);
    if c.at >= end {
        return Err(c.error());
    }
    let query = Arc::new(parse_query(c.tokens[c.at..end].to_vec(), source, range)?);
    let (or_replace, is_temporary) = (false, false);
    let view = CreateView {
        name,
        or_replace,
        is_rule: false,
        is_temporary,
        columns,
        options,
        query,
        check_option: None,
    };
    Ok(Command::CreateMaterialized(Box::new(CreateMaterialized { view, if_not_exists, with_data })))
}

/// The index at which a final `WITH [NO] DATA` begins, or else the end; and `false` for NO DATA.
fn with_data(c: &Cursor<'_>) -> (usize, bool) {
    let end = c.tokens.len();
    let ends_with = |words: &[&str]| {
        let from = end.checked_sub(words.len());
        from.is_some_and(|from| words.iter().zip(&c.tokens[from..]).all(|(w, t)| is_word(&t.token, w)))
    };
    if ends_with(&["WITH", "NO", "DATA"]) {
        (end - 3, false)
    } else if ends_with(&["WITH", "DATA"]) {
        (end - 2, true)
    } else {
        (end, true)
    }
}

/// Reads the statement after REFRESH.
pub(super) fn refresh(c: &mut Cursor<'_>) -> Result<Command> {
    c.expect_word("MATERIALIZED")?;
    c.expect_word("VIEW")?;
    let concurrently = c.word("CONCURRENTLY");
    let name = table_name(c)?;
    let (end, with_data) = with_data(c);
    if c.at != end {
        return Err(c.error());
    }
    Ok(Command::Refresh(Refresh { name, concurrently, with_data }))
}

/// `[(a, b)]`
fn column_names(c: &mut Cursor<'_>) -> Result<Vec<(String, u32)>> {
    let mut names = Vec::new();
    if !c.token(&Token::LParen) {
        return Ok(names);
    }
    loop {
        let position = c.position();
        names.push((c.ident()?, position));
        if !c.token(&Token::Comma) {
            break;
        }
    }
    c.expect(&Token::RParen)?;
    Ok(names)
}

/// `(name = value, ...)`
fn parameters(c: &mut Cursor<'_>) -> Result<Vec<(String, String)>> {
    Ok(storage::parameters(c)?.into_iter().map(|parameter| (parameter.name, parameter.value)).collect())
}

/// The value of the option `check_option`.
pub(crate) fn check_option_named(value: &str) -> Result<CheckOption> {
    match value.to_ascii_lowercase().as_str() {
        "local" => Ok(CheckOption::Local),
        "cascaded" => Ok(CheckOption::Cascaded),
        _ => {
            let message = format!("invalid value for enum option \"check_option\": {value}");
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_detail("Valid values are \"local\" and \"cascaded\"."))
        }
    }
}

/// The index at which the query ends, and the `WITH CHECK OPTION` after it.
fn check_option(c: &Cursor<'_>) -> (usize, Option<CheckOption>) {
    let clauses: [(&[&str], CheckOption); 3] = [
        (&["WITH", "CHECK", "OPTION"], CheckOption::Cascaded),
        (&["WITH", "CASCADED", "CHECK", "OPTION"], CheckOption::Cascaded),
        (&["WITH", "LOCAL", "CHECK", "OPTION"], CheckOption::Local),
    ];
    let end = c.tokens.len();
    let ends_with = |words: &[&str]| {
        let from = end.checked_sub(words.len());
        from.is_some_and(|from| words.iter().zip(&c.tokens[from..]).all(|(w, t)| is_word(&t.token, w)))
    };
    match clauses.iter().find(|(words, _)| ends_with(words)) {
        Some((words, option)) => (end - words.len(), Some(*option)),
        None => (end, None),
    }
}

/// Reads `ALTER VIEW` after ALTER. Returns `None` for other statements.
pub(super) fn alter(c: &mut Cursor<'_>) -> Result<Option<Command>> {
    if !c.word("VIEW") {
        return Ok(None);
    }
    let if_exists = c.words(&["IF", "EXISTS"]);
    let name = table_name(c)?;
    let action = if c.words(&["RENAME", "TO"]) {
        ViewAction::Rename(c.ident()?)
    } else if c.word("RENAME") {
        let _ = c.word("COLUMN");
        let from = c.ident()?;
        c.expect_word("TO")?;
        ViewAction::RenameColumn { from, to: c.ident()? }
    } else if c.words(&["SET", "SCHEMA"]) {
        ViewAction::SetSchema(c.ident()?)
    } else if c.word("SET") {
        ViewAction::SetOptions(parameters(c)?.into_iter().map(|(name, value)| (name, Some(value))).collect())
    } else if c.word("RESET") {
        ViewAction::SetOptions(column_names(c)?.into_iter().map(|(name, _)| (name, None)).collect())
    } else if c.words(&["OWNER", "TO"]) {
        return Ok(Some(Command::Unsupported("ALTER VIEW ... OWNER TO", c.start())));
    } else {
        c.expect_word("ALTER")?;
        let _ = c.word("COLUMN");
        let column = c.ident()?;
        if c.words(&["DROP", "DEFAULT"]) {
            ViewAction::SetDefault { column, default: None }
        } else {
            c.expect_word("SET")?;
            c.expect_word("DEFAULT")?;
            let mut p = parser(c.tokens[c.at..].to_vec());
            let default = p.parse_expr().map_err(|e| error::syntax(e, c.source, &p))?;
            if p.peek_token().token != Token::EOF {
                return Err(error::near(&p.peek_token(), c.source));
            }
            c.at = c.tokens.len();
            ViewAction::SetDefault { column, default: Some(Box::new(default)) }
        }
    };
    c.expect_end()?;
    Ok(Some(Command::AlterView(Box::new(AlterView { name, if_exists, action }))))
}
