//! `*=` and its family, which compare records by the representation of their fields: `1.0` and `1.00` differ.

use std::cmp::Ordering;

use crate::datum::Datum;
use crate::func::registry::{FunctionDef, Ty, def};

const RECORDS: &[Ty] = &[Ty::Record, Ty::Record];

pub(super) static OPERATORS: &[FunctionDef] = &[
    def("*=", RECORDS, Ty::Bool, |_, a| Ok(Datum::Bool(order(&a[0], &a[1]).is_eq()))),
    def("*<>", RECORDS, Ty::Bool, |_, a| Ok(Datum::Bool(order(&a[0], &a[1]).is_ne()))),
    def("*<", RECORDS, Ty::Bool, |_, a| Ok(Datum::Bool(order(&a[0], &a[1]).is_lt()))),
    def("*<=", RECORDS, Ty::Bool, |_, a| Ok(Datum::Bool(order(&a[0], &a[1]).is_le()))),
    def("*>", RECORDS, Ty::Bool, |_, a| Ok(Datum::Bool(order(&a[0], &a[1]).is_gt()))),
    def("*>=", RECORDS, Ty::Bool, |_, a| Ok(Datum::Bool(order(&a[0], &a[1]).is_ge()))),
];

/// A total order in which only identical values are equal. As in PostgreSQL, NULL comes last and numbers of a fixed
/// size compare as unsigned bits.
fn order(a: &Datum, b: &Datum) -> Ordering {
    // Where no items differ, the ordinary comparison tells shapes apart, and reports records of different types.
    let of_lists = |x: &[Datum], y: &[Datum]| {
        let alike = x.iter().zip(y).take_while(|(p, q)| p.is_null() || q.is_null() || p.rank() == q.rank());
        alike.map(|(p, q)| order(p, q)).find(|o| o.is_ne()).unwrap_or_else(|| a.cmp(b))
    };
    match (a, b) {
        (Datum::Null, _) | (_, Datum::Null) => a.is_null().cmp(&b.is_null()),
        (Datum::Int(x), Datum::Int(y)) => (*x as u64).cmp(&(*y as u64)),
        (Datum::Float4(x), Datum::Float4(y)) => x.to_bits().cmp(&y.to_bits()),
        (Datum::Float8(x), Datum::Float8(y)) => x.to_bits().cmp(&y.to_bits()),
        (Datum::Numeric(x), Datum::Numeric(y)) => x.scale().cmp(&y.scale()).then_with(|| a.cmp(b)),
        (Datum::Char(x), Datum::Char(y)) => x.as_bytes().cmp(y.as_bytes()),
        (Datum::Interval(x), Datum::Interval(y)) => (x.months, x.days, x.us).cmp(&(y.months, y.days, y.us)),
        (Datum::Record(x), Datum::Record(y)) => of_lists(x, y),
        (Datum::Array(x), Datum::Array(y)) => of_lists(x.elements(), y.elements()),
        (Datum::Plain(x), Datum::Plain(y)) => x.bytes().cmp(y.bytes()),
        // Equal documents may differ in the scale of their numbers.
        (Datum::Jsonb(x), Datum::Jsonb(y)) => a.cmp(b).then_with(|| format!("{x:?}").cmp(&format!("{y:?}"))),
        _ => a.cmp(b),
    }
}
