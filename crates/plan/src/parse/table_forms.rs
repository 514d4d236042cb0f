//! Forms of CREATE TABLE, ALTER TABLE and CREATE SCHEMA that sqlparser does not know: they are written as ones that it does, or
//! refused by name.

use meridian_datum::{Result, SqlError};
use sqlparser::ast;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::cursor::{Cursor, is_word};

/// A name that no client can write: the default that stands for the COLLATE of `ALTER COLUMN ... TYPE`.
const COLLATED: &str = "\0collated";

/// The collation that a default stands for, if it stands for one.
pub(crate) fn new_collation(default: &ast::Expr) -> Option<&ast::ObjectName> {
    let ast::Expr::Collate { expr, collation } = default else { return None };
    matches!(&**expr, ast::Expr::Identifier(name) if name.value == COLLATED).then_some(collation)
}

pub(super) fn apply(tokens: &mut Vec<TokenWithSpan>, source: &str) -> Result<()> {
    let mut c = Cursor::new(tokens, source);
    if c.words(&["CREATE", "SCHEMA"]) {
        let element = tokens[2..].iter().find(|t| is_word(&t.token, "CREATE") || is_word(&t.token, "GRANT"));
        return element.map_or(Ok(()), |t| Err(refused("CREATE SCHEMA with statements in it", t)));
    }
    if c.words(&["CREATE", "INDEX"]) || c.words(&["CREATE", "UNIQUE", "INDEX"]) {
        spell_parameters(tokens);
        return Ok(());
    }
    let is_altered = c.words(&["ALTER", "TABLE"]);
    if !is_altered {
        if !c.word("CREATE") {
            return Ok(());
        }
        while ["GLOBAL", "LOCAL", "TEMP", "TEMPORARY", "UNLOGGED"].iter().any(|word| c.word(word)) {}
        if !c.word("TABLE") {
            return Ok(());
        }
    }
    let _ = c.words(&["IF", "NOT", "EXISTS"]) || c.words(&["IF", "EXISTS"]);
    let _ = c.word("ONLY");
    if c.dotted().is_err() {
        return Ok(());
    }
    let behind_name = c.at;
    if c.word("OF") || c.words(&["NOT", "OF"]) {
        return Err(refused("a typed table", &tokens[behind_name]));
    }
    if is_altered {
        move_collations(tokens, behind_name);
        return Ok(());
    }
    let executes =
        |pair: &&[TokenWithSpan]| is_word(&pair[0].token, "AS") && is_word(&pair[1].token, "EXECUTE");
    let has_query = tokens.iter().any(|t| ["SELECT", "VALUES"].iter().any(|word| is_word(&t.token, word)));
    if let Some(pair) = tokens.windows(2).find(executes).filter(|_| !has_query) {
        return Err(refused("CREATE TABLE AS EXECUTE", &pair[1]));
    }
    spell_parameters(tokens);
    Ok(())
}

fn refused(what: &str, at: &TokenWithSpan) -> SqlError {
    SqlError::unsupported(what).with_position(at.span.start.column as u32)
}

/// `WITH (toast.a = 1, b)`: sqlparser wants one word for a name, and a value.
fn spell_parameters(tokens: &mut Vec<TokenWithSpan>) {
    let mut depth = 0usize;
    let begins = |at: &usize| {
        match tokens[*at].token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 1 && tokens[*at].token == Token::LParen && is_word(&tokens[at - 1].token, "WITH")
    };
    let Some(mut at) = (1..tokens.len()).find(begins) else { return };
    while matches!(tokens.get(at).map(|t| &t.token), Some(Token::LParen | Token::Comma)) {
        at += 1;
        if let Some([first, dot, second]) = tokens.get(at..at + 3)
            && let (Token::Word(space), Token::Period, Token::Word(name)) =
                (&first.token, &dot.token, &second.token)
        {
            let whole = format!("{}.{}", space.value, name.value).to_ascii_lowercase();
            tokens[at].token = Token::make_word(&whole, Some('"'));
            tokens.drain(at + 1..at + 3);
        }
        let Some(length) = tokens[at..].iter().position(|t| matches!(t.token, Token::Comma | Token::RParen))
        else {
            return;
        };
        at += length;
        // sqlparser takes no reserved word for a value.
        if length > 1 && is_word(&tokens[at - 1].token, "ON") {
            tokens[at - 1].token = Token::SingleQuotedString("on".to_owned());
        }
        if length == 1 {
            let span = tokens[at].span;
            let value = [Token::Eq, Token::SingleQuotedString("true".to_owned())];
            tokens.splice(at..at, value.map(|token| TokenWithSpan { token, span }));
            at += 2;
        }
    }
}

/// `ALTER a TYPE t COLLATE c` becomes two actions, of which the one that stands for the collation is at the statement's end.
fn move_collations(tokens: &mut Vec<TokenWithSpan>, mut action: usize) {
    let is =
        |tokens: &[TokenWithSpan], at: usize, word| tokens.get(at).is_some_and(|t| is_word(&t.token, word));
    let mut moved = Vec::new();
    while action < tokens.len() {
        let mut depth = 0usize;
        let ends = |t: &TokenWithSpan| {
            match t.token {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
                _ => {}
            }
            depth == 0 && t.token == Token::Comma
        };
        let mut end = tokens[action..].iter().position(ends).map_or(tokens.len(), |length| action + length);
        let column = action + 1 + usize::from(is(tokens, action + 1, "COLUMN"));
        let retypes = is(tokens, column + 1, "TYPE") || is(tokens, column + 2, "DATA");
        let using = (action..end).find(|at| is(tokens, *at, "USING")).unwrap_or(end);
        let collate = (action..using).find(|at| is(tokens, *at, "COLLATE"));
        if let Some(collate) = collate.filter(|_| is(tokens, action, "ALTER") && retypes) {
            let span = tokens[collate].span;
            let (alter, column) = (tokens[action].token.clone(), tokens[column].token.clone());
            let (set, default) = (Token::make_keyword("SET"), Token::make_keyword("DEFAULT"));
            let head = [Token::Comma, alter, column, set, default, Token::make_word(COLLATED, Some('"'))];
            moved.extend(head.map(|token| TokenWithSpan { token, span }));
            moved.extend(tokens.drain(collate..using));
            end -= using - collate;
        }
        action = end + 1;
    }
    tokens.extend(moved);
}
