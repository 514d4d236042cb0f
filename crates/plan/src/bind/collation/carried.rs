//! Collations that travel with the value of a `record`.
//!
//! A routine is planned apart from its caller, and the type `record` tells neither of them the fields. So a row that
//! enters or leaves a routine carries its own type, and its sort key is made by that type when the statement runs.

use meridian_catalog::collation::{DEFAULT, is_collatable, predefined_locale};
use meridian_catalog::{Object, Part};
use meridian_datum::collation::{BYTE_ORDER, Collator, has_keys, key_of_parts};
use meridian_datum::{Code, DataType, Datum, Field, FunctionDef, RecordValue, Result, Ty, Volatility};

use super::Need;
use super::shape::{Shape, has_bytes};
use crate::bind::row::is_record;
use crate::bind::{Binder, BoundQuery};
use crate::collated::{self, Keying};
use crate::expr::Expr;
use crate::logical::Rel;

/// Stands in a layout for a row that has the layout of its own type.
pub(super) const OWN_LAYOUT: Datum = Datum::Bool(true);

/// `(row, collations)`: the row, or each row of an array, with a type that has these collations.
static DESCRIBED: FunctionDef = FunctionDef {
    name: "with_collations",
    args: &[Ty::Any, Ty::Any],
    variadic: false,
    result: Ty::Any,
    strict: true,
    volatility: Volatility::Immutable,
    eval: Code::Plain(|_, args| Ok(described(&args[0], &args[1]))),
    kernel: None,
    extension: "",
};

/// `(value, layout, is_for_order, collators)`: the sort key under a layout that has [`OWN_LAYOUT`].
pub(crate) static OWN_KEY: FunctionDef = FunctionDef {
    name: "own_sort_keys",
    args: &[Ty::Any, Ty::Any, Ty::Bool, Ty::Any],
    eval: Code::Plain(|_, args| own_key(args)),
    ..DESCRIBED
};

/// The code of [`OWN_KEY`].
pub(crate) fn own_key(args: &[Datum]) -> Result<Datum> {
    let collators = Collators { is_for_order: args[2].expect_bool() == Some(true), known: parts(&args[3]) };
    key_of_parts(&args[0], &collators.completed(&args[0], &args[1])?)
}

fn parts(value: &Datum) -> &[Datum] {
    match value {
        Datum::Record(fields) => fields,
        _ => &[],
    }
}

/// The oids of a shape's collations, nested as its rows are. NULL if all are the default.
fn collations_of(shape: &Shape) -> Datum {
    match shape {
        Shape::Text(derived) | Shape::Caseless(derived) => {
            derived.oid().filter(|oid| *oid != DEFAULT).map_or(Datum::Null, |oid| Datum::Int(oid.into()))
        }
        Shape::Row(fields) => {
            let own: Vec<Datum> = fields.iter().map(collations_of).collect();
            if own.iter().all(Datum::is_null) { Datum::Null } else { Datum::Record(own.into()) }
        }
        Shape::Fixed | Shape::Opaque | Shape::Carried | Shape::Byte => Datum::Null,
    }
}

fn described(value: &Datum, collations: &Datum) -> Datum {
    match (value, collations) {
        (Datum::Array(rows), Datum::Record(_)) => {
            Datum::Array(rows.mapped(rows.element_type().clone(), |row| described(row, collations)).into())
        }
        (Datum::Record(row), Datum::Record(collations)) => {
            let untyped = &DataType::Record;
            let known = row.type_within(untyped).fields();
            let each = || row.typed(untyped).zip(collations.iter().chain(std::iter::repeat(&Datum::Null)));
            let fields = each().enumerate().map(|(at, ((_, ty), collation))| Field {
                name: known.get(at).map_or_else(|| format!("f{}", at + 1), |field| field.name.clone()),
                ty: ty.into_owned(),
                collation: if let Datum::Int(oid) = collation { Some(*oid as u32) } else { None },
                number: 0,
            });
            let values = each().map(|((value, _), collations)| described(value, collations)).collect();
            Datum::Record(RecordValue::of_type(values, DataType::record_of(fields.collect())))
        }
        _ => value.clone(),
    }
}

/// The collators of a running statement, which has no catalog.
struct Collators<'k> {
    is_for_order: bool,
    /// Pairs of an oid and the name of a collator or NULL: for the default, and for users' collations and domains.
    known: &'k [Datum],
}

fn name_of(collator: Option<Collator>, is_for_order: bool) -> Datum {
    let needed = collator.filter(|collator| is_for_order || !collator.is_deterministic());
    needed.map_or(Datum::Null, |collator| Datum::text(collator.name()))
}

