//! `pg_trgm`: how alike texts are by the groups of three letters that they share.
//!
//! Each word gets two blanks before it and one behind it, so that its beginning counts more than its end.

use std::sync::Arc;

use crate::array::ArrayValue;
use crate::characters::{is_alphanumeric, to_lower};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::access::text;
use crate::func::registry::Ty::{Bool, Float4, Text, TextArray};
use crate::func::registry::{FunctionDef, ScalarFn, Ty, def};
use crate::state::SqlState;
use crate::types::DataType;

const EXTENSION: &str = "pg_trgm";

/// Three bytes: three ASCII letters, or a checksum of three others.
pub type Trigram = [u8; 3];

/// Of three letters in lower case.
pub(crate) fn trigram(letters: &[char]) -> Trigram {
    meridian_budget::tick(16);
    if letters.iter().all(char::is_ascii) {
        return [letters[0] as u8, letters[1] as u8, letters[2] as u8];
    }
    let text: String = letters.iter().collect();
    let crc = meridian_text::checksum(text.as_bytes()).to_le_bytes();
    [crc[0], crc[1], crc[2]]
}

/// The trigrams of a text's words, one after the other, and whether a word begins or ends with each.
fn in_order(text: &str) -> Vec<(Trigram, bool, bool)> {
    let lower = to_lower(text);
    let mut found = Vec::new();
    for word in lower.split(|c: char| !is_alphanumeric(c)).filter(|w| !w.is_empty()) {
        meridian_budget::tick(16);
        let letters: Vec<char> = "  ".chars().chain(word.chars()).chain([' ']).collect();
        let count = letters.len() - 2;
        found.extend(letters.windows(3).enumerate().map(|(i, w)| (trigram(w), i == 0, i + 1 == count)));
    }
    found
}

/// The trigrams of a text, each once, sorted. An index keeps these.
pub fn trigrams(text: &str) -> Vec<Trigram> {
    let mut found: Vec<Trigram> = in_order(text).into_iter().map(|(trigram, ..)| trigram).collect();
    found.sort_unstable_by_key(sort_key);
    found.dedup();
    found
}

/// PostgreSQL compares the bytes with signs.
fn sort_key(trigram: &Trigram) -> [i8; 3] {
    trigram.map(|b| b as i8)
}

/// The place of a trigram in a result of [`trigrams`].
fn place(sorted: &[Trigram], trigram: &Trigram) -> Option<usize> {
    meridian_budget::tick(16);
    sorted.binary_search_by_key(&sort_key(trigram), sort_key).ok()
}

fn shown(trigram: Trigram) -> String {
    if trigram.iter().all(|b| b.is_ascii_alphanumeric() || *b == b' ') {
        return trigram.iter().map(|b| char::from(*b)).collect();
    }
    let [a, b, c] = trigram.map(u32::from);
    format!("0x{:06x}", a << 16 | b << 8 | c)
}

fn common(a: &[Trigram], b: &[Trigram]) -> usize {
    a.iter().filter(|t| place(b, t).is_some()).count()
}

/// The share of common trigrams among all of both.
fn similarity(a: &str, b: &str) -> f32 {
    let (a, b) = (trigrams(a), trigrams(b));
    if a.is_empty() || b.is_empty() {
        return 0.0;
    }
    let shared = common(&a, &b);
    shared as f32 / (a.len() + b.len() - shared) as f32
}

/// A window over the trigrams of a text, and what it has in common with a word.
struct Window<'t> {
    /// The text's trigrams in their order, by number.
    all: &'t [usize],
    /// Whether the word has a trigram, by number.
    wanted: &'t [bool],
    /// Where each trigram stands last, of those that the window has.
    last: Vec<Option<usize>>,
    /// Different trigrams of the word.
    word: usize,
    from: usize,
    different: usize,
    common: usize,
}

impl Window<'_> {
    fn similarity(&self, different: usize, common: usize) -> f32 {
        common as f32 / (self.word + different - common) as f32
    }

    fn add(&mut self, at: usize) {
        let trigram = self.all[at];
        if self.last[trigram].is_none() {
            self.different += 1;
            self.common += usize::from(self.wanted[trigram]);
        }
        self.last[trigram] = Some(at);
    }

    /// Lets the window begin where it is most similar: its similarity then. It may begin at some places only.
    fn shorten(&mut self, to: usize, may_begin: impl Fn(usize) -> bool) -> f32 {
        let mut best = self.similarity(self.different, self.common);
        let (mut different, mut common) = (self.different, self.common);
        let (mut from, mut kept) = (self.from, (self.different, self.common));
        for at in self.from..=to {
            meridian_budget::tick(16);
            let similarity = self.similarity(different, common);
            if may_begin(at) && similarity > best {
                best = similarity;
                from = at;
                kept = (different, common);
            }
            let trigram = self.all[at];
            if self.last[trigram] == Some(at) {
                different -= 1;
                common -= usize::from(self.wanted[trigram]);
            }
        }
        for at in self.from..from {
            let last = &mut self.last[self.all[at]];
            if *last == Some(at) {
                *last = None;
            }
        }
        self.from = from;
        (self.different, self.common) = kept;
        best
    }
}

