//! Types of extensions whose values are stored as their text.

use super::{PlainType, expect_plain, in_parentheses, keep};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::client_text;
use crate::types::{TypeCategory, TypeInfo};

/// The binary form is this byte and the text.
const VERSION: u8 = 1;

/// Such a type, which accepts any text until `read` and `receive` are replaced. Its array has the next oid.
pub(super) const fn textual(oid: u32, name: &'static str, array_name: &'static str) -> PlainType {
    PlainType {
        info: TypeInfo {
            oid,
            array_oid: oid + 1,
            name,
            array_name,
            sql_name: name,
            len: -1,
            by_value: false,
            align: 'i',
            storage: 'x',
            category: TypeCategory::User,
            preferred: false,
        },
        default_modifier: -1,
        has_hidden: false,
        read: |_, text| Ok(text.into()),
        write: |_, bytes| stored_text(bytes).to_owned(),
        receive: |wire| Ok(received(wire)?.into()),
        send: |bytes| sent(stored_text(bytes)),
        fit: keep,
        family: None,
        suffix: in_parentheses,
    }
}

pub(super) fn sent(text: &str) -> Vec<u8> {
    [&[VERSION], text.as_bytes()].concat()
}

pub(super) fn received(wire: &[u8]) -> Result<String> {
    match wire {
        [VERSION, text @ ..] => Ok(client_text(text)?.to_string()),
        _ => Err(SqlError::invalid_binary("unsupported version number")),
    }
}

pub(super) fn stored_text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("the value is stored as text")
}

/// The text of a value of such a type.
pub(crate) fn text_of(value: &Datum) -> &str {
    stored_text(expect_plain(value).bytes())
}

/// The elements of an array that must have no NULL.
pub(super) fn present(array: &Datum) -> Result<&[Datum]> {
    let elements = array.expect_array().map_or(&[][..], |array| array.elements());
    if elements.iter().any(Datum::is_null) {
        return Err(SqlError::new(crate::SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls"));
    }
    Ok(elements)
}
