//! Structural equality of expressions.

use meridian_datum::{CastContext, DataType, Datum};

use crate::ddl::{behave_alike, keeps_values};
use crate::expr::Expr;

/// Whether two values are one and the same, not only equal: `0` and `0.0`, or a month and 30 days, print differently.
pub fn same_value(a: &Datum, b: &Datum) -> bool {
    let same_all =
        |x: &[Datum], y: &[Datum]| x.len() == y.len() && x.iter().zip(y).all(|(p, q)| same_value(p, q));
    match (a, b) {
        (Datum::Numeric(x), Datum::Numeric(y)) => x == y && x.scale() == y.scale(),
        (Datum::Float4(x), Datum::Float4(y)) => x.to_bits() == y.to_bits(),
        (Datum::Float8(x), Datum::Float8(y)) => x.to_bits() == y.to_bits(),
        (Datum::Char(x), Datum::Char(y)) => x == y,
        (Datum::Interval(x), Datum::Interval(y)) => (x.months, x.days, x.us) == (y.months, y.days, y.us),
        (Datum::Array(x), Datum::Array(y)) => {
            x.dimensions() == y.dimensions() && same_all(x.elements(), y.elements())
        }
        (Datum::Record(x), Datum::Record(y)) => same_all(x, y),
        (Datum::Jsonb(x), Datum::Jsonb(y)) => x == y && format!("{x:?}") == format!("{y:?}"),
        (Datum::Plain(x), Datum::Plain(y)) => x.bytes() == y.bytes(),
        _ => std::mem::discriminant(a) == std::mem::discriminant(b) && a == b,
    }
}

/// Whether two expressions are written alike, so that they have the same value. Volatile calls and subqueries are never
/// the same as anything. An implied cast equals an explicit one, as which the text of an index has it.
pub fn same_expr(a: &Expr, b: &Expr) -> bool {
    alike(a, b, Also::CastContexts)
}

/// Whether one expression may be computed in place of another: they also fail alike.
pub(crate) fn same_outcome(a: &Expr, b: &Expr) -> bool {
    alike(a, b, Also::Nothing)
}

/// Whether two expressions are written alike, volatile calls included: they may have other values each time.
pub(crate) fn same_form(a: &Expr, b: &Expr) -> bool {
    alike(a, b, Also::VolatileCalls)
}

/// Whether two expressions in the clauses of one SELECT are written alike, volatile calls and subqueries included.
/// GROUP BY and ORDER BY find items of the select list so.
pub(crate) fn same_item(a: &Expr, b: &Expr) -> bool {
    alike(a, b, Also::VolatileCallsAndSubqueries)
}

/// `true` if `new` has the value of `old` wherever that had one. Both are bound from one text, `new` with wider columns.
pub(crate) fn same_when_widened(old: &Expr, new: &Expr) -> bool {
    alike(old, new, Also::WiderTypes)
}

/// Operators and functions whose result for integers does not depend on their width, unless it overflows.
const WIDTH_FREE: [&str; 13] = ["=", "<>", "<", "<=", ">", ">=", "+", "-", "*", "/", "%", "abs", "mod"];

fn without_widening(mut e: &Expr) -> &Expr {
    while let Expr::Cast { input, to, .. } = e
        && keeps_values(&input.ty(), to, false)
    {
        e = input;
    }
    e
}

/// Compares the expressions whose types may differ after a widening. `None` leaves them to the usual rules.
fn alike_but_for_width(a: &Expr, b: &Expr) -> Option<bool> {
    use Expr as E;
    let pairs = |x: &[Expr], y: &[Expr], is: fn(&Expr, &Expr) -> bool| {
        x.len() == y.len() && x.iter().zip(y).all(|(p, q)| is(p, q))
    };
    let are_integers: fn(&Expr, &Expr) -> bool = |p, q| p.ty().is_integer() && q.ty().is_integer();
    let are_typed_alike: fn(&Expr, &Expr) -> bool = |p, q| behave_alike(&p.ty(), &q.ty());
    match (a, b) {
        (E::Const(v, _), E::Const(w, _)) => Some(same_value(v, w)),
        (E::Call { function: f, args: x }, E::Call { function: g, args: y })
            if f.def.name == g.def.name && WIDTH_FREE.contains(&f.def.name) && pairs(x, y, are_integers) =>
        {
            Some(pairs(x, y, same_when_widened))
        }
        // A polymorphic function may look at the types of its arguments.
        (E::Call { args: x, .. }, E::Call { args: y, .. })
        | (E::Session { args: x, .. }, E::Session { args: y, .. })
        | (E::Routine { args: x, .. }, E::Routine { args: y, .. })
        | (E::Row(x), E::Row(y)) => (!pairs(x, y, are_typed_alike)).then_some(false),
        (E::Cast { input: x, to: t, .. }, E::Cast { input: y, to: u, .. }) => {
            let is_width_free = are_integers(x, y) && (t.is_number() || t.is_string());
            Some(t == u && (is_width_free || are_typed_alike(x, y)) && same_when_widened(x, y))
        }
        (
            E::AnyAll { all: p, function: f, left: l, array: r },
            E::AnyAll { all: q, function: g, left: m, array: s },
        ) if are_integers(l, m) => {
            Some(p == q && f.def.name == g.def.name && same_when_widened(l, m) && same_when_widened(r, s))
        }
        _ => None,
    }
}

/// What counts as alike although its value may differ.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Also {
    Nothing,
    CastContexts,
    VolatileCalls,
    VolatileCallsAndSubqueries,
    WiderTypes,
}

