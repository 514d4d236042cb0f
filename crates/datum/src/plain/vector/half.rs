//! `halfvec`: a vector whose numbers have 16 bits (binary16 of IEEE 754). It is computed with as a `vector`.

use super::{V, VECTOR, check_count, check_number, data_error, numbers, own, read_numbers};
use crate::cast::CastContext::{self, Assignment, Implicit};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::Ty::{self, Bool, Bytea, Float4Array, Float8, Float8Array, Int4, Int4Array, NumericArray};
use crate::func::{FunctionDef, ScalarFn};
use crate::plain::signature::BITS;
use crate::plain::{Cast, EQ, GE, GT, LE, LT, NE, PlainType, expect_plain, malformed};
use crate::types::TypeInfo;

const NAME: &str = "halfvec";

pub(crate) static HALFVEC: PlainType = PlainType {
    info: TypeInfo {
        oid: 16_001,
        array_oid: 16_002,
        name: NAME,
        array_name: "_halfvec",
        sql_name: NAME,
        ..VECTOR.info
    },
    read: |_, text| stored(read_numbers(NAME, text)?),
    write: |_, bytes| super::write(singles(bytes)),
    receive,
    send,
    fit: |bytes, dimensions, _: CastContext| {
        super::same_size(dimensions as usize, bytes.len() / 2).map(|()| bytes.to_vec())
    },
    ..VECTOR
};

pub(super) const H: Ty = Ty::Plain(&HALFVEC);

const SIGN: u16 = 0x8000;
const INFINITY: u16 = 0x7c00;
/// The least number above zero is 1 / `SUBNORMALS`.
const SUBNORMALS: f32 = 16_777_216.0;

fn to_single(half: u16) -> f32 {
    let magnitude = match half & !SIGN {
        small @ ..0x400 => f32::from(small) / SUBNORMALS,
        INFINITY => f32::INFINITY,
        0x7c01.. => f32::NAN,
        // The exponents' biases are 15 and 127.
        normal => f32::from_bits((u32::from(normal) << 13) + (112 << 23)),
    };
    if half & SIGN == 0 { magnitude } else { -magnitude }
}

/// The nearest half of a finite single, and the even one of two.
fn to_half(single: f32) -> u16 {
    let (magnitude, sign) = (single.abs(), if single.is_sign_negative() { SIGN } else { 0 });
    if magnitude * SUBNORMALS < 1024.0 {
        return sign | (magnitude * SUBNORMALS).round_ties_even() as u16;
    }
    let bits = magnitude.to_bits() - (112 << 23);
    sign | ((bits + 0xfff + ((bits >> 13) & 1)) >> 13).min(u32::from(INFINITY)) as u16
}

fn halves(bytes: &[u8]) -> impl ExactSizeIterator<Item = u16> + '_ {
    bytes.chunks_exact(2).map(|pair| {
        let bits = u16::from_be_bytes([pair[0], pair[1]]);
        if bits & SIGN == 0 { !bits } else { bits & !SIGN }
    })
}

pub(super) fn singles(bytes: &[u8]) -> impl ExactSizeIterator<Item = f32> + '_ {
    halves(bytes).map(to_single)
}

/// The stored form, whose bytes have the order of the numbers.
fn stored(values: impl IntoIterator<Item = f32>) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for value in values {
        check_number(NAME, value)?;
        let half = to_half(value);
        if half & !SIGN == INFINITY {
            return Err(super::out_of_range(NAME, super::write([value]).trim_matches(['[', ']'])));
        }
        bytes.extend((if half & SIGN == 0 { half | SIGN } else { !half }).to_be_bytes());
    }
    check_count(NAME, bytes.len() / 2).map(|()| bytes)
}

pub(super) fn value(values: impl IntoIterator<Item = f32>) -> Result<Datum> {
    stored(values).map(|bytes| HALFVEC.value(bytes))
}

