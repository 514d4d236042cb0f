//! Variables follow their row types when the running routine alters them, as a migration in a DO block does.

use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, ObjectId, Returns};
use meridian_datum::cast::is_no_op;
use meridian_datum::{ArrayValue, DataType, Datum, RecordValue, UserKind};
use meridian_plan::{VariableType, same_value};

use super::steps::Run;
use super::variables::{Fields, Held, RowValue, Slot};

impl Run<'_, '_> {
    /// The catalog to pass to [`Run::follow_row_types`] later; `None` if no variable can follow.
    pub(super) fn catalog_of_rows(&self) -> Option<Arc<CatalogSnapshot>> {
        let has_rows = |slot: &Slot<'_>| match &slot.ty {
            VariableType::Row(_) => true,
            VariableType::Value(ty) => holds_rows(ty),
            VariableType::Record | VariableType::Cursor => false,
        };
        let slots = self.frame.slots_from(self.first_follower());
        slots.iter().any(has_rows).then(|| self.host.statement().catalog.clone())
    }

    /// Gives the variables the fields that their types have now. No place in the frame may be held across this.
    pub(super) fn follow_row_types(&mut self, before: Option<Arc<CatalogSnapshot>>) {
        let Some(before) = before else { return };
        if self.host.statement().is_behind() {
            self.refresh();
        }
        let (first, now) = (self.first_follower(), &self.host.statement().catalog);
        if !Arc::ptr_eq(&before, now) {
            self.frame.change_from(first, |slot| follow(slot, &before, now));
        }
    }

    /// The first slot that follows. Parameters that may be returned keep the types that the caller expects.
    fn first_follower(&self) -> usize {
        let returns_rows = self.routine.is_some_and(|routine| {
            routine.desc.returns == Returns::Trigger || routine.gives_rows() || holds_rows(&routine.result)
        });
        if returns_rows { self.frame.found_slot().unwrap_or(usize::MAX) } else { 0 }
    }
}

/// `true` for a composite type, and for arrays and domains over one.
fn holds_rows(ty: &DataType) -> bool {
    ty.user_type().is_some()
        && ty.base().user_type().is_some_and(|user| matches!(user.kind, UserKind::Composite(_)))
}

/// A variable's value from before its type changed. A rollback brings the dropped fields back from it.
#[derive(Debug)]
pub(super) struct Original {
    catalog: Arc<CatalogSnapshot>,
    ty: DataType,
    value: Datum,
    /// What the variable got in its place. If it holds something else, it has been assigned since.
    followed: Datum,
}

/// Gives a variable the present form of its type. A value of a field's former type keeps the variable's value as it is,
/// until the whole variable is assigned.
fn follow(slot: &mut Slot<'_>, before: &Arc<CatalogSnapshot>, now: &CatalogSnapshot) {
    let declared = match &slot.ty {
        VariableType::Row(fields) => fields.row_type().cloned(),
        VariableType::Value(ty) if holds_rows(ty) => Some(ty.clone()),
        _ => None,
    };
    let Some(declared) = declared else { return };
    let Some(ty) = declared.user_type().and_then(|user| now.user_type(user.oid)) else { return };
    let ty = if matches!(declared, DataType::Array(_)) { DataType::array(ty) } else { ty };
    if ty.base().is_identical(&declared.base()) {
        return;
    }
    let (own, value) = match &slot.held {
        Held::Row(Some(row)) => (row.fields.data_type(), row.clone().into_datum()),
        Held::Value(value) => (declared, value.clone()),
        Held::Row(None) | Held::Alias(_) => return,
    };
    let original = slot.original.take().filter(|original| same_value(&original.followed, &value));
    let mut original = original.unwrap_or_else(|| {
        Box::new(Original { catalog: before.clone(), ty: own, followed: value.clone(), value })
    });
    let followed = Change { before: &original.catalog, now }.value(&original.value, &original.ty, &ty);
    match (&mut slot.ty, &followed) {
        (VariableType::Row(fields), _) => {
            *fields = Fields::of_type(&ty);
            if let Some(Datum::Record(row)) = &followed {
                slot.held = Held::Row(Some(RowValue { fields: fields.clone(), values: row.to_vec() }));
            }
        }
        (_, Some(value)) => (slot.ty, slot.held) = (VariableType::Value(ty), Held::Value(value.clone())),
        (_, None) => {}
    }
    if let Some(followed) = followed {
        original.followed = followed;
    }
    slot.original = Some(original);
}

/// The catalogs around a schema change.
struct Change<'a> {
    before: &'a CatalogSnapshot,
    now: &'a CatalogSnapshot,
}

impl Change<'_> {
    /// The value in the present form of its type; `None` if it would need a conversion.
    fn value(&self, value: &Datum, from: &DataType, to: &DataType) -> Option<Datum> {
        if value.is_null() || !holds_rows(from) || from.oid() != to.oid() {
            return (value.is_null() || is_no_op(from, to)).then(|| value.clone());
        }
        let (from, to) = (from.base(), to.base());
        match value {
            Datum::Array(array) => {
                let (from, to) = (from.element()?, to.element()?);
                let elements = array.elements().iter().map(|element| self.value(element, &from, &to));
                let elements = elements.collect::<Option<_>>()?;
                Some(Datum::Array(Arc::new(ArrayValue::with_dimensions(
                    to,
                    array.dimensions().to_vec(),
                    elements,
                ))))
            }
            Datum::Record(row) => {
                let values = self.row(row, &Fields::of_type(&from), &to)?;
                Some(Datum::Record(RecordValue::of_type(values, to)))
            }
            _ => None,
        }
    }

    /// The values of a row with these fields, in the order of the composite type `to`.
    fn row(&self, values: &[Datum], fields: &Fields, to: &DataType) -> Option<Vec<Datum>> {
        let id = ObjectId(to.oid());
        let (old, new) = (self.before.row_columns(id), self.now.row_columns(id));
        let value = |at: usize| {
            let (column, _) = *new.get(at)?;
            let name = old.iter().find(|(own, _)| *own == column).map(|(_, name)| *name);
            match fields.iter().zip(values).find(|((own, _), _)| Some(&**own) == name) {
                Some(((_, from), value)) => self.value(value, from, &to.fields()[at].ty),
                None => Some(Datum::Null),
            }
        };
        (0..to.fields().len()).map(value).collect()
    }
}
