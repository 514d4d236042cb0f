//! Objects in the constants of stored texts: `nextval('16390'::regclass)`.
//!
//! Such a constant holds an oid, so that the text needs no change when the object gets another name.

use std::borrow::Cow;
use std::ops::Range;

use meridian_datum::DataType;
use meridian_datum::plain::text_search::SearchKind;

use crate::ids::ObjectId;
use crate::role::RoleId;

/// Where the string literals and quoted names of a text stand, with their quotes.
pub fn quoted(text: &str) -> Vec<Range<usize>> {
    let (bytes, mut found, mut at) = (text.as_bytes(), Vec::new(), 0);
    while at < bytes.len() {
        let (quote, start) = (bytes[at], at);
        at += 1;
        if quote != b'\'' && quote != b'"' {
            continue;
        }
        let has_escapes = quote == b'\'' && start > 0 && bytes[start - 1].eq_ignore_ascii_case(&b'e');
        while at < bytes.len() {
            if bytes[at] == b'\\' && has_escapes || bytes[at] == quote && bytes.get(at + 1) == Some(&quote) {
                at += 2;
            } else if bytes[at] == quote {
                break;
            } else {
                at += 1;
            }
        }
        at = (at + 1).min(bytes.len());
        found.push(start..at);
    }
    found
}

/// The literals that are numbers and are cast to a type of objects: where they stand, without quotes.
fn literals(text: &str) -> Vec<(Range<usize>, u32, DataType)> {
    if !text.contains("'::reg") {
        return Vec::new();
    }
    let literal = |range: Range<usize>| {
        let oid = text[range.clone()].strip_prefix('\'')?.strip_suffix('\'')?.parse().ok()?;
        let ty =
            match text[range.end..].strip_prefix("::")?.split(|c: char| !c.is_ascii_lowercase()).next()? {
                "regclass" => DataType::RegClass,
                "regtype" => DataType::RegType,
                "regproc" => DataType::RegProc,
                "regprocedure" => DataType::RegProcedure,
                "regoper" => DataType::RegOper,
                "regoperator" => DataType::RegOperator,
                "regcollation" => DataType::RegCollation,
                "regnamespace" => DataType::RegNamespace,
                "regrole" => DataType::RegRole,
                "regconfig" => SearchKind::Configuration.data_type(),
                "regdictionary" => SearchKind::Dictionary.data_type(),
                _ => return None,
            };
        Some((range.start + 1..range.end - 1, oid, ty))
    };
    quoted(text).into_iter().filter_map(literal).collect()
}

/// The objects that a stored text names by oid. Roles have no descriptors, and are left out.
pub(crate) fn objects(text: &str) -> impl Iterator<Item = ObjectId> {
    literals(text)
        .into_iter()
        .filter(|(.., ty)| !matches!(ty, DataType::RegRole))
        .map(|(_, oid, _)| ObjectId(oid))
}

/// The roles that a stored text names by oid.
pub(crate) fn roles(text: &str) -> impl Iterator<Item = RoleId> {
    literals(text)
        .into_iter()
        .filter(|(.., ty)| matches!(ty, DataType::RegRole))
        .map(|(_, oid, _)| RoleId(oid))
}

/// The text with names in the places of oids.
pub fn with_names<'t>(text: &'t str, name: &dyn Fn(u32, &DataType) -> String) -> Cow<'t, str> {
    let mut out = Cow::Borrowed(text);
    for (range, oid, ty) in literals(text).into_iter().rev() {
        out.to_mut().replace_range(range, &name(oid, &ty).replace('\'', "''"));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_that_are_cast_are_relations() {
        let text = r#"f("a'b", 'it''s ''7''::regclass', E'\'8\'::regclass', nextval('16390'::regclass))"#;
        assert_eq!(objects(text).collect::<Vec<_>>(), [ObjectId(16_390)]);
        let named = with_names(text, &|oid, _| format!("o'{oid}"));
        assert!(named.ends_with("nextval('o''16390'::regclass))"), "{named}");
        assert_eq!(with_names("'t'::regclass", &|_, _| panic!("it is a name already")), "'t'::regclass");
    }
}
