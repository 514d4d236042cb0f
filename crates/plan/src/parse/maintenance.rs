//! `VACUUM`, `ANALYZE` and their kin.

use std::collections::BTreeMap;

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::commands::{Command, MaintainedTable, table_name};
use super::cursor::Cursor;

/// Options in parentheses, per command. What most of them ask for happens here by itself, or does not exist to be asked
/// for; their names are checked, since a misspelt one would be taken for a wish that was granted.
const VACUUM: &[&str] = &[
    "full",
    "freeze",
    "verbose",
    "analyze",
    "disable_page_skipping",
    "skip_locked",
    "index_cleanup",
    "process_main",
    "process_toast",
    "truncate",
    "parallel",
    "skip_database_stats",
    "only_database_stats",
    "buffer_usage_limit",
];
const ANALYZE: &[&str] = &["verbose", "skip_locked", "buffer_usage_limit"];

/// `VACUUM [(options)] [FULL] [FREEZE] [VERBOSE] [ANALYZE] [tables]` and its kin; the first word is read.
pub(super) fn read(word: &str, c: &mut Cursor<'_>) -> Result<Command> {
    let (command, options) = match word {
        "VACUUM" => ("VACUUM", VACUUM),
        "CHECKPOINT" => {
            c.expect_end()?;
            return Ok(Command::Maintenance { command: "CHECKPOINT", analyze: false, tables: Vec::new() });
        }
        "REINDEX" | "CLUSTER" => return super::rebuild::read(word, c),
        _ => ("ANALYZE", ANALYZE),
    };
    let (mut analyze, mut given) = (command == "ANALYZE", Options::new());
    if c.is(&Token::LParen) {
        given.extend(c.list_in_parentheses(|c| option(command, options, c))?);
        analyze |= given.get("analyze") == Some(&true);
    } else if command == "VACUUM" {
        let _ = c.word("FULL");
        let _ = c.word("FREEZE");
        let _ = c.word("VERBOSE");
        analyze |= c.word("ANALYZE") || c.word("ANALYSE");
    } else {
        let _ = c.word("VERBOSE");
    }
    let mut tables = Vec::new();
    while !c.at_end() {
        tables.push(table(c)?);
        if !c.token(&Token::Comma) {
            break;
        }
    }
    c.expect_end()?;
    if !analyze && tables.iter().any(|t| !t.columns.is_empty()) {
        let message = "ANALYZE option must be specified when a column list is provided";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    if let Some(conflict) = conflict(&given, analyze, !tables.is_empty()) {
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, conflict));
    }
    Ok(Command::Maintenance { command, analyze, tables })
}

/// The options that are given, and whether each is on.
type Options = BTreeMap<String, bool>;

/// What is wrong with some options together.
fn conflict(given: &Options, analyze: bool, has_tables: bool) -> Option<&'static str> {
    let is_on = |name: &str| given.get(name) == Some(&true);
    let is_full = is_on("full");
    let does_more =
        ["full", "freeze", "analyze", "disable_page_skipping", "skip_locked", "skip_database_stats"];
    Some(match () {
        () if is_full && is_on("parallel") => "VACUUM FULL cannot be performed in parallel",
        () if is_full && is_on("buffer_usage_limit") && !analyze => {
            "BUFFER_USAGE_LIMIT cannot be specified for VACUUM FULL"
        }
        () if is_full && is_on("disable_page_skipping") => {
            "VACUUM option DISABLE_PAGE_SKIPPING cannot be used with FULL"
        }
        () if is_full && given.get("process_toast") == Some(&false) => {
            "PROCESS_TOAST required with VACUUM FULL"
        }
        () if !is_on("only_database_stats") => return None,
        () if has_tables => "ONLY_DATABASE_STATS cannot be specified with a list of tables",
        () if does_more.into_iter().any(is_on) => {
            "ONLY_DATABASE_STATS cannot be specified with other VACUUM options"
        }
        () => return None,
    })
}

/// A size with a unit, or a number of kilobytes.
fn kilobytes(text: &str) -> Option<f64> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let power = ["b", "kb", "mb", "gb", "tb"].iter().position(|unit| *unit == &text[number.len()..]);
    let power = power.or((number.len() == text.len()).then_some(1))?;
    Some(number.trim().parse::<f64>().ok()? * 1024f64.powi(power as i32 - 1))
}

/// Reads an option of a command, and says whether it is on.
pub(super) fn option(command: &str, known: &[&str], c: &mut Cursor<'_>) -> Result<(String, bool)> {
    let position = c.position();
    let name = c.ident()?;
    let name = if name == "analyse" { "analyze".to_owned() } else { name };
    if !known.contains(&name.as_str()) {
        let message = format!("unrecognized {command} option \"{name}\"");
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position));
    }
    let sign = if c.token(&Token::Minus) { "-" } else { "" };
    let value = match c.peek() {
        Some(Token::Comma | Token::RParen) | None if sign.is_empty() => None,
        Some(Token::Number(text, _) | Token::SingleQuotedString(text)) => {
            Some(format!("{sign}{}", text.to_lowercase()))
        }
        Some(Token::Word(w)) if sign.is_empty() => Some(w.value.to_lowercase()),
        _ => return Err(c.error()),
    };
    c.at += usize::from(value.is_some());
    let wrong = |message: String| Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position));
    let is_on = match (name.as_str(), value.as_deref()) {
        ("parallel", value) => match value.and_then(|number| number.parse::<u32>().ok()) {
            Some(workers @ 0..=1024) => workers > 0,
            _ => return wrong("parallel workers for vacuum must be between 0 and 1024".to_owned()),
        },
        ("buffer_usage_limit" | "tablespace", None) => return wrong(format!("{name} requires a parameter")),
        ("buffer_usage_limit", Some(size)) => {
            if !kilobytes(size).is_some_and(|size| size == 0.0 || (128.0..=16_777_216.0).contains(&size)) {
                let message = "BUFFER_USAGE_LIMIT option must be 0 or between 128 kB and 16777216 kB";
                return Err(SqlError::invalid_parameter(message));
            }
            true
        }
        ("tablespace", Some("pg_default")) | ("index_cleanup", Some("auto")) => true,
        ("tablespace", Some(other)) => {
            return Err(SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("tablespace \"{other}\" does not exist"),
            ));
        }
        (_, None | Some("true" | "on" | "1")) => true,
        (_, Some("false" | "off" | "0")) => false,
        _ => return wrong(format!("{name} requires a Boolean value")),
    };
    Ok((name, is_on))
}

/// `[ONLY] name [*] [(columns)]`
fn table(c: &mut Cursor<'_>) -> Result<MaintainedTable> {
    let only = c.word("ONLY");
    let name = if only && c.is(&Token::LParen) { c.in_parentheses(table_name)? } else { table_name(c)? };
    let _ = !only && c.token(&Token::Mul);
    let mut columns = Vec::new();
    if c.token(&Token::LParen) {
        loop {
            let position = c.position();
            columns.push((c.ident()?, position));
            if !c.token(&Token::Comma) {
                break;
            }
        }
        c.expect(&Token::RParen)?;
    }
    Ok(MaintainedTable { name, only, columns })
}