/// The similarity of a word to the part of a text that is most like it. `is_strict`: the part has whole words only.
///
/// The window's end goes over the text once, and its beginning follows where that is better. So the result is PostgreSQL's, which is
/// not always the best of all parts.
fn word_similarity(word: &str, text: &str, is_strict: bool) -> f32 {
    let own = trigrams(word);
    let found = in_order(text);
    let different = trigrams(text);
    if own.is_empty() || found.is_empty() {
        return 0.0;
    }
    let number = |t: &Trigram| place(&different, t).expect("it is one of the text");
    let all: Vec<usize> = found.iter().map(|(t, ..)| number(t)).collect();
    let wanted: Vec<bool> = different.iter().map(|t| place(&own, t).is_some()).collect();
    let mut window = Window {
        all: &all,
        wanted: &wanted,
        last: vec![None; different.len()],
        word: own.len(),
        from: 0,
        different: 0,
        common: 0,
    };
    let mut best: f32 = 0.0;
    let mut is_open = is_strict;
    for (at, (_, _, ends)) in found.iter().enumerate() {
        meridian_budget::tick(16);
        let is_wanted = wanted[all[at]];
        if !is_open && is_wanted {
            is_open = true;
            window.from = at;
        }
        if is_open {
            window.add(at);
        }
        let may_end = if is_strict { *ends } else { is_wanted };
        if may_end {
            best = best.max(window.shorten(at, |at| !is_strict || found[at].1));
        }
    }
    best
}

const fn own(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    def(name, args, result, eval).of(EXTENSION)
}

fn shown_all(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let all = trigrams(text(&a[0])).into_iter().map(|t| Datum::from(shown(t))).collect();
    Ok(Datum::Array(Arc::new(ArrayValue::new(DataType::Text, all))))
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    own("show_trgm", &[Text], TextArray, shown_all),
    own("similarity", &[Text, Text], Float4, |_, a| Ok(Datum::Float4(similarity(text(&a[0]), text(&a[1]))))),
    own("word_similarity", &[Text, Text], Float4, |_, a| {
        Ok(Datum::Float4(word_similarity(text(&a[0]), text(&a[1]), false)))
    }),
    own("strict_word_similarity", &[Text, Text], Float4, |_, a| {
        Ok(Datum::Float4(word_similarity(text(&a[0]), text(&a[1]), true)))
    }),
    own("show_limit", &[], Float4, |ctx, _| Ok(Datum::Float4(ctx.formats.similarity.texts() as f32)))
        .stable(),
    own("set_limit", &[Float4], Float4, |_, _| {
        let message = "function set_limit(real) is not supported";
        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
            .with_hint("Use SET pg_trgm.similarity_threshold."))
    })
    .volatile(),
];

/// The similarity of the arguments, the part first.
fn of_words(a: &[Datum], part: usize, is_strict: bool) -> f32 {
    word_similarity(text(&a[part]), text(&a[1 - part]), is_strict)
}

pub(super) const OPERATORS: &[FunctionDef] = &[
    own("%", &[Text, Text], Bool, |ctx, a| {
        Ok(Datum::Bool(f64::from(similarity(text(&a[0]), text(&a[1]))) >= ctx.formats.similarity.texts()))
    })
    .stable(),
    own("<%", &[Text, Text], Bool, |ctx, a| {
        Ok(Datum::Bool(f64::from(of_words(a, 0, false)) >= ctx.formats.similarity.words()))
    })
    .stable(),
    own("%>", &[Text, Text], Bool, |ctx, a| {
        Ok(Datum::Bool(f64::from(of_words(a, 1, false)) >= ctx.formats.similarity.words()))
    })
    .stable(),
    own("<<%", &[Text, Text], Bool, |ctx, a| {
        Ok(Datum::Bool(f64::from(of_words(a, 0, true)) >= ctx.formats.similarity.strict_words()))
    })
    .stable(),
    own("%>>", &[Text, Text], Bool, |ctx, a| {
        Ok(Datum::Bool(f64::from(of_words(a, 1, true)) >= ctx.formats.similarity.strict_words()))
    })
    .stable(),
    own("<->", &[Text, Text], Float4, |_, a| Ok(Datum::Float4(1.0 - similarity(text(&a[0]), text(&a[1]))))),
    own("<<->", &[Text, Text], Float4, |_, a| Ok(Datum::Float4(1.0 - of_words(a, 0, false)))),
    own("<->>", &[Text, Text], Float4, |_, a| Ok(Datum::Float4(1.0 - of_words(a, 1, false)))),
    own("<<<->", &[Text, Text], Float4, |_, a| Ok(Datum::Float4(1.0 - of_words(a, 0, true)))),
    own("<->>>", &[Text, Text], Float4, |_, a| Ok(Datum::Float4(1.0 - of_words(a, 1, true)))),
];

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are PostgreSQL's.
    #[test]
    fn texts_are_as_similar_as_in_postgresql() {
        let near = |found: f32, expected: f32| assert!((found - expected).abs() < 1e-6, "{found} {expected}");
        near(similarity("word", "two words"), 0.363_636_37);
        near(similarity("Hello World", "hello  world!"), 1.0);
        near(similarity("night", "nacht"), 0.2);
        near(similarity("", "a"), 0.0);
        near(word_similarity("word", "two words", false), 0.8);
        near(word_similarity("word", "two words", true), 0.571_428_6);
        near(word_similarity("abc def", "xabc defy zzz", false), 0.625);
        near(word_similarity("words", "word words wordsmith", true), 1.0);
        let shown: Vec<String> = trigrams("été").into_iter().map(shown).collect();
        assert_eq!(shown, ["0xe69b54", "0x05b94e", "0x2f50af", "0x4c28c7"]);
    }
}
