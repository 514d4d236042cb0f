//! `vector` of the extension of that name: embeddings, and how far they are apart. Each number is a `real`.
//!
//! Searches compare with every row. Sums are taken in singles, as pgvector takes them.

use std::sync::Arc;

use super::{Cast, PlainType, comparisons, malformed, plain};
use crate::array::ArrayValue;
use crate::cast::CastContext::{self, Assignment, Implicit};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::write_f32;
use crate::func::{FunctionDef, ScalarFn, Ty, def};
use crate::state::SqlState;
use crate::types::{DataType, TypeCategory, TypeInfo};

const EXTENSION: &str = "vector";
/// Most numbers of a vector.
pub(super) const DIMENSIONS_MAX: usize = 16_000;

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
    read: |_, text| read(text),
    write: |_, bytes| write(bytes),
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
        if value.is_nan() {
            return Err(data_error("NaN not allowed in vector"));
        }
        if value.is_infinite() {
            return Err(data_error("infinite value not allowed in vector"));
        }
        bytes.extend(ordered(value));
    }
    match bytes.len() / 4 {
        0 => Err(data_error("vector must have at least 1 dimension")),
        n if n > DIMENSIONS_MAX => {
            let message = format!("vector cannot have more than {DIMENSIONS_MAX} dimensions");
            Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message))
        }
        _ => Ok(bytes),
    }
}

fn read(text: &str) -> Result<Vec<u8>> {
    let malformed = |detail: Option<&'static str>| {
        let error = SqlError::invalid_text("vector", text);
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
        return Err(data_error("vector must have at least 1 dimension"));
    }
    let number = |part: &str| {
        let value: f32 = part.trim().parse().map_err(|_| malformed(None))?;
        let is_word = part.contains(|c: char| c.is_ascii_alphabetic() && !matches!(c, 'e' | 'E'));
        if value.is_infinite() && !is_word {
            let message = format!("\"{}\" is out of range for type vector", part.trim());
            return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        Ok(value)
    };
    stored(inner.split(',').map(number).collect::<Result<Vec<f32>>>()?)
}

