//! CREATE and ALTER of text search configurations and dictionaries.

use meridian_datum::Result;

use super::commands::{TableName, table_name};
use super::cursor::Cursor;
use super::defined::{Setting, settings};

pub(crate) const CONFIGURATION: &str = "TEXT SEARCH CONFIGURATION";
pub(crate) const DICTIONARY: &str = "TEXT SEARCH DICTIONARY";

/// The part of such a statement behind the object's name. `tokens` are names of token types.
#[derive(Debug)]
pub(crate) enum SearchSyntax {
    Create(Vec<Setting>),
    /// New options of a dictionary. One without a value is removed.
    Options(Vec<Setting>),
    /// `ADD MAPPING`, or `ALTER MAPPING` if it `replaces`.
    Map {
        tokens: Vec<String>,
        dictionaries: Vec<TableName>,
        replaces: bool,
    },
    /// Without tokens it applies to all.
    Replace {
        tokens: Vec<String>,
        old: TableName,
        new: TableName,
    },
    Unmap {
        tokens: Vec<String>,
        if_exists: bool,
    },
}

/// Reads the action of ALTER, other than those that all kinds of objects have.
pub(super) fn alter(kind: &str, c: &mut Cursor<'_>) -> Result<SearchSyntax> {
    if kind == DICTIONARY {
        return settings(c).map(SearchSyntax::Options);
    }
    if c.phrase("DROP MAPPING") {
        return Ok(SearchSyntax::Unmap { if_exists: c.phrase("IF EXISTS"), tokens: tokens(c)? });
    }
    let replaces = c.choice(&[("ADD MAPPING", false), ("ALTER MAPPING", true)])?;
    let tokens = if replaces && c.is_word("REPLACE") { Vec::new() } else { tokens(c)? };
    let old = (replaces && c.word("REPLACE")).then(|| table_name(c)).transpose()?;
    c.expect_word("WITH")?;
    Ok(match old {
        Some(old) => SearchSyntax::Replace { tokens, old, new: table_name(c)? },
        None => SearchSyntax::Map { tokens, dictionaries: c.list(table_name)?, replaces },
    })
}

fn tokens(c: &mut Cursor<'_>) -> Result<Vec<String>> {
    c.expect_word("FOR")?;
    c.list(Cursor::ident)
}
