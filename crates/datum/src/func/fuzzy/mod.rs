//! The extension `fuzzystrmatch`: edit distances, and codes for how names sound.

mod double_metaphone;
mod metaphone;

use super::registry::Ty::{self, Int4, Text};
use super::registry::{FunctionDef, ScalarFn, def};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::state::SqlState;

/// The longest argument of `levenshtein` and `metaphone`.
const LENGTH_MAX: usize = 255;

fn text(value: &Datum) -> &str {
    value.expect_str().unwrap_or_default()
}

/// A place in a word of capital letters. Spaces follow the word, and nothing precedes it.
#[derive(Clone, Copy)]
struct Place<'w> {
    word: &'w [u8],
    at: usize,
}

impl Place<'_> {
    fn letter(self, offset: isize) -> u8 {
        self.at.checked_add_signed(offset).map_or(0, |at| self.word.get(at).copied().unwrap_or(b' '))
    }

    /// Whether one of the texts, which `|` separates, begins at the offset.
    fn has(self, offset: isize, texts: &str) -> bool {
        texts.split('|').any(|text| text.bytes().zip(offset..).all(|(letter, at)| self.letter(at) == letter))
    }

    /// The number of letters behind this one.
    fn left(self) -> usize {
        self.word.len() - self.at - 1
    }
}

/// The distance of the first two arguments. Further ones are the costs of inserting, deleting and substituting.
fn levenshtein(a: &[Datum]) -> Result<i64> {
    let [insert, delete, substitute] = [2, 3, 4].map(|at| a.get(at).and_then(Datum::expect_int).unwrap_or(1));
    let (from, to) = (text(&a[0]), text(&a[1]));
    let (m, n) = (from.chars().count(), to.chars().count());
    if m == 0 || n == 0 {
        return Ok(m as i64 * delete + n as i64 * insert);
    }
    if m.max(n) > LENGTH_MAX {
        let message = format!("levenshtein argument exceeds maximum length of {LENGTH_MAX} characters");
        return Err(SqlError::invalid_parameter(message));
    }
    meridian_budget::tick(m * n);
    let mut row: Vec<i64> = (0..=m as i64).map(|i| i * delete).collect();
    for y in to.chars() {
        let mut diagonal = row[0];
        row[0] += insert;
        for (i, x) in from.chars().enumerate() {
            let kept = diagonal + if x == y { 0 } else { substitute };
            diagonal = row[i + 1];
            row[i + 1] = kept.min(diagonal + insert).min(row[i] + delete);
        }
    }
    Ok(row[m])
}

fn integer(n: i64) -> Result<Datum> {
    i32::try_from(n).map(Datum::from).map_err(|_| SqlError::out_of_range("integer"))
}

const DISTANCE: ScalarFn = |_, a| integer(levenshtein(a)?);

/// Every distance above the last argument counts as one more than it.
const BOUNDED: ScalarFn = |_, a| {
    let (distance, bound) =
        (levenshtein(&a[..a.len() - 1])?, a[a.len() - 1].expect_int().unwrap_or_default());
    integer(if bound < 0 { distance } else { distance.min(bound + 1) })
};

fn soundex(value: &Datum) -> String {
    let code = |letter: u8| match letter.to_ascii_uppercase() {
        letter @ b'A'..=b'Z' => b"01230120022455012623010202"[usize::from(letter - b'A')],
        other => other,
    };
    let word = text(value).trim_start_matches(|c: char| !c.is_ascii_alphabetic()).as_bytes();
    let Some(first) = word.first() else { return String::new() };
    let changes =
        word.windows(2).filter(|pair| pair[1].is_ascii_alphabetic() && code(pair[0]) != code(pair[1]));
    let digits = changes.map(|pair| code(pair[1])).filter(|digit| *digit != b'0');
    [first.to_ascii_uppercase()].into_iter().chain(digits).chain(*b"000").take(4).map(char::from).collect()
}

const METAPHONE: ScalarFn = |_, a| {
    let too_long = |what| {
        Err(SqlError::invalid_parameter(format!("{what} exceeds the maximum length of {LENGTH_MAX} bytes")))
    };
    match (text(&a[0]), a[1].expect_int().unwrap_or_default()) {
        ("", _) => Ok(a[0].clone()),
        (word, _) if word.len() > LENGTH_MAX => too_long("argument"),
        (_, ..=0) => {
            Err(SqlError::new(SqlState::ZERO_LENGTH_CHARACTER_STRING, "output cannot be empty string"))
        }
        (_, length) if length as usize > LENGTH_MAX => too_long("output"),
        (word, length) => Ok(Datum::text(metaphone::code(word, length as usize))),
    }
};

const fn own(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    def(name, args, result, eval).of("fuzzystrmatch")
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    own("levenshtein", &[Text, Text], Int4, DISTANCE),
    own("levenshtein", &[Text, Text, Int4, Int4, Int4], Int4, DISTANCE),
    own("levenshtein_less_equal", &[Text, Text, Int4], Int4, BOUNDED),
    own("levenshtein_less_equal", &[Text, Text, Int4, Int4, Int4, Int4], Int4, BOUNDED),
    own("soundex", &[Text], Text, |_, a| Ok(Datum::text(soundex(&a[0])))),
    own("text_soundex", &[Text], Text, |_, a| Ok(Datum::text(soundex(&a[0])))),
    own("difference", &[Text, Text], Int4, |_, a| {
        let (x, y) = (soundex(&a[0]), soundex(&a[1]));
        Ok(Datum::Int((0..4).filter(|at| x.as_bytes().get(*at) == y.as_bytes().get(*at)).count() as i64))
    }),
    own("metaphone", &[Text, Int4], Text, METAPHONE),
    own("dmetaphone", &[Text], Text, |_, a| Ok(Datum::text(double_metaphone::code(text(&a[0]), false)))),
    own("dmetaphone_alt", &[Text], Text, |_, a| Ok(Datum::text(double_metaphone::code(text(&a[0]), true)))),
];
