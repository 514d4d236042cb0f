//! The collations that every database has.

use std::collections::HashMap;
use std::sync::LazyLock;

use meridian_datum::collation::{FULL_UNICODE, VERSION};

use super::{C, DEFAULT, Locale};

/// CLDR's locales, and the usual ones of libc. Indexes store oids, which follow from the order: add only at the end.
const LOCALES: &str = include_str!("locales.txt");

/// The oid of `pg_unicode_fast`, which the release before lacks.
pub const UNICODE_FAST: u32 = 6411;

/// The oid of the first collation that has no fixed one in PostgreSQL.
const FIRST_OID: u32 = 12_340;

pub struct Predefined {
    /// Its oid.
    pub oid: u32,
    /// Its name.
    pub name: String,
    /// Its rules.
    pub locale: Locale,
}

/// In order of oid.
pub static ALL: LazyLock<Vec<Predefined>> = LazyLock::new(|| {
    let libc = |name: &str| Locale { collate: name.to_owned(), ctype: name.to_owned(), ..Locale::default() };
    let icu = |tag: &str| Locale {
        icu: Some(tag.to_owned()),
        version: Some(VERSION.to_owned()),
        ..Locale::default()
    };
    let of_bytes = [
        ("default", ""),
        ("C", "C"),
        ("POSIX", "POSIX"),
        ("ucs_basic", "C"),
        ("C.utf8", "C.utf8"),
        ("pg_c_utf8", "C.utf8"),
    ];
    let mut all = of_bytes.map(|(name, locale)| (name.to_owned(), libc(locale))).to_vec();
    all.push(("unicode".to_owned(), icu("und")));
    for name in LOCALES.split_whitespace() {
        if name.contains('_') {
            let locale = Locale { version: Some(VERSION.to_owned()), ..libc(&format!("{name}.utf8")) };
            all.extend([(locale.collate.clone(), locale.clone()), (name.to_owned(), locale)]);
        } else {
            all.push((format!("{name}-x-icu"), icu(name)));
        }
    }
    all.insert(
        3,
        ("pg_unicode_fast".to_owned(), Locale { builtin: Some(FULL_UNICODE.to_owned()), ..libc("C.utf8") }),
    );
    let oids = [DEFAULT, C, C + 1, UNICODE_FAST].into_iter().chain(FIRST_OID..);
    oids.zip(all).map(|(oid, (name, locale))| Predefined { oid, name, locale }).collect()
});

pub(crate) fn by_oid(oid: u32) -> Option<&'static Predefined> {
    ALL.binary_search_by_key(&oid, |c| c.oid).ok().map(|at| &ALL[at])
}

pub(super) fn named(name: &str) -> Option<u32> {
    static BY_NAME: LazyLock<HashMap<&str, u32>> =
        LazyLock::new(|| ALL.iter().map(|c| (c.name.as_str(), c.oid)).collect());
    // The BSDs and macOS spell the encoding otherwise.
    BY_NAME.get(name).or_else(|| BY_NAME.get(name.replace(".UTF-8", ".utf8").as_str())).copied()
}

pub(super) fn has_language(language: &str) -> bool {
    named(&format!("{}-x-icu", language.to_ascii_lowercase())).is_some()
}