fn write(bytes: &[u8]) -> String {
    let mut out = vec![b'['];
    for (i, value) in numbers(bytes).enumerate() {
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

fn of_array(array: &Datum) -> Result<Datum> {
    let array = array.as_array().expect("strict functions get no NULL");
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
    value(array.elements().iter().map(number).collect::<Result<Vec<f32>>>()?)
}

fn to_array(vector: &Datum) -> Datum {
    let elements = numbers(plain(vector).bytes()).map(Datum::Float4).collect();
    Datum::Array(Arc::new(ArrayValue::new(DataType::Float4, elements)))
}

pub(super) const CASTS: &[Cast] = &[
    Cast { from: V, to: Ty::Float4Array, context: Implicit, eval: |_, v, _| Ok(to_array(v)) },
    Cast { from: Ty::Int4Array, to: V, context: Assignment, eval: |_, v, _| of_array(v) },
    Cast { from: Ty::Float4Array, to: V, context: Assignment, eval: |_, v, _| of_array(v) },
    Cast { from: Ty::Float8Array, to: V, context: Assignment, eval: |_, v, _| of_array(v) },
    Cast { from: Ty::NumericArray, to: V, context: Assignment, eval: |_, v, _| of_array(v) },
];

/// The numbers of two vectors of one size.
fn pairs(a: &[Datum]) -> Result<impl Iterator<Item = (f32, f32)> + '_> {
    let (left, right) = (plain(&a[0]).bytes(), plain(&a[1]).bytes());
    if left.len() != right.len() {
        let message = format!("different vector dimensions {} and {}", left.len() / 4, right.len() / 4);
        return Err(data_error(message));
    }
    Ok(numbers(left).zip(numbers(right)))
}

fn sum(a: &[Datum], of: fn(f32, f32) -> f32) -> Result<f64> {
    Ok(f64::from(pairs(a)?.map(|(x, y)| of(x, y)).sum::<f32>()))
}

fn squares(vector: &Datum) -> f64 {
    f64::from(numbers(plain(vector).bytes()).map(|x| x * x).sum::<f32>())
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
    let values = numbers(plain(vector).bytes());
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

const L2: ScalarFn = |_, a| Ok(Datum::Float8(sum(a, |x, y| (x - y) * (x - y))?.sqrt()));
const L1: ScalarFn = |_, a| sum(a, |x, y| (x - y).abs()).map(Datum::Float8);
const COSINE: ScalarFn = |_, a| cosine(a).map(Datum::Float8);
const PLUS: ScalarFn = |_, a| each(a, |x, y| x + y);
const MINUS: ScalarFn = |_, a| each(a, |x, y| x - y);
const TIMES: ScalarFn = |_, a| each(a, |x, y| x * y);

/// The types, functions, operators, operator classes and settings of pgvector 0.8 that are missing here.
const ABSENT: &str = "halfvec sparsevec binary_quantize hamming_distance jaccard_distance l2_norm <~> <%> \
    vector_l1_ops bit_hamming_ops bit_jaccard_ops halfvec_l2_ops halfvec_ip_ops halfvec_cosine_ops halfvec_l1_ops \
    sparsevec_l2_ops sparsevec_ip_ops sparsevec_cosine_ops sparsevec_l1_ops hnsw.iterative_scan hnsw.max_scan_tuples \
    hnsw.scan_mem_multiplier ivfflat.iterative_scan ivfflat.max_probes";

/// Refuses a name that was not found, if pgvector has it. `kind` says what it names, as in "type".
///
/// # Errors
/// 0A000 with the name.
pub fn refuse_absent(kind: &str, name: &str) -> Result<()> {
    if ABSENT.split(' ').any(|absent| absent == name) {
        return Err(SqlError::unsupported(format!("{kind} {name} of pgvector")));
    }
    Ok(())
}

comparisons!(&[V, V]);

use Ty::{Float8, Int4};

pub(super) const OPERATORS: &[FunctionDef] = &[
    own("<->", &[V, V], Float8, L2),
    own("<#>", &[V, V], Float8, |_, a| Ok(Datum::Float8(-sum(a, |x, y| x * y)?))),
    own("<=>", &[V, V], Float8, COSINE),
    own("<+>", &[V, V], Float8, L1),
    own("+", &[V, V], V, PLUS),
    own("-", &[V, V], V, MINUS),
    own("*", &[V, V], V, TIMES),
    own("||", &[V, V], V, |_, a| value(numbers(plain(&a[0]).bytes()).chain(numbers(plain(&a[1]).bytes())))),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    own("l2_distance", &[V, V], Float8, L2),
    own("l1_distance", &[V, V], Float8, L1),
    own("cosine_distance", &[V, V], Float8, COSINE),
    own("inner_product", &[V, V], Float8, |_, a| sum(a, |x, y| x * y).map(Datum::Float8)),
    own("vector_dims", &[V], Int4, |_, a| Ok(Datum::Int(numbers(plain(&a[0]).bytes()).len() as i64))),
    own("vector_norm", &[V], Float8, |_, a| Ok(Datum::Float8(squares(&a[0]).sqrt()))),
    own("l2_normalize", &[V], V, |_, a| {
        let norm = squares(&a[0]).sqrt();
        let scaled = |v: f32| if norm > 0.0 { (f64::from(v) / norm) as f32 } else { 0.0 };
        value(numbers(plain(&a[0]).bytes()).map(scaled))
    }),
    own("subvector", &[V, Int4, Int4], V, |_, a| {
        let (start, count) = (a[1].as_int().unwrap_or(1), a[2].as_int().unwrap_or(0));
        let end = start.saturating_add(count.max(0));
        let is_kept = |(i, _): &(usize, f32)| (start..end).contains(&(*i as i64 + 1));
        value(numbers(plain(&a[0]).bytes()).enumerate().filter(is_kept).map(|(_, v)| v))
    }),
];
