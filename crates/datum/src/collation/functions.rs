//! The functions into which the planner turns collated operations. SQL cannot name them.

use std::cell::Cell;

use icu_casemap::CaseMapper;
use icu_casemap::options::{LeadingAdjustment, TitlecaseOptions};

use super::{Collator, VERSION, text_of, words};
use crate::column::kernels::Kernel;
use crate::func::Ty::{Any, Bool, Oid, Text};
use crate::func::{FunctionDef, def};
use crate::regex::Alphabet;
use crate::{DataType, Datum, Result};

/// Stands in the place of a collator's name where only the letters of ASCII have cases.
pub const ASCII: &str = "C";

/// Stands in the place of a collator's name for Unicode's full mappings, without a language.
pub const FULL_UNICODE: &str = "PG_UNICODE_FAST";

/// `(text, collator)`: [`Collator::key`].
pub static KEY: FunctionDef =
    def("sort_key", &[Any, Text], Any, |_, a| Ok(collator(&a[1])?.key(&a[0]))).kernel(Kernel::SortKey);

/// `(key, type)`: the text of a key.
pub static TEXT: FunctionDef = def("text_of_key", &[Any, Oid], Any, |_, a| {
    let ty = a[1].expect_int().and_then(|oid| DataType::from_oid(oid as u32, -1));
    Ok(text_of(&a[0], &ty.unwrap_or(DataType::Text)))
});

/// `(text, collation, is_explicit)`: the text itself. It carries a collation while a statement is bound.
pub static LABEL: FunctionDef = def("collate", &[Any, Oid, Bool], Any, |_, a| Ok(a[0].clone()));

/// `(text, collator)`: `lower` in the collator's language.
pub static LOWER: FunctionDef =
    def("lower", &[Text, Text], Text, |_, a| Ok(cased(text(a), language(a)?, false).into()));

/// `(texts, collator)`: [`LOWER`] of each element.
pub static LOWER_EACH: FunctionDef = def("lower_each", &[Any, Text], Any, |_, a| {
    let language = language(a)?;
    Ok(each_text(&a[0], &|text| cased(text, language, false)))
});

/// `(text, collator)`: `upper` in the collator's language.
pub static UPPER: FunctionDef =
    def("upper", &[Text, Text], Text, |_, a| Ok(cased(text(a), language(a)?, true).into()));

/// `(text, collator)`: `initcap` in the collator's language.
pub static INITCAP: FunctionDef = def("initcap", &[Text, Text], Text, |_, a| match language(a)? {
    Some(of) if a[1].expect_str() != Some(FULL_UNICODE) => Ok(words::titled(text(a), &of.0.language).into()),
    _ => initcap_of_runs(a),
});

/// `initcap` that takes each run of letters and digits for a word. ICU's collations had it before cluster version 6.
pub(crate) fn initcap_of_runs(args: &[Datum]) -> Result<Datum> {
    let is_full = args[1].expect_str() == Some(FULL_UNICODE);
    Ok(Datum::from(if is_full { titled(text(args)) } else { capitalized(text(args), language(args)?) }))
}

/// `(text, collator)`: `casefold` in the collator's language.
pub static CASEFOLD: FunctionDef = def("casefold", &[Text, Text], Text, |_, a| {
    Ok(Datum::from(match language(a)? {
        None => text(a).to_ascii_lowercase(),
        Some(of) if matches!(of.0.language.language.as_str(), "tr" | "az") => {
            CaseMapper::new().fold_turkic_string(text(a)).into_owned()
        }
        Some(_) => CaseMapper::new().fold_string(text(a)).into_owned(),
    }))
});

/// `(pattern)`: the regular expression, or the array of them, in which only ASCII has cases and classes.
pub static ASCII_PATTERN: FunctionDef = def("ascii_pattern", &[Any], Any, |_, a| {
    Ok(each_text(&a[0], &|pattern| [Alphabet::Ascii.mark(), pattern].concat()))
});

/// `(pattern)`: the same with ICU's classes, or a pattern of ILIKE with ICU's lower case.
pub static ICU_PATTERN: FunctionDef = def("icu_pattern", &[Any], Any, |_, a| {
    Ok(each_text(&a[0], &|pattern| [Alphabet::Icu.mark(), pattern].concat()))
});

fn each_text(value: &Datum, change: &dyn Fn(&str) -> String) -> Datum {
    match value {
        Datum::Array(array) => Datum::Array(array.mapped(DataType::Text, |e| each_text(e, change)).into()),
        _ => value.expect_str().map_or(Datum::Null, |text| change(text).into()),
    }
}

fn text(args: &[Datum]) -> &str {
    args[0].expect_str().unwrap_or_default()
}

pub(crate) fn collator(name: &Datum) -> Result<Collator> {
    thread_local! {
        /// Each row asks, and nearly always for the collator of the row before.
        static LAST: Cell<Option<Collator>> = const { Cell::new(None) };
    }
    let name = name.expect_str().unwrap_or_default();
    let found =
        LAST.get().filter(|last| last.name() == name).map_or_else(|| Collator::stored(name, VERSION), Ok)?;
    LAST.set(Some(found));
    Ok(found)
}

fn language(args: &[Datum]) -> Result<Option<Collator>> {
    match args[1].expect_str() {
        Some(ASCII) => Ok(None),
        Some(FULL_UNICODE) => Collator::stored("und", VERSION).map(Some),
        _ => collator(&args[1]).map(Some),
    }
}

/// Each run of letters and digits in title case.
fn titled(text: &str) -> String {
    let mut options = TitlecaseOptions::default();
    options.leading_adjustment = Some(LeadingAdjustment::None);
    let (mapper, root) = (CaseMapper::new(), icu_locale_core::LanguageIdentifier::UNKNOWN);
    let mut out = String::with_capacity(text.len());
    for word in text.split_inclusive(|c: char| !c.is_alphanumeric()) {
        meridian_budget::tick(word.len());
        out.push_str(&mapper.titlecase_segment_with_only_case_data_to_string(word, &root, options));
    }
    out
}

fn cased(text: &str, language: Option<Collator>, is_upper: bool) -> String {
    match (language, is_upper) {
        (None, true) => text.to_ascii_uppercase(),
        (None, false) => text.to_ascii_lowercase(),
        (Some(of), true) => CaseMapper::new().uppercase_to_string(text, &of.0.language).into_owned(),
        (Some(of), false) => CaseMapper::new().lowercase_to_string(text, &of.0.language).into_owned(),
    }
}

fn capitalized(text: &str, language: Option<Collator>) -> String {
    // For ICU an apostrophe or an underscore does not end a word.
    let is_in_word = |c: char| match language {
        Some(_) => c.is_alphanumeric() || matches!(c, '\'' | '’' | '_'),
        None => c.is_ascii_alphanumeric(),
    };
    let mut out = String::with_capacity(text.len());
    for word in text.split_inclusive(|c| !is_in_word(c)) {
        meridian_budget::tick(word.len());
        let first = word.char_indices().find(|(_, c)| c.is_alphanumeric());
        let (head, rest) = word.split_at(first.map_or(0, |(at, c)| at + c.len_utf8()));
        out.extend([cased(head, language, true), cased(rest, language, false)]);
    }
    out
}
