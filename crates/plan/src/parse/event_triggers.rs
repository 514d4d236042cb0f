//! `CREATE`, `ALTER` and `DROP EVENT TRIGGER`.

use meridian_catalog::Enabled;
use meridian_datum::Result;
use sqlparser::tokenizer::Token;

use super::DefinedSyntax;
use super::commands::{Command, TableName, table_name};
use super::cursor::Cursor;
use super::subject::{self, Subject};

/// A statement about event triggers.
#[derive(Debug)]
pub(crate) enum EventTriggerSyntax {
    Create { name: String, event: String, filters: Vec<(String, Vec<String>)>, function: TableName },
    Enable { name: String, enabled: Enabled },
    Rename { name: String, to: String },
    Drop { what: Vec<Subject>, if_exists: bool },
}

/// Reads the statement behind `verb EVENT TRIGGER`.
pub(super) fn read(verb: &str, c: &mut Cursor<'_>) -> Result<Command> {
    let statement = match verb {
        "CREATE" => create(c)?,
        "ALTER" => alter(c)?,
        _ => {
            let if_exists = c.phrase("IF EXISTS");
            let what = c.list(|c| subject::named("EVENT TRIGGER", c))?;
            // Nothing depends on an event trigger, so these mean the same.
            c.one_of(&["CASCADE", "RESTRICT"]);
            EventTriggerSyntax::Drop { what, if_exists }
        }
    };
    c.expect_end()?;
    Ok(Command::Defined(Box::new(DefinedSyntax::EventTrigger(statement))))
}

fn create(c: &mut Cursor<'_>) -> Result<EventTriggerSyntax> {
    let name = c.ident()?;
    c.expect_word("ON")?;
    let event = c.ident()?;
    let mut filters = Vec::new();
    while c.word(if filters.is_empty() { "WHEN" } else { "AND" }) {
        let variable = c.ident()?;
        c.expect_word("IN")?;
        let values = c.list_in_parentheses(|c| {
            let Some(Token::SingleQuotedString(value)) = c.peek() else { return Err(c.error()) };
            c.at += 1;
            Ok(value.clone())
        })?;
        filters.push((variable, values));
    }
    c.expect_word("EXECUTE")?;
    c.one_of(&["FUNCTION", "PROCEDURE"]).ok_or_else(|| c.error())?;
    let function = table_name(c)?;
    c.in_parentheses(|_| Ok(()))?;
    Ok(EventTriggerSyntax::Create { name, event, filters, function })
}

fn alter(c: &mut Cursor<'_>) -> Result<EventTriggerSyntax> {
    let name = c.ident()?;
    if c.phrase("RENAME TO") {
        return Ok(EventTriggerSyntax::Rename { name, to: c.ident()? });
    }
    let enabled = c.choice(&[
        ("ENABLE REPLICA", Enabled::AtReplica),
        ("ENABLE ALWAYS", Enabled::Always),
        ("ENABLE", Enabled::AtOrigin),
        ("DISABLE", Enabled::Never),
    ])?;
    Ok(EventTriggerSyntax::Enable { name, enabled })
}
