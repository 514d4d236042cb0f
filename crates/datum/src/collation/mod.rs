//! Text in the order of a language.
//!
//! Values know nothing of collations. The planner wraps an operand in [`KEY`] instead, whose result compares and hashes
//! by ICU's sort key and still holds the text. So sorts, joins and groups run as they do for any other type.

mod columns;
mod functions;
mod parts;
mod samples;
mod search;
mod tag;
mod tailoring;
#[cfg(test)]
mod tests;
mod words;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use icu_collator::{CollationKeySink, CollatorBorrowed};
use icu_locale_core::LanguageIdentifier;

pub use self::functions::{
    ASCII, ASCII_PATTERN, CASEFOLD, FULL_UNICODE, ICU_PATTERN, INITCAP, KEY, LABEL, LOWER, LOWER_EACH, TEXT,
    UPPER,
};
pub(crate) use self::functions::{collator, initcap_of_runs};
pub use self::parts::{BYTE_ORDER, PARTS_KEY, PARTS_VALUE, is_document_without_texts, key_of_parts};
pub use self::samples::check_sort_keys;
pub use self::search::collated_search;
pub use self::tag::{canonical, standard_form};
use self::tailoring::Tailoring;
use crate::compare::trim_blanks;
use crate::plain::collated;
pub use crate::plain::collated::{is_key, key_type};
use crate::{DataType, Datum, Result, SqlError, SqlState};

/// The version of the sort keys: that of CLDR's data, then that of `icu_collator`. Indexes store it.
pub const VERSION: &str = "49.0.2.4";

/// Ends the [`Collator::name`] of a nondeterministic collator.
const NONDETERMINISTIC: &str = " nondeterministic";

/// Ends the rules that begin the [`Collator::name`] of a tailored collator. No tag has this character.
const END_OF_RULES: char = '\u{1}';

/// The order of one locale. Two collators are equal if they make the same keys.
#[derive(Clone, Copy)]
pub struct Collator(&'static Rules);

struct Rules {
    name: String,
    version: String,
    is_deterministic: bool,
    is_for_search: bool,
    language: LanguageIdentifier,
    icu: CollatorBorrowed<'static>,
    tailoring: Option<Tailoring>,
}

impl Collator {
    /// The collator of a locale, written as a language tag (`de-u-co-phonebk`) or in ICU's older form
    /// (`de@collation=phonebook`). A deterministic one orders texts that the locale finds equal by their bytes.
    pub fn new(locale: &str, is_deterministic: bool) -> Result<Collator> {
        Collator::of_tag(&tag::normalized(locale)?, is_deterministic)
    }

    /// The collator of a tag that [`canonical`] has made.
    pub fn of_tag(tag: &str, is_deterministic: bool) -> Result<Collator> {
        let suffix = if is_deterministic { "" } else { NONDETERMINISTIC };
        Collator::stored(&[tag, suffix].concat(), VERSION)
    }

    /// The same locale with ICU's rules of order, such as `&a < g`.
    pub fn with_rules(self, rules: &str) -> Result<Collator> {
        // Under these settings, the text that stands for a tailored letter would not sort as one letter.
        if ["-ka-shifted", "-kn-true", "-kf-upper"].iter().any(|setting| self.name().contains(*setting)) {
            return Err(SqlError::unsupported(format!(
                "RULES with the settings of locale \"{}\"",
                self.name()
            )));
        }
        Collator::stored(&format!("{rules}{END_OF_RULES}{}", self.name()), VERSION)
    }

    /// The collator that had this name and version.
    pub fn stored(name: &str, version: &str) -> Result<Collator> {
        // A collator only points into static tables, so each is kept for the life of the process.
        static KNOWN: RwLock<BTreeMap<(&str, &str), Collator>> = RwLock::new(BTreeMap::new());
        {
            let guard = KNOWN.read().unwrap_or_else(PoisonError::into_inner);
            let known: &BTreeMap<(&str, &str), Collator> = &guard;
            if let Some(found) = known.get(&(name, version)) {
                return Ok(*found);
            }
        }
        let (rules, tag) =
            name.rsplit_once(END_OF_RULES).map_or((None, name), |(rules, tag)| (Some(rules), tag));
        let tag = tag.trim_end_matches(NONDETERMINISTIC);
        let (language, icu) = tag::open(tag.trim_end_matches(tag::SEARCH))?;
        let rules = Rules {
            name: name.to_owned(),
            version: version.to_owned(),
            is_deterministic: !name.ends_with(NONDETERMINISTIC),
            is_for_search: tag.ends_with(tag::SEARCH),
            language,
            icu,
            tailoring: rules.map(Tailoring::parse).transpose()?,
        };
        let new = Collator(Box::leak(Box::new(rules)));
        let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
        Ok(*known.entry((new.name(), new.version())).or_insert(new))
    }

    /// The name in plans and descriptors.
    pub fn name(self) -> &'static str {
        &self.0.name
    }

    /// The [`VERSION`] of the release that made keys with it.
    pub fn version(self) -> &'static str {
        &self.0.version
    }

    /// `false` if stored keys may differ from those that this release makes.
    pub fn is_current(self) -> bool {
        self.0.version == VERSION
    }

    /// `true` if only texts of equal bytes are equal.
    pub fn is_deterministic(self) -> bool {
        self.0.is_deterministic
    }

    /// `true` for the languages in which `I` and `i` are not simply each other's cases.
    pub fn has_own_cases(self) -> bool {
        matches!(self.0.language.language.as_str(), "tr" | "az" | "lt")
    }

    /// The key of a text, or the keys of an array's texts. NULL and keys stay as they are.
    pub fn key(self, value: &Datum) -> Datum {
        let (compared, text): (&str, &str) = match value {
            Datum::Text(text) => (text, text),
            Datum::Char(text) => (trim_blanks(text), text),
            Datum::Array(array) => return Datum::Array(Arc::new(array.mapped(key_type(), |e| self.key(e)))),
            other => return other.clone(),
        };
        collated::value(&mut self.key_bytes(compared, self.0.is_deterministic), text)
    }

    /// The text that the locale's order applies to.
    fn prepared(self, text: &str) -> Cow<'_, str> {
        if self.0.is_for_search {
            check_searchable(text);
        }
        self.0.tailoring.as_ref().map_or(Cow::Borrowed(text), |rules| Cow::Owned(rules.apply(text)))
    }

    /// `true` if the locale finds no difference.
    fn are_equal(self, a: &str, b: &str) -> bool {
        meridian_budget::tick(32 + a.len());
        self.0.icu.compare(&self.prepared(a), &self.prepared(b)).is_eq()
    }

    fn key_bytes(self, text: &str, breaks_ties: bool) -> Vec<u8> {
        meridian_budget::reserve(8 * text.len());
        let mut key: Vec<u8> = Vec::with_capacity(4 * text.len() + 12);
        let Ok(()) = self.write_key(text, breaks_ties, &mut key);
        key
    }

    fn write_key<S>(self, text: &str, breaks_ties: bool, sink: &mut S) -> std::result::Result<(), S::Error>
    where
        S: CollationKeySink<State = (), Output = ()>,
    {
        self.0.icu.write_sort_key_to(&self.prepared(text), sink)?;
        if breaks_ties {
            // A sort key has no zero byte, so the text only breaks ties.
            sink.write(&mut (), &[0])?;
            sink.write(&mut (), text.as_bytes())?;
        }
        Ok(())
    }
}

