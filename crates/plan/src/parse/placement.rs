//! ```text
//!   ALTER {DATABASE | TABLE | INDEX} name SET PLACEMENT (option = value, ...)
//!   ALTER {DATABASE | TABLE | INDEX} name RESET PLACEMENT
//! ```

use meridian_catalog::Placement;
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName};
use super::cursor::Cursor;
use super::ddl::names::any_target_table;

/// The allowed voter counts. More than seven would slow commits for little gain in availability.
const VOTERS: [u8; 3] = [3, 5, 7];

/// The kinds of objects that have replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Placed {
    Database,
    Table,
    Index,
}

#[derive(Clone, Debug)]
pub(crate) struct PlacementSyntax {
    pub(crate) kind: Placed,
    pub(crate) name: TableName,
    pub(crate) if_exists: bool,
    /// `None` for RESET.
    pub(crate) placement: Option<Placement>,
}

/// Reads the statement after ALTER if it sets or resets a placement. Otherwise the cursor does not move.
pub(super) fn alter(c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let start = c.at;
    let kinds = [("DATABASE", Placed::Database), ("TABLE", Placed::Table), ("INDEX", Placed::Index)];
    let Some((_, kind)) = kinds.into_iter().find(|(word, _)| c.word(word)) else { return Ok(None) };
    let if_exists = kind != Placed::Database && c.words(&["IF", "EXISTS"]);
    let name = any_target_table(c).map(|target| target.name);
    let at = c.position();
    // A setting may be named `placement.something`.
    let (name, placement) = match name.ok().filter(|_| c.peek_nth(2) != Some(&Token::Period)) {
        Some(name) if c.words(&["SET", "PLACEMENT"]) => (name, Some(options(c)?)),
        Some(name) if c.words(&["RESET", "PLACEMENT"]) => (name, None),
        Some(_) if c.words(&["CONFIGURE", "ZONE"]) => {
            let hint = "Say SET PLACEMENT (voters = ..., regions = ..., leader = ...).";
            return Err(SqlError::unsupported("CONFIGURE ZONE").with_hint(hint).with_position(at));
        }
        _ => {
            c.at = start;
            return Ok(None);
        }
    };
    c.expect_end()?;
    Ok(Some(Command::Placement(Box::new(PlacementSyntax { kind, name, if_exists, placement }))))
}

fn options(c: &mut Cursor<'_>) -> Result<Placement> {
    let begin = c.position();
    c.expect(&Token::LParen)?;
    let (mut placement, mut voters, mut witnesses) = (Placement::default(), None, None);
    loop {
        let at = c.position();
        let name = c.ident()?;
        c.expect(&Token::Eq)?;
        let value = match c.peek() {
            Some(Token::Number(value, _) | Token::SingleQuotedString(value)) => value,
            _ => return Err(c.error()),
        };
        let value_at = c.position();
        c.at += 1;
        let invalid = |hint: &'static str| {
            let message = format!("invalid value for placement option \"{name}\": \"{value}\"");
            SqlError::invalid_parameter(message).with_hint(hint).with_position(value_at)
        };
        let regions =
            || regions(value).ok_or_else(|| invalid("Name regions once each, with commas between them."));
        let is_again = match name.as_str() {
            "voters" => {
                let count = value.parse::<u8>().ok().filter(|count| VOTERS.contains(count));
                voters.replace(count.ok_or_else(|| invalid("A shard has 3, 5 or 7 voters."))?).is_some()
            }
            "witnesses" => witnesses
                .replace(
                    value
                        .parse::<u8>()
                        .map_err(|_| invalid("Witnesses are fewer than half of the voters."))?,
                )
                .is_some(),
            "regions" => placement.regions.replace(regions()?).is_some(),
            "read_only" => placement.readers.replace(regions()?).is_some(),
            "leader" => placement.leader.replace(value.clone()).is_some(),
            _ => {
                return Err(SqlError::invalid_parameter(format!("unrecognized placement option \"{name}\""))
                    .with_hint("The options are voters, witnesses, regions, read_only and leader.")
                    .with_position(at));
            }
        };
        if is_again {
            return Err(
                SqlError::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options").with_position(at)
            );
        }
        if !c.token(&Token::Comma) {
            break;
        }
    }
    c.expect(&Token::RParen)?;
    if voters.is_some() || witnesses.is_some() {
        placement.votes = Some((voters.unwrap_or(VOTERS[0]), witnesses.unwrap_or(0)));
    }
    check(&placement).map_err(|error| error.with_position(begin))?;
    Ok(placement)
}

/// The names in `a, b`.
fn regions(list: &str) -> Option<Vec<String>> {
    let mut names: Vec<String> = Vec::new();
    for name in list.split(',').map(str::trim) {
        if name.is_empty() || names.iter().any(|known| known == name) {
            return None;
        }
        names.push(name.to_owned());
    }
    Some(names)
}

/// Refuses options that contradict each other.
fn check(placement: &Placement) -> Result<()> {
    if let Some((voters, witnesses)) = placement.votes.filter(|(voters, witnesses)| *witnesses > voters / 2) {
        let message = format!("{witnesses} witnesses are too many for {voters} voters");
        return Err(
            SqlError::invalid_parameter(message).with_hint("Witnesses are fewer than half of the voters.")
        );
    }
    match (&placement.leader, &placement.regions) {
        (Some(leader), Some(regions)) if !regions.contains(leader) => Err(SqlError::invalid_parameter(
            format!("the leader's region \"{leader}\" is none of the voters' regions"),
        )),
        _ => Ok(()),
    }
}
