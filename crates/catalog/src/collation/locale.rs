//! The definition of a collation, or of a database's default.

use meridian_datum::collation::{ASCII, Collator, VERSION};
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
}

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

    /// The locale's rules as a collation.
    pub fn rules(&self) -> Result<Collation> {
        if let Some(icu) = &self.icu {
            let collator = match &self.canonical {
                Some(tag) => Collator::of_tag(tag, !self.is_nondeterministic)?,
                None => Collator::new(icu, !self.is_nondeterministic)?,
            };
            return Ok(Collation { collator: Some(collator), cases: Some(collator.name()), is_icu: true });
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
        if self.icu.is_some() { "i" } else { "c" }
    }

    pub(super) fn to_hint(&self) -> String {
        let mut parts = vec![&*self.collate, &*self.ctype, self.version.as_deref().unwrap_or_default()];
        parts.extend(self.icu.iter().chain(&self.canonical).map(String::as_str));
        parts.join("\0")
    }

    pub(super) fn from_hint(text: &str) -> Locale {
        let mut parts = text.split('\0').map(str::to_owned);
        Locale {
            collate: parts.next().unwrap_or_default(),
            ctype: parts.next().unwrap_or_default(),
            version: parts.next().filter(|version| !version.is_empty()),
            icu: parts.next(),
            canonical: parts.next(),
            is_nondeterministic: false,
        }
    }
}
