//! `vector` of the extension of that name: embeddings, and how far they are apart. Each number is a `real`.
//!
//! Searches compare with every row. Sums are taken in singles, as pgvector takes them.

pub(crate) mod half;
pub(super) mod sparse;
pub(super) mod zeros;

use std::sync::Arc;

use self::half::{H, HALFVEC};
use self::sparse::{S, SPARSEVEC, Sparse};
use super::signature::BITS;
use super::{Cast, EQ, GE, GT, LE, LT, NE, PlainType, comparisons, expect_plain, malformed};
use crate::array::ArrayValue;
use crate::cast::CastContext::{self, Assignment, Implicit};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::write_f32;
use crate::func::{FunctionDef, ScalarFn, Ty, def};
use crate::state::SqlState;
use crate::types::{DataType, TypeCategory, TypeInfo};

const EXTENSION: &str = "vector";
/// Most numbers of a vector.
const DIMENSIONS_MAX: usize = 16_000;

pub(crate) static VECTOR: PlainType = PlainType {
    info: TypeInfo {
        oid: 16_221,
        array_oid: 16_222,
        name: "vector",
        array_name: "_vector",
        sql_name: "vector",
        len: -1,
        by_value: false,
        align: 'i',
        storage: 'e',
        category: TypeCategory::User,
        preferred: false,
    },
    default_modifier: -1,
    has_hidden: false,
    read: |_, text| stored(read_numbers("vector", text)?),
    write: |_, bytes| write(numbers(bytes)),
    receive,
    send,
    fit,
    family: None,
    suffix: |dimensions| format!("({dimensions})"),
};

const V: Ty = Ty::Plain(&VECTOR);

fn data_error(message: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::DATA_EXCEPTION, message)
}

/// A number's bytes with its order.
fn ordered(value: f32) -> [u8; 4] {
    let bits = value.to_bits();
    (if bits >> 31 == 1 { !bits } else { bits | 1 << 31 }).to_be_bytes()
}

pub(super) fn numbers(bytes: &[u8]) -> impl ExactSizeIterator<Item = f32> + '_ {
    bytes.chunks_exact(4).map(|chunk| {
        let bits = u32::from_be_bytes(chunk.try_into().expect("four bytes"));
        f32::from_bits(if bits >> 31 == 1 { bits & !(1 << 31) } else { !bits })
    })
}

/// The stored form.
///
/// # Errors
/// 22000 for numbers that no distance can be computed of, and for too many or none.
fn stored(values: impl IntoIterator<Item = f32>) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for value in values {
        check_number("vector", value)?;
        bytes.extend(ordered(value));
    }
    check_count("vector", bytes.len() / 4).map(|()| bytes)
}

fn check_number(name: &str, value: f32) -> Result<()> {
    match value {
        _ if value.is_finite() => Ok(()),
        _ if value.is_nan() => Err(data_error(format!("NaN not allowed in {name}"))),
        _ => Err(data_error(format!("infinite value not allowed in {name}"))),
    }
}

fn check_count(name: &str, dimensions: usize) -> Result<()> {
    match dimensions {
        0 => Err(data_error(format!("{name} must have at least 1 dimension"))),
        1..=DIMENSIONS_MAX => Ok(()),
        _ => {
            let message = format!("{name} cannot have more than {DIMENSIONS_MAX} dimensions");
            Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
        }
    }
}

/// Checks the number in `vector(3)`. `None` for a type of another extension.
pub(super) fn check_modifier(of: &PlainType, dimensions: i64) -> Option<Result<()>> {
    let most = match of {
        _ if *of == VECTOR || *of == HALFVEC => DIMENSIONS_MAX,
        _ if *of == SPARSEVEC => sparse::DIMENSIONS_MAX,
        _ => return None,
    };
    let refused =
        |why: String| Err(SqlError::invalid_parameter(format!("dimensions for type {} {why}", of.info.name)));
    Some(match dimensions {
        ..1 => refused("must be at least 1".to_owned()),
        _ if dimensions > most as i64 => refused(format!("cannot exceed {most}")),
        _ => Ok(()),
    })
}

fn out_of_range(name: &str, number: &str) -> SqlError {
    SqlError::new(
        SqlState::NUMERIC_VALUE_OUT_OF_RANGE,
        format!("\"{number}\" is out of range for type {name}"),
    )
}

/// A number within the text `whole`.
fn read_number(name: &str, part: &str, whole: &str) -> Result<f32> {
    let value: f32 = part.trim().parse().map_err(|_| SqlError::invalid_text(name, whole))?;
    let is_word = || part.contains(|c: char| c.is_ascii_alphabetic() && !matches!(c, 'e' | 'E'));
    if value.is_infinite() && !is_word() { Err(out_of_range(name, part.trim())) } else { Ok(value) }
}

