//! Actions of ALTER TABLE that tell PostgreSQL how to keep the table.

use meridian_catalog::{Hint, NamedPart};
use meridian_datum::{Result, SqlError};
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName, setting_parameter};
use super::cursor::Cursor;

/// An action that sets one hint, or takes it away.
#[derive(Clone, Debug)]
pub(crate) struct HintSyntax {
    pub(crate) table: TableName,
    pub(crate) if_exists: bool,
    pub(crate) part: NamedPart,
    pub(crate) hint: Hint,
    pub(crate) value: Option<String>,
}

/// Reads the action behind the table's name, if it is one of these and the only one.
pub(super) fn of_table(table: &TableName, if_exists: bool, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let start = c.at;
    // Hints about columns reach partitions and children, so they are ordinary actions.
    let found = action(c)?.filter(|(part, ..)| c.at_end() && !matches!(part, NamedPart::Column(_)));
    let Some((part, hint, value)) = found else {
        c.at = start;
        return Ok(None);
    };
    let table = table.clone();
    Ok(Some(Command::Hint(HintSyntax { table, if_exists, part, hint, value })))
}

type Action = (NamedPart, Hint, Option<String>);

pub(super) fn action(c: &mut Cursor<'_>) -> Result<Option<Action>> {
    let whole = |hint, value: Option<&str>| Ok(Some((NamedPart::Whole, hint, value.map(str::to_owned))));
    if c.words(&["REPLICA", "IDENTITY"]) {
        if c.words(&["USING", "INDEX"]) {
            return Ok(Some((NamedPart::Index(c.ident()?), Hint::Identity, Some("i".to_owned()))));
        }
        let letters = [("DEFAULT", None), ("FULL", Some("f")), ("NOTHING", Some("n"))];
        return match letters.iter().find(|(word, _)| c.word(word)) {
            Some((_, letter)) => whole(Hint::Identity, *letter),
            None => Err(c.error()),
        };
    }
    if c.words(&["CLUSTER", "ON"]) {
        return Ok(Some((NamedPart::Index(c.ident()?), Hint::Clustered, Some(String::new()))));
    }
    if c.words(&["SET", "WITHOUT", "CLUSTER"]) {
        return whole(Hint::Clustered, None);
    }
    if c.words(&["SET", "UNLOGGED"]) {
        return whole(Hint::Unlogged, Some(""));
    }
    if c.words(&["SET", "LOGGED"]) {
        return whole(Hint::Unlogged, None);
    }
    if !c.word("ALTER") {
        return Ok(None);
    }
    let _ = c.word("COLUMN");
    let Ok(column) = c.ident() else { return Ok(None) };
    let of_column = |hint, value| Ok(Some((NamedPart::Column(column), hint, value)));
    if c.words(&["SET", "STATISTICS"]) {
        if c.word("DEFAULT") {
            return of_column(Hint::Statistics, None);
        }
        let is_default = c.token(&Token::Minus);
        let target = setting_parameter(c)?;
        return of_column(Hint::Statistics, (!is_default).then_some(target));
    }
    if c.word("SET")
        && let Some((hint, value)) = of_values(c)?
    {
        return of_column(hint, value);
    }
    Ok(None)
}

/// Reads `STORAGE mode` or `COMPRESSION method` if one follows. The value is the letter that `pg_attribute` shows.
pub(super) fn of_values(c: &mut Cursor<'_>) -> Result<Option<(Hint, Option<String>)>> {
    let (hint, what, letters): (_, _, &[(&str, &str)]) = if c.word("STORAGE") {
        (
            Hint::Storage,
            "storage type",
            &[("plain", "p"), ("external", "e"), ("extended", "x"), ("main", "m")],
        )
    } else if c.word("COMPRESSION") {
        (Hint::Compression, "compression method", &[("pglz", "p"), ("lz4", "l")])
    } else {
        return Ok(None);
    };
    let name = c.ident()?;
    match letters.iter().find(|(word, _)| *word == name) {
        None if name != "default" => Err(SqlError::invalid_parameter(format!("invalid {what} \"{name}\""))),
        found => Ok(Some((hint, found.map(|(_, letter)| (*letter).to_owned())))),
    }
}
