//! The collations within values that are compared as a whole.
//!
//! A composite type has the collations of its fields. The type `record` has no fields, so the shape of an anonymous row
//! is derived from its expression, and kept by the id of its column.

use meridian_catalog::collation::is_collatable;
use meridian_datum::collation::{BYTE_ORDER, has_keys};
use meridian_datum::plain::is_reordered;
use meridian_datum::{DataType, Datum, Field, Result};
use meridian_types::Gate;

use super::carried::OWN_LAYOUT;
use super::{Derived, Need, USUAL};
use crate::bind::Binder;
use crate::bind::composite::as_field;
use crate::bind::row::{is_record, unpacked};
use crate::collated::Keying;
use crate::expr::Expr;
use crate::logical::{ColId, UnplannedKind};

/// Where a value has texts, and their collations. An array has the shape of its elements.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::bind) enum Shape {
    /// No collation changes its order.
    Fixed,
    Text(Derived),
    /// A `citext`. The collation decides its order, but not its equality.
    Caseless(Derived),
    /// A `jsonb`, or a row of unknown fields. All its texts have the database's collation.
    Opaque,
    /// A `record` from a routine or a variable, whose value has its [collations](super::carried).
    Carried,
    /// A `"char"`. It has no collation, but its text is not in the order of its byte. Nor are the stored bytes of `hstore`
    /// and `tsquery` in the order of their values.
    Byte,
    Row(Vec<Shape>),
}

/// `true` for rows, and for arrays of rows.
pub(super) fn has_rows(ty: &DataType) -> bool {
    match ty {
        DataType::Record => true,
        DataType::Array(element) => has_rows(element),
        DataType::User(user) => user.base().map_or_else(|| ty.is_composite(), has_rows),
        _ => false,
    }
}

/// `true` for the types of [`Shape::Byte`], and for arrays of them.
pub(super) fn has_bytes(ty: &DataType) -> bool {
    match ty {
        DataType::InternalChar => true,
        DataType::Array(element) => has_bytes(element),
        DataType::User(user) => user.base().is_some_and(has_bytes),
        other => is_reordered(other),
    }
}

/// The type of a value, or of an array's elements, beneath all domains.
fn single(ty: &DataType) -> DataType {
    let base = ty.base();
    base.element().map_or(base, |element| single(&element))
}

fn of_text(ty: &DataType, derived: Derived) -> Shape {
    if has_keys(ty) { Shape::Text(derived) } else { Shape::Caseless(derived) }
}

impl Shape {
    fn has_carried(&self) -> bool {
        matches!(self, Shape::Carried)
            || matches!(self, Shape::Row(fields) if fields.iter().any(Shape::has_carried))
    }

    /// The shape of a column or a field of type `ty` whose values had this one.
    pub(super) fn for_type(self, ty: &DataType) -> Shape {
        match self {
            Shape::Text(derived) | Shape::Caseless(derived) if is_collatable(ty) => {
                of_text(ty, derived.implicit())
            }
            // An untyped literal was bound as a text.
            Shape::Text(_) if *ty != DataType::Unknown => Shape::Fixed,
            other => other,
        }
    }
}

