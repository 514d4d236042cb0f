//! Reads the names of locales.

use std::collections::BTreeMap;

use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_collator::{CollatorBorrowed, CollatorPreferences};
use icu_locale_core::{LanguageIdentifier, Locale};

use crate::{Result, SqlError};

/// The settings of a collation: the key in a language tag, ICU's older name for it, and its values if they are few.
const SETTINGS: [(&str, &str, &[&str]); 9] = [
    ("co", "collation", &[]),
    ("ka", "colalternate", &["noignore", "shifted"]),
    ("kb", "colbackwards", &["true", "false"]),
    ("kc", "colcaselevel", &["true", "false"]),
    ("kf", "colcasefirst", &["upper", "lower", "false"]),
    ("kn", "colnumeric", &["true", "false"]),
    ("kr", "colreorder", &[]),
    ("ks", "colstrength", &["level1", "level2", "level3", "level4", "identic"]),
    ("kv", "maxvariable", &["space", "punct", "symbol", "currency"]),
];

/// A setting's value as a language tag spells it.
fn short(value: &str) -> &str {
    match value {
        "yes" | "on" => "true",
        "no" | "off" => "false",
        "primary" => "level1",
        "secondary" => "level2",
        "tertiary" => "level3",
        "quaternary" => "level4",
        "identical" => "identic",
        "non-ignorable" => "noignore",
        "phonebook" => "phonebk",
        "traditional" => "trad",
        "dictionary" => "dict",
        other => other,
    }
}

fn invalid(locale: &str) -> SqlError {
    SqlError::invalid_parameter(format!(
        "could not open collator for locale \"{locale}\": U_ILLEGAL_ARGUMENT_ERROR"
    ))
}

/// The language and the settings of a locale. As in ICU, a language that is not known has the root order.
fn parts(locale: &str) -> Result<(LanguageIdentifier, BTreeMap<&'static str, String>)> {
    let lower = locale.to_ascii_lowercase().replace('_', "-");
    let (tag, keywords) = lower.split_once('@').unwrap_or((&lower, ""));
    let tag = tag.split_once('.').or_else(|| tag.split_once("-x-")).map_or(tag, |(tag, _)| tag);
    let (language, extension) = tag.split_once("-u-").unwrap_or((tag, ""));
    let mut written: Vec<(&str, &str)> =
        keywords.split(';').filter_map(|pair| pair.split_once('=')).collect();
    let mut words = extension.split('-').peekable();
    while let Some(key) = words.next() {
        written.push((key, words.next_if(|word| word.len() > 2).unwrap_or("true")));
    }
    let mut settings = BTreeMap::new();
    for (name, value) in written {
        let Some((key, _, values)) = SETTINGS.iter().find(|(key, old, _)| name == *key || name == *old)
        else {
            continue;
        };
        if !values.is_empty() && !values.contains(&short(value)) {
            return Err(invalid(locale));
        }
        settings.insert(*key, short(value).to_owned());
    }
    Ok((language.parse().unwrap_or(LanguageIdentifier::UNKNOWN), settings))
}

/// The one language tag of all spellings of a locale.
pub(super) fn normalized(locale: &str) -> Result<String> {
    const BYTES_MAX: usize = 256;
    if locale.len() > BYTES_MAX {
        return Err(invalid(locale));
    }
    let (language, settings) = parts(locale)?;
    let mut tag = language.to_string();
    for (at, (key, value)) in settings.into_iter().enumerate() {
        tag.extend([if at == 0 { "-u-" } else { "-" }, key, "-", &value]);
    }
    Ok(tag)
}

/// The language and ICU's collator of a [`normalized`] tag.
pub(super) fn open(tag: &str) -> Result<(LanguageIdentifier, CollatorBorrowed<'static>)> {
    let (language, settings) = parts(tag)?;
    let mut locale: Locale = tag.parse().map_err(|_| invalid(tag))?;
    let mut options = CollatorOptions::default();
    for (key, value) in &settings {
        match (*key, value.as_str()) {
            ("ka", "shifted") => options.alternate_handling = Some(AlternateHandling::Shifted),
            ("ka", _) => options.alternate_handling = Some(AlternateHandling::NonIgnorable),
            // The crate has no such option, but Canadian French is the root order with accents read backwards.
            ("kb", _) if matches!(language.language.as_str(), "und" | "en" | "fr") => {
                locale.id =
                    if value == "true" { "fr-CA" } else { "und" }.parse().map_err(|_| invalid(tag))?;
            }
            ("kb", "true") | ("kr", _) => {
                return Err(SqlError::unsupported(format!("the setting \"{key}\" of locale \"{tag}\"")));
            }
            ("kc", "true") => options.case_level = Some(CaseLevel::On),
            ("ks", "level1") => options.strength = Some(Strength::Primary),
            ("ks", "level2") => options.strength = Some(Strength::Secondary),
            ("ks", "level3") => options.strength = Some(Strength::Tertiary),
            ("ks", "level4") => options.strength = Some(Strength::Quaternary),
            ("ks", _) => options.strength = Some(Strength::Identical),
            ("kv", "space") => options.max_variable = Some(MaxVariable::Space),
            ("kv", "punct") => options.max_variable = Some(MaxVariable::Punctuation),
            ("kv", "symbol") => options.max_variable = Some(MaxVariable::Symbol),
            ("kv", _) => options.max_variable = Some(MaxVariable::Currency),
            // The preferences take the others from the locale.
            _ => {}
        }
    }
    let icu =
        CollatorBorrowed::try_new(CollatorPreferences::from(&locale), options).map_err(|_| invalid(tag))?;
    Ok((language, icu))
}
