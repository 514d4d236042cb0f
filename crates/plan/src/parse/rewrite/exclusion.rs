//! `EXCLUDE` in a window's frame, which sqlparser does not read.
//!
//! The clause is taken out, and what it excludes is put before the name of the window that the definition goes on from, where
//! the binder finds it.

use sqlparser::ast::{Ident, WindowSpec};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

use crate::parse::cursor::is_word;
use crate::physical::FrameExclusion;

/// No client can write this character, since text holds no zero byte.
const MARK: char = '\0';

const CLAUSES: [(&[&str], char, FrameExclusion); 4] = [
    (&["CURRENT", "ROW"], 'r', FrameExclusion::CurrentRow),
    (&["GROUP"], 'g', FrameExclusion::Group),
    (&["TIES"], 't', FrameExclusion::Ties),
    (&["NO", "OTHERS"], 'n', FrameExclusion::None),
];

/// Takes out the clause that begins at `at`, if one does.
pub(super) fn take(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let is_clause = |words: &[&str]| {
        let all = words
            .iter()
            .enumerate()
            .all(|(i, w)| tokens.get(at + 1 + i).is_some_and(|t| is_word(&t.token, w)));
        all && tokens.get(at + 1 + words.len()).is_some_and(|t| t.token == Token::RParen)
    };
    let Some((words, letter, _)) = CLAUSES.iter().find(|(words, ..)| is_clause(words)) else { return };
    let mut depth = 0usize;
    let open = (0..at).rev().find(|i| match tokens[*i].token {
        Token::RParen => {
            depth += 1;
            false
        }
        Token::LParen if depth == 0 => true,
        Token::LParen => {
            depth -= 1;
            false
        }
        _ => false,
    });
    let Some(open) = open else { return };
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

/// What a window's frame leaves out, and the name of the window that the definition goes on from.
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

/// The mark of an exclusion alone, for a definition that has taken all from the window it names.
pub(crate) fn without_name(window: &Ident) -> Option<Ident> {
    let mark: String = window.value.strip_prefix(MARK)?.chars().take(1).collect();
    Some(Ident { value: format!("{MARK}{mark}"), ..window.clone() })
}