fn read_numbers(name: &str, text: &str) -> Result<Vec<f32>> {
    let malformed = |detail: Option<&'static str>| {
        let error = SqlError::invalid_text(name, text);
        detail.map_or_else(|| error.clone(), |detail| error.clone().with_detail(detail))
    };
    let trimmed = text.trim();
    let Some(inner) = trimmed.strip_prefix('[') else {
        return Err(malformed(Some("Vector contents must start with \"[\".")));
    };
    let Some((inner, behind)) = inner.split_once(']') else { return Err(malformed(None)) };
    if !behind.is_empty() {
        return Err(malformed(Some("Junk after closing right brace.")));
    }
    if inner.trim().is_empty() {
        return Ok(Vec::new());
    }
    inner.split(',').map(|part| read_number(name, part, text)).collect()
}

fn write(values: impl IntoIterator<Item = f32>) -> String {
    let mut out = vec![b'['];
    for (i, value) in values.into_iter().enumerate() {
        if i > 0 {
            out.push(b',');
        }
        write_f32(value, &mut out);
    }
    out.push(b']');
    String::from_utf8(out).expect("numbers are ASCII")
}

/// The number of dimensions, two bytes that mean nothing, and the numbers.
fn receive(bytes: &[u8]) -> Result<Vec<u8>> {
    let (header, rest) = bytes.split_first_chunk::<4>().ok_or_else(|| malformed("vector"))?;
    let count = usize::from(u16::from_be_bytes([header[0], header[1]]));
    if rest.len() != 4 * count || header[2..] != [0, 0] {
        return Err(malformed("vector"));
    }
    stored(rest.chunks_exact(4).map(|chunk| f32::from_be_bytes(chunk.try_into().expect("four bytes"))))
}

fn send(bytes: &[u8]) -> Vec<u8> {
    let values = numbers(bytes);
    let mut out = (values.len() as u16).to_be_bytes().to_vec();
    out.extend([0, 0]);
    values.for_each(|value| out.extend(value.to_be_bytes()));
    out
}

fn fit(bytes: &[u8], dimensions: i32, _: CastContext) -> Result<Vec<u8>> {
    let own = bytes.len() / 4;
    if own != dimensions as usize {
        return Err(data_error(format!("expected {dimensions} dimensions, not {own}")));
    }
    Ok(bytes.to_vec())
}

fn value(values: impl IntoIterator<Item = f32>) -> Result<Datum> {
    stored(values).map(|bytes| VECTOR.value(bytes))
}

/// All numbers of a vector of any type, or of an array.
pub(super) fn dense(value: &Datum) -> Result<Vec<f32>> {
    let array = match value {
        Datum::Array(array) => array,
        _ if expect_plain(value).is_of(&HALFVEC) => {
            return Ok(half::singles(expect_plain(value).bytes()).collect());
        }
        _ if expect_plain(value).is_of(&SPARSEVEC) => {
            let sparse = Sparse::of(expect_plain(value).bytes());
            return check_count("vector", sparse.dimensions).map(|()| sparse.dense());
        }
        _ => return Ok(numbers(expect_plain(value).bytes()).collect()),
    };
    if array.dimensions().len() > 1 {
        return Err(data_error("array must be 1-D"));
    }
    let number = |element: &Datum| {
        Ok(match element {
            Datum::Int(v) => *v as f32,
            Datum::Float4(v) => *v,
            Datum::Float8(v) => *v as f32,
            Datum::Numeric(v) => v.to_f64() as f32,
            _ => {
                let message = "array must not contain nulls";
                return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
            }
        })
    };
    array.elements().iter().map(number).collect()
}

/// The function behind a cast: `(value, modifier, is_explicit)`.
fn converted(ctx: &EvalContext, a: &[Datum], to: Ty) -> Result<Datum> {
    let Ty::Plain(to) = to else { return Err(SqlError::internal("vectors are of plain types")) };
    let to = DataType::Plain(to.plain().with_modifier(a[1].expect_int().unwrap_or(-1) as i32));
    // Casts from arrays of all numbers are the same.
    let from =
        if let Datum::Plain(vector) = &a[0] { vector.data_type() } else { DataType::array(DataType::Float8) };
    crate::cast::cast(ctx, a[0].clone(), &from, &to, CastContext::Explicit)
}

fn to_array(values: impl Iterator<Item = f32>) -> Datum {
    let elements = values.map(Datum::Float4).collect();
    Datum::Array(Arc::new(ArrayValue::new(DataType::Float4, elements)))
}

