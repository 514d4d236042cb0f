//! The type of a text with its sort key. Only plans have such values, so the catalog does not list it.

use super::{PlainType, comparisons, in_parentheses, keep, malformed, split_hidden};
use crate::datum::Datum;
use crate::func::{FunctionDef, ResolvedFunction, Ty, def};
use crate::types::{DataType, TypeCategory, TypeInfo};

static SORT_KEY: PlainType = PlainType {
    info: TypeInfo {
        oid: 9_115,
        array_oid: 9_116,
        name: "sort_key",
        array_name: "_sort_key",
        sql_name: "sort_key",
        len: -1,
        by_value: false,
        align: 'i',
        storage: 'x',
        category: TypeCategory::User,
        preferred: false,
    },
    default_modifier: -1,
    has_hidden: true,
    read: |_, _| Err(malformed("sort_key")),
    write: |_, bytes| String::from_utf8_lossy(split_hidden(bytes).1).into_owned(),
    receive: |_| Err(malformed("sort_key")),
    send: |bytes| split_hidden(bytes).1.to_vec(),
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

const K: Ty = Ty::Plain(&SORT_KEY);

comparisons!(&[K, K]);

/// The type of sort keys.
pub fn key_type() -> DataType {
    DataType::Plain(SORT_KEY.plain())
}

/// `true` for the type of sort keys.
pub fn is_key(ty: &DataType) -> bool {
    matches!(ty, DataType::Plain(plain) if std::ptr::eq(plain.of, &SORT_KEY))
}

/// The value of a text. `key` has its sort key, and serves as the buffer.
pub(crate) fn value(key: &mut Vec<u8>, text: &str) -> Datum {
    key.extend_from_slice(text.as_bytes());
    key.extend((text.len() as u32).to_be_bytes());
    SORT_KEY.value(key.as_slice())
}

/// The text of a value, if that is a key.
pub(crate) fn text(key: &Datum) -> Option<&str> {
    match key {
        Datum::Plain(key) if key.is_of(&SORT_KEY) => std::str::from_utf8(split_hidden(key.bytes()).1).ok(),
        _ => None,
    }
}

/// The comparison of two keys.
pub(crate) fn operator(symbol: &str, args: &[DataType]) -> Option<ResolvedFunction> {
    // Expressions are matched by the address of their function, which only a static fixes.
    static OPERATORS: &[FunctionDef] = COMPARISONS;
    let def = args.iter().all(is_key).then(|| OPERATORS.iter().find(|def| def.name == symbol))??;
    Some(ResolvedFunction { def, arg_types: args.to_vec(), result_type: DataType::Bool })
}
