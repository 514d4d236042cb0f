//! Variables follow their row types when the running routine alters them, as a migration in a DO block does.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use meridian_catalog::{CatalogSnapshot, ObjectId};
use meridian_datum::cast::{CastContext, can_cast, cast, is_no_op};
use meridian_datum::{ArrayValue, DataType, Datum, EvalContext, RecordValue, UserKind};
use meridian_plan::{VariableType, same_value};

use super::steps::Run;
use super::variables::{Fields, Held, RowValue, Slot};
use crate::context::Statement;

/// What a variable needs to follow its type.
#[derive(Debug)]
pub(super) struct Follower {
    /// Tells which columns the fields of the variable's type are.
    catalog: Arc<CatalogSnapshot>,
    original: Option<Box<Original>>,
}

/// A variable's value from before its type changed. A rollback brings the dropped fields back from it.
#[derive(Debug)]
struct Original {
    catalog: Arc<CatalogSnapshot>,
    ty: DataType,
    value: Datum,
    /// What the variable got in its place. If it holds something else, it has been assigned since.
    followed: Datum,
}

/// What may have changed the types.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Statement,
    Rollback,
}

impl<'b> Run<'_, 'b> {
    /// Declares a variable that follows its type, if that has rows.
    pub(super) fn declare_following(&mut self, mut slot: Slot<'b>) {
        if type_with_rows(&slot.ty).is_some() {
            slot.follower = Some(Follower { catalog: self.host.statement().catalog.clone(), original: None });
        }
        self.frame.declare(slot);
    }

    /// Gives the variables the fields that their types have now. No place in the frame may be held across this.
    pub(super) fn follow_row_types(&mut self, cause: Cause) {
        if !self.frame.has(|slot| slot.follower.is_some()) {
            return;
        }
        if self.host.statement().is_behind() {
            self.refresh();
        }
        let stmt = self.host.statement();
        let is_behind = |follower: &Follower| !Arc::ptr_eq(&follower.catalog, &stmt.catalog);
        if self.frame.has(|slot| slot.follower.as_ref().is_some_and(is_behind)) {
            self.frame.change_all(|slot| {
                if let Some(mut follower) = slot.follower.take() {
                    follower.follow(slot, stmt, cause);
                    slot.follower = Some(follower);
                }
            });
        }
    }
}

/// `true` for a composite type, and for arrays and domains over one.
pub(super) fn holds_rows(ty: &DataType) -> bool {
    ty.user_type().is_some()
        && ty.base().user_type().is_some_and(|user| matches!(user.kind, UserKind::Composite(_)))
}

fn type_with_rows(ty: &VariableType) -> Option<&DataType> {
    match ty {
        VariableType::Row(fields) => fields.row_type(),
        VariableType::Value(ty) => Some(ty).filter(|ty| holds_rows(ty)),
        VariableType::Record | VariableType::Cursor => None,
    }
}

impl Follower {
    /// Gives the variable the present form of its type. A row with a value of a field's former type stays as it is,
    /// until the whole variable is assigned. An array can't differ from its variable's type, so its fields are cast.
    fn follow(&mut self, slot: &mut Slot<'_>, stmt: &Statement, cause: Cause) {
        let now = &stmt.catalog;
        let Some(declared) = type_with_rows(&slot.ty).cloned() else { return };
        let Some(ty) = declared.user_type().and_then(|user| now.user_type(user.oid)) else { return };
        let ty = if matches!(declared, DataType::Array(_)) { DataType::array(ty) } else { ty };
        let before = std::mem::replace(&mut self.catalog, now.clone());
        if ty.base().is_identical(&declared.base()) {
            return;
        }
        let (own, value, casts) = match &slot.held {
            Held::Row(Some(row)) => (row.fields.data_type(), row.clone().into_datum(), None),
            Held::Value(value) => (declared, value.clone(), Some(&stmt.eval)),
            Held::Row(None) | Held::Alias(_) => return,
        };
        let present = Original { catalog: before.clone(), ty: own, followed: value.clone(), value };
        let original = self.original.take().filter(|original| same_value(&original.followed, &present.value));
        let source = original.as_deref().filter(|_| cause == Cause::Rollback).unwrap_or(&present);
        let mut change = Change { before: &source.catalog, now, casts, sources: BTreeMap::new() };
        let followed = change.value(&source.value, &source.ty, &ty);
        match (&mut slot.ty, &followed) {
            (VariableType::Row(fields), _) => {
                *fields = Fields::of_type(&ty);
                if let Some(Datum::Record(row)) = &followed {
                    slot.held = Held::Row(Some(RowValue { fields: fields.clone(), values: row.to_vec() }));
                }
            }
            (_, Some(value)) => (slot.ty, slot.held) = (VariableType::Value(ty), Held::Value(value.clone())),
            (_, None) => self.catalog = before,
        }
        // The fields that a rollback takes away never come back, but other fields may get their numbers.
        self.original = original.or_else(|| (cause == Cause::Statement).then(|| Box::new(present)));
        if let Some((original, followed)) = self.original.as_mut().zip(followed) {
            original.followed = followed;
        }
    }
}

/// The conversion of one value between the catalogs around a schema change.
struct Change<'a> {
    before: &'a CatalogSnapshot,
    now: &'a CatalogSnapshot,
    /// `None` if a field of another type is not cast.
    casts: Option<&'a EvalContext>,
    /// For each composite type, the earlier places of its present fields.
    sources: BTreeMap<u32, Rc<[Option<usize>]>>,
}

impl Change<'_> {
    /// The value in the present form of its type, if it has one.
    fn value(&mut self, value: &Datum, from: &DataType, to: &DataType) -> Option<Datum> {
        if value.is_null() {
            return Some(Datum::Null);
        }
        if !holds_rows(from) || from.oid() != to.oid() {
            if is_no_op(from, to) {
                return Some(value.clone());
            }
            let eval = self.casts.filter(|_| !to.is_domain() && can_cast(from, to, CastContext::Explicit))?;
            return cast(eval, value.clone(), from, to, CastContext::Explicit).ok();
        }
        let (from, to) = (from.base(), to.base());
        match value {
            Datum::Array(array) => {
                let (from, to) = (from.element()?, to.element()?);
                let elements = array.elements().iter().map(|element| self.value(element, &from, &to));
                let (elements, dimensions) = (elements.collect::<Option<_>>()?, array.dimensions().to_vec());
                Some(Datum::Array(Arc::new(ArrayValue::with_dimensions(to, dimensions, elements))))
            }
            Datum::Record(row) => {
                let sources = self.sources(&from);
                let field = |at: usize| match *sources.get(at)? {
                    Some(source) => {
                        self.value(row.get(source)?, &from.fields()[source].ty, &to.fields()[at].ty)
                    }
                    None => Some(Datum::Null),
                };
                let values = (0..to.fields().len()).map(field).collect::<Option<_>>()?;
                Some(Datum::Record(RecordValue::of_type(values, to)))
            }
            _ => None,
        }
    }

    fn sources(&mut self, from: &DataType) -> Rc<[Option<usize>]> {
        let id = ObjectId(from.oid());
        let find = || {
            let old = self.before.row_columns(id);
            let place = |(column, _)| {
                let (_, name) = old.iter().find(|(own, _)| *own == column)?;
                from.fields().iter().position(|field| field.name == *name)
            };
            self.now.row_columns(id).into_iter().map(place).collect()
        };
        self.sources.entry(id.0).or_insert_with(find).clone()
    }
}
