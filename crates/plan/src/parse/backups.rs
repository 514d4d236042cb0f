//! `BACKUP`, `RESTORE`, `UNDROP TABLE`, `SHOW BACKUPS` and their kin.

use meridian_datum::{Result, SqlError, SqlState};
use sqlparser::tokenizer::Token;

use super::cursor::Cursor;
use crate::backup::{BackupAction, BackupStatement, Things};

/// Reads a statement behind its first word; `None` where it is none about backups.
pub(super) fn read(word: &str, c: &mut Cursor<'_>) -> Result<Option<BackupStatement>> {
    let action = match word {
        "BACKUP" => {
            let things = things(c)?;
            c.expect_word("INTO")?;
            BackupAction::Write(things)
        }
        "RESTORE" => {
            let things = things(c)?;
            c.expect_word("FROM")?;
            let place = if c.word("SYSTEM") { None } else { Some(text(c)?) };
            let key_of =
                |c: &mut Cursor<'_>, known| if place.is_some() { options(c, known) } else { Ok(None) };
            let key = key_of(c, None)?;
            let name = if c.word("INTO") { Some(c.dotted()?) } else { None };
            let key = key_of(c, key)?;
            c.expect_end()?;
            let action = BackupAction::Restore { things, name };
            return Ok(Some(BackupStatement { action, place, as_of: None, key }));
        }
        "UNDROP" => {
            c.expect_word("TABLE")?;
            let table = c.dotted()?;
            let name = if c.word("INTO") { Some(c.dotted()?) } else { None };
            c.expect_end()?;
            let action = BackupAction::Undrop { table, name };
            return Ok(Some(BackupStatement { action, place: None, as_of: None, key: None }));
        }
        "ALTER" if c.word("BACKUP") => return alter(c).map(Some),
        "CREATE" if c.word("SCHEDULE") => return schedule(c).map(Some),
        "DROP" if c.word("SCHEDULE") => {
            let action = BackupAction::Unschedule(c.ident()?);
            c.expect_end()?;
            return Ok(Some(BackupStatement { action, place: None, as_of: None, key: None }));
        }
        "SHOW" if !super::commands::is_at_name(c) && c.word("SCHEDULES") => {
            c.expect_end()?;
            let action = BackupAction::ListSchedules;
            return Ok(Some(BackupStatement { action, place: None, as_of: None, key: None }));
        }
        "SHOW" if c.words(&["BACKUPS", "IN"]) => BackupAction::List,
        "SHOW" if c.words(&["BACKUP", "IN"]) => BackupAction::Show,
        "CHECK" if c.word("BACKUP") => {
            c.word("IN");
            BackupAction::Check
        }
        _ => return Ok(None),
    };
    let place = Some(text(c)?);
    let key = options(c, None)?;
    c.expect_end()?;
    Ok(Some(BackupStatement { action, place, as_of: None, key }))
}

/// `[WITH (key = 'url')]`. Returns the key, which an earlier clause may have given.
fn options(c: &mut Cursor<'_>, mut key: Option<String>) -> Result<Option<String>> {
    if !c.word("WITH") {
        return Ok(key);
    }
    c.expect(&Token::LParen)?;
    loop {
        let position = c.position();
        let refused =
            |message: String| SqlError::new(SqlState::SYNTAX_ERROR, message).with_position(position);
        let name = c.ident()?;
        if name != "key" {
            return Err(
                refused(format!("option \"{name}\" not recognized")).with_hint("The only option is key.")
            );
        }
        c.expect(&Token::Eq)?;
        if key.replace(text(c)?).is_some() {
            return Err(refused("conflicting or redundant options".to_owned()));
        }
        if !c.token(&Token::Comma) {
            return c.expect(&Token::RParen).map(|()| key);
        }
    }
}

/// `ALTER BACKUP IN 'url' {ADD | DROP} KEY 'url' [WITH ...]`
fn alter(c: &mut Cursor<'_>) -> Result<BackupStatement> {
    c.expect_word("IN")?;
    let place = Some(text(c)?);
    let adds = c.choice(&[("ADD", true), ("DROP", false)])?;
    c.expect_word("KEY")?;
    let action = BackupAction::Alter { key: text(c)?, adds };
    let key = options(c, None)?;
    c.expect_end()?;
    Ok(BackupStatement { action, place, as_of: None, key })
}

/// `CREATE SCHEDULE name FOR BACKUP ... INTO 'url' EVERY '1 day' [KEEP '30 days']`, with options after the URL or at the end.
fn schedule(c: &mut Cursor<'_>) -> Result<BackupStatement> {
    let name = c.ident()?;
    c.expect_word("FOR")?;
    c.expect_word("BACKUP")?;
    let things = things(c)?;
    c.expect_word("INTO")?;
    let place = Some(text(c)?);
    let key = options(c, None)?;
    c.expect_word("EVERY")?;
    let every = text(c)?;
    let keep = if c.word("KEEP") { Some(text(c)?) } else { None };
    let key = options(c, key)?;
    c.expect_end()?;
    Ok(BackupStatement {
        action: BackupAction::Schedule { name, things, every, keep },
        place,
        as_of: None,
        key,
    })
}

fn things(c: &mut Cursor<'_>) -> Result<Things> {
    if c.word("DATABASE") {
        return Ok(Things::Databases(list(c, |c| c.ident())?));
    }
    if c.word("TABLE") {
        return Ok(Things::Tables(list(c, |c| c.dotted())?));
    }
    Ok(Things::Cluster)
}

fn list<T>(c: &mut Cursor<'_>, read: impl Fn(&mut Cursor<'_>) -> Result<T>) -> Result<Vec<T>> {
    let mut all = vec![read(c)?];
    while c.token(&Token::Comma) {
        all.push(read(c)?);
    }
    Ok(all)
}

fn text(c: &mut Cursor<'_>) -> Result<String> {
    let text = match c.peek() {
        Some(Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text)) => text.clone(),
        _ => return Err(c.error()),
    };
    c.at += 1;
    Ok(text)
}
