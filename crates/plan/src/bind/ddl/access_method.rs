//! Index access methods, and the key types that each accepts.

use meridian_catalog::{AccessMethod, IndexDesc};
use meridian_datum::inverted::Class;
use meridian_datum::{DataType, Result, SqlError, SqlState, is_key_type};

use super::constraint::key_type;
use crate::parse::ddl::CreateIndex;

/// The access method of CREATE INDEX.
///
/// # Errors
/// 42704 for an unknown method; 0A000 if the method does not support an option of the statement.
pub(super) fn access_method(c: &CreateIndex) -> Result<AccessMethod> {
    let method = match c.method.as_deref().unwrap_or("btree") {
        "btree" => return Ok(AccessMethod::Btree),
        "gin" => AccessMethod::Gin,
        "gist" => AccessMethod::Gist,
        "spgist" => AccessMethod::SpGist,
        "brin" => AccessMethod::Brin,
        "bloom" => AccessMethod::Bloom,
        "hash" => AccessMethod::Hash,
        "hnsw" => AccessMethod::Hnsw,
        "ivfflat" => AccessMethod::Ivfflat,
        other => {
            let message = format!("access method \"{other}\" does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
        }
    };
    refuse_order(c, method).map(|()| method)
}

/// Refuses the options that a method other than btree does not support.
fn refuse_order(c: &CreateIndex, method: AccessMethod) -> Result<()> {
    let refused = [
        (c.unique, "unique indexes"),
        (method == AccessMethod::Hash && c.columns.len() > 1, "multicolumn indexes"),
        (
            !c.include.is_empty() && !matches!(method, AccessMethod::Gist | AccessMethod::SpGist),
            "included columns",
        ),
        (c.columns.iter().any(|part| part.direction.is_some()), "ASC/DESC options"),
        (c.columns.iter().any(|part| part.nulls_first.is_some()), "NULLS FIRST/LAST options"),
    ];
    match refused.into_iter().find(|(is_said, _)| *is_said) {
        None => Ok(()),
        Some((_, what)) => {
            let message = format!("access method \"{}\" does not support {what}", method.name());
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
        }
    }
}

/// Refuses a key type that the method cannot index. `class` is the oid of an explicit operator class.
pub(super) fn check_key_type(method: AccessMethod, class: Option<u32>, ty: &DataType) -> Result<()> {
    let Some(inverted) = method.inverted() else {
        let has_lists = matches!(method, AccessMethod::Hnsw | AccessMethod::Ivfflat);
        let has_boxes = method == AccessMethod::Brin && ty.pg_name() == "box";
        return if has_lists || has_boxes { Ok(()) } else { key_type(ty) };
    };
    let class = class.and_then(Class::by_oid);
    if let Some(class) = class.filter(|class| !class.takes(ty)) {
        return Class::named(inverted, class.name, ty).map(drop);
    }
    if class.is_none() && Class::default_of(inverted, ty).is_none() {
        return Err(no_default_class(method, ty));
    }
    match ty.of_values().element() {
        Some(element) if !is_key_type(&element) => {
            let name = inverted.name();
            Err(SqlError::unsupported(format!("type {} in a {name} index", ty.without_modifier())))
        }
        _ => Ok(()),
    }
}

/// Like [`check_key_type`], for key column `at` of an existing index when its type changes.
pub(super) fn check_retyped(index: &IndexDesc, at: usize, ty: &DataType) -> Result<()> {
    if index.near.is_some() {
        let message = format!("another type of a column that index \"{}\" is of", index.name);
        return Err(
            SqlError::unsupported(message).with_hint("Drop the index first, and make it again afterwards.")
        );
    }
    if let Some(meridian_catalog::Excluded::Temporal { is_multirange, .. }) = index.excluded
        && at + 1 == index.columns.len()
        && (meridian_datum::plain::element_of(&ty.base()).is_none()
            || meridian_datum::plain::range_in(&ty.base()).is_some() != is_multirange)
    {
        return Err(SqlError::unsupported(format!("type {ty} for the period of key \"{}\"", index.name))
            .with_hint("Drop the key first, and add it again afterwards."));
    }
    if let Some(excluded) = index.excluded {
        return super::exclusion::check_operator(
            excluded.operator(at, index.columns.len()),
            index.method,
            ty,
        );
    }
    check_key_type(index.method, index.columns[at].class, ty)
}

pub(super) fn no_default_class(method: AccessMethod, ty: &DataType) -> SqlError {
    let message = format!(
        "data type {} has no default operator class for access method \"{}\"",
        ty.without_modifier(),
        method.name()
    );
    SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(
        "You must specify an operator class for the index or define a default operator class for the data type.",
    )
}
