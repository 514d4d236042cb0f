//! Regions of databases and localities of tables, in CockroachDB's words.
//!
//! ```text
//!   ALTER DATABASE d [SET] PRIMARY REGION r | ADD REGION r | DROP REGION r | SURVIVE {ZONE | REGION} FAILURE
//!   CREATE DATABASE d PRIMARY REGION r REGIONS r, ... SURVIVE ...
//!   CREATE TABLE t (...) LOCALITY ...        ALTER TABLE t SET LOCALITY ...
//!   SHOW REGIONS [FROM ...]                  SHOW SURVIVAL GOAL FROM DATABASE d
//! ```
//! What SHOW shows are rows of the schema `meridian`, so it is read as a query of them.

use meridian_catalog::{Locality, Survival};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::commands::{Command, TableName};
use super::cursor::{Cursor, is_word};

/// The name of a region and where it stands.
#[derive(Clone, Debug)]
pub(crate) struct RegionName {
    pub(crate) name: String,
    pub(crate) position: u32,
}

/// A change of a database's regions.
#[derive(Clone, Debug)]
pub(crate) enum RegionChange {
    Primary(RegionName),
    Add { region: RegionName, if_not_exists: bool },
    Drop { region: RegionName, if_exists: bool },
    Survive(Survival),
}

/// `ALTER DATABASE` about regions.
#[derive(Clone, Debug)]
pub(crate) struct RegionSyntax {
    pub(crate) database: String,
    pub(crate) position: u32,
    pub(crate) change: RegionChange,
}

/// The regions of a database that is to be made.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewRegions {
    pub(crate) primary: Option<RegionName>,
    pub(crate) others: Vec<RegionName>,
    pub(crate) survival: Option<Survival>,
}

/// `LOCALITY ...` and where it stands.
#[derive(Clone, Debug)]
pub(crate) struct LocalityClause {
    pub(crate) locality: Locality,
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

/// Words of CockroachDB behind `ALTER DATABASE d` for which there is nothing here.
const MISSING: &[(&[&str], &str)] = &[
    (&["ADD", "SUPER", "REGION"], "SUPER REGION"),
    (&["ALTER", "SUPER", "REGION"], "SUPER REGION"),
    (&["DROP", "SUPER", "REGION"], "SUPER REGION"),
    (&["SET", "SECONDARY", "REGION"], "secondary regions"),
    (&["DROP", "SECONDARY", "REGION"], "secondary regions"),
    (&["PLACEMENT"], "ALTER DATABASE ... PLACEMENT"),
    (&["ALTER", "LOCALITY"], "ALTER DATABASE ... ALTER LOCALITY"),
];

/// Reads `ALTER DATABASE` behind its first word, if it is about regions; the place stays as it was otherwise.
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
    } else if c.word("SURVIVE") {
        RegionChange::Survive(survival(c)?)
    } else {
        c.at = start;
        return Ok(None);
    };
    c.expect_end()?;
    Ok(Some(Command::Region(Box::new(RegionSyntax { database, position, change }))))
}

/// Reads a clause of `CREATE DATABASE`, if it is one of these.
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

/// What stands behind the word LOCALITY.
fn locality(c: &mut Cursor<'_>) -> Result<Locality> {
    if c.word("GLOBAL") {
        return Ok(Locality::Global);
    }
    c.expect_word("REGIONAL")?;
    if c.words(&["BY", "ROW"]) {
        let at = c.position();
        if c.word("AS") {
            return Err(SqlError::unsupported("REGIONAL BY ROW AS a column")
                .with_hint("Partition the table by the column, and give each partition a locality.")
                .with_position(at));
        }
        return Ok(Locality::ByRow);
    }
    let _ = c.words(&["BY", "TABLE"]);
    if !c.word("IN") || c.words(&["PRIMARY", "REGION"]) {
        return Ok(Locality::Regional(None));
    }
    Ok(Locality::Regional(Some(region(c)?.name)))
}

/// Reads `SET LOCALITY ...` behind `ALTER TABLE` and the table's name.
pub(super) fn of_table(table: &TableName, if_exists: bool, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    if !c.words(&["SET", "LOCALITY"]) {
        return Ok(None);
    }
    let locality = locality(c)?;
    c.expect_end()?;
    Ok(Some(Command::Locality { table: table.clone(), if_exists, locality }))
}

/// Takes `LOCALITY ...` out of CREATE TABLE.
pub(super) fn take(tokens: &mut Vec<TokenWithSpan>, source: &str) -> Result<Option<LocalityClause>> {
    let is_table = tokens.iter().take(4).any(|t| is_word(&t.token, "TABLE"));
    if !tokens.first().is_some_and(|t| is_word(&t.token, "CREATE")) || !is_table {
        return Ok(None);
    }
    let mut depth = 0usize;
    let place = tokens.windows(2).position(|pair| {
        match pair[0].token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        let begins = is_word(&pair[1].token, "GLOBAL") || is_word(&pair[1].token, "REGIONAL");
        depth == 0 && begins && is_word(&pair[0].token, "LOCALITY")
    });
    let Some(place) = place else { return Ok(None) };
    let position = tokens[place].span.start.column as u32;
    let mut c = Cursor::new(tokens, source);
    c.at = place + 1;
    let locality = locality(&mut c)?;
    let end = c.at;
    tokens.drain(place..end);
    Ok(Some(LocalityClause { locality, position }))
}

/// A SHOW of regions as the query that it stands for.
pub(super) struct Shown {
    pub(super) query: String,
    /// The database that it names.
    pub(super) database: Option<RegionName>,
}

/// Reads a SHOW, if it is about regions.
pub(super) fn show(tokens: &[TokenWithSpan], source: &str) -> Result<Option<Shown>> {
    let mut c = Cursor::new(tokens, source);
    if !c.word("SHOW") {
        return Ok(None);
    }
    let is_goal = c.words(&["SURVIVAL", "GOAL", "FROM", "DATABASE"]);
    if !is_goal && !c.word("REGIONS") {
        return Ok(None);
    }
    let mut database = None;
    let query = if is_goal || c.words(&["FROM", "DATABASE"]) {
        let mut condition = "database = current_database()".to_owned();
        if !c.at_end() {
            let position = c.position();
            let name = c.ident()?;
            condition = format!("database = '{}'", name.replace('\'', "''"));
            database = Some(RegionName { name, position });
        }
        if is_goal {
            format!(
                "SELECT DISTINCT database, survival_goal FROM meridian.database_regions WHERE {condition}"
            )
        } else {
            format!(
                "SELECT database, region, \"primary\", zones FROM meridian.database_regions \
                 WHERE {condition} ORDER BY \"primary\" DESC, region"
            )
        }
    } else if c.words(&["FROM", "ALL", "DATABASES"]) {
        "SELECT database AS database_name, array_agg(region ORDER BY region) AS regions, \
         max(region) FILTER (WHERE \"primary\") AS primary_region \
         FROM meridian.database_regions GROUP BY database ORDER BY database"
            .to_owned()
    } else if c.words(&["FROM", "CLUSTER"]) {
        "SELECT region, zones FROM meridian.regions ORDER BY region".to_owned()
    } else {
        "SELECT region, zones, database_names, primary_region_of FROM meridian.regions ORDER BY region"
            .to_owned()
    };
    c.expect_end()?;
    Ok(Some(Shown { query, database }))
}