pub(super) const CASTS: &[Cast] = &[
    Cast {
        from: V,
        to: Float4Array,
        context: Implicit,
        eval: |_, v, _| Ok(to_array(numbers(expect_plain(v).bytes()))),
    },
    Cast { from: Int4Array, to: V, context: Assignment, eval: |_, v, _| value(dense(v)?) },
    Cast { from: Float4Array, to: V, context: Assignment, eval: |_, v, _| value(dense(v)?) },
    Cast { from: Float8Array, to: V, context: Assignment, eval: |_, v, _| value(dense(v)?) },
    Cast { from: NumericArray, to: V, context: Assignment, eval: |_, v, _| value(dense(v)?) },
];

/// The numbers of two vectors of one size.
fn pairs(a: &[Datum]) -> Result<impl Iterator<Item = (f32, f32)> + '_> {
    let (left, right) = (expect_plain(&a[0]).bytes(), expect_plain(&a[1]).bytes());
    if left.len() != right.len() {
        let message = format!("different vector dimensions {} and {}", left.len() / 4, right.len() / 4);
        return Err(data_error(message));
    }
    Ok(numbers(left).zip(numbers(right)))
}

fn sum(a: &[Datum], of: fn(f32, f32) -> f32) -> Result<f64> {
    // `Iterator::sum` begins at -0, which a sum of negative zeros would keep.
    Ok(f64::from(pairs(a)?.fold(0.0_f32, |total, (x, y)| total + of(x, y))))
}

fn squares(vector: &Datum) -> f64 {
    f64::from(numbers(expect_plain(vector).bytes()).map(|x| x * x).sum::<f32>())
}

/// The length is summed in doubles, where no square of a single overflows or vanishes.
fn norm(vector: &Datum) -> f64 {
    numbers(expect_plain(vector).bytes()).map(|x| f64::from(x).powi(2)).sum::<f64>().sqrt()
}

fn normalized(vector: &Datum, norm: f64) -> Result<Datum> {
    let scaled = |v: f32| if norm > 0.0 { (f64::from(v) / norm) as f32 } else { 0.0 };
    value(numbers(expect_plain(vector).bytes()).map(scaled))
}

fn cosine(a: &[Datum]) -> Result<f64> {
    let similarity = sum(a, |x, y| x * y)? / (squares(&a[0]) * squares(&a[1])).sqrt();
    Ok(1.0 - similarity.clamp(-1.0, 1.0))
}

/// A vector of what is computed of each pair of numbers.
fn each(a: &[Datum], of: fn(f32, f32) -> f32) -> Result<Datum> {
    let values: Vec<f32> = pairs(a)?.map(|(x, y)| of(x, y)).collect();
    if values.iter().any(|v| v.is_infinite()) {
        return Err(SqlError::float_overflow());
    }
    value(values)
}

/// Refuses vectors of different sizes in one aggregate.
pub(crate) fn same_size(first: usize, other: usize) -> Result<()> {
    if first == other {
        return Ok(());
    }
    Err(data_error(format!("expected {first} dimensions, not {other}")))
}

/// The sum of vectors so far, in doubles as pgvector has them.
pub(crate) fn add(sum: &mut Vec<f64>, vector: &Datum) -> Result<()> {
    let values = dense(vector)?;
    if sum.is_empty() {
        sum.resize(values.len(), 0.0);
    }
    same_size(sum.len(), values.len())?;
    sum.iter_mut().zip(values).for_each(|(sum, value)| *sum += f64::from(value));
    Ok(())
}

/// The vector of a sum, divided by the number of vectors or by 1.
pub(crate) fn divided(sum: &[f64], by: f64) -> Result<Datum> {
    let values: Vec<f32> = sum.iter().map(|v| (v / by) as f32).collect();
    if values.iter().any(|v| v.is_infinite()) {
        return Err(SqlError::float_overflow());
    }
    value(values)
}

const fn own(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    def(name, args, result, eval).of(EXTENSION)
}

/// Refuses a product of two vectors in which a number has vanished.
fn without_underflow(product: Datum, a: &[Datum]) -> Result<Datum> {
    let factors = dense(&a[0])?.into_iter().zip(dense(&a[1])?);
    match dense(&product)?.into_iter().zip(factors).any(|(z, (x, y))| z == 0.0 && x != 0.0 && y != 0.0) {
        true => Err(SqlError::float_underflow()),
        false => Ok(product),
    }
}