/// `true` if a type limits the length of its values, or of their elements or fields.
fn has_length(ty: &DataType) -> bool {
    let ty = ty.of_values();
    match ty.element() {
        Some(element) => has_length(&element),
        None if ty.type_modifier() >= 0 => !ty.is_number(),
        None => ty.fields().iter().any(|field| has_length(&field.ty)),
    }
}

fn alike(a: &Expr, b: &Expr, also: Also) -> bool {
    use Expr as E;
    let widens = also == Also::WiderTypes;
    let (a, b) = if widens { (without_widening(a), without_widening(b)) } else { (a, b) };
    if widens && let Some(is_alike) = alike_but_for_width(a, b) {
        return is_alike;
    }
    let may_merge =
        || matches!(also, Also::VolatileCalls | Also::VolatileCallsAndSubqueries) || !a.is_volatile_call();
    let same_expr = |a: &Expr, b: &Expr| alike(a, b, also);
    let list = |x: &[Expr], y: &[Expr]| x.len() == y.len() && x.iter().zip(y).all(|(p, q)| same_expr(p, q));
    match (a, b) {
        (E::Const(Datum::Record(v), t), E::Const(Datum::Record(w), u))
            if !v.type_within(t).is_identical(w.type_within(u)) =>
        {
            false
        }
        (E::Const(v, t), E::Const(w, u)) => t.is_identical(u) && same_value(v, w),
        (E::Column { index: i, .. }, E::Column { index: j, .. })
        | (E::Outer { index: i, .. }, E::Outer { index: j, .. })
        | (E::Param { index: i, .. }, E::Param { index: j, .. }) => i == j,
        (E::Call { function: f, args: x }, E::Call { function: g, args: y }) => {
            std::ptr::eq(f.def, g.def)
                && may_merge()
                && f.result_type.is_identical(&g.result_type)
                && list(x, y)
        }
        (E::Session { function: f, args: x }, E::Session { function: g, args: y }) => {
            f == g && may_merge() && list(x, y)
        }
        (E::Routine { routine: f, args: x }, E::Routine { routine: g, args: y }) => {
            (f.desc.head.id, f.collation, f.has_unicode_cases)
                == (g.desc.head.id, g.collation, g.has_unicode_cases)
                && may_merge()
                && list(x, y)
        }
        (
            E::Cast { input: x, from: f, to: t, context: c },
            E::Cast { input: y, from: g, to: u, context: d },
        ) => {
            // An explicit cast cuts a value that the others refuse.
            let cut_alike = also == Also::CastContexts
                || (*c == CastContext::Explicit) == (*d == CastContext::Explicit)
                || !has_length(t);
            cut_alike && f.is_identical(g) && t.is_identical(u) && same_expr(x, y)
        }
        (E::Domain { input: x, rules: r }, E::Domain { input: y, rules: s }) => {
            r.ty == s.ty && same_expr(x, y)
        }
        (E::And(x), E::And(y)) | (E::Or(x), E::Or(y)) | (E::Row(x), E::Row(y)) => list(x, y),
        (E::Not(x), E::Not(y)) | (E::Shared { input: x, .. }, E::Shared { input: y, .. }) => same_expr(x, y),
        (E::IsNull { input: x, negated: n }, E::IsNull { input: y, negated: m }) => n == m && same_expr(x, y),
        (E::IsBool { input: x, value: v, negated: n }, E::IsBool { input: y, value: w, negated: m }) => {
            v == w && n == m && same_expr(x, y)
        }
        (
            E::IsDistinct { left: a, right: b, negated: n },
            E::IsDistinct { left: c, right: d, negated: m },
        ) => n == m && same_expr(a, c) && same_expr(b, d),
        (E::Case { branches: x, otherwise: o, .. }, E::Case { branches: y, otherwise: p, .. }) => {
            x.len() == y.len()
                && x.iter().zip(y).all(|((a, b), (c, d))| same_expr(a, c) && same_expr(b, d))
                && same_expr(o, p)
        }
        (E::Coalesce { args: x, .. }, E::Coalesce { args: y, .. }) => list(x, y),
        (E::Array { elements: x, ty: t }, E::Array { elements: y, ty: u }) => {
            (widens || t.is_identical(u)) && list(x, y)
        }
        (E::Extremum { greatest: g, args: x, .. }, E::Extremum { greatest: h, args: y, .. }) => {
            g == h && list(x, y)
        }
        (E::NullIf { value: a, equal: b }, E::NullIf { value: c, equal: d }) => {
            same_expr(a, c) && same_expr(b, d)
        }
        (
            E::InSet { input: x, set: s, has_null: h, negated: n },
            E::InSet { input: y, set: t, has_null: i, negated: m },
        ) => h == i && n == m && same_expr(x, y) && s == t,
        (
            E::AnyAll { all: a, function: f, left: l, array: r },
            E::AnyAll { all: b, function: g, left: m, array: s },
        ) => a == b && std::ptr::eq(f.def, g.def) && may_merge() && same_expr(l, m) && same_expr(r, s),
        (E::Subscript { array: a, subscripts: s, .. }, E::Subscript { array: b, subscripts: t, .. }) => {
            same_expr(a, b) && list(s, t)
        }
        (E::Unplanned(x), E::Unplanned(y)) if also == Also::VolatileCallsAndSubqueries => {
            x.written.is_some() && (x.kind, &x.written) == (y.kind, &y.written) && list(&x.left, &y.left)
        }
        _ => false,
    }
}
