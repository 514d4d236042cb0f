//! Variables follow their row types when the running routine alters those, as a migration in a DO block does.
//!
//! Invariant: no plan is made for a frame whose types are of another catalog. So a kept plan that fits the catalog and the
//! frame's layout needs no further check. What reads or writes a variable without a plan calls
//! [`Run::follow_row_types`] first.

use std::sync::Arc;

use meridian_catalog::CatalogSnapshot;
use meridian_datum::{DataType, Datum, Field, RecordValue, Result, SqlError};
use meridian_plan::VariableType;
use meridian_plan::routine::syntax::Target;

use super::steps::Run;
use super::variables::{Fields, Held, RowValue, Slot};

/// The past of a variable that has followed its type and was not assigned since.
#[derive(Debug)]
pub(super) struct Altered {
    /// The variable as it was assigned. A dropped field comes back from here if its DROP is undone.
    ty: VariableType,
    pub(super) held: Held,
    /// For a single value that keeps a retyped field, the type of the variable's next value.
    declared: Option<DataType>,
}

impl Run<'_, '_> {
    /// Reshapes the variables if the catalog has changed. No place in the frame may be held across this.
    #[inline]
    pub(super) fn follow_row_types(&mut self) -> Result<()> {
        self.refresh();
        if !std::ptr::eq(self.followed.as_ptr(), Arc::as_ptr(&self.host.statement().catalog)) {
            self.reshape_variables()?;
        }
        Ok(())
    }

    /// Gives all variables the fields that their types have now. Returns `true` if one has changed.
    #[cold]
    pub(super) fn reshape_variables(&mut self) -> Result<bool> {
        let catalog = &self.host.statement().catalog;
        let mut has_changed = false;
        for at in 0..self.frame.len() {
            let Some(followed) = followed(self.frame.slot(at), catalog) else { continue };
            if self.partly_assigned == Some(at) {
                return Err(SqlError::unsupported("changing a variable's row type within its subscripts"));
            }
            self.frame.change(at, |slot| slot.adopt(followed, catalog));
            has_changed = true;
        }
        self.may_hold_old_rows |= has_changed || !std::ptr::eq(self.followed.as_ptr(), Arc::as_ptr(catalog));
        self.followed = Arc::downgrade(catalog);
        Ok(has_changed)
    }

    /// Reshapes the parameters of a computed text, which wait outside the frame.
    pub(super) fn reshape_parameters(&mut self, values: &mut [Datum], types: &mut [DataType]) -> Result<()> {
        self.follow_row_types()?;
        for (value, ty) in values.iter_mut().zip(types).filter(|_| self.may_hold_old_rows) {
            if let Some(reshaped) = self.host.statement().catalog.reshaped(value, ty) {
                (*value, *ty) = reshaped;
            }
        }
        Ok(())
    }

    /// Reshapes a row of a named type. The fields of other rows are reshaped when they are converted.
    pub(super) fn reshaped_row(&self, row: RowValue) -> RowValue {
        let catalog = &self.host.statement().catalog;
        let is_old = |ty: &&DataType| self.may_hold_old_rows && !catalog.present_type(ty).is_identical(ty);
        row.fields.row_type().filter(is_old).and_then(|ty| reshaped(&row, ty, catalog)).unwrap_or(row)
    }

    /// The columns of a CALL that has run. The procedure may have changed their row types since they were `planned`.
    pub(super) fn fields_of_outputs(&mut self, planned: &Fields, values: &[Datum]) -> Fields {
        self.refresh();
        let catalog = &self.host.statement().catalog;
        let is_changed = |ty: &DataType| !catalog.present_type(ty).is_identical(ty);
        if !planned.iter().any(|(_, ty)| is_changed(ty)) {
            return planned.clone();
        }
        let field = |(at, (name, ty)): (usize, &(Arc<str>, DataType))| {
            let own = values.get(at).filter(|_| is_changed(ty)).and_then(|value| value.version_of(ty));
            (name.clone(), own.unwrap_or_else(|| ty.clone()))
        };
        planned.iter().enumerate().map(field).collect::<Fields>().with_collations(planned.collations())
    }

    /// The columns of a loop's query, as a row of the type whose fields they fill. The later rows then follow a change that
    /// an earlier round makes.
    pub(super) fn as_row_of_target(&mut self, fields: &Fields, targets: &[Target]) -> Result<Fields> {
        self.follow_row_types()?;
        let named = match targets {
            [target] => self
                .frame
                .place(target)
                .ok()
                .filter(|place| place.field.is_none() && target.subscripts.is_empty()),
            _ => None,
        };
        let ty = named.and_then(|place| match &self.frame.slot(place.slot).ty {
            VariableType::Row(declared) => declared.row_type().cloned(),
            _ if fields.is_one_row() => None,
            _ => self.frame.declared_at(place).map(|ty| ty.base()).filter(DataType::is_composite),
        });
        let ty = ty.filter(|ty| ty.fields().len() == fields.len());
        Ok(ty.map_or_else(|| fields.clone(), |ty| fields.clone().filling(ty)))
    }
}

/// Reshapes a row that has the fields of `ty`.
fn reshaped(row: &RowValue, ty: &DataType, catalog: &CatalogSnapshot) -> Option<RowValue> {
    let ty = row.as_version_of(ty);
    match catalog.reshaped(&Datum::Record(RecordValue::of_type(row.values.clone(), ty.clone())), &ty)? {
        (Datum::Record(values), ty) => Some(RowValue::of(&values, &ty)),
        _ => unreachable!("a reshaped row is a row"),
    }
}