fn receive(bytes: &[u8]) -> Result<Vec<u8>> {
    let (header, rest) = bytes.split_first_chunk::<4>().ok_or_else(|| malformed(NAME))?;
    if rest.len() != 2 * usize::from(u16::from_be_bytes([header[0], header[1]])) || header[2..] != [0, 0] {
        return Err(malformed(NAME));
    }
    stored(rest.chunks_exact(2).map(|pair| to_single(u16::from_be_bytes([pair[0], pair[1]]))))
}

fn send(bytes: &[u8]) -> Vec<u8> {
    let header = [(bytes.len() / 2) as u16, 0];
    header.into_iter().chain(halves(bytes)).flat_map(u16::to_be_bytes).collect()
}

fn of(half: &Datum) -> impl ExactSizeIterator<Item = f32> + '_ {
    singles(expect_plain(half).bytes())
}

/// The `halfvec` of a `vector`.
pub(crate) fn narrowed(vector: &Datum) -> Result<Datum> {
    value(numbers(expect_plain(vector).bytes()))
}

/// Calls a function of two vectors of one size.
fn as_vectors(function: ScalarFn, ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let (left, right) = (of(&a[0]), of(&a[1]));
    if left.len() != right.len() {
        return Err(data_error(format!("different halfvec dimensions {} and {}", left.len(), right.len())));
    }
    function(ctx, &[super::value(left)?, super::value(right)?])
}

fn arithmetic(function: ScalarFn, ctx: &EvalContext, a: &[Datum]) -> Result<Datum> {
    narrowed(&as_vectors(function, ctx, a)?).map_err(|_| SqlError::float_overflow())
}

fn norm(half: &Datum) -> f64 {
    of(half).map(|x| f64::from(x).powi(2)).sum::<f64>().sqrt()
}

const L2: ScalarFn = |ctx, a| as_vectors(super::L2, ctx, a);
const L1: ScalarFn = |ctx, a| as_vectors(super::L1, ctx, a);
const COSINE: ScalarFn = |ctx, a| as_vectors(super::COSINE, ctx, a);
const NEGATIVE_PRODUCT: ScalarFn = |ctx, a| as_vectors(super::NEGATIVE_PRODUCT, ctx, a);
const PLUS: ScalarFn = |ctx, a| arithmetic(super::PLUS, ctx, a);
const MINUS: ScalarFn = |ctx, a| arithmetic(super::MINUS, ctx, a);
const TIMES: ScalarFn = |ctx, a| super::without_underflow(arithmetic(super::TIMES, ctx, a)?, a);
const JOINED: ScalarFn = |_, a| value(of(&a[0]).chain(of(&a[1])));
const FROM: ScalarFn = |ctx, a| super::converted(ctx, a, H);

const fn to_halves(from: Ty, context: CastContext) -> Cast {
    Cast { from, to: H, context, eval: |_, v, _| value(super::dense(v)?) }
}

pub(in crate::plain) const CASTS: &[Cast] = &[
    to_halves(V, Implicit),
    to_halves(super::sparse::S, Assignment),
    to_halves(Int4Array, Assignment),
    to_halves(Float4Array, Assignment),
    to_halves(Float8Array, Assignment),
    to_halves(NumericArray, Assignment),
    Cast { from: H, to: V, context: Assignment, eval: |_, v, _| super::value(of(v)) },
    Cast { from: H, to: Float4Array, context: Assignment, eval: |_, v, _| Ok(super::to_array(of(v))) },
];

pub(in crate::plain) const OPERATORS: &[FunctionDef] = &[
    own("<->", &[H, H], Float8, L2),
    own("<#>", &[H, H], Float8, NEGATIVE_PRODUCT),
    own("<=>", &[H, H], Float8, COSINE),
    own("<+>", &[H, H], Float8, L1),
    own("+", &[H, H], H, PLUS),
    own("-", &[H, H], H, MINUS),
    own("*", &[H, H], H, TIMES),
    own("||", &[H, H], H, JOINED),
];

