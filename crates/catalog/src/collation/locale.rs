//! The definition of a collation, or of a database's default.

use meridian_datum::collation::{ASCII, Collator, FULL_UNICODE, VERSION};
use meridian_datum::{Result, SqlError};
use prost::Message;

use super::{Collation, predefined};

/// A locale as it was written. The names of libc's locales mean ICU's rules too, which are the same on every node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Locale {
    /// `LC_COLLATE`; empty for a collation of the provider ICU.
    #[prost(string, tag = "1")]
    pub collate: String,
    /// `LC_CTYPE`, likewise.
    #[prost(string, tag = "2")]
    pub ctype: String,
    /// The locale of the provider ICU. It takes the place of the other two.
    #[prost(string, optional, tag = "3")]
    pub icu: Option<String>,
    /// Texts of different bytes may be equal.
    #[prost(bool, tag = "4")]
    pub is_nondeterministic: bool,
    /// The version of the order at CREATE or at the last REFRESH; `None` for the order of bytes.
    #[prost(string, optional, tag = "5")]
    pub version: Option<String>,
    /// The tag whose rules apply in place of `icu`. Locales of earlier releases have none, and so keep their order.
    #[prost(string, optional, tag = "115")]
    pub canonical: Option<String>,
    /// ICU's rules that change the order of `icu`.
    #[prost(string, optional, tag = "350")]
    pub icu_rules: Option<String>,
    /// The locale of the provider `builtin`. Its order is that of the bytes.
    #[prost(string, optional, tag = "351")]
    pub builtin: Option<String>,
}

/// Begin the parts of a hint that have no fixed place.
const RULES: char = '\u{1}';
const BUILTIN: char = '\u{2}';

/// The collator of one of libc's locales, as `de_DE.UTF-8`.
fn of_libc(name: &str) -> Result<Option<Collator>> {
    let (language, encoding) = name.split_once('.').unwrap_or((name, "utf8"));
    let is_utf8 = encoding.replace('-', "").eq_ignore_ascii_case("utf8");
    if is_utf8 && (language.eq_ignore_ascii_case("C") || language.eq_ignore_ascii_case("POSIX")) {
        return Ok(None);
    }
    if !is_utf8 || !predefined::has_language(language.split(['_', '-']).next().unwrap_or_default()) {
        return Err(SqlError::invalid_parameter(format!("invalid locale name: \"{name}\"")));
    }
    Collator::new(language, true).map(Some)
}

impl Locale {
    /// The default locale of a database: the order of bytes, and Unicode's letters.
    pub fn of_cluster() -> Locale {
        Locale { collate: "C".to_owned(), ctype: "C.UTF-8".to_owned(), ..Locale::default() }
    }

    /// A locale of the provider `builtin`.
    ///
    /// # Errors
    /// 42809 for a name that the provider lacks.
    pub fn of_builtin(name: &str) -> Result<Locale> {
        let (name, ctype) = match name {
            "C" => ("C", "C"),
            "C.UTF-8" | "C.UTF8" => ("C.UTF-8", "C.utf8"),
            FULL_UNICODE => (FULL_UNICODE, "C.utf8"),
            _ => {
                let message = format!("invalid locale name \"{name}\" for builtin provider");
                return Err(SqlError::new(meridian_datum::SqlState::WRONG_OBJECT_TYPE, message));
            }
        };
        let (collate, ctype) = ("C".to_owned(), ctype.to_owned());
        Ok(Locale { collate, ctype, builtin: Some(name.to_owned()), ..Locale::default() })
    }

    /// `true` if it has a part that PostgreSQL 15 and the release before lack.
    pub fn is_beyond_15(&self) -> bool {
        self.icu_rules.is_some() || self.builtin.is_some()
    }

    /// The locale's rules as a collation.
    pub fn rules(&self) -> Result<Collation> {
        if let Some(icu) = &self.icu {
            let collator = match &self.canonical {
                Some(tag) => Collator::of_tag(tag, !self.is_nondeterministic)?,
                None => Collator::new(icu, !self.is_nondeterministic)?,
            };
            let cases = Some(collator.name());
            let collator =
                self.icu_rules.as_deref().map_or(Ok(collator), |rules| collator.with_rules(rules))?;
            return Ok(Collation { collator: Some(collator), cases, is_icu: true });
        }
        if self.builtin.as_deref() == Some(FULL_UNICODE) {
            return Ok(Collation { collator: None, cases: Some(FULL_UNICODE), is_icu: true });
        }
        let collator = of_libc(&self.collate)?;
        Ok(Collation {
            collator,
            cases: of_libc(&self.ctype)?.filter(|c| c.has_own_cases()).map(Collator::name),
            is_icu: false,
        })
    }

    /// The rules as a database's default. Only here does `C` limit cases to ASCII: under the collation `"C"`, stored
    /// indexes on `lower(x)` hold Unicode's cases.
    pub fn as_default(&self) -> Result<Collation> {
        let rules = self.rules()?;
        let is_ascii = ["C", "POSIX"].iter().any(|name| self.ctype.eq_ignore_ascii_case(name));
        Ok(Collation { cases: rules.cases.or(is_ascii.then_some(ASCII)), ..rules })
    }

    /// The version of its order in this release.
    pub fn actual_version(&self) -> Option<String> {
        self.rules().ok()?.collator.map(|_| VERSION.to_owned())
    }

    /// The provider's letter in the system catalog.
    pub fn provider(&self) -> &'static str {
        match (&self.icu, &self.builtin) {
            (Some(_), _) => "i",
            (None, Some(_)) => "b",
            (None, None) => "c",
        }
    }

    pub(super) fn to_hint(&self) -> String {
        let mut parts = vec![&*self.collate, &*self.ctype, self.version.as_deref().unwrap_or_default()];
        parts.extend(self.icu.iter().chain(&self.canonical).map(String::as_str));
        let marked = [(RULES, &self.icu_rules), (BUILTIN, &self.builtin)];
        let marked =
            marked.into_iter().filter_map(|(mark, part)| Some(format!("\0{mark}{}", part.as_ref()?)));
        parts.join("\0") + &marked.collect::<String>()
    }

    pub(super) fn from_hint(text: &str) -> Locale {
        let marked =
            |mark: char| text.split('\0').find_map(|part| part.strip_prefix(mark)).map(str::to_owned);
        let mut parts =
            text.split('\0').filter(|part| !part.starts_with([RULES, BUILTIN])).map(str::to_owned);
        Locale {
            collate: parts.next().unwrap_or_default(),
            ctype: parts.next().unwrap_or_default(),
            version: parts.next().filter(|version| !version.is_empty()),
            icu: parts.next(),
            canonical: parts.next(),
            is_nondeterministic: false,
            icu_rules: marked(RULES),
            builtin: marked(BUILTIN),
        }
    }
}
