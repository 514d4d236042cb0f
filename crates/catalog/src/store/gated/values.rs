//! Keeps the types, indexes and collations that came with [`Gate::Sql4`] out of the catalog until it opens.
//!
//! [`Gate::Sql4`]: meridian_types::Gate::Sql4

use meridian_datum::DataType;
use meridian_datum::plain::near::NearClass;

use super::{CatalogChange, CatalogError, Descriptor};
use crate::collation::predefined::UNICODE_FAST;
use crate::{IndexDesc, Object, TableDesc, TypeKind};

/// Refuses the first of them in `changes`.
pub(super) fn refuse_newer_values(changes: &[CatalogChange]) -> Result<(), CatalogError> {
    changes.iter().find_map(in_change).map_or(Ok(()), |feature| Err(CatalogError::Gated { feature }))
}

fn in_change(change: &CatalogChange) -> Option<&'static str> {
    if let CatalogChange::SetJob(job) = change {
        return in_table(&job.transition.as_ref()?.after);
    }
    match change.descriptor()?.1? {
        Descriptor::Database(database) if database.notes.extensions.contains_key("cube") => {
            Some("this extension")
        }
        Descriptor::Database(database) => database.locale().is_beyond_15().then_some("this collation"),
        Descriptor::Table(table) => in_table(&table),
        Descriptor::Object(Object::Collation(own)) => own.locale.is_beyond_15().then_some("this collation"),
        Descriptor::Object(Object::Routine(routine)) => {
            in_types((*routine).clone().types_mut().into_iter().map(|ty| &*ty))
        }
        Descriptor::Object(Object::View(view)) => in_types(view.columns.iter().map(|column| &column.ty)),
        Descriptor::Object(Object::Type(ty)) => match &ty.kind {
            TypeKind::Domain(domain) => in_types([&domain.base]),
            TypeKind::Composite(composite) => in_types(composite.fields.iter().map(|field| &field.ty)),
            _ => None,
        },
        _ => None,
    }
}

fn in_table(table: &TableDesc) -> Option<&'static str> {
    let is_newer_class = |oid: u32| NearClass::ALL[3..].iter().any(|class| class.oid == oid);
    let is_newer = |index: &IndexDesc| {
        index.near.is_some()
            && (!index.expressions.is_empty() || index.columns[0].class.is_some_and(is_newer_class))
    };
    if table.indexes.iter().any(is_newer) {
        return Some("this kind of index");
    }
    if table.columns.iter().any(|c| table.notes.collation(crate::Part::Column(c.id)) == Some(UNICODE_FAST)) {
        return Some("this collation");
    }
    in_types(table.columns.iter().map(|column| &column.ty).chain(table.expressions().map(|e| &e.ty)))
        .or_else(|| in_table(&table.successor.as_ref()?.table))
}

fn in_types<'t>(types: impl IntoIterator<Item = &'t DataType>) -> Option<&'static str> {
    let is_xml = |ty: &DataType| *ty.element().as_ref().unwrap_or(ty) == meridian_datum::xml::data_type();
    let is_of_catalogs = |ty: &DataType| {
        let ty = ty.element().unwrap_or_else(|| ty.clone());
        ty.is_system_row() || ty.user_type().is_none() && matches!(ty.info().name, "aclitem" | "cstring")
    };
    let is_newer = |ty: &DataType| ty.is_newer_vector() || is_xml(ty) || is_of_catalogs(ty);
    types.into_iter().any(is_newer).then_some("storing this type")
}
