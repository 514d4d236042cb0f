//! `EXCLUDE` in a window frame, which sqlparser does not read.
//!
//! The clause is removed. A marker and one letter for its kind are put before the name of the base window, or in that
//! name's place.

use sqlparser::ast::{Ident, WindowSpec};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

use crate::parse::cursor::is_word;
use crate::physical::FrameExclusion;

/// SQL text from a client cannot contain a zero byte.
const MARK: char = '\0';

const CLAUSES: [(&[&str], char, FrameExclusion); 4] = [
    (&["CURRENT", "ROW"], 'r', FrameExclusion::CurrentRow),
    (&["GROUP"], 'g', FrameExclusion::Group),
    (&["TIES"], 't', FrameExclusion::Ties),
    (&["NO", "OTHERS"], 'n', FrameExclusion::None),
];

/// Removes the clause that begins at `at`, if one does.
pub(super) fn take(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let is_clause = |words: &[&str]| {
        let all = words
            .iter()
            .enumerate()
            .all(|(i, w)| tokens.get(at + 1 + i).is_some_and(|t| is_word(&t.token, w)));
        all && tokens.get(at + 1 + words.len()).is_some_and(|t| t.token == Token::RParen)
    };
    let Some((words, letter, _)) = CLAUSES.iter().find(|(words, ..)| is_clause(words)) else { return };
    let Some(open) = super::enclosing(tokens, at) else { return };
    tokens.drain(at..at + 1 + words.len());
    let word = |value| Word { value, quote_style: Some('"'), keyword: Keyword::NoKeyword };
    match &tokens[open + 1].token {
        Token::Word(w) if w.keyword == Keyword::NoKeyword => {
            let name = if w.quote_style.is_some() { w.value.clone() } else { w.value.to_ascii_lowercase() };
            tokens[open + 1].token = Token::Word(word(format!("{MARK}{letter}{name}")));
        }
        _ => {
            let token = Token::Word(word(format!("{MARK}{letter}")));
            let span = tokens[open].span;
            tokens.insert(open + 1, TokenWithSpan { token, span });
        }
    }
}

/// The rows that a window's frame excludes, and the name of its base window.
pub(crate) fn exclusion(spec: &WindowSpec) -> (FrameExclusion, Option<Ident>) {
    let Some(ident) = &spec.window_name else { return (FrameExclusion::None, None) };
    let mut chars = ident.value.chars();
    if chars.next() != Some(MARK) {
        return (FrameExclusion::None, Some(ident.clone()));
    }
    let letter = chars.next();
    let found = CLAUSES.iter().find(|(_, l, _)| Some(*l) == letter);
    let name = Ident { value: chars.as_str().to_owned(), ..ident.clone() };
    (found.map_or(FrameExclusion::None, |c| c.2), Some(name).filter(|n| !n.value.is_empty()))
}

/// The exclusion marker without the base window's name, for a definition into which the base has been merged.
pub(crate) fn without_name(window: &Ident) -> Option<Ident> {
    let mark: String = window.value.strip_prefix(MARK)?.chars().take(1).collect();
    Some(Ident { value: format!("{MARK}{mark}"), ..window.clone() })
}