/// The numbers that `subvector(vector, start, count)` keeps.
fn part(values: impl Iterator<Item = f32>, a: &[Datum]) -> Vec<f32> {
    let (start, count) = (a[1].expect_int().unwrap_or(1), a[2].expect_int().unwrap_or(0));
    values.zip(1..).filter(|(_, at)| (start..start + count).contains(at)).map(|(value, _)| value).collect()
}

/// The state of `avg` as its functions show it: the number of vectors, then their sum.
fn state(array: &Datum) -> Result<(f64, Vec<f64>)> {
    let number = |element: &Datum| if let Datum::Float8(x) = element { Some(*x) } else { None };
    let all: Option<Vec<f64>> =
        array.expect_array().and_then(|array| array.elements().iter().map(number).collect());
    let parts = all.as_deref().and_then(<[f64]>::split_first);
    parts.map(|(count, sum)| (*count, sum.to_vec())).ok_or_else(|| data_error("expected state array"))
}

fn state_array(count: f64, sum: Vec<f64>) -> Datum {
    let elements = std::iter::once(count).chain(sum).map(Datum::Float8).collect();
    Datum::Array(Arc::new(ArrayValue::new(DataType::Float8, elements)))
}

fn average(array: &Datum) -> Result<Option<Vec<f32>>> {
    let (count, sum) = state(array)?;
    Ok((count != 0.0).then(|| sum.iter().map(|x| (x / count) as f32).collect()))
}

/// How many places of two bit strings have a one in both, and in one alone.
fn overlap(left: &[u8], right: &[u8]) -> Result<(usize, usize)> {
    if left.len() != right.len() {
        return Err(data_error(format!("different bit lengths {} and {}", left.len(), right.len())));
    }
    let ones =
        |join: fn(u8, u8) -> u8| left.iter().zip(right).filter(|(x, y)| join(**x, **y) & 1 == 1).count();
    Ok((ones(|x, y| x & y), ones(|x, y| x ^ y)))
}

pub(super) fn jaccard((both, one): (usize, usize)) -> f64 {
    if both == 0 { 1.0 } else { 1.0 - both as f64 / (both + one) as f64 }
}

const HAMMING: ScalarFn =
    |_, a| Ok(Datum::Float8(overlap(expect_plain(&a[0]).bytes(), expect_plain(&a[1]).bytes())?.1 as f64));
const JACCARD: ScalarFn =
    |_, a| Ok(Datum::Float8(jaccard(overlap(expect_plain(&a[0]).bytes(), expect_plain(&a[1]).bytes())?)));
const QUANTIZED: ScalarFn = |ctx, a| {
    let digits: String = dense(&a[0])?.iter().map(|x| if *x > 0.0 { '1' } else { '0' }).collect();
    super::bits::BIT.plain().read(ctx, &digits)
};
const ACCUMULATE: ScalarFn = |_, a| {
    let (count, mut sum) = state(&a[0])?;
    add(&mut sum, &a[1])?;
    Ok(state_array(count + 1.0, sum))
};
const COMBINE: ScalarFn = |_, a| match (state(&a[0])?, state(&a[1])?) {
    ((0.0, _), _) => Ok(a[1].clone()),
    (_, (0.0, _)) => Ok(a[0].clone()),
    ((count, sum), (more, other)) => {
        same_size(sum.len(), other.len())?;
        Ok(state_array(count + more, sum.iter().zip(other).map(|(x, y)| x + y).collect()))
    }
};
const COMPARE: ScalarFn = |_, a| Ok(Datum::Int(super::compare(a) as i64));
const SEND: ScalarFn = |_, a| Ok(Datum::bytea(expect_plain(&a[0]).send()));
const FROM: ScalarFn = |ctx, a| converted(ctx, a, V);
const JOINED: ScalarFn =
    |_, a| value(numbers(expect_plain(&a[0]).bytes()).chain(numbers(expect_plain(&a[1]).bytes())));
const PRODUCT: ScalarFn = |_, a| sum(a, |x, y| x * y).map(Datum::Float8);
const NEGATIVE_PRODUCT: ScalarFn = |_, a| Ok(Datum::Float8(-sum(a, |x, y| x * y)?));
const SPHERICAL: ScalarFn =
    |_, a| Ok(Datum::Float8(sum(a, |x, y| x * y)?.clamp(-1.0, 1.0).acos() / std::f64::consts::PI));