pub(in crate::plain) const FUNCTIONS: &[FunctionDef] = &[
    own("l2_distance", &[H, H], Float8, L2),
    own("l1_distance", &[H, H], Float8, L1),
    own("cosine_distance", &[H, H], Float8, COSINE),
    own("inner_product", &[H, H], Float8, |ctx, a| as_vectors(super::PRODUCT, ctx, a)),
    own("vector_dims", &[H], Int4, |_, a| Ok(Datum::Int(of(&a[0]).len() as i64))),
    own("l2_norm", &[H], Float8, |_, a| Ok(Datum::Float8(norm(&a[0])))),
    own("l2_normalize", &[H], H, |_, a| {
        let norm = norm(&a[0]);
        value(of(&a[0]).map(|x| if norm > 0.0 { (f64::from(x) / norm) as f32 } else { 0.0 }))
    }),
    own("subvector", &[H, Int4, Int4], H, |_, a| value(super::part(of(&a[0]), a))),
    own("binary_quantize", &[H], BITS, super::QUANTIZED),
    own("halfvec_add", &[H, H], H, PLUS),
    own("halfvec_sub", &[H, H], H, MINUS),
    own("halfvec_mul", &[H, H], H, TIMES),
    own("halfvec_concat", &[H, H], H, JOINED),
    own("halfvec_l2_squared_distance", &[H, H], Float8, |ctx, a| as_vectors(super::L2_SQUARED, ctx, a)),
    own("halfvec_negative_inner_product", &[H, H], Float8, NEGATIVE_PRODUCT),
    own("halfvec_spherical_distance", &[H, H], Float8, |ctx, a| as_vectors(super::SPHERICAL, ctx, a)),
    own("halfvec_eq", &[H, H], Bool, EQ),
    own("halfvec_ne", &[H, H], Bool, NE),
    own("halfvec_lt", &[H, H], Bool, LT),
    own("halfvec_le", &[H, H], Bool, LE),
    own("halfvec_gt", &[H, H], Bool, GT),
    own("halfvec_ge", &[H, H], Bool, GE),
    own("halfvec_cmp", &[H, H], Int4, super::COMPARE),
    own("halfvec_send", &[H], Bytea, super::SEND),
    own("halfvec_accum", &[Float8Array, H], Float8Array, super::ACCUMULATE),
    own("halfvec_combine", &[Float8Array, Float8Array], Float8Array, super::COMBINE),
    own("halfvec_avg", &[Float8Array], H, |_, a| super::average(&a[0])?.map_or(Ok(Datum::Null), value)),
    own("halfvec_to_float4", &[H, Int4, Bool], Float4Array, |_, a| Ok(super::to_array(of(&a[0])))),
    own("halfvec", &[H, Int4, Bool], H, FROM),
    own("vector_to_halfvec", &[V, Int4, Bool], H, FROM),
    own("sparsevec_to_halfvec", &[super::sparse::S, Int4, Bool], H, FROM),
    own("array_to_halfvec", &[Int4Array, Int4, Bool], H, FROM),
    own("array_to_halfvec", &[Float4Array, Int4, Bool], H, FROM),
    own("array_to_halfvec", &[Float8Array, Int4, Bool], H, FROM),
    own("array_to_halfvec", &[NumericArray, Int4, Bool], H, FROM),
];

#[cfg(test)]
mod tests {
    use super::{INFINITY, to_half, to_single};

    #[test]
    fn every_half_is_the_nearest_to_itself_and_ties_go_to_the_even_one() {
        for half in 0..INFINITY - 1 {
            assert_eq!(to_half(to_single(half)), half);
            assert_eq!(to_half(to_single(half).midpoint(to_single(half + 1))), half + half % 2);
        }
        assert_eq!([65_519.0, 65_520.0, -1.0].map(to_half), [0x7bff, INFINITY, 0xbc00]);
    }
}
