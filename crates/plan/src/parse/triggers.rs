//! `CREATE`, `ALTER` and `DROP TRIGGER`, and `ALTER TABLE ... ENABLE TRIGGER`.

use meridian_catalog::{Enabled, Timing, TriggerEvent, TriggerTime};
use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use super::commands::{Command, TableName, setting_parameter, table_name};
use super::cursor::Cursor;
use super::references::timing;
use super::{error, parser};

/// A statement about the triggers of a table.
#[derive(Clone, Debug)]
pub(crate) struct TriggerSyntax {
    pub(crate) table: TableName,
    pub(crate) action: TriggerAction,
}

#[derive(Clone, Debug)]
pub(crate) enum TriggerAction {
    Create(Box<CreateTrigger>),
    Rename {
        name: String,
        to: String,
    },
    Drop {
        name: String,
        if_exists: bool,
    },
    /// `ENABLE` or `DISABLE`. Without a name, it applies to all triggers.
    Enable {
        name: Option<String>,
        enabled: Enabled,
        /// `ALL`: foreign keys, too.
        with_keys: bool,
        /// `ALTER TABLE ONLY`: the triggers of partitions do not change.
        only: bool,
        /// `ALTER TABLE IF EXISTS`
        if_exists: bool,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct CreateTrigger {
    pub(crate) name: String,
    pub(crate) or_replace: bool,
    pub(crate) time: TriggerTime,
    pub(crate) events: u32,
    pub(crate) columns: Vec<String>,
    pub(crate) is_of_rows: bool,
    pub(crate) condition: Option<ast::Expr>,
    pub(crate) function: TableName,
    pub(crate) arguments: Vec<String>,
    pub(crate) transitions: Vec<Transition>,
    pub(crate) constraint: Option<Timing>,
}

/// `REFERENCING OLD TABLE AS name`
#[derive(Clone, Debug)]
pub(crate) struct Transition {
    pub(crate) is_new: bool,
    /// `TABLE`, and not `ROW`.
    pub(crate) is_table: bool,
    pub(crate) name: String,
}

/// Reads a statement about a trigger after its verb. Returns `None` for other statements.
pub(super) fn read(verb: &str, c: &mut Cursor<'_>) -> Result<Option<Command>> {
    let start = c.at;
    let or_replace = verb == "CREATE" && c.words(&["OR", "REPLACE"]);
    let is_constraint = verb == "CREATE" && c.word("CONSTRAINT");
    if !c.word("TRIGGER") {
        c.at = start;
        return Ok(None);
    }
    if is_constraint && or_replace {
        return Err(SqlError::unsupported("CREATE OR REPLACE CONSTRAINT TRIGGER").with_position(c.start()));
    }
    let if_exists = verb == "DROP" && c.words(&["IF", "EXISTS"]);
    let name = c.ident()?;
    if verb == "CREATE" {
        return create(c, name, or_replace, is_constraint).map(Some);
    }
    c.expect_word("ON")?;
    super::ddl::legacy::only(c);
    let table = table_name(c)?;
    let (action, tag) = if verb == "DROP" {
        let _ = c.word("CASCADE") || c.word("RESTRICT");
        (TriggerAction::Drop { name, if_exists }, "DROP TRIGGER")
    } else {
        if !c.words(&["RENAME", "TO"]) {
            return Err(
                SqlError::unsupported("ALTER TRIGGER other than RENAME TO").with_position(c.position())
            );
        }
        (TriggerAction::Rename { name, to: c.ident()? }, "ALTER TRIGGER")
    };
    c.expect_end()?;
    Ok(Some(Command::Trigger(Box::new(TriggerSyntax { table, action }), tag)))
}

/// Reads `ENABLE TRIGGER` or `DISABLE TRIGGER` after `ALTER TABLE name`, if one follows.
pub(super) fn of_table(
    table: &TableName,
    only: bool,
    if_exists: bool,
    c: &mut Cursor<'_>,
) -> Result<Option<Command>> {
    let enabled = if c.words(&["ENABLE", "TRIGGER"]) {
        Enabled::AtOrigin
    } else if c.words(&["ENABLE", "REPLICA", "TRIGGER"]) {
        Enabled::AtReplica
    } else if c.words(&["ENABLE", "ALWAYS", "TRIGGER"]) {
        Enabled::Always
    } else if c.words(&["DISABLE", "TRIGGER"]) {
        Enabled::Never
    } else {
        return Ok(None);
    };
    let with_keys = c.word("ALL");
    let name = if with_keys || c.word("USER") { None } else { Some(c.ident()?) };
    c.expect_end()?;
    let action = TriggerAction::Enable { name, enabled, with_keys, only, if_exists };
    let syntax = TriggerSyntax { table: table.clone(), action };
    Ok(Some(Command::Trigger(Box::new(syntax), "ALTER TABLE")))
}

fn create(c: &mut Cursor<'_>, name: String, or_replace: bool, is_constraint: bool) -> Result<Command> {
    let time = if !is_constraint && c.word("BEFORE") {
        TriggerTime::Before
    } else if c.word("AFTER") {
        TriggerTime::After
    } else if !is_constraint && c.words(&["INSTEAD", "OF"]) {
        TriggerTime::Instead
    } else {
        return Err(c.error());
    };
    let (mut events, mut columns) = (0, Vec::new());
    loop {
        let before = events;
        if c.word("INSERT") {
            events |= TriggerEvent::Insert as u32;
        } else if c.word("DELETE") {
            events |= TriggerEvent::Delete as u32;
        } else if c.word("UPDATE") {
            events |= TriggerEvent::Update as u32;
            if c.word("OF") {
                columns.push(c.ident()?);
                while c.token(&Token::Comma) {
                    columns.push(c.ident()?);
                }
            }
        } else if c.word("TRUNCATE") {
            events |= TriggerEvent::Truncate as u32;
        } else {
            return Err(c.error());
        }
        if events == before {
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, "duplicate trigger events specified")
                .with_position(c.position()));
        }
        if !c.word("OR") {
            break;
        }
    }
    c.expect_word("ON")?;
    super::ddl::legacy::only(c);
    let table = table_name(c)?;
    let constraint = if is_constraint {
        if c.word("FROM") {
            return Err(
                SqlError::unsupported("FROM in CREATE CONSTRAINT TRIGGER").with_position(c.position())
            );
        }
        Some(timing(c)?)
    } else {
        None
    };
    let mut transitions = Vec::new();
    if !is_constraint && c.word("REFERENCING") {
        loop {
            let is_new = match (c.word("NEW"), c.word("OLD")) {
                (false, false) if !transitions.is_empty() => break,
                (false, false) => return Err(c.error()),
                (is_new, _) => is_new,
            };
            let is_table = c.word("TABLE");
            if !is_table {
                c.expect_word("ROW")?;
            }
            let _ = c.word("AS");
            transitions.push(Transition { is_new, is_table, name: c.ident()? });
        }
    }
    let mut is_of_rows = false;
    if c.word("FOR") {
        let _ = c.word("EACH");
        is_of_rows = c.word("ROW");
        if !is_of_rows && !is_constraint {
            c.expect_word("STATEMENT")?;
        }
    }
    if is_constraint && !is_of_rows {
        return Err(c.error());
    }
    let mut condition = None;
    if c.word("WHEN") {
        c.expect(&Token::LParen)?;
        let mut p = parser(c.group()?);
        condition = Some(p.parse_expr().map_err(|e| error::syntax(e, c.source, &p))?);
        let next = p.peek_token();
        if next.token != Token::EOF {
            return Err(error::near(&next, c.source));
        }
    }
    c.expect_word("EXECUTE")?;
    if !c.word("FUNCTION") {
        c.expect_word("PROCEDURE")?;
    }
    let function = table_name(c)?;
    c.expect(&Token::LParen)?;
    let mut arguments = Vec::new();
    while !c.token(&Token::RParen) {
        arguments.push(setting_parameter(c)?);
        let _ = c.token(&Token::Comma);
    }
    c.expect_end()?;
    let new = CreateTrigger {
        name,
        or_replace,
        time,
        events,
        columns,
        is_of_rows,
        condition,
        function,
        arguments,
        transitions,
        constraint,
    };
    let action = TriggerAction::Create(Box::new(new));
    Ok(Command::Trigger(Box::new(TriggerSyntax { table, action }), "CREATE TRIGGER"))
}