/// Refuses the characters for which ICU's variant `search` has rules that the crate lacks. Making a key has no errors,
/// so this one unwinds, without the panic hook, to where the statement's panics are caught.
fn check_searchable(text: &str) {
    let has_own_rules = |c: &char| {
        matches!(u32::from(*c),
            0x338 | 0x2260 | 0x5F3 | 0x5F4 // not equal; Hebrew geresh
            | 0x600..=0x6FF | 0xFB50..=0xFDFF | 0xFE70..=0xFEFC // Arabic
            | 0xE00..=0xEFF | 0x1980..=0x19DF | 0xAA80..=0xAADF // Thai, Lao, Tai
            | 0x1100..=0x11FF | 0x3130..=0x318F | 0xAC00..=0xD7FF) // Hangul
    };
    if let Some(c) = text.chars().find(has_own_rules) {
        let what =
            format!("the character U+{:04X} under a collation of the variant \"search\"", u32::from(c));
        let error = SqlError::unsupported(what).with_hint("Use the language's standard collation.");
        std::panic::resume_unwind(Box::new(error));
    }
}

impl PartialEq for Collator {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for Collator {}

impl fmt::Debug for Collator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name(), self.version())
    }
}

/// `true` for the types whose order a collation decides: the string types of SQL, and arrays of them.
pub fn has_keys(ty: &DataType) -> bool {
    match ty {
        DataType::Text | DataType::Varchar(_) | DataType::Char(_) | DataType::Name => true,
        DataType::Array(element) => has_keys(element),
        DataType::User(user) => user.base().is_some_and(has_keys),
        _ => false,
    }
}

/// The inverse of [`Collator::key`], for texts of type `ty`. Other values stay as they are.
pub fn text_of(key: &Datum, ty: &DataType) -> Datum {
    match (key, collated::text(key)) {
        (Datum::Array(array), _) => Datum::Array(Arc::new(array.mapped(ty.clone(), |e| text_of(e, ty)))),
        (_, Some(text)) if matches!(ty, DataType::Char(_)) => Datum::Char(text.into()),
        (_, Some(text)) => Datum::text(text),
        (other, None) => other.clone(),
    }
}

/// 55000 for an index whose keys were made by another [`VERSION`].
#[cold]
pub fn outdated_index(name: &str, collator: Collator) -> SqlError {
    let message = format!("index \"{name}\" was built with another version of its collation");
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .with_detail(format!(
            "The index has version {}, and this release has version {VERSION}.",
            collator.version()
        ))
        .with_hint("Rebuild it with REINDEX TABLE.")
}
