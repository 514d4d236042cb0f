//! Drops the entries of a listing whose names `object_store` can't represent, such as `logs//monday`.
//!
//! One such name would fail the whole listing. It belongs to another program, since `object_store` can't write it either.

use object_store::path::Path;

/// The elements of an entry and of its name, if a request with this query asks for a listing.
pub(crate) fn elements(query: &str) -> Option<(&'static str, &'static str)> {
    query.split('&').find_map(|parameter| match parameter {
        "list-type=2" => Some(("Contents", "Key")),
        "comp=list" => Some(("Blob", "Name")),
        _ => None,
    })
}

/// `true` if XML has a reference to a control character.
fn has_control(text: &str) -> bool {
    text.split("&#").skip(1).filter_map(|rest| rest.split_once(';')).any(|(number, _)| {
        let code =
            number.strip_prefix('x').map_or_else(|| number.parse(), |digits| u8::from_str_radix(digits, 16));
        code.is_ok_and(|code| code.is_ascii_control())
    })
}

pub(crate) fn without_odd_names(listing: &str, (entry, name): (&str, &str)) -> String {
    let (begin, end, name) = (format!("<{entry}>"), format!("</{entry}>"), format!("<{name}>"));
    let is_odd = |entry: &str| {
        let text = entry.split_once(&name).and_then(|(_, rest)| rest.split('<').next());
        text.is_some_and(|text| Path::parse(text).is_err() || has_control(text))
    };
    let kept = listing.split_inclusive(&end).map(|piece| match piece.split_once(&begin) {
        Some((before, entry)) if is_odd(entry) => before,
        _ => piece,
    });
    kept.collect()
}
