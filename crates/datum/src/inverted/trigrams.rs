//! `gin_trgm_ops` of the extension `pg_trgm`: a token for each group of three letters of a text.

use super::{Class, Method, Search, Tokens};
use crate::characters::{is_alphanumeric, lower, to_lower, upper};
use crate::datum::Datum;
use crate::error::Result;
use crate::func::{trigram, trigrams};
use crate::plain::citext;
use crate::regex::Alphabet;

pub(super) static TRIGRAMS: Class = Class {
    method: Method::Gin,
    oid: 16_331,
    name: "gin_trgm_ops",
    family: (16_332, "gin_trgm_ops"),
    input: super::TEXT,
    is_default: false,
    key: 23,
    operators: &["~~", "~~*", "~", "~*"],
    tokens,
    search,
};

/// The same for `gist`.
pub(super) static SIGNATURES: Class = Class {
    method: Method::Gist,
    oid: 16_333,
    name: "gist_trgm_ops",
    family: (16_334, "gist_trgm_ops"),
    ..TRIGRAMS
};

fn expect_text(value: &Datum) -> &str {
    let written = citext::cases(value).map(|(_, written)| written).or_else(|| value.expect_str());
    written.unwrap_or_else(|| panic!("a text was expected, found {value:?}"))
}

fn tokens(value: &Datum, out: &mut Tokens) {
    trigrams(expect_text(value)).iter().for_each(|trigram| out.push(trigram));
}

/// `false` for a letter such as the dotless i or the final sigma. It matches its capital, whose token has another letter.
fn has_one_token(c: char) -> bool {
    lower(upper(c)) == lower(c)
}

/// A pattern of LIKE that matches at least the texts that a regular expression does. It has the literal characters
/// before the first group, bracket or escape, and none if there are alternatives.
fn like_of(regex: &str) -> String {
    // A collation's mark is no part of the pattern.
    let (_, regex) = Alphabet::of(regex);
    let mut like = String::from("%");
    if regex.contains('|') || regex.starts_with('*') {
        return like;
    }
    for c in regex.chars() {
        // A quantifier makes the character before it optional, also from behind a comment in parentheses.
        if matches!(c, '*' | '?' | '{' | '(') {
            like.pop();
        }
        like.push(if is_alphanumeric(c) && has_one_token(c) { c } else { '%' });
        if matches!(c, '{' | '(' | '[' | '\\') {
            break;
        }
    }
    like + "%"
}

/// The trigrams that every match of a pattern has.
fn search(operator: &str, pattern: &Datum) -> Result<Search> {
    let pattern = if matches!(operator, "~" | "~*") {
        like_of(expect_text(pattern))
    } else {
        expect_text(pattern).to_owned()
    };
    let (alphabet, pattern) = Alphabet::of(&pattern);
    let is_icu = alphabet == Alphabet::Icu;
    let pattern = if is_icu { pattern.to_lowercase() } else { to_lower(pattern) };
    let mut chars = pattern.chars();
    let mut found: Vec<Search> = Vec::new();
    let mut end_of_word = |word: &[char]| {
        if word.iter().any(|c| *c != ' ') {
            found.extend(word.windows(3).map(|letters| Search::token(trigram(letters))));
        }
    };
    // A word's letters so far. It begins with two blanks where nothing can stand before them.
    let mut word = vec![' ', ' '];
    while let Some(c) = chars.next() {
        let letter = if c == '\\' { chars.next().unwrap_or(c) } else { c };
        // ICU gives a capital sigma either lower case, and `İ` a combining dot. Tokens have one sigma and no dot.
        if matches!(c, '%' | '_') || is_icu && matches!(letter, 'σ' | 'ς' | '\u{307}') {
            end_of_word(&word);
            word.clear();
            continue;
        }
        if is_alphanumeric(letter) {
            word.push(letter);
        } else {
            word.push(' ');
            end_of_word(&word);
            word = vec![' ', ' '];
        }
    }
    word.push(' ');
    end_of_word(&word);
    Ok(Search::every(found))
}
