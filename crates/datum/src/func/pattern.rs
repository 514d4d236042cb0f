//! LIKE.

use memchr::memmem::Finder;
use meridian_tuning::shortcut;

use crate::characters::to_lower;
use crate::column::TextVector;
use crate::column::kernels::{Kernel, TextTest};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::access::text;
use crate::func::registry::Ty::{Bool, Char, Name, Text};
use crate::func::registry::{FunctionDef, Ty, def};
use crate::regex::Alphabet;
use crate::state::SqlState;

shortcut! {
    /// A pattern without `_` is matched by searching for its pieces.
    const LITERAL_PIECES;
}

fn like(a: &[Datum], insensitive: bool) -> Result<bool> {
    LikePattern::match_once(text(&a[1]), text(&a[0]), insensitive)
}

const fn like_def(
    symbol: &'static str,
    args: &'static [Ty],
    negated: bool,
    insensitive: bool,
) -> FunctionDef {
    let eval = match (negated, insensitive) {
        (false, false) => |_: &EvalContext, a: &[Datum]| like(a, false).map(Datum::Bool),
        (true, false) => |_: &EvalContext, a: &[Datum]| like(a, false).map(|m| Datum::Bool(!m)),
        (false, true) => |_: &EvalContext, a: &[Datum]| like(a, true).map(Datum::Bool),
        (true, true) => |_: &EvalContext, a: &[Datum]| like(a, true).map(|m| Datum::Bool(!m)),
    };
    def(symbol, args, Bool, eval).kernel(Kernel::Text(TextTest::Like { insensitive }, negated))
}

pub(super) const OPERATORS: &[FunctionDef] = &[
    like_def("~~", &[Text, Text], false, false),
    like_def("~~", &[Char, Text], false, false),
    like_def("~~", &[Name, Text], false, false),
    like_def("!~~", &[Text, Text], true, false),
    like_def("!~~", &[Char, Text], true, false),
    like_def("!~~", &[Name, Text], true, false),
    like_def("~~*", &[Text, Text], false, true),
    like_def("~~*", &[Char, Text], false, true),
    like_def("~~*", &[Name, Text], false, true),
    like_def("!~~*", &[Text, Text], true, true),
    like_def("!~~*", &[Char, Text], true, true),
    like_def("!~~*", &[Name, Text], true, true),
];

/// A compiled LIKE pattern.
pub(crate) struct LikePattern {
    shape: Shape,
    insensitive: bool,
    alphabet: Alphabet,
}

/// The lower case that ILIKE compares. ICU's has the final sigma at the end of a word, and two characters for `İ`.
fn lowered(text: &str, alphabet: Alphabet) -> String {
    if alphabet == Alphabet::Icu { text.to_lowercase() } else { to_lower(text) }
}

