//! `cstring`: the pseudo-type that the input functions of types take, and their output functions give.

use super::PlainType;
use super::textual::{stored_text, textual};
use crate::format::client_text;
use crate::types::{TypeCategory, TypeInfo};

const TEXTUAL: PlainType = textual(2275, "cstring", "_cstring");

pub(crate) static CSTRING: PlainType = PlainType {
    info: TypeInfo {
        array_oid: 1263,
        len: -2,
        align: 'c',
        storage: 'p',
        category: TypeCategory::Pseudo,
        ..TEXTUAL.info
    },
    receive: |wire| Ok(client_text(wire)?.into()),
    send: |bytes| stored_text(bytes).into(),
    ..TEXTUAL
};
