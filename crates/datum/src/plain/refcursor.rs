//! `refcursor`: the name of a cursor, which functions pass to each other and to clients.

use super::{PlainType, in_parentheses, keep, malformed};
use crate::types::{TypeCategory, TypeInfo};

pub(crate) static REFCURSOR: PlainType = PlainType {
    info: TypeInfo {
        oid: 1790,
        array_oid: 2201,
        name: "refcursor",
        array_name: "_refcursor",
        sql_name: "refcursor",
        len: -1,
        by_value: false,
        align: 'i',
        storage: 'x',
        category: TypeCategory::User,
        preferred: false,
    },
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| Ok(text.as_bytes().to_vec()),
    write: |_, bytes| String::from_utf8_lossy(bytes).into_owned(),
    receive: |bytes| std::str::from_utf8(bytes).map(|_| bytes.to_vec()).map_err(|_| malformed("refcursor")),
    send: <[u8]>::to_vec,
    fit: keep,
    suffix: in_parentheses,
    family: None,
};