impl Binder<'_> {
    /// `false` if values of this type are certainly compared by their bytes in this statement.
    pub(super) fn may_collate(&self, ty: &DataType) -> bool {
        has_rows(ty) || has_bytes(ty) || self.has_collations()
    }

    /// The collation of a field; 0 if it has none.
    pub(super) fn field_collation(&self, field: &Field) -> u32 {
        field.collation.unwrap_or_else(|| self.ctx.snapshot.type_collation(&field.ty))
    }

    /// The field of an anonymous row that has this value.
    pub(in crate::bind) fn field_of(&self, name: &str, value: &Expr) -> Field {
        let derived = self.has_collations().then(|| self.derive(value).ok()).flatten();
        let collation = derived.filter(|own| *own != USUAL).and_then(Derived::oid);
        Field { collation, ..Field::new(name, value.ty().of_values()) }
    }

    /// The fields of `ROW(...)`, or of a column that it fills, with their collations.
    pub(in crate::bind) fn record_fields(&self, row: &Expr) -> Result<Option<Vec<Field>>> {
        let Some(mut fields) = self.draft.record_fields(row) else { return Ok(None) };
        if let Shape::Row(shapes) = self.shape(row)? {
            for (field, shape) in fields.iter_mut().zip(shapes) {
                if let Shape::Text(derived) | Shape::Caseless(derived) = shape {
                    field.collation = derived.oid().filter(|_| derived != USUAL);
                }
            }
        }
        Ok(Some(fields))
    }

    pub(super) fn shape_of_field(&self, field: &Field) -> Shape {
        if is_collatable(&field.ty) {
            return of_text(&field.ty, Derived::Implicit(self.field_collation(field)));
        }
        self.shape_of_type(&field.ty)
    }

    /// The shape of a type that has no collation itself.
    fn shape_of_type(&self, ty: &DataType) -> Shape {
        match single(ty) {
            DataType::Record | DataType::Jsonb => Shape::Opaque,
            // Nodes of version 5 compare what is stored, also for the predicates of indexes.
            own if has_bytes(&own) && self.ctx.snapshot.has(Gate::Sql6) => Shape::Byte,
            row if row.is_composite() => {
                Shape::Row(row.fields().iter().map(|f| self.shape_of_field(f)).collect())
            }
            _ => Shape::Fixed,
        }
    }

    pub(super) fn shape_of_column(&self, col: ColId, ty: &DataType) -> Shape {
        if is_collatable(ty) {
            return of_text(ty, self.collation_of_column(col, ty));
        }
        let known = self.draft.collations.rows.borrow().get(&col).cloned();
        known.unwrap_or_else(|| self.shape_of_type(ty))
    }

    /// Records the shape of a column of type `ty`.
    pub(super) fn note_shape(&self, col: ColId, ty: &DataType, shape: Shape) {
        match shape {
            Shape::Text(derived) | Shape::Caseless(derived) => self.note_collation(col, ty, derived),
            Shape::Row(_) | Shape::Carried if is_record(ty) => {
                self.draft.collations.rows.borrow_mut().insert(col, shape);
            }
            _ => {}
        }
    }

    pub(super) fn shape(&self, e: &Expr) -> Result<Shape> {
        let ty = e.ty();
        if is_collatable(&ty) {
            return Ok(of_text(&ty, self.derive(e)?));
        }
        if !is_record(&ty) {
            return Ok(if ty == DataType::Unknown { Shape::Text(USUAL) } else { self.shape_of_type(&ty) });
        }
        let items = if let Expr::Row(items) = e { Some(items.as_slice()) } else { unpacked(e) };
        if let Some(items) = items {
            let field = |item: &Expr| Ok(self.shape(item)?.for_type(&item.ty()));
            return items.iter().map(field).collect::<Result<_>>().map(Shape::Row);
        }
        if let Some((row, at)) = as_field(e) {
            return Ok(match self.shape(row)? {
                Shape::Row(fields) => fields.into_iter().nth(at).unwrap_or(Shape::Opaque),
                other => other,
            });
        }
        match e {
            Expr::Column { index, .. } => Ok(self.shape_of_column(*index, &ty)),
            Expr::Unplanned(query) if matches!(query.kind, UnplannedKind::Scalar | UnplannedKind::Array) => {
                Ok(self.shape_of_column(query.cols[0], &ty))
            }
            Expr::Routine { .. } | Expr::Param { .. } => Ok(match self.shape_of_type(&ty) {
                Shape::Opaque => Shape::Carried,
                known => known,
            }),
            _ => {
                let mut operands = Vec::new();
                e.for_each_child(&mut |child| operands.push(child));
                self.shape_of_result(&ty, operands)
            }
        }
    }

    /// The shape of rows that an operation passes on from its operands.
    pub(super) fn shape_of_result<'e>(
        &self,
        ty: &DataType,
        operands: impl IntoIterator<Item = &'e Expr>,
    ) -> Result<Shape> {
        match self.common_shape(operands.into_iter().filter(|e| has_rows(&e.ty())))? {
            shape @ (Shape::Row(_) | Shape::Carried) => Ok(shape),
            _ => Ok(self.shape_of_type(ty)),
        }
    }

    /// The shape in which these values are compared with each other.
    pub(super) fn common_shape<'e>(&self, values: impl IntoIterator<Item = &'e Expr>) -> Result<Shape> {
        values.into_iter().try_fold(Shape::Fixed, |so_far, e| self.merged(so_far, self.shape(e)?))
    }

    pub(super) fn merged(&self, a: Shape, b: Shape) -> Result<Shape> {
        Ok(match (a, b) {
            (Shape::Text(a), Shape::Text(b)) => Shape::Text(self.combined(a, b)?),
            (Shape::Caseless(a) | Shape::Text(a), Shape::Caseless(b) | Shape::Text(b)) => {
                Shape::Caseless(self.combined(a, b)?)
            }
            (Shape::Row(a), Shape::Row(b)) => {
                let (mut long, short) = if a.len() < b.len() { (b, a) } else { (a, b) };
                for (own, other) in long.iter_mut().zip(short) {
                    *own = self.merged(std::mem::replace(own, Shape::Fixed), other)?;
                }
                Shape::Row(long)
            }
            (Shape::Fixed, known) | (known, Shape::Fixed) => known,
            (Shape::Carried, Shape::Opaque) => Shape::Carried,
            (Shape::Opaque | Shape::Carried, known) | (known, _) => known,
        })
    }

    /// How an operator or a function makes keys of values of this shape; `None` if their bytes decide.
    pub(super) fn keying(&self, shape: &Shape, need: Need) -> Result<Option<Keying>> {
        if let Shape::Text(derived) = shape {
            return Ok(self.collator(*derived, need)?.map(Keying::Text));
        }
        let layout = self.layout(shape, need)?;
        if shape.has_carried() {
            return self.own_keying(layout, need);
        }
        Ok((!layout.is_null()).then_some(Keying::Parts(layout)))
    }

    /// The same for a clause that sorts or groups.
    pub(super) fn clause_keying(&self, shape: &Shape, need: Need) -> Result<Option<Keying>> {
        match shape {
            Shape::Text(Derived::Conflict(a, b)) | Shape::Caseless(Derived::Conflict(a, b))
                if self.resolver.stored.is_none() =>
            {
                Err(self.collation_mismatch("implicit", *a, *b).with_hint(
                    "You can choose the collation by applying the COLLATE clause to one or both expressions.",
                ))
            }
            _ => self.keying(shape, need),
        }
    }

    fn layout(&self, shape: &Shape, need: Need) -> Result<Datum> {
        let collator = match shape {
            Shape::Text(derived) => self.collator(*derived, need)?,
            Shape::Caseless(derived) if need == Need::Order => self.collator(*derived, need)?,
            Shape::Opaque => self.collator(USUAL, need)?,
            Shape::Carried => return Ok(OWN_LAYOUT),
            Shape::Byte if need == Need::Order => return Ok(Datum::text(BYTE_ORDER)),
            Shape::Fixed | Shape::Caseless(_) | Shape::Byte => None,
            Shape::Row(fields) => {
                let layouts: Vec<Datum> =
                    fields.iter().map(|f| self.layout(f, need)).collect::<Result<_>>()?;
                let is_needed = layouts.iter().any(|layout| !layout.is_null());
                return Ok(if is_needed { Datum::Record(layouts.into()) } else { Datum::Null });
            }
        };
        Ok(collator.map_or(Datum::Null, |collator| Datum::text(collator.name())))
    }

    /// `true` if rows of this type can be equal although their bytes differ.
    pub(in crate::bind) fn has_nondeterministic_field(&self, ty: &DataType) -> Result<bool> {
        Ok(has_rows(ty) && self.keying(&self.shape_of_type(ty), Need::Equality)?.is_some())
    }
}
