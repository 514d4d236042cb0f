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

type Settings = BTreeMap<&'static str, String>;

/// Ends the tag of a collator that stands for ICU's variant `search`.
pub(super) const SEARCH: &str = " search";

/// Other codes of the languages that have an order of their own: those of ISO 639-2, and withdrawn ones.
const ALIASES: &str = "afr=af amh=am ara=ar asm=as aze=az bel=be ben=bn bod=bo bos=bs bre=br bul=bg ces=cs cym=cy \
    dan=da deu=de dzo=dz ell=el eng=en epo=eo est=et ewe=ee fao=fo fas=fa fin=fi fra=fr fry=fy ful=ff glg=gl guj=gu \
    hau=ha heb=he hin=hi hrv=hr hun=hu hye=hy ibo=ig isl=is jpn=ja kal=kl kan=kn kat=ka kaz=kk khm=km kir=ky kor=ko \
    kur=ku lao=lo lav=lv lin=ln lit=lt mal=ml mar=mr mkd=mk mlt=mt mon=mn mya=my nep=ne nno=nn nob=nb nor=no ori=or \
    orm=om pan=pa pol=pl pus=ps ron=ro rus=ru sin=si slk=sk slv=sl sme=se spa=es sqi=sq srp=sr swe=sv tam=ta tel=te \
    tgl=fil tha=th ton=to tuk=tk tur=tr uig=ug ukr=uk urd=ur uzb=uz vie=vi wol=wo yid=yi yor=yo zho=zh \
    ita=it nld=nl por=pt iw=he mo=ro sh=sr-Latn";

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

/// The language of a locale in lower case, and all keys and values behind it.
fn split(lower: &str) -> (&str, Vec<(&str, &str)>) {
    let (tag, keywords) = lower.split_once('@').unwrap_or((lower, ""));
    let tag = tag.split_once('.').or_else(|| tag.split_once("-x-")).map_or(tag, |(tag, _)| tag);
    let (language, extension) = tag.split_once("-u-").unwrap_or((tag, ""));
    let mut written: Vec<(&str, &str)> =
        keywords.split(';').filter_map(|pair| pair.split_once('=')).collect();
    let mut words = extension.split('-').peekable();
    while let Some(key) = words.next() {
        written.push((key, words.next_if(|word| word.len() > 2).unwrap_or("true")));
    }
    (language, written)
}

fn in_lower_case(locale: &str) -> String {
    locale.to_ascii_lowercase().replace('_', "-")
}

/// The language and the settings of a locale. As in ICU, a language that is not known has the root order.
fn parts(locale: &str) -> Result<(LanguageIdentifier, Settings)> {
    let lower = in_lower_case(locale);
    let (language, written) = split(&lower);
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
    Ok(joined(&language, settings))
}

/// A locale as the language tag that PostgreSQL 16 and later keep in its place.
pub fn standard_form(locale: &str) -> Result<String> {
    Ok(normalized(locale)?.replace("-true", ""))
}

fn joined(language: &LanguageIdentifier, settings: Settings) -> String {
    let mut tag = language.to_string();
    for (at, (key, value)) in settings.into_iter().enumerate() {
        tag.extend([if at == 0 { "-u-" } else { "-" }, key, "-", &value]);
    }
    tag
}

/// The tag whose rules give ICU's order for a locale, if the crate would read the locale as another one. Fails with
/// 0A000 if the crate lacks these rules.
pub fn canonical(locale: &str) -> Result<Option<String>> {
    let own = normalized(locale)?;
    let (mut language, mut settings) = parts(locale)?;
    let lower = in_lower_case(locale);
    // ICU finds the language in such a name, where the crate would take the root order.
    let (written, keywords) = split(&lower);
    if written.contains('-') && written.parse::<LanguageIdentifier>().is_err() {
        return Err(SqlError::unsupported(format!("the spelling of locale \"{locale}\""))
            .with_hint("Write it as a language tag, such as de-DE-u-co-phonebk."));
    }
    let mut aliases = ALIASES.split_whitespace().filter_map(|pair| pair.split_once('='));
    if let Some((_, usual)) = aliases.find(|(alias, _)| *alias == language.language.as_str()) {
        let usual: LanguageIdentifier = usual.parse().map_err(|_| invalid(locale))?;
        (language.language, language.script) = (usual.language, language.script.or(usual.script));
    }
    if keywords.contains(&("va", "posix")) && language.to_string() == "en-US" {
        language = "en-US-posix".parse().map_err(|_| invalid(locale))?;
    }
    let variant = settings.get("co").cloned().unwrap_or_default();
    if variant == "search" {
        // Austria's and Canada's own rules do not apply to it.
        language.region = None;
    }
    match (variant.as_str(), language.language.as_str()) {
        // For most scripts, `search` has the order of another variant. Making a key refuses the other scripts.
        ("search", "de") => settings.insert("co", "phonebk".to_owned()),
        ("search", "und" | "en" | "fr" | "it" | "nl" | "pt") => settings.remove("co"),
        ("search", _) | ("searchjl", "ko") | ("big5han" | "gb2312" | "gb2312han", "zh") => {
            return Err(SqlError::unsupported(format!("the variant \"{variant}\" of locale \"{locale}\"")));
        }
        _ => None,
    };
    let suffix = if variant == "search" { SEARCH } else { "" };
    Ok(Some(joined(&language, settings) + suffix).filter(|tag| *tag != own))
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