/// The type of a variable that can hold rows.
fn row_type(ty: &VariableType, held: &Held) -> Option<DataType> {
    match (ty, held) {
        (VariableType::Value(ty), Held::Value(_)) if ty.holds_rows() => Some(ty.clone()),
        (VariableType::Row(fields), Held::Row(_)) => Some(fields.data_type()),
        (VariableType::Record, Held::Row(Some(row))) => Some(row.fields.data_type()),
        _ => None,
    }
}

/// The variable as it is under `catalog`; `None` if it stays the same.
fn followed(slot: &Slot<'_>, catalog: &CatalogSnapshot) -> Option<Altered> {
    let own = slot.declared().cloned().or_else(|| row_type(&slot.ty, &slot.held))?;
    let (ty, held) = slot.altered.as_ref().map_or((&slot.ty, &slot.held), |past| (&past.ty, &past.held));
    let present = catalog.present_type(&own);
    // A record with a retyped field has lost its type's name, and only its past knows that type.
    if present.is_identical(&own) && (slot.altered.is_none() || *ty != VariableType::Record) {
        return None;
    }
    Some(match (ty, held) {
        (VariableType::Value(ty), Held::Value(value)) => {
            let (value, ty) = catalog.reshaped(value, ty).unwrap_or_else(|| (value.clone(), ty.clone()));
            let declared = (ty != present).then_some(present);
            Altered { ty: VariableType::Value(ty), held: Held::Value(value), declared }
        }
        (VariableType::Row(declared), Held::Row(Some(row))) => {
            let (mut row, fields) = (
                reshaped(row, &declared.data_type(), catalog).unwrap_or_else(|| row.clone()),
                Fields::of_type(&present),
            );
            row.take_types(&fields, None);
            Altered { ty: VariableType::Row(fields), held: Held::Row(Some(row)), declared: None }
        }
        (_, Held::Row(Some(row))) => {
            let ty = row.fields.data_type();
            let is_changed = !catalog.present_type(&ty).is_identical(&ty);
            let row =
                is_changed.then(|| reshaped(row, &ty, catalog)).flatten().unwrap_or_else(|| row.clone());
            if matches!(&slot.held, Held::Row(Some(now)) if now.fields == row.fields) {
                return None;
            }
            Altered { ty: VariableType::Record, held: Held::Row(Some(row)), declared: None }
        }
        _ => unreachable!("a variable keeps its kind"),
    })
}

impl RowValue {
    /// `ty` with the types of this row's fields, which an earlier change may have left it.
    fn as_version_of(&self, ty: &DataType) -> DataType {
        let own = |(field, (_, ty)): (&Field, &(_, DataType))| Field { ty: ty.clone(), ..field.clone() };
        ty.with_fields(ty.fields().iter().zip(self.fields.iter()).map(own).collect())
    }

    /// Gives the types of `declared` to the fields that are NULL, and to the one that has just been assigned.
    fn take_types(&mut self, declared: &Fields, assigned: Option<usize>) {
        let field = |at: usize| match assigned == Some(at) || self.values[at].is_null() {
            true => declared[at].clone(),
            false => self.fields[at].clone(),
        };
        let fields: Fields = (0..declared.len()).map(field).collect();
        self.fields = match *fields == **declared {
            true => declared.clone(),
            false => fields.with_collations(declared.collations()),
        };
    }
}

impl Slot<'_> {
    fn declared(&self) -> Option<&DataType> {
        self.altered.as_ref()?.declared.as_ref()
    }

    /// The type of the value that the variable holds, with the numbers of its fields.
    pub(super) fn held_type(&self) -> Option<DataType> {
        match (&self.ty, &self.held) {
            (VariableType::Row(declared), Held::Row(Some(row))) => {
                Some(row.as_version_of(&declared.data_type()))
            }
            (ty, held) => row_type(ty, held),
        }
    }

    fn adopt(&mut self, followed: Altered, catalog: &CatalogSnapshot) {
        let ty = std::mem::replace(&mut self.ty, followed.ty);
        let held = std::mem::replace(&mut self.held, followed.held);
        let past = self.altered.get_or_insert_with(|| Box::new(Altered { ty, held, declared: None }));
        past.declared = followed.declared;
        if row_type(&past.ty, &past.held).is_some_and(|ty| catalog.has_undone_field(&ty)) {
            (past.ty, past.held) = (self.ty.clone(), self.held.clone());
        }
    }

    /// The type that a new value of the variable or of its `field` gets, if the present value has an earlier one.
    pub(super) fn retyped(&self, field: Option<usize>) -> Option<&DataType> {
        match (&self.ty, &self.held, field) {
            (VariableType::Row(declared), Held::Row(Some(row)), Some(at))
                if row.fields.row_type().is_none() =>
            {
                Some(&declared[at].1).filter(|ty| **ty != row.fields[at].1)
            }
            _ => self.declared(),
        }
    }

    /// `true` if an assignment has to call [`Slot::forget_past`].
    #[inline]
    pub(super) fn has_past(&self) -> bool {
        self.altered.is_some()
            || matches!((&self.ty, &self.held), (VariableType::Row(declared), Held::Row(Some(row)))
                if row.fields.row_type().is_none() && declared.row_type().is_some())
    }

    /// Notes that the variable or its `field` has got a value of its declared type.
    #[cold]
    pub(super) fn forget_past(&mut self, field: Option<usize>) {
        if let Some(declared) = self.altered.take().and_then(|past| past.declared) {
            self.ty = VariableType::Value(declared);
        }
        if let (VariableType::Row(declared), Held::Row(Some(row))) = (&self.ty, &mut self.held) {
            row.take_types(declared, field);
        }
    }
}
