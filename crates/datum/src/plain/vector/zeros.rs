//! The two zeros of `vector` and `halfvec`, which are equal although their bytes differ.
//!
//! Keys keep the sign of a zero, because stored ones have it. So a B-tree over vectors tells the two apart.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::half::H;
use super::{V, own};
use crate::datum::Datum;
use crate::func::Ty::{Bool, Int4};
use crate::func::{FunctionDef, def};
use crate::plain::expect_plain;

/// The bytes of numbers that take `width` bytes each, with 0 in the place of -0.
pub(in crate::plain) fn unsigned(bytes: &[u8], width: usize) -> Cow<'_, [u8]> {
    let (negative, positive): ([u8; 4], [u8; 4]) = (super::ordered(-0.0), super::ordered(0.0));
    let mut out = Cow::Borrowed(bytes);
    for (at, number) in bytes.chunks_exact(width).enumerate() {
        // The zeros of a half are the first bytes of those of a single.
        if number[0] == negative[0] && *number == negative[..width] {
            out.to_mut()[at * width..(at + 1) * width].copy_from_slice(&positive[..width]);
        }
    }
    out
}

fn signed_order(a: &[Datum]) -> Ordering {
    expect_plain(&a[0]).bytes().cmp(expect_plain(&a[1]).bytes())
}

macro_rules! earlier {
    ($($symbol:literal $name:literal $holds:ident;)+) => {
        /// Before cluster version 6, -0 was less than 0.
        pub(in crate::plain) const EARLIER: &[FunctionDef] = &[
            $(
                def($symbol, &[V, V], Bool, |_, a| Ok(Datum::Bool(signed_order(a).$holds()))),
                def($symbol, &[H, H], Bool, |_, a| Ok(Datum::Bool(signed_order(a).$holds()))),
                own(concat!("vector_", $name), &[V, V], Bool, |_, a| Ok(Datum::Bool(signed_order(a).$holds()))),
                own(concat!("halfvec_", $name), &[H, H], Bool, |_, a| Ok(Datum::Bool(signed_order(a).$holds()))),
            )+
            own("vector_cmp", &[V, V], Int4, |_, a| Ok(Datum::Int(signed_order(a) as i64))),
            own("halfvec_cmp", &[H, H], Int4, |_, a| Ok(Datum::Int(signed_order(a) as i64))),
        ];
    };
}

earlier! {
    "=" "eq" is_eq;
    "<>" "ne" is_ne;
    "<" "lt" is_lt;
    "<=" "le" is_le;
    ">" "gt" is_gt;
    ">=" "ge" is_ge;
}
