//! Title case by the words of Unicode's text segmentation (UAX #29), as ICU finds them.

use icu_casemap::CaseMapper;
use icu_casemap::options::TitlecaseOptions;
use icu_locale_core::LanguageIdentifier;
use icu_properties::CodePointMapData;
use icu_properties::props::WordBreak;

/// The role of a character in a word.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Letter,
    Digit,
    /// The underscore and its like, which join whatever belongs to words.
    Connector,
    /// It belongs to the character before it.
    Mark,
    /// It stays in a word between two letters, or between two digits.
    Middle {
        of_letters: bool,
        of_digits: bool,
    },
    Other,
}

fn role(c: char) -> Role {
    match CodePointMapData::<WordBreak>::new().get(c) {
        WordBreak::ALetter | WordBreak::HebrewLetter => Role::Letter,
        WordBreak::Numeric => Role::Digit,
        WordBreak::ExtendNumLet => Role::Connector,
        WordBreak::Extend | WordBreak::Format | WordBreak::ZWJ => Role::Mark,
        WordBreak::MidLetter => Role::Middle { of_letters: true, of_digits: false },
        WordBreak::MidNum => Role::Middle { of_letters: false, of_digits: true },
        WordBreak::MidNumLet | WordBreak::SingleQuote => Role::Middle { of_letters: true, of_digits: true },
        _ => Role::Other,
    }
}

/// The bytes of the word that begins a text, or else of its first character with its marks.
fn word_length(text: &str) -> usize {
    let is_in_word = |role: Role| matches!(role, Role::Letter | Role::Digit | Role::Connector);
    let mut roles = text
        .char_indices()
        .map(|(at, c)| (at, role(c)))
        .filter(|(at, role)| *at == 0 || *role != Role::Mark)
        .peekable();
    let mut last = roles.next().map_or(Role::Other, |(_, first)| first);
    while let Some((at, next)) = roles.next() {
        meridian_budget::tick(8);
        let goes_on = match next {
            Role::Middle { of_letters, of_digits } => {
                let may_join = (of_letters && last == Role::Letter) || (of_digits && last == Role::Digit);
                may_join && roles.next_if(|(_, after)| *after == last).is_some()
            }
            _ => is_in_word(std::mem::replace(&mut last, next)) && is_in_word(next),
        };
        if !goes_on {
            return at;
        }
    }
    text.len()
}

/// Each word in the title case of a language.
pub(super) fn titled(mut text: &str, language: &LanguageIdentifier) -> String {
    let (mapper, mut out) = (CaseMapper::new(), String::with_capacity(text.len()));
    while !text.is_empty() {
        meridian_budget::tick(32);
        let (word, rest) = text.split_at(word_length(text));
        // A word that begins with a digit has no capital.
        let (before, from_first) = word.split_at(word.find(char::is_alphanumeric).unwrap_or(0));
        out.push_str(before);
        if from_first.starts_with(char::is_numeric) && !from_first.starts_with(char::is_alphabetic) {
            out.push_str(&mapper.lowercase_to_string(from_first, language));
        } else {
            let options = TitlecaseOptions::default();
            out.push_str(
                &mapper.titlecase_segment_with_only_case_data_to_string(from_first, language, options),
            );
        }
        text = rest;
    }
    out
}