const L2_SQUARED: ScalarFn = |_, a| sum(a, |x, y| (x - y) * (x - y)).map(Datum::Float8);
const L2: ScalarFn = |_, a| Ok(Datum::Float8(sum(a, |x, y| (x - y) * (x - y))?.sqrt()));
const L1: ScalarFn = |_, a| sum(a, |x, y| (x - y).abs()).map(Datum::Float8);
const COSINE: ScalarFn = |_, a| cosine(a).map(Datum::Float8);
const PLUS: ScalarFn = |_, a| each(a, |x, y| x + y);
const MINUS: ScalarFn = |_, a| each(a, |x, y| x - y);
const TIMES: ScalarFn = |_, a| without_underflow(each(a, |x, y| x * y)?, a);

comparisons!(&[V, V], &[H, H], &[S, S]);

use Ty::{Bool, Bytea, Float4Array, Float8, Float8Array, Int4, Int4Array, NumericArray};

pub(super) const OPERATORS: &[FunctionDef] = &[
    own("<->", &[V, V], Float8, L2),
    own("<#>", &[V, V], Float8, NEGATIVE_PRODUCT),
    own("<=>", &[V, V], Float8, COSINE),
    own("<+>", &[V, V], Float8, L1),
    own("+", &[V, V], V, PLUS),
    own("-", &[V, V], V, MINUS),
    own("*", &[V, V], V, TIMES),
    own("||", &[V, V], V, JOINED),
    own("<~>", &[BITS, BITS], Float8, HAMMING),
    own("<%>", &[BITS, BITS], Float8, JACCARD),
];

/// Before cluster version 6, a length was summed in singles.
pub(super) const EARLIER: &[FunctionDef] = &[
    own("vector_norm", &[V], Float8, |_, a| Ok(Datum::Float8(squares(&a[0]).sqrt()))),
    own("l2_normalize", &[V], V, |_, a| normalized(&a[0], squares(&a[0]).sqrt())),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    own("l2_distance", &[V, V], Float8, L2),
    own("l1_distance", &[V, V], Float8, L1),
    own("cosine_distance", &[V, V], Float8, COSINE),
    own("inner_product", &[V, V], Float8, PRODUCT),
    own("vector_dims", &[V], Int4, |_, a| Ok(Datum::Int(numbers(expect_plain(&a[0]).bytes()).len() as i64))),
    own("vector_norm", &[V], Float8, |_, a| Ok(Datum::Float8(norm(&a[0])))),
    own("l2_normalize", &[V], V, |_, a| normalized(&a[0], norm(&a[0]))),
    own("subvector", &[V, Int4, Int4], V, |_, a| value(part(numbers(expect_plain(&a[0]).bytes()), a))),
    own("binary_quantize", &[V], BITS, QUANTIZED),
    own("hamming_distance", &[BITS, BITS], Float8, HAMMING),
    own("jaccard_distance", &[BITS, BITS], Float8, JACCARD),
    own("vector_add", &[V, V], V, PLUS),
    own("vector_sub", &[V, V], V, MINUS),
    own("vector_mul", &[V, V], V, TIMES),
    own("vector_concat", &[V, V], V, JOINED),
    own("vector_l2_squared_distance", &[V, V], Float8, L2_SQUARED),
    own("vector_negative_inner_product", &[V, V], Float8, NEGATIVE_PRODUCT),
    own("vector_spherical_distance", &[V, V], Float8, SPHERICAL),
    own("vector_eq", &[V, V], Bool, EQ),
    own("vector_ne", &[V, V], Bool, NE),
    own("vector_lt", &[V, V], Bool, LT),
    own("vector_le", &[V, V], Bool, LE),
    own("vector_gt", &[V, V], Bool, GT),
    own("vector_ge", &[V, V], Bool, GE),
    own("vector_cmp", &[V, V], Int4, COMPARE),
    own("vector_send", &[V], Bytea, SEND),
    own("vector_accum", &[Float8Array, V], Float8Array, ACCUMULATE),
    own("vector_combine", &[Float8Array, Float8Array], Float8Array, COMBINE),
    own("vector_avg", &[Float8Array], V, |_, a| average(&a[0])?.map_or(Ok(Datum::Null), value)),
    own("vector_to_float4", &[V, Int4, Bool], Float4Array, |_, a| {
        Ok(to_array(numbers(expect_plain(&a[0]).bytes())))
    }),
    own("vector", &[V, Int4, Bool], V, FROM),
    own("halfvec_to_vector", &[H, Int4, Bool], V, FROM),
    own("sparsevec_to_vector", &[S, Int4, Bool], V, FROM),
    own("array_to_vector", &[Int4Array, Int4, Bool], V, FROM),
    own("array_to_vector", &[Float4Array, Int4, Bool], V, FROM),
    own("array_to_vector", &[Float8Array, Int4, Bool], V, FROM),
    own("array_to_vector", &[NumericArray, Int4, Bool], V, FROM),
];
