//! Row variables follow their type when the running routine alters it, as a migration in a DO block does.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, ObjectId};
use meridian_datum::Datum;
use meridian_datum::cast::is_no_op;
use meridian_plan::VariableType;

use super::steps::Run;
use super::variables::{Fields, Held, RowValue, Slot};

impl Run<'_, '_> {
    /// The catalog to pass to [`Run::follow_row_types`] later; `None` if no variable has a row type.
    pub(super) fn catalog_of_rows(&self) -> Option<Arc<CatalogSnapshot>> {
        self.frame.has_row_variables().then(|| self.host.statement().catalog.clone())
    }

    /// Gives the row variables the fields that their types have now. No place in the frame may be held across this.
    pub(super) fn follow_row_types(&mut self, before: Option<Arc<CatalogSnapshot>>) {
        let Some(before) = before else { return };
        if self.host.statement().is_behind() {
            self.refresh();
        }
        let catalog = &self.host.statement().catalog;
        if !Arc::ptr_eq(&before, catalog) {
            self.frame.change_declared(|slot| follow(slot, &before, catalog));
        }
    }
}

fn follow(slot: &mut Slot<'_>, before: &CatalogSnapshot, catalog: &CatalogSnapshot) {
    let VariableType::Row(declared) = &slot.ty else { return };
    let Some(ty) = declared.row_type().and_then(|ty| catalog.user_type(ty.oid())) else { return };
    let (fields, id) = (Fields::of_type(&ty), ObjectId(ty.oid()));
    if fields == *declared {
        return;
    }
    if let Held::Row(Some(row)) = &mut slot.held {
        let (old, new) = (before.row_columns(id), catalog.row_columns(id));
        let value = |at: usize| {
            let (column, name) = *new.get(at)?;
            let name = old.iter().find(|(own, _)| *own == column).map_or(name, |(_, name)| *name);
            match row.fields.iter().zip(&row.values).find(|((own, _), _)| **own == *name) {
                Some(((_, from), value)) if !value.is_null() => {
                    is_no_op(from, &fields[at].1).then(|| value.clone())
                }
                _ => Some(Datum::Null),
            }
        };
        // A value of a field's former type keeps the row as it is, until the whole variable is assigned.
        let values: Option<Vec<Datum>> = (0..fields.len()).map(value).collect();
        if let Some(values) = values {
            *row = RowValue { fields: fields.clone(), values };
        }
    }
    slot.ty = VariableType::Row(fields);
}
