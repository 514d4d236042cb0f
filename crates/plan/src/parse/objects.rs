//! Dispatch of CREATE, ALTER and DROP by kind of object, and the grammar of CREATE DATABASE and ALTER DATABASE.
//!
//! A statement about an unsupported kind is refused by name (0A000) without being parsed. A syntax error would make
//! its author look for a mistake.

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::NewRegions;
use super::commands::Command;
use super::cursor::Cursor;

/// Kinds of objects, each with the verbs of the statements that are refused.
const MISSING: &[(&str, &[&str])] = &[
    ("ACCESS METHOD", &["CREATE"]),
    ("CONVERSION", &["CREATE", "ALTER"]),
    ("DOMAIN", &["ALTER"]),
    ("FOREIGN DATA WRAPPER", &["CREATE", "ALTER"]),
    ("FOREIGN TABLE", &["CREATE", "ALTER"]),
    ("LANGUAGE", &["CREATE", "ALTER"]),
    ("OPERATOR CLASS", &["CREATE", "ALTER"]),
    ("OPERATOR FAMILY", &["CREATE", "ALTER"]),
    ("RULE", &["CREATE", "ALTER"]),
    ("SERVER", &["CREATE", "ALTER"]),
    ("SYSTEM", &["ALTER"]),
    ("TABLESPACE", &["CREATE", "ALTER"]),
    ("TEXT SEARCH PARSER", &["CREATE", "ALTER"]),
    ("TEXT SEARCH TEMPLATE", &["CREATE", "ALTER"]),
    ("TRANSFORM", &["CREATE"]),
    ("TYPE", &["CREATE", "ALTER"]),
    ("USER MAPPING", &["CREATE", "ALTER"]),
];

/// Reads a CREATE, ALTER or DROP that is not table DDL, after its verb.
pub(super) fn read(verb: &'static str, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    if let Some(command) = super::sequences::read(verb, c)? {
        return Ok(Some(command));
    }
    if let Some(command) = super::domains::read(verb, c)? {
        return Ok(Some(command));
    }
    if let Some(command) = super::types::read(verb, c)? {
        return Ok(Some(command));
    }
    if let Some(command) = super::triggers::read(verb, c)? {
        return Ok(Some(command));
    }
    if let Some(command) = super::defined::read(verb, c)? {
        return Ok(Some(command));
    }
    if let Some(command) = super::routines::read(verb, c)? {
        return Ok(Some(command));
    }
    if verb == "DROP"
        && let Some(command) = super::absent::read(c)?
    {
        return Ok(Some(command));
    }
    if c.phrase("EVENT TRIGGER") {
        return super::event_triggers::read(verb, c).map(Some);
    }
    if c.word("PUBLICATION") {
        return super::publications::read(verb, c).map(Some);
    }
    if c.word("SUBSCRIPTION") {
        return super::subscriptions::read(verb, c).map(Some);
    }
    let start = c.at;
    if verb == "CREATE" {
        if c.word("DATABASE") {
            return database(c).map(Some);
        }
        let _ = c.words(&["OR", "REPLACE"]) || c.word("CONSTRAINT") || c.word("TRUSTED") || c.word("DEFAULT");
        let _ = c.word("PROCEDURAL");
    }
    let kind = MISSING.iter().find(|(kind, verbs)| {
        let words: Vec<&str> = kind.split(' ').collect();
        verbs.contains(&verb) && c.words(&words)
    });
    c.at = start;
    Ok(kind.map(|(kind, _)| Command::UnsupportedObject { verb, kind, position: c.start() }))
}

/// `CREATE DATABASE [IF NOT EXISTS] name [[WITH] option [=] value ...]`. Options such as ENCODING are fixed in
/// Meridian, and accepted only with that value.
fn database(c: &mut Cursor<'_>) -> Result<Command> {
    let if_not_exists = c.words(&["IF", "NOT", "EXISTS"]);
    let position = c.position();
    let name = c.ident()?;
    let _ = c.word("WITH");
    let mut seen: Vec<String> = Vec::new();
    let mut owner = None;
    let mut options = Vec::new();
    let mut regions = NewRegions::default();
    let mut connection_limit = -1;
    while !c.at_end() {
        if super::regions::of_database(&mut regions, c)? {
            continue;
        }
        let at = c.position();
        let option = if names_limit(c) { CONNECTION_LIMIT.to_owned() } else { c.ident()? };
        let _ = c.token(&Token::Eq);
        if option == "owner" && !c.is_word("DEFAULT") {
            let at = c.position();
            owner = Some(match c.peek() {
                Some(Token::SingleQuotedString(_)) => super::RoleName::Named(super::ddl::names::name(c)?, at),
                _ => super::roles::role_name(c)?,
            });
            seen.push(option);
            continue;
        }
        let value = value(c)?;
        if seen.contains(&option) {
            let message = "conflicting or redundant options";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(at));
        }
        if option == CONNECTION_LIMIT {
            connection_limit = limit(value.as_deref()).map_err(|e| e.or_position(at))?;
        } else if BOUND_OPTIONS.contains(&option.as_str()) {
            options.extend(value.map(|value| (option.clone(), value)));
        } else {
            database_option(&option, value.as_deref()).map_err(|e| e.or_position(at))?;
        }
        seen.push(option);
    }
    Ok(Command::CreateDatabase { name, position, if_not_exists, owner, connection_limit, regions, options })
}

