//! Rows that outlive a change of their type, as those in the variables of a migration do.
//!
//! A value has its fields by position, and its [`DataType`] describes them as they were when it was made. Types with one
//! oid are equal all the same. So a value that passes to a plan of another snapshot is either reshaped or refused.

use std::sync::Arc;

use meridian_datum::cast::{cast, is_no_op};
use meridian_datum::{
    ArrayValue, CastContext, DataType, Datum, EvalContext, Field, RecordValue, Result, changed_fields,
};

use crate::ids::{ObjectId, TableId};
use crate::object::{Object, TypeKind};
use crate::snapshot::CatalogSnapshot;

fn is_anonymous(ty: &DataType) -> bool {
    ty.oid() == DataType::Record.oid()
}

fn beneath_domains(ty: &DataType) -> &DataType {
    match ty {
        DataType::User(user) => user.base().map_or(ty, beneath_domains),
        _ => ty,
    }
}

/// The position in `old` of the field that another version of the type has at `at`.
fn source(old: &DataType, at: usize, field: &Field) -> Option<usize> {
    if is_anonymous(old) || old.is_system_row() {
        return Some(at);
    }
    old.fields().iter().position(|was| was.number == field.number)
}

/// A value of `old` with the fields of `new`. Those that `old` lacks are NULL.
fn moved(value: &Datum, old: &DataType, new: &DataType) -> Datum {
    match (value, beneath_domains(old), beneath_domains(new)) {
        _ if !old.holds_rows() => value.clone(),
        (Datum::Array(rows), DataType::Array(old), DataType::Array(new)) => {
            Datum::Array(Arc::new(rows.mapped(new.of_values(), |row| moved(row, old, new))))
        }
        (Datum::Record(row), old, new) => {
            meridian_datum::tick(32 * row.len());
            let value = |(at, field): (usize, &Field)| {
                let at = source(old, at, field)?;
                Some(moved(row.get(at)?, &old.fields()[at].ty, &field.ty))
            };
            let values = new.fields().iter().enumerate().map(value).map(Option::unwrap_or_default).collect();
            Datum::Record(RecordValue::of_type(values, new.clone()))
        }
        _ => value.clone(),
    }
}

/// A value of `ty` whose rows carry that version of their type, for [`Datum::version_of`].
pub fn with_version(value: &Datum, ty: &DataType) -> Datum {
    moved(value, ty, ty)
}

/// The named row type within `ty` that has gained, lost or retyped a field in `other`.
fn changed_row<'t>(ty: &'t DataType, other: &DataType) -> Option<&'t DataType> {
    match (beneath_domains(ty), beneath_domains(other)) {
        (DataType::Array(own), DataType::Array(other)) => changed_row(own, other),
        (own, other) if own.is_composite() => {
            let pairs = || own.fields().iter().zip(other.fields());
            let is_kept = own.oid() == other.oid()
                && own.fields().len() == other.fields().len()
                && pairs()
                    .all(|(a, b)| a.number == b.number && a.ty.without_modifier() == b.ty.without_modifier());
            if !is_kept && !is_anonymous(own) {
                return Some(own);
            }
            pairs().find_map(|(a, b)| changed_row(&a.ty, &b.ty))
        }
        _ => None,
    }
}

/// `true` if `own` is a version of a composite type. One with a retyped field has no name, but its fields have numbers.
fn is_version(own: &DataType, of: &DataType) -> bool {
    let is_numbered = || is_anonymous(own) && own.fields().iter().all(|field| field.number > 0);
    own.is_composite() && of.is_composite() && (own.oid() == of.oid() || is_numbered())
}