/// The value, or the first element of an array that is not NULL.
fn first(value: &Datum) -> &Datum {
    match value {
        Datum::Array(rows) => rows.elements().iter().find(|row| !row.is_null()).unwrap_or(&Datum::Null),
        _ => value,
    }
}

impl Collators<'_> {
    fn known(&self, oid: u32) -> Option<Datum> {
        self.known.chunks(2).find(|pair| pair[0].expect_int() == Some(oid.into())).map(|pair| pair[1].clone())
    }

    fn of(&self, oid: u32) -> Result<Datum> {
        if let Some(name) = self.known(oid) {
            return Ok(name);
        }
        let rules = predefined_locale(oid).map(|locale| locale.rules()).transpose()?;
        Ok(name_of(rules.and_then(|rules| rules.collator), self.is_for_order))
    }

    /// The layout in which each [`OWN_LAYOUT`] is replaced by that of the value.
    fn completed(&self, value: &Datum, layout: &Datum) -> Result<Datum> {
        match layout {
            Datum::Bool(_) => self.layout(value, &Field::new("", DataType::Record)),
            Datum::Record(layouts) => {
                let fields = parts(first(value)).iter().zip(layouts.iter());
                fields
                    .map(|(value, layout)| self.completed(value, layout))
                    .collect::<Result<_>>()
                    .map(Datum::Record)
            }
            _ => Ok(layout.clone()),
        }
    }

    fn layout(&self, value: &Datum, field: &Field) -> Result<Datum> {
        if is_collatable(&field.ty) {
            // A collation does not change the equality of `citext`.
            if !self.is_for_order && !has_keys(&field.ty) {
                return Ok(Datum::Null);
            }
            let of_domain = field.ty.user_type().filter(|_| field.collation.is_none());
            let of_domain = of_domain.and_then(|domain| self.known(domain.oid));
            return of_domain.map_or_else(|| self.of(field.collation.unwrap_or(DEFAULT)), Ok);
        }
        if has_bytes(&field.ty) {
            return Ok(if self.is_for_order { Datum::text(BYTE_ORDER) } else { Datum::Null });
        }
        let Datum::Record(row) = first(value) else { return self.of(DEFAULT) };
        let declared = field.ty.base();
        let declared = declared.element().unwrap_or(declared);
        match row.type_within(&declared).fields() {
            [] => self.of(DEFAULT),
            fields => {
                let layouts = row.iter().zip(fields).map(|(value, field)| self.layout(value, field));
                layouts.collect::<Result<_>>().map(Datum::Record)
            }
        }
    }
}

impl Binder<'_> {
    /// The keying of a shape that has rows with their own layouts; `None` if no collation can matter.
    pub(super) fn own_keying(&self, layout: Datum, need: Need) -> Result<Option<Keying>> {
        let is_for_order = need == Need::Order;
        let collations = self.ctx.snapshot.collating_objects().filter_map(|object| match object {
            Object::Collation(own) => Some((own.head.id.0, own.head.id.0)),
            Object::Type(own) => Some((own.head.id.0, own.head.notes.collation(Part::Whole)?)),
            _ => None,
        });
        let mut known = Vec::new();
        for (id, collation) in [(DEFAULT, DEFAULT)].into_iter().chain(collations) {
            known.extend([
                Datum::Int(id.into()),
                name_of(self.collation_rules(collation)?.collator, is_for_order),
            ]);
        }
        // Only users' collations can be nondeterministic, also in the other parts of the layout.
        if !is_for_order && known.chunks(2).all(|pair| pair[1].is_null()) {
            return Ok(None);
        }
        Ok(Some(Keying::Own { layout, is_for_order, collators: Datum::Record(known.into()) }))
    }

    /// A value that enters or leaves a routine. If its type is `record`, it takes the collations of its fields along.
    pub(crate) fn with_own_collations(&self, value: Expr) -> Result<Expr> {
        let ty = value.ty();
        if ty.element().as_ref().unwrap_or(&ty) != &DataType::Record {
            return Ok(value);
        }
        Ok(match collations_of(&self.shape(&value)?) {
            Datum::Null => value,
            collations => {
                collated::call(&DESCRIBED, vec![value, Expr::Const(collations, DataType::Record)], ty)
            }
        })
    }

    /// The same for the columns of a routine's query.
    pub(crate) fn describe_records(&mut self, bound: &mut BoundQuery) -> Result<()> {
        let mut more = Vec::new();
        for column in bound.columns.iter_mut().filter(|column| is_record(&column.ty)) {
            let value = self.with_own_collations(Expr::column(column.col, column.ty.clone()))?;
            if value.as_column().is_none() {
                column.col = self.draft.new_col();
                more.push((column.col, value));
            }
        }
        bound.rel = std::mem::replace(&mut bound.rel, Rel::single_row()).extended(more);
        Ok(())
    }
}
