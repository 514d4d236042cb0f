//! `LOCK TABLE`.

use meridian_catalog::Privileges;
use meridian_datum::Result;
use sqlparser::tokenizer::Token;

use super::commands::{Command, table_name};
use super::cursor::Cursor;

pub(super) fn lock(c: &mut Cursor<'_>) -> Result<Command> {
    let _ = c.word("TABLE");
    let mut tables = Vec::new();
    loop {
        let in_parentheses = c.word("ONLY") && c.is(&Token::LParen);
        tables.push(if in_parentheses { c.in_parentheses(table_name)? } else { table_name(c)? });
        c.token(&Token::Mul);
        if !c.token(&Token::Comma) {
            break;
        }
    }
    let (mut exclusive, mut awaits_writers, mut is_writer) = (true, true, false);
    let mut enough = Privileges::UPDATE.and(Privileges::DELETE).and(Privileges::TRUNCATE);
    let mut inherited = Privileges::NONE;
    if c.word("IN") {
        let shared = [
            &["ACCESS", "SHARE"][..],
            &["ROW", "SHARE"],
            &["ROW", "EXCLUSIVE"],
            &["SHARE", "UPDATE", "EXCLUSIVE"],
            &["SHARE", "ROW", "EXCLUSIVE"],
            &["SHARE"],
        ];
        if let Some(words) = shared.iter().find(|w| c.words(w)) {
            exclusive = words.len() == 3;
            awaits_writers = matches!(words, ["SHARE"] | ["SHARE", "ROW", "EXCLUSIVE"]);
            is_writer = matches!(words, ["ROW", "EXCLUSIVE"]);
            match words {
                ["ACCESS", "SHARE"] => {
                    (enough, inherited) = (Privileges::SELECT, enough.and(Privileges::INSERT))
                }
                ["ROW", "SHARE"] => inherited = Privileges::INSERT,
                ["ROW", "EXCLUSIVE"] => enough = enough.and(Privileges::INSERT),
                _ => {}
            }
        } else if !(c.words(&["ACCESS", "EXCLUSIVE"]) || c.word("EXCLUSIVE")) {
            return Err(c.error());
        }
        c.expect_word("MODE")?;
    }
    let nowait = c.word("NOWAIT");
    c.expect_end()?;
    Ok(Command::Lock { tables, exclusive, awaits_writers, is_writer, nowait, enough, inherited })
}
