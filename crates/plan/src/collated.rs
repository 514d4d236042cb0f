//! Builds and recognises the calls that stand for collated operations.

use std::sync::Arc;

use meridian_datum::collation::{
    Collator, KEY, LABEL, PARTS_KEY, PARTS_VALUE, TEXT, VERSION, has_keys, key_of_parts, key_type,
};
use meridian_datum::plain::is_reordered;
use meridian_datum::{DataType, Datum, FunctionDef, ResolvedFunction, Result};

use crate::bind::{OWN_KEY, own_key};
use crate::expr::Expr;
use crate::optimize::strip_relabel;

pub(crate) fn call(def: &'static FunctionDef, args: Vec<Expr>, result_type: DataType) -> Expr {
    let arg_types = args.iter().map(Expr::ty).collect();
    Expr::Call { function: Arc::new(ResolvedFunction { def, arg_types, result_type }), args }
}

pub(crate) fn oid(oid: u32) -> Expr {
    Expr::Const(Datum::Int(i64::from(oid)), DataType::Oid)
}

/// The sort key of a text, or the keys of an array of texts.
pub(crate) fn key(text: &Expr, collator: Collator) -> Expr {
    let ty = if text.ty().base().is_array() { DataType::array(key_type()) } else { key_type() };
    // A cast to `name` may cut the text.
    match if text.ty() == DataType::Name { text } else { strip_relabel(text) } {
        Expr::Const(value, _) => Expr::Const(collator.key(value), ty),
        text => call(&KEY, vec![text.clone(), Expr::Const(Datum::text(collator.name()), DataType::Text)], ty),
    }
}

/// How values become the keys that are compared in their place.
pub(crate) enum Keying {
    /// Texts, or arrays of texts.
    Text(Collator),
    /// Values that hold texts, with the layout that [`PARTS_KEY`] takes.
    Parts(Datum),
    /// The same where rows carry their collations, with the further arguments of [`OWN_KEY`].
    Own { layout: Datum, is_for_order: bool, collators: Datum },
}

impl Keying {
    /// The key of an expression, without its labels.
    pub(crate) fn of(&self, value: &Expr) -> Expr {
        let mut value = value.clone();
        unlabel(&mut value);
        match self {
            Keying::Text(collator) => key(&value, *collator),
            Keying::Own { layout, is_for_order, collators } => {
                let ty = if value.ty().base().is_array() {
                    DataType::array(DataType::Record)
                } else {
                    DataType::Record
                };
                let collators = Expr::Const(collators.clone(), DataType::Record);
                call(&OWN_KEY, vec![value, layout_constant(layout), Expr::bool(*is_for_order), collators], ty)
            }
            Keying::Parts(layout) => {
                let own = value.ty().base();
                let single = own.element().unwrap_or_else(|| own.clone());
                let is_text = single.is_collatable()
                    || single == DataType::InternalChar
                    || is_reordered(&single.base());
                let one = if is_text { key_type() } else { DataType::Record };
                let ty = if own.is_array() { DataType::array(one) } else { one };
                call(&PARTS_KEY, vec![value, layout_constant(layout)], ty)
            }
        }
    }

    pub(crate) fn of_constant(&self, value: &Datum) -> Result<Datum> {
        match self {
            Keying::Text(collator) => Ok(collator.key(value)),
            Keying::Parts(layout) => key_of_parts(value, layout),
            Keying::Own { layout, is_for_order, collators } => {
                let args = [value.clone(), layout.clone(), Datum::Bool(*is_for_order), collators.clone()];
                own_key(&args)
            }
        }
    }
}

/// A layout is a row of layouts, the mark of a row that carries its own, or the name of a collator.
fn layout_constant(layout: &Datum) -> Expr {
    let ty = match layout {
        Datum::Record(_) => DataType::Record,
        Datum::Bool(_) => DataType::Bool,
        _ => DataType::Text,
    };
    Expr::Const(layout.clone(), ty)
}

/// The inverse of [`Keying::of`], for a value of type `ty`.
pub(crate) fn text(key: Expr, ty: DataType) -> Expr {
    if !has_keys(&ty) {
        return call(&PARTS_VALUE, vec![key], ty);
    }
    let element = ty.element().unwrap_or_else(|| ty.clone()).base();
    call(&TEXT, vec![key, oid(element.oid())], ty)
}

fn arguments<'e>(e: &'e Expr, def: &'static FunctionDef) -> Option<&'e [Expr]> {
    match e {
        Expr::Call { function, args } if std::ptr::eq(function.def, def) => Some(args),
        _ => None,
    }
}

/// The text and the collator of an expression that makes a sort key.
pub fn as_key(e: &Expr) -> Option<(&Expr, Collator)> {
    let [text, name] = arguments(e, &KEY)? else { return None };
    Some((text, Collator::stored(name.as_const()?.expect_str()?, VERSION).ok()?))
}

/// `true` for an expression that [`Keying::of`] has made.
pub(crate) fn is_keyed(e: &Expr) -> bool {
    arguments(e, &KEY).or(arguments(e, &PARTS_KEY)).or(arguments(e, &OWN_KEY)).is_some()
}

/// The operand that a key part with this collator can be searched for: a text, or the text within its sort key.
pub(crate) fn searched(e: &Expr, collator: Option<Collator>) -> Option<&Expr> {
    collator.map_or(Some(e), |own| as_key(e).filter(|(_, used)| *used == own).map(|(text, _)| text))
}

/// The text under a label, its collation, and `true` if COLLATE named that.
pub(crate) fn as_label(e: &Expr) -> Option<(&Expr, u32, bool)> {
    let [text, oid, is_explicit] = arguments(e, &LABEL)? else { return None };
    Some((text, oid.as_const()?.expect_int()? as u32, is_explicit.as_const()?.expect_bool()?))
}

/// Removes all labels. Returns `false` if there were none.
pub(crate) fn unlabel(e: &mut Expr) -> bool {
    let mut found = false;
    e.for_each_child_mut(&mut |child| found |= unlabel(child));
    if as_label(e).is_some()
        && let Expr::Call { args, .. } = e
    {
        *e = args.swap_remove(0);
        return true;
    }
    found
}
