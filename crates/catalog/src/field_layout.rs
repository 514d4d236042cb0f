//! The fields that the values in a temporary table may have.
//!
//! Stored values have their fields by position. Another session cannot see the table, so its change of a type neither
//! rewrites the rows nor is refused. The table's session notices such a change by comparing layouts.

use meridian_datum::{DataType, Field};
use meridian_types::{Gate, Timestamp};

use crate::TableDesc;
use crate::ids::{ColumnId, ObjectId};
use crate::snapshot::CatalogSnapshot;

/// The fields within each column of a table, as of a version of the catalog.
#[derive(Clone, Debug)]
pub(crate) struct FieldLayout {
    version: u64,
    read_at: Timestamp,
    columns: Vec<Vec<StoredField>>,
}

#[derive(Clone, Debug)]
struct StoredField {
    /// `None` before cluster version 4, where a drop renumbers the later fields.
    number: Option<ColumnId>,
    name: String,
    type_oid: u32,
    within: Vec<StoredField>,
}

impl FieldLayout {
    /// The layout of the types in the descriptor, with the catalog's numbers of their fields.
    pub(crate) fn of(table: &TableDesc, catalog: &CatalogSnapshot) -> Self {
        let columns = table.columns.iter().map(|column| fields_within(&column.ty, catalog)).collect();
        FieldLayout { version: catalog.version(), read_at: catalog.read_at(), columns }
    }

    /// `true` if it is of an earlier catalog than the other. Versions alone do not tell, because a draft counts one for
    /// each of its steps.
    pub(crate) fn precedes(&self, other: &FieldLayout) -> bool {
        self.version < other.version && self.read_at <= other.read_at
    }

    /// The position of the first column whose values cannot be used under the `other` layout. An earlier layout must not
    /// have more fields either, because those have been dropped since.
    pub(crate) fn misfit(&self, other: &FieldLayout) -> Option<usize> {
        self.columns.iter().zip(&other.columns).position(|(own, theirs)| {
            !keeps_fields(own, theirs) || (other.precedes(self) && !keeps_fields(theirs, own))
        })
    }
}

/// The fields of a composite type, also beneath arrays and domains.
fn fields_within(ty: &DataType, catalog: &CatalogSnapshot) -> Vec<StoredField> {
    let ty = ty.base();
    if let DataType::Array(element) = &ty {
        return fields_within(element, catalog);
    }
    let is_numbered = ty.is_composite() && catalog.has(Gate::Catalog4);
    let numbers = if is_numbered { catalog.row_columns(ObjectId(ty.oid())) } else { Vec::new() };
    let stored = |field: &Field| StoredField {
        number: numbers.iter().find(|(_, name)| *name == field.name).map(|(number, _)| *number),
        name: field.name.clone(),
        type_oid: field.ty.oid(),
        within: fields_within(&field.ty, catalog),
    };
    ty.fields().iter().map(stored).collect()
}

/// `true` if the fields, at any depth, have their earlier places and types. They may have new names.
fn keeps_fields(old: &[StoredField], new: &[StoredField]) -> bool {
    old.len() <= new.len()
        && old.iter().zip(new).enumerate().all(|(at, (was, is))| {
            let is_same = match (was.number, is.number) {
                (Some(before), Some(now)) => before == now,
                _ => new[..at].iter().all(|other| other.name != was.name),
            };
            is_same && was.type_oid == is.type_oid && keeps_fields(&was.within, &is.within)
        })
}

#[cfg(test)]
mod tests {
    use meridian_types::Timestamp;

    use super::{FieldLayout, StoredField};

    fn layout(version: u64, names: &[&str]) -> FieldLayout {
        let field = |name: &&str| StoredField {
            number: None,
            name: (*name).to_owned(),
            type_oid: 23,
            within: Vec::new(),
        };
        FieldLayout {
            version,
            read_at: Timestamp::from_nanos(5),
            columns: vec![names.iter().map(field).collect()],
        }
    }

    #[test]
    fn fields_without_numbers_may_be_renamed_and_followed_but_not_moved() {
        let written = layout(1, &["a", "b"]);
        assert_eq!(written.misfit(&layout(2, &["old", "b", "a"])), None);
        assert_eq!(written.misfit(&layout(2, &["b"])), Some(0));
        assert_eq!(written.misfit(&layout(2, &["b", "z"])), Some(0));
    }

    #[test]
    fn an_earlier_catalog_must_have_the_same_fields() {
        let written = layout(2, &["a"]);
        assert_eq!(written.misfit(&layout(1, &["a"])), None);
        assert_eq!(written.misfit(&layout(1, &["a", "b"])), Some(0));
    }
}
