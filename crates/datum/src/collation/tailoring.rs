//! ICU's rules that change the order of a locale: `&a < g <<< G`.
//!
//! The collator crate cannot compile rules. So a tailored letter is replaced by a text that the locale sorts at its place:
//!
//! | relation | the text |
//! |---|---|
//! | `<` | the anchor, U+FFFF (the greatest letter), and a character that counts the relations |
//! | `<<` | the text before, and an accent that is greater than those of letters |
//! | `<<<` | the text before, with a later variant of its first letter |
//! | `=` | the text before |
//!
//! Indexes store the keys of these texts, so the replacements must never change.

use std::collections::BTreeMap;

use unicode_normalization::UnicodeNormalization;

use crate::{Result, SqlError};

const BYTES_MAX: usize = 4096;
const RELATIONS_MAX: usize = 4096;
/// The end of the characters that count relations. They are of private use, and so sort by their numbers.
const COUNTERS_END: u32 = 0xF_FFF0;
/// Combining marks for symbols, in their order.
const ACCENTS: std::ops::RangeInclusive<char> = '\u{20D0}'..='\u{20D7}';

/// The replacements of some rules, by texts in NFD.
#[derive(Default)]
pub(super) struct Tailoring {
    replacements: BTreeMap<String, String>,
    /// The bytes of the longest text that is replaced.
    longest: usize,
}

/// An anchor, and the texts that follow it with their numbers of `<`.
struct Chain(String, Vec<(usize, String)>);

fn invalid() -> SqlError {
    SqlError::invalid_parameter("could not open collator with these rules: U_INVALID_FORMAT_ERROR")
}

fn unsupported(what: &str) -> SqlError {
    SqlError::unsupported(format!("{what} in the rules of a collation"))
}

/// The characters of the rules, each with `true` if it is syntax. Blanks and comments are left out.
fn tokens(rules: &str) -> Result<Vec<(char, bool)>> {
    let (mut chars, mut all, mut is_quoted) = (rules.chars().peekable(), Vec::new(), false);
    while let Some(c) = chars.next() {
        match c {
            '\'' if chars.next_if_eq(&'\'').is_some() => all.push((c, false)),
            '\'' => is_quoted = !is_quoted,
            _ if is_quoted => all.push((c, false)),
            '\\' => all.push((chars.next().ok_or_else(invalid)?, false)),
            '#' => while chars.next_if(|c| *c != '\n').is_some() {},
            '[' => return Err(unsupported("an option in brackets")),
            '/' | '|' => return Err(unsupported("an expansion or a context")),
            _ if c.is_whitespace() => {}
            _ => all.push((c, c.is_ascii_punctuation())),
        }
    }
    if is_quoted { Err(invalid()) } else { Ok(all) }
}

fn chains(rules: &str) -> Result<Vec<Chain>> {
    let (mut tokens, mut all, mut count) = (tokens(rules)?.into_iter().peekable(), Vec::<Chain>::new(), 0);
    while let Some((sign, is_syntax)) = tokens.next() {
        let mut level = usize::from(sign == '<');
        while level > 0 && tokens.next_if_eq(&('<', true)).is_some() {
            level += 1;
        }
        let is_list = sign != '&' && tokens.next_if_eq(&('*', true)).is_some();
        let mut letters: Vec<char> = Vec::new();
        while let Some((c, is_dash)) = tokens.next_if(|(c, is_syntax)| !is_syntax || is_list && *c == '-') {
            if !is_dash {
                letters.push(c);
                continue;
            }
            let (first, (last, _)) = letters.pop().zip(tokens.next()).ok_or_else(invalid)?;
            letters.extend((first..=last).take(RELATIONS_MAX + 1));
        }
        count += if is_list { letters.len() } else { 1 };
        if count > RELATIONS_MAX {
            return Err(unsupported(&format!("more than {RELATIONS_MAX} relations")));
        }
        let texts = letters.chunks(if is_list { 1 } else { letters.len().max(1) });
        let mut texts = texts.map(|text| text.iter().copied().nfd().collect::<String>());
        match sign {
            _ if !is_syntax || letters.is_empty() => return Err(invalid()),
            '&' => all.push(Chain(texts.next().unwrap_or_default(), Vec::new())),
            '<' | '=' => all.last_mut().ok_or_else(invalid)?.1.extend(texts.map(|text| (level, text))),
            _ => return Err(invalid()),
        }
    }
    Ok(all)
}

/// The text with the next variant of its first letter that has this case.
fn next_variant(text: &str, is_upper: bool) -> Option<String> {
    // The letter `a` in the order of the third level: plain, wide and circled, then the same in upper case.
    const VARIANTS: [u32; 6] = [0x61, 0xFF41, 0x24D0, 0x41, 0xFF21, 0x24B6];
    let mut chars = text.chars();
    let first = u32::from(chars.next()?);
    let at = VARIANTS.iter().position(|a| (*a..a + 26).contains(&first))?;
    let next = VARIANTS.get((at + 1).max(if is_upper { 3 } else { 0 }))?;
    Some(format!("{}{}", char::from_u32(next + (first - VARIANTS[at]))?, chars.as_str()))
}

impl Tailoring {
    pub(super) fn parse(rules: &str) -> Result<Tailoring> {
        if rules.len() > BYTES_MAX {
            return Err(unsupported(&format!("more than {BYTES_MAX} bytes")));
        }
        let (mut tailoring, mut end) = (Tailoring::default(), COUNTERS_END);
        for Chain(anchor, relations) in chains(rules)? {
            // A later chain comes before the earlier ones of its anchor.
            end -= relations.len() as u32;
            let mut last = tailoring.apply(&anchor);
            // A new letter or accent starts in lower case, whatever the anchor's case.
            let lower = last.to_lowercase();
            let (mut letter, mut accents) = (lower.clone(), ACCENTS);
            for ((level, text), counter) in relations.into_iter().zip((end..).filter_map(char::from_u32)) {
                match level {
                    0 => {}
                    1 => {
                        (letter, accents) = (format!("{lower}\u{FFFF}{counter}"), ACCENTS);
                        last.clone_from(&letter);
                    }
                    2 => {
                        let accent =
                            accents.next().ok_or_else(|| unsupported("more than 8 accents of a letter"))?;
                        last = format!("{letter}{accent}");
                    }
                    3 => {
                        let variant = next_variant(&last, text.starts_with(char::is_uppercase));
                        last = variant.ok_or_else(|| unsupported("this difference of the third level"))?;
                    }
                    _ => return Err(unsupported("a difference of the fourth level")),
                }
                if last.len() > BYTES_MAX {
                    return Err(unsupported("such deep anchors"));
                }
                tailoring.longest = tailoring.longest.max(text.len());
                tailoring.replacements.insert(text, last.clone());
            }
        }
        Ok(tailoring)
    }

    /// The text that the locale sorts at the place of this one.
    pub(super) fn apply(&self, text: &str) -> String {
        let (text, mut out) = (text.nfd().collect::<String>(), String::new());
        let mut rest = text.as_str();
        while let Some(first) = rest.chars().next() {
            let mut lengths = (1..=self.longest.min(rest.len())).rev();
            let found = lengths
                .find_map(|length| Some((length, self.replacements.get(rest.get(..length)?)?.as_str())));
            let (length, replacement) = found.unwrap_or((first.len_utf8(), &rest[..first.len_utf8()]));
            meridian_budget::reserve(replacement.len() + self.longest);
            out.push_str(replacement);
            rest = &rest[length..];
        }
        out
    }
}