enum Shape {
    Exact(String),
    /// Literals with `%` between them: the first, those in the middle, the last.
    Pieces(String, Vec<Finder<'static>>, String),
    General(Vec<Part>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Char(char),
    One,
    Many,
}

impl LikePattern {
    /// Matches one text. A lone escape at the pattern's end matches nothing. As in PostgreSQL, it is an error only for a
    /// text that matches up to there and goes on.
    pub(crate) fn match_once(pattern: &str, s: &str, insensitive: bool) -> Result<bool> {
        let lone_escape = match LikePattern::compile(pattern, insensitive) {
            Ok(compiled) => return Ok(compiled.matches(s)),
            Err(error) => error,
        };
        let reaching = format!("{}_%", &pattern[..pattern.len() - 1]);
        if LikePattern::compile(&reaching, insensitive)?.matches(s) { Err(lone_escape) } else { Ok(false) }
    }

    /// Compiles a pattern with `\` as its escape. It fails only for a lone escape at the end.
    pub(crate) fn compile(pattern: &str, insensitive: bool) -> Result<LikePattern> {
        let (alphabet, pattern) = if insensitive { Alphabet::of(pattern) } else { (Alphabet::Libc, pattern) };
        let folded;
        let pattern = if insensitive {
            folded = lowered(pattern, alphabet);
            &folded
        } else {
            pattern
        };
        let mut parts = Vec::with_capacity(pattern.len());
        let mut chars = pattern.chars();
        while let Some(c) = chars.next() {
            parts.push(match c {
                '%' if parts.last() == Some(&Part::Many) => continue,
                '%' => Part::Many,
                '_' => Part::One,
                '\\' => Part::Char(chars.next().ok_or_else(|| {
                    SqlError::new(
                        SqlState::INVALID_ESCAPE_SEQUENCE,
                        "LIKE pattern must not end with escape character",
                    )
                })?),
                c => Part::Char(c),
            });
        }
        Ok(LikePattern { shape: Shape::of(parts), insensitive, alphabet })
    }

    /// Whether a string matches as a whole.
    pub(crate) fn matches(&self, s: &str) -> bool {
        if self.insensitive {
            self.matches_folded(&lowered(s, self.alphabet))
        } else {
            self.matches_folded(s)
        }
    }

    /// [`LikePattern::matches`] for each row. One search through all rows finds those that have the longest inner piece.
    pub(crate) fn matches_each(&self, texts: &TextVector) -> Vec<bool> {
        let (mut all, ends) = texts.parts();
        let folded;
        if self.insensitive {
            // Other letters may change their length.
            if !all.is_ascii() {
                return (0..texts.len()).map(|row| self.matches(texts.str_at(row))).collect();
            }
            meridian_budget::reserve(all.len());
            folded = all.to_ascii_lowercase();
            all = folded.as_str();
        }
        let piece = match &self.shape {
            Shape::Pieces(_, middle, _) => middle.iter().max_by_key(|piece| piece.needle().len()),
            _ => None,
        };
        let start = |row: usize| if row == 0 { 0 } else { ends[row - 1] as usize };
        let (mut found, mut row) = (vec![false; ends.len()], 0);
        while row < ends.len() {
            if let Some(piece) = piece {
                let from = start(row);
                let Some(at) = piece.find(&all.as_bytes()[from..]) else { break };
                while start(row + 1) <= from + at {
                    row += 1;
                }
            }
            found[row] = self.matches_folded(&all[start(row)..start(row + 1)]);
            row += 1;
        }
        found
    }

    /// `s` is in lower case if case is ignored.
    fn matches_folded(&self, s: &str) -> bool {
        match &self.shape {
            Shape::Exact(p) => s == p,
            Shape::Pieces(first, middle, last) => {
                let rest = s.strip_prefix(first.as_str()).and_then(|rest| rest.strip_suffix(last.as_str()));
                let Some(rest) = rest.map(str::as_bytes) else { return false };
                let behind = |at: usize, piece: &Finder<'_>| {
                    Some(at + piece.find(&rest[at..])? + piece.needle().len())
                };
                middle.iter().try_fold(0, behind).is_some()
            }
            Shape::General(parts) => matches_general(parts, s),
        }
    }
}

impl Shape {
    fn of(parts: Vec<Part>) -> Shape {
        let literal = |piece: &[Part]| -> Option<String> {
            piece.iter().map(|p| if let Part::Char(c) = p { Some(*c) } else { None }).collect()
        };
        let pieces: Option<Vec<String>> = parts.split(|p| *p == Part::Many).map(literal).collect();
        match pieces.as_deref().filter(|_| LITERAL_PIECES.is_allowed()) {
            Some([all]) => Shape::Exact(all.clone()),
            Some([first, middle @ .., last]) => {
                let middle = middle.iter().map(|piece| Finder::new(piece).into_owned()).collect();
                Shape::Pieces(first.clone(), middle, last.clone())
            }
            _ => Shape::General(parts),
        }
    }
}

/// Greedy matching with one backtrack point: only the last `%` ever needs another try.
fn matches_general(parts: &[Part], s: &str) -> bool {
    let (mut at, mut rest) = (0, s);
    let mut retry: Option<(usize, &str)> = None;
    loop {
        let advanced = match parts.get(at) {
            None if rest.is_empty() => return true,
            None => false,
            Some(Part::Many) => {
                retry = Some((at + 1, rest));
                at += 1;
                continue;
            }
            Some(part) => match rest.chars().next() {
                Some(c) if *part == Part::One || *part == Part::Char(c) => {
                    rest = &rest[c.len_utf8()..];
                    at += 1;
                    true
                }
                _ => false,
            },
        };
        if advanced {
            continue;
        }
        let Some((after, from)) = retry else { return false };
        meridian_budget::tick(at + 1 - after);
        let Some(skipped) = from.chars().next() else { return false };
        rest = &from[skipped.len_utf8()..];
        retry = Some((after, rest));
        at = after;
    }
}

/// `LIKE pattern ESCAPE e`: the pattern rewritten to the escape `\`.
pub(super) fn like_escape(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (pattern, escape) = (text(&a[0]), text(&a[1]));
    let mut escape_chars = escape.chars();
    let (e, more) = (escape_chars.next(), escape_chars.next());
    if more.is_some() {
        return Err(SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .with_hint("Escape string must be empty or one character."));
    }
    let mut out = String::with_capacity(pattern.len() + 4);
    let mut after_escape = false;
    for c in pattern.chars() {
        if after_escape {
            out.push(c);
            after_escape = false;
        } else if Some(c) == e {
            out.push('\\');
            after_escape = true;
        } else if c == '\\' {
            out.push_str("\\\\");
        } else {
            out.push(c);
        }
    }
    Ok(Datum::from(out))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("like_escape", &[Text, Text], Text, like_escape),
    def("like", &[Text, Text], Bool, |_, a| like(a, false).map(Datum::Bool)),
    def("notlike", &[Text, Text], Bool, |_, a| like(a, false).map(|m| Datum::Bool(!m))),
];

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_column_matches_as_its_rows_do(
            rows in prop::collection::vec(prop::option::weighted(0.9, "[abAB]{0,4}|[abAB]{0,6}|[aİ]{0,2}"), 0..8),
            pattern in "%?[abB%]{0,4}_?%?",
            insensitive in any::<bool>(),
        ) {
            let mut texts = TextVector::default();
            rows.iter().for_each(|row| texts.push(row.as_deref()));
            let pattern = LikePattern::compile(&pattern, insensitive).unwrap();
            let wanted: Vec<bool> = (0..texts.len()).map(|row| pattern.matches(texts.str_at(row))).collect();
            prop_assert_eq!(pattern.matches_each(&texts), wanted);
        }
    }
}