/// A value of `own` for a caller whose plan has `earlier`, another version of that type. A dropped field is NULL.
///
/// # Errors
/// 0A000 if a field has another kind of values, or if a new one has a value. An assignment's if a value exceeds its earlier length.
pub fn with_earlier_fields(
    ctx: &EvalContext,
    value: &Datum,
    own: &DataType,
    earlier: &DataType,
) -> Result<Datum> {
    match (value, beneath_domains(own), beneath_domains(earlier)) {
        (_, own, earlier) if value.is_null() || own.is_identical(earlier) => Ok(value.clone()),
        (Datum::Array(rows), DataType::Array(own), DataType::Array(earlier)) if earlier.holds_rows() => {
            let elements = rows.elements().iter().map(|row| with_earlier_fields(ctx, row, own, earlier));
            let (dimensions, elements) = (rows.dimensions().to_vec(), elements.collect::<Result<_>>()?);
            Ok(Datum::Array(Arc::new(ArrayValue::with_dimensions(earlier.of_values(), dimensions, elements))))
        }
        (Datum::Record(row), own, earlier) if is_version(own, earlier) => {
            meridian_datum::tick(32 * row.len());
            let mut values = vec![Datum::Null; earlier.fields().len()];
            for (at, (field, value)) in own.fields().iter().zip(row.iter()).enumerate() {
                if value.is_null() {
                    continue;
                }
                let is_alike = |was: &Field| {
                    was.ty.oid() == field.ty.oid()
                        || is_no_op(&was.ty, &field.ty)
                        || is_no_op(&field.ty, &was.ty)
                        || was.ty.holds_rows() && field.ty.holds_rows()
                };
                let is_kept = |at: &usize| earlier.fields().get(*at).is_some_and(is_alike);
                let at = source(earlier, at, field).filter(is_kept).ok_or_else(|| changed_fields(earlier))?;
                values[at] = with_earlier_fields(ctx, value, &field.ty, &earlier.fields()[at].ty)?;
            }
            Ok(Datum::Record(RecordValue::of_type(values, earlier.clone())))
        }
        (_, _, earlier) if earlier.holds_rows() => Err(changed_fields(earlier)),
        (_, own, earlier) => cast(ctx, value.clone(), own, earlier, CastContext::Assignment),
    }
}

impl CatalogSnapshot {
    /// This snapshot's version of a type that holds rows. A type that it lacks stays as it is.
    pub fn present_type(&self, ty: &DataType) -> DataType {
        match ty {
            _ if !ty.holds_rows() => ty.clone(),
            DataType::Array(element) => DataType::array(self.present_type(element)),
            _ if is_anonymous(ty) => {
                let present = |field: &Field| Field { ty: self.present_type(&field.ty), ..field.clone() };
                ty.with_fields(ty.fields().iter().map(present).collect())
            }
            _ => self.user_type(ty.oid()).unwrap_or_else(|| ty.clone()),
        }
    }

    /// The type of [reshaped](Self::reshaped) values of `old`.
    fn reshaped_type(&self, old: &DataType) -> DataType {
        let present = self.present_type(old);
        match old {
            _ if !old.holds_rows() => present,
            DataType::Array(element) => DataType::array(self.reshaped_type(element)),
            _ if old.is_domain() => {
                let base = self.reshaped_type(beneath_domains(old));
                if base == *beneath_domains(&present) { present } else { base }
            }
            _ => {
                let kept = |(at, field): (usize, &Field)| {
                    let own = source(old, at, field).map(|at| self.reshaped_type(&old.fields()[at].ty));
                    let ty = own.filter(|own| !is_no_op(own, &field.ty)).unwrap_or_else(|| field.ty.clone());
                    Field { ty, ..field.clone() }
                };
                let fields: Vec<Field> = present.fields().iter().enumerate().map(kept).collect();
                if fields == present.fields() { present } else { DataType::record_of(fields) }
            }
        }
    }

    /// A value with the fields that its rows have in this snapshot, and its type. `None` if it has them already.
    ///
    /// A retyped field keeps its value and its type, because no cast need exist. Its row then has no named type, and is
    /// converted like a `ROW(...)` where one is wanted.
    pub fn reshaped(&self, value: &Datum, ty: &DataType) -> Option<(Datum, DataType)> {
        let present =
            ty.holds_rows().then(|| self.present_type(ty)).filter(|present| !present.is_identical(ty))?;
        if value.is_null() {
            return Some((Datum::Null, present));
        }
        let new = self.reshaped_type(ty);
        Some((moved(value, ty, &new), new))
    }

    /// `true` if a field within `ty` came with a change that was undone. The next new field gets its number.
    pub fn has_undone_field(&self, ty: &DataType) -> bool {
        let row = match beneath_domains(ty) {
            DataType::Array(element) => return self.has_undone_field(element),
            row => row,
        };
        let next = match self.object(ObjectId(row.oid())) {
            Some(Object::Type(desc)) => match &desc.kind {
                TypeKind::Composite(own) => Some((own.fields.len() + own.dropped.len() + 1) as u32),
                _ => None,
            },
            Some(Object::View(view)) => Some(view.columns.len() as u32 + 1),
            _ => self.table(TableId(row.oid())).map(|table| table.next_column),
        };
        row.fields()
            .iter()
            .any(|field| next.is_some_and(|next| field.number >= next) || self.has_undone_field(&field.ty))
    }

    /// Checks that values of `ty`, a type of another snapshot, can pass as they are between the plans of the two.
    ///
    /// # Errors
    /// 0A000 if a field within the type was added, dropped or retyped.
    pub fn check_fields_kept(&self, ty: &DataType) -> Result<()> {
        changed_row(ty, &self.present_type(ty)).map_or(Ok(()), |row| Err(changed_fields(row)))
    }
}
