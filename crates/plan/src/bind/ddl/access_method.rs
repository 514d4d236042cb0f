//! `CREATE INDEX ... USING`: which indexes there are, and what each takes in its key.

use meridian_catalog::{AccessMethod, IndexDesc};
use meridian_datum::inverted::Class;
use meridian_datum::{DataType, Result, SqlError, SqlState, is_key_type};
use sqlparser::ast;

use super::constraint::key_type;
use crate::bind::name_of;

/// The access method that a statement names.
///
/// # Errors
/// 0A000 for one that is not there, or can't do what else the statement says; 42704 for an unknown one.
pub(super) fn access_method(c: &ast::CreateIndex) -> Result<AccessMethod> {
    let method = match &c.using {
        None | Some(ast::IndexType::BTree) => return Ok(AccessMethod::Btree),
        Some(ast::IndexType::GIN) => AccessMethod::Gin,
        Some(ast::IndexType::GiST) => AccessMethod::Gist,
        Some(ast::IndexType::SPGiST) => AccessMethod::SpGist,
        Some(ast::IndexType::BRIN) => AccessMethod::Brin,
        // With a number of buckets it is a btree, and was taken out before.
        Some(ast::IndexType::Hash) => AccessMethod::Hash,
        Some(ast::IndexType::Custom(name)) => match &*name_of(name) {
            "hnsw" => AccessMethod::Hnsw,
            "ivfflat" => AccessMethod::Ivfflat,
            other => {
                let message = format!("access method \"{other}\" does not exist");
                return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message));
            }
        },
        Some(other) => {
            let named = other.to_string().to_lowercase();
            return Err(SqlError::unsupported(format!("access method \"{named}\"")));
        }
    };
    refuse_order(c, method).map(|()| method)
}

/// Only a btree has an order that a statement could ask for.
fn refuse_order(c: &ast::CreateIndex, method: AccessMethod) -> Result<()> {
    let has = |option: fn(&ast::OrderByOptions) -> bool| c.columns.iter().any(|c| option(&c.column.options));
    let refused = [
        (c.unique, "unique indexes"),
        (method == AccessMethod::Hash && c.columns.len() > 1, "multicolumn indexes"),
        (!c.include.is_empty(), "included columns"),
        (has(|o| o.sort.is_some()), "ASC/DESC options"),
        (has(|o| o.nulls_first.is_some()), "NULLS FIRST/LAST options"),
    ];
    match refused.into_iter().find(|(is_said, _)| *is_said) {
        None => Ok(()),
        Some((_, what)) => {
            let message = format!("access method \"{}\" does not support {what}", method.name());
            Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
        }
    }
}

/// Refuses a type that an index can't have in its key. `class` is the oid of the operator class that is named.
pub(super) fn check_key_type(method: AccessMethod, class: Option<u32>, ty: &DataType) -> Result<()> {
    let Some(inverted) = method.inverted() else {
        let has_lists = matches!(method, AccessMethod::Hnsw | AccessMethod::Ivfflat);
        return if has_lists { Ok(()) } else { key_type(ty) };
    };
    let class = class.and_then(Class::by_oid);
    if let Some(class) = class.filter(|class| !class.takes(ty)) {
        return Class::named(inverted, class.name, ty).map(drop);
    }
    if class.is_none() && Class::default_of(inverted, ty).is_none() {
        let message = format!(
            "data type {} has no default operator class for access method \"{}\"",
            ty.without_modifier(),
            inverted.name()
        );
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, message).with_hint(
            "You must specify an operator class for the index or define a default operator class for the data type.",
        ));
    }
    match ty.of_values().element() {
        Some(element) if !is_key_type(&element) => {
            let name = inverted.name();
            Err(SqlError::unsupported(format!("type {} in a {name} index", ty.without_modifier())))
        }
        _ => Ok(()),
    }
}

/// The same for a column of an index that is about to have another type.
pub(super) fn check_retyped(index: &IndexDesc, at: usize, ty: &DataType) -> Result<()> {
    if index.near.is_some() {
        let message = format!("another type of a column that index \"{}\" is of", index.name);
        return Err(
            SqlError::unsupported(message).with_hint("Drop the index first, and make it again afterwards.")
        );
    }
    check_key_type(index.method, index.columns[at].class, ty)
}
