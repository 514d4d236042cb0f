//! Regions of databases and localities of tables, in CockroachDB's syntax.
//!
//! ```text
//!   ALTER DATABASE d [SET] PRIMARY REGION r | ADD REGION r | DROP REGION r | SURVIVE {ZONE | REGION} FAILURE
//!   ALTER DATABASE d SET REGIONAL AUTONOMY 'interval' | RESET REGIONAL AUTONOMY
//!   ALTER DATABASE d {ADD | ALTER} SUPER REGION s VALUES r, ... | DROP SUPER REGION s
//!   CREATE DATABASE d PRIMARY REGION r REGIONS r, ... SURVIVE ...
//!   CREATE TABLE t (...) LOCALITY ...        ALTER TABLE t SET LOCALITY ...
//! ```

use meridian_catalog::{Locality, Survival};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName};
use super::cursor::Cursor;

#[derive(Clone, Debug)]
pub(crate) struct RegionName {
    pub(crate) name: String,
    pub(crate) position: u32,
}

/// A change of a database's regions.
#[derive(Clone, Debug)]
pub(crate) enum RegionChange {
    Primary(RegionName),
    Add {
        region: RegionName,
        if_not_exists: bool,
    },
    Drop {
        region: RegionName,
        if_exists: bool,
    },
    Survive(Survival),
    Super(RegionName, SuperChange),
    /// The text of the interval with its position; `None` for RESET.
    Autonomy(Option<(String, u32)>),
}

/// A change of a super region, with the regions that it is to have.
#[derive(Clone, Debug)]
pub(crate) enum SuperChange {
    Add(Vec<RegionName>),
    Alter(Vec<RegionName>),
    Drop,
}

/// `ALTER DATABASE` about regions.
#[derive(Clone, Debug)]
pub(crate) struct RegionSyntax {
    pub(crate) database: String,
    pub(crate) position: u32,
    pub(crate) change: RegionChange,
}

/// The region clauses of CREATE DATABASE.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewRegions {
    pub(crate) primary: Option<RegionName>,
    pub(crate) others: Vec<RegionName>,
    pub(crate) survival: Option<Survival>,
}

#[derive(Clone, Debug)]
pub(crate) struct LocalityClause {
    pub(crate) locality: Locality,
    /// `REGIONAL BY ROW AS column`
    pub(crate) column: Option<String>,
    pub(crate) position: u32,
}

fn region(c: &mut Cursor<'_>) -> Result<RegionName> {
    let _ = c.token(&Token::Eq);
    let position = c.position();
    let name = match c.peek() {
        Some(Token::SingleQuotedString(name)) => {
            c.at += 1;
            name.clone()
        }
        _ => c.ident()?,
    };
    Ok(RegionName { name, position })
}

fn values(c: &mut Cursor<'_>) -> Result<Vec<RegionName>> {
    c.expect_word("VALUES")?;
    let mut regions = vec![region(c)?];
    while c.token(&Token::Comma) {
        regions.push(region(c)?);
    }
    Ok(regions)
}

fn survival(c: &mut Cursor<'_>) -> Result<Survival> {
    let _ = c.token(&Token::Eq);
    let survival = if c.word("ZONE") {
        Survival::Zone
    } else if c.word("REGION") {
        Survival::Region
    } else {
        return Err(c.error());
    };
    c.expect_word("FAILURE")?;
    Ok(survival)
}

/// CockroachDB's actions of ALTER DATABASE that Meridian refuses, each with its name for the error.
const MISSING: &[(&[&str], &str)] = &[
    (&["SET", "SECONDARY", "REGION"], "secondary regions"),
    (&["DROP", "SECONDARY", "REGION"], "secondary regions"),
    (&["PLACEMENT"], "ALTER DATABASE ... PLACEMENT"),
    (&["ALTER", "LOCALITY"], "ALTER DATABASE ... ALTER LOCALITY"),
];

