//! Derives a condition on the primary key from bounds on `ctid`, so that a range of pages costs its own rows.

use meridian_datum::plain::{KeyShape, tid_ends};
use meridian_datum::{DataType, Datum, EvalContext, lookup_operator};

use crate::bind::system_column::{TID_CUT, key_of_ctid};
use crate::bounds::built_in;
use crate::expr::Expr;
use crate::logical::{ColSet, Get};

/// One side of a range.
struct Bound<'e> {
    shape: KeyShape,
    /// The first column of the key.
    key: &'e Expr,
    value: &'e Expr,
    is_lower: bool,
}

fn bound<'e>(get: &Get, cond: &'e Expr) -> Option<Bound<'e>> {
    let Expr::Call { function, args } = cond else { return None };
    let [Expr::Call { function: cut, args: operands }, Expr::Const(Datum::Int(0), _)] = args.as_slice()
    else {
        return None;
    };
    let ([left, right], TID_CUT, ">=" | "<") = (operands.as_slice(), cut.def.name, function.def.name) else {
        return None;
    };
    let (own, is_inclusive) = (ColSet::from_cols(get.cols.iter().copied()), function.def.name == ">=");
    [(left, right, is_inclusive), (right, left, !is_inclusive)].into_iter().find_map(
        |(ctid, value, is_lower)| {
            let (shape, key) = key_of_ctid(ctid)?;
            let is_range = key.cols().intersects(&own) && value.is_pure() && value.may_hoist(&own);
            is_range.then_some(Bound { shape, key, value, is_lower })
        },
    )
}

fn compare(symbol: &str, left: Expr, right: Expr) -> Option<Expr> {
    let function = lookup_operator(symbol, Some(&left.ty()), &right.ty()).ok()?.into();
    Some(Expr::Call { function, args: vec![left, right] })
}

/// A call with constant arguments becomes its value, which the estimates can use.
fn folded(call: Expr) -> Option<Expr> {
    let Expr::Call { function, args } = &call else { return Some(call) };
    let constant = |arg: &Expr| if let Expr::Const(value, _) = arg { Some(value.clone()) } else { None };
    let Some(values) = args.iter().map(constant).collect::<Option<Vec<_>>>() else { return Some(call) };
    Some(Expr::Const(function.call(&EvalContext::default(), &values).ok()?, call.ty()))
}

/// A condition that the bounds among `conds` imply. It reads no column if all of the table's `ctid`s are wide.
pub(super) fn implied(get: &Get, conds: &crate::logical::Conjuncts) -> Option<Expr> {
    let bounds: Vec<Bound<'_>> = conds.iter().filter_map(|cond| bound(get, cond)).collect();
    let first = bounds.first()?;
    let [lower, upper] = [true, false].map(|is_lower| bounds.iter().find(|bound| bound.is_lower == is_lower));
    let tid = DataType::from_name("tid")?;
    let or_end =
        |bound: Option<&Bound<'_>>, end| bound.map_or(Expr::Const(end, tid.clone()), |b| b.value.clone());
    let [least, greatest] = tid_ends();
    let (low, high) = (or_end(lower, least), or_end(upper, greatest));
    let edge = |edge: usize| {
        let [shape, edge] =
            [first.shape as i64, edge as i64].map(|n| Expr::Const(Datum::Int(n), DataType::Int4));
        folded(built_in("meridian_ctid_span", vec![shape, edge, low.clone(), high.clone()])?)
    };
    if first.shape == KeyShape::Wide {
        return compare("<=", edge(0)?, edge(1)?);
    }
    if !matches!(first.key, Expr::Column { .. }) || !first.key.ty().is_integer() {
        return None;
    }
    let mut spans = Vec::new();
    for span in 0..first.shape.span_count() {
        match (edge(2 * span)?, edge(2 * span + 1)?) {
            (Expr::Const(Datum::Int(start), _), Expr::Const(Datum::Int(end), _)) if start > end => {}
            (start, end) => {
                let ends =
                    vec![compare(">=", first.key.clone(), start)?, compare("<=", first.key.clone(), end)?];
                spans.push(Expr::And(ends));
            }
        }
    }
    Some(match spans.len() {
        0 => Expr::Const(Datum::Bool(false), DataType::Bool),
        1 => spans.remove(0),
        _ => Expr::Or(spans),
    })
}
