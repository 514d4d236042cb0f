//! Classes in which a value is its own token: those of `btree_gist`, `btree_gin` and `bloom`, and texts in `spgist`.

use super::array::token;
use super::{ANY_SCALAR, Class, Method, Search, TEXT};
use crate::types::{DataType, TypeCategory};

const fn class(method: Method, oid: u32, name: &'static str, input: u32) -> Class {
    Class {
        method,
        oid,
        name,
        family: (oid, name),
        input,
        is_default: true,
        key: 0,
        operators: &["="],
        tokens: |value, out| out.push(&token(value)),
        search: |_, query| Ok(Search::Token(token(query))),
    }
}

pub(super) static IN_GIN: Class = class(Method::Gin, 16_301, "btree_gin_ops", ANY_SCALAR);
pub(super) static IN_GIST: Class = class(Method::Gist, 16_311, "btree_gist_ops", ANY_SCALAR);
pub(super) static BLOOM_INTEGERS: Class = class(Method::Bloom, 16_282, "int4_ops", 23);
pub(super) static BLOOM_TEXTS: Class = class(Method::Bloom, 16_283, "text_ops", TEXT);

pub(super) static SPACED_TEXTS: Class = Class {
    family: (4_017, "text_ops"),
    operators: &["=", "^@"],
    tokens: |value, out| out.push(value.expect_str().unwrap_or_default().as_bytes()),
    search: |operator, query| {
        let text = query.expect_str().unwrap_or_default();
        Ok(if operator == "=" { Search::token(text) } else { Search::Prefix(text.into()) })
    },
    ..class(Method::SpGist, 10_086, "text_ops", TEXT)
};

/// Whether `btree_gist` and `btree_gin` know the type.
pub(super) fn is_scalar(ty: &DataType) -> bool {
    use TypeCategory as C;
    matches!(
        ty.category(),
        C::BitString | C::Boolean | C::DateTime | C::Enum | C::Network | C::Numeric | C::String | C::Timespan
    ) || matches!(ty.info().name, "bytea" | "uuid" | "macaddr" | "macaddr8" | "char")
}

/// Whether PostgreSQL, which has a class for each type, has this name for the type's.
pub(super) fn is_named(method: Method, name: &str, ty: &DataType) -> bool {
    let prefix = if method == Method::Gist { "gist_" } else { "" };
    let Some(name) = name.strip_prefix(prefix).and_then(|name| name.strip_suffix("_ops")) else {
        return false;
    };
    let own = ty.info().name;
    name == own
        || [("text", "varchar"), ("enum", "anyenum"), ("cash", "money"), ("vbit", "varbit")]
            .contains(&(name, own))
}