/// Reads the statement after ALTER if it changes a database's regions. Otherwise the cursor does not move.
pub(super) fn alter(c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let start = c.at;
    if !c.word("DATABASE") {
        return Ok(None);
    }
    let position = c.position();
    let Ok(database) = c.ident() else {
        c.at = start;
        return Ok(None);
    };
    if let Some(command) = super::available::of_database(&database, c)? {
        return Ok(Some(command));
    }
    let at = c.position();
    if let Some((_, what)) = MISSING.iter().find(|(words, _)| c.words(words)) {
        return Ok(Some(Command::Unsupported(what, at)));
    }
    let change = if c.words(&["SET", "PRIMARY", "REGION"]) || c.words(&["PRIMARY", "REGION"]) {
        RegionChange::Primary(region(c)?)
    } else if c.words(&["ADD", "REGION"]) {
        let if_not_exists = c.words(&["IF", "NOT", "EXISTS"]);
        RegionChange::Add { region: region(c)?, if_not_exists }
    } else if c.words(&["DROP", "REGION"]) {
        let if_exists = c.words(&["IF", "EXISTS"]);
        RegionChange::Drop { region: region(c)?, if_exists }
    } else if c.words(&["ADD", "SUPER", "REGION"]) {
        RegionChange::Super(region(c)?, SuperChange::Add(values(c)?))
    } else if c.words(&["ALTER", "SUPER", "REGION"]) {
        RegionChange::Super(region(c)?, SuperChange::Alter(values(c)?))
    } else if c.words(&["DROP", "SUPER", "REGION"]) {
        RegionChange::Super(region(c)?, SuperChange::Drop)
    } else if c.word("SURVIVE") {
        RegionChange::Survive(survival(c)?)
    } else if c.words(&["SET", "REGIONAL", "AUTONOMY"]) {
        let _ = c.token(&Token::Eq) || c.word("TO");
        let position = c.position();
        let Some(Token::SingleQuotedString(interval)) = c.peek() else { return Err(c.error()) };
        c.at += 1;
        RegionChange::Autonomy(Some((interval.clone(), position)))
    } else if c.words(&["RESET", "REGIONAL", "AUTONOMY"]) {
        RegionChange::Autonomy(None)
    } else {
        c.at = start;
        return Ok(None);
    };
    c.expect_end()?;
    Ok(Some(Command::Region(Box::new(RegionSyntax { database, position, change }))))
}

/// Reads a region clause of CREATE DATABASE, if one follows.
pub(super) fn of_database(regions: &mut NewRegions, c: &mut Cursor<'_>) -> Result<bool> {
    let twice = |at| {
        let message = "conflicting or redundant options";
        Err(SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(at))
    };
    let at = c.position();
    if c.words(&["PRIMARY", "REGION"]) {
        if regions.primary.replace(region(c)?).is_some() {
            return twice(at);
        }
    } else if c.word("REGIONS") {
        if !regions.others.is_empty() {
            return twice(at);
        }
        loop {
            regions.others.push(region(c)?);
            if !c.token(&Token::Comma) {
                break;
            }
        }
    } else if c.word("SURVIVE") {
        if regions.survival.replace(survival(c)?).is_some() {
            return twice(at);
        }
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// Reads the locality after the word LOCALITY.
fn locality(c: &mut Cursor<'_>) -> Result<Locality> {
    if c.word("GLOBAL") {
        return Ok(Locality::Global);
    }
    c.expect_word("REGIONAL")?;
    if c.words(&["BY", "ROW"]) {
        return Ok(Locality::ByRow);
    }
    let _ = c.words(&["BY", "TABLE"]);
    if !c.word("IN") || c.words(&["PRIMARY", "REGION"]) {
        return Ok(Locality::Regional(None));
    }
    Ok(Locality::Regional(Some(region(c)?.name)))
}

/// Reads `AS column` after REGIONAL BY ROW, if it follows.
fn region_column(locality: &Locality, c: &mut Cursor<'_>) -> Result<Option<String>> {
    // The AS of CREATE TABLE AS may stand there too.
    let begins_query = |token: &Token| {
        *token == Token::LParen
            || ["SELECT", "WITH", "VALUES", "TABLE", "EXECUTE"]
                .iter()
                .any(|word| super::cursor::is_word(token, word))
    };
    let is_named = *locality == Locality::ByRow && !c.peek_nth(1).is_some_and(begins_query) && c.word("AS");
    is_named.then(|| c.ident()).transpose()
}

/// Reads `SET LOCALITY ...` after `ALTER TABLE name`, if it follows.
pub(super) fn of_table(table: &TableName, if_exists: bool, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    if !c.words(&["SET", "LOCALITY"]) {
        return Ok(None);
    }
    if c.word("AVAILABLE") {
        return super::available::of_table(table, if_exists, c).map(Some);
    }
    let locality = locality(c)?;
    let column = region_column(&locality, c)?;
    c.expect_end()?;
    Ok(Some(Command::Locality { table: table.clone(), if_exists, locality, column }))
}

/// `LOCALITY ...` in CREATE TABLE.
pub(super) fn locality_clause(c: &mut Cursor<'_>) -> Result<LocalityClause> {
    let position = c.position();
    c.expect_word("LOCALITY")?;
    let locality = locality(c)?;
    Ok(LocalityClause { column: region_column(&locality, c)?, locality, position })
}
