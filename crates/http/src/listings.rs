//! Checks the pages of a listing before `object_store` reads them.
//!
//! It takes any page without a continuation token for the last one, so an older backup could pass for the newest. And a
//! name that it can't represent, such as `logs//monday`, would fail the whole listing. Such a name belongs to another
//! program, since `object_store` can't write it either.

use object_store::path::Path;

/// The elements of an entry and of its name, if a request with this query asks for a listing.
pub(crate) fn elements(query: &str) -> Option<(&'static str, &'static str)> {
    query.split('&').find_map(|parameter| match parameter {
        "list-type=2" => Some(("Contents", "Key")),
        "comp=list" => Some(("Blob", "Name")),
        _ => None,
    })
}

/// The text of the first element of this name.
fn text<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split('<').next()?.trim())
}

/// Fails for a page with the status of a success at which the listing would end too early.
pub(crate) fn check_continued(page: &str) -> Result<(), &'static str> {
    let is_truncated = text(page, "IsTruncated").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if is_truncated && text(page, "NextContinuationToken").is_none_or(str::is_empty) {
        return Err("the store lists only a part of the files: it must support ListObjectsV2");
    }
    if page.contains("<Error>") { Err("the store has broken a list of files off") } else { Ok(()) }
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