/// The options of CREATE DATABASE whose values the binder checks.
const BOUND_OPTIONS: [&str; 11] = [
    "allow_connections",
    "is_template",
    "template",
    "locale",
    "lc_collate",
    "lc_ctype",
    "locale_provider",
    "icu_locale",
    "icu_rules",
    "builtin_locale",
    "collation_version",
];

const CONNECTION_LIMIT: &str = "connection limit";

fn names_limit(c: &mut Cursor<'_>) -> bool {
    c.words(&["CONNECTION", "LIMIT"]) || c.word("CONNECTION_LIMIT")
}

/// The value of `CONNECTION LIMIT`; -1 is none.
fn limit(value: Option<&str>) -> Result<i32> {
    let Some(value) = value else { return Ok(-1) };
    match value.parse() {
        Ok(limit) if limit >= -1 => Ok(limit),
        _ => Err(SqlError::invalid_parameter(format!("invalid connection limit: {value}"))),
    }
}

/// Reads `DATABASE name {options | SET | RESET} ...` after ALTER. Otherwise the cursor does not move.
pub(super) fn alter_database(c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let start = c.at;
    if c.word("DATABASE")
        && let Ok(database) = c.ident()
        && !c.is_word("OWNER")
    {
        if c.words(&["REFRESH", "COLLATION", "VERSION"]) {
            c.expect_end()?;
            return Ok(Some(Command::Defined(Box::new(super::DefinedSyntax::RefreshDatabase(database)))));
        }
        if c.words(&["RENAME", "TO"]) {
            let statement = super::DefinedSyntax::RenameDatabase { database, name: c.ident()? };
            c.expect_end()?;
            return Ok(Some(Command::Defined(Box::new(statement))));
        }
        let is_reset = c.word("RESET");
        if is_reset || !c.is_phrase("SET TABLESPACE") && c.word("SET") {
            let (setting, value) = match is_reset {
                true => (super::commands::reset_name(c)?, None),
                false => super::commands::setting(c).map(|(name, value)| (Some(name), value))?,
            };
            c.expect_end()?;
            return Ok(Some(Command::DatabaseSetting { database, setting, value }));
        }
        let statement = super::DefinedSyntax::DatabaseOptions { database, options: changed_options(c)? };
        return Ok(Some(Command::Defined(Box::new(statement))));
    }
    c.at = start;
    Ok(None)
}

/// The options of ALTER DATABASE.
fn changed_options(c: &mut Cursor<'_>) -> Result<Vec<(String, Option<String>)>> {
    let mut options: Vec<(String, Option<String>)> = Vec::new();
    let _ = c.word("WITH") || c.word("SET");
    while !c.at_end() {
        if super::ddl::storage::tablespace(c)? {
            continue;
        }
        let at = c.position();
        let refused = |message: String| Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(at));
        let option = if names_limit(c) { CONNECTION_LIMIT.to_owned() } else { c.ident()? };
        let _ = c.token(&Token::Eq);
        let value = value(c)?;
        if option == CONNECTION_LIMIT {
            limit(value.as_deref()).map_err(|e| e.or_position(at))?;
        } else if !matches!(&*option, "is_template" | "allow_connections") {
            return refused(format!("option \"{option}\" not recognized"));
        }
        if options.iter().any(|(other, _)| *other == option) {
            return refused("conflicting or redundant options".to_owned());
        }
        options.push((option, value));
    }
    Ok(options)
}

/// A value as text; `None` is DEFAULT.
fn value(c: &mut Cursor<'_>) -> Result<Option<String>> {
    if c.word("DEFAULT") {
        return Ok(None);
    }
    let minus = c.token(&Token::Minus);
    let text = match c.peek() {
        Some(Token::Number(n, _)) if minus => format!("-{n}"),
        Some(Token::Number(n, _)) => n.clone(),
        Some(Token::SingleQuotedString(s)) if !minus => s.clone(),
        Some(Token::Word(w)) if !minus => super::cursor::folded(w),
        _ => return Err(c.error()),
    };
    c.at += 1;
    Ok(Some(text))
}

fn database_option(option: &str, value: Option<&str>) -> Result<()> {
    let is_fixed_value = |value: &str| {
        let plain = value.to_ascii_lowercase();
        match option {
            "encoding" => matches!(plain.replace(['-', '_'], "").as_str(), "utf8" | "unicode" | "6"),
            "tablespace" => plain == "pg_default",
            "strategy" => matches!(plain.as_str(), "wal_log" | "file_copy"),
            _ => false,
        }
    };
    let known = ["encoding", "owner", "tablespace", "strategy", "oid"];
    if !known.contains(&option) {
        let message = format!("option \"{option}\" not recognized");
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message));
    }
    match value {
        None => Ok(()),
        Some(value) if is_fixed_value(value) => Ok(()),
        Some(value) => {
            let name = option.to_uppercase();
            Err(SqlError::unsupported(format!("CREATE DATABASE with {name} \"{value}\"")))
        }
    }
}
