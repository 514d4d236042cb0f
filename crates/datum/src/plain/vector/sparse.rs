//! `sparsevec`: a vector of which only the numbers other than zero are kept, written `{1:0.5,4:2}/5`.
//!
//! ```text
//!   a negative number    1, its index, the number
//!   a positive number    2, the complement of its index, the number
//!   the end              1, the number of dimensions, zeros
//! ```
//! So the bytes have the order of the same vectors with all their zeros.

use super::half::H;
use super::{V, VECTOR, check_number, data_error, numbers, ordered, own, read_number};
use crate::cast::CastContext::{self, Assignment, Implicit};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::format::write_f32;
use crate::func::Ty::{self, Bool, Bytea, Float4Array, Float8, Float8Array, Int4, Int4Array, NumericArray};
use crate::func::{FunctionDef, ScalarFn};
use crate::plain::{Cast, EQ, GE, GT, LE, LT, NE, PlainType, expect_plain, malformed};
use crate::state::SqlState;
use crate::types::TypeInfo;

const NAME: &str = "sparsevec";
pub(super) const DIMENSIONS_MAX: usize = 1_000_000_000;
const ENTRIES_MAX: usize = 16_000;
const ENTRY_BYTES: usize = 9;
const NEGATIVE: u8 = 1;
const POSITIVE: u8 = 2;

pub(crate) static SPARSEVEC: PlainType = PlainType {
    info: TypeInfo {
        oid: 16_003,
        array_oid: 16_004,
        name: NAME,
        array_name: "_sparsevec",
        sql_name: NAME,
        ..VECTOR.info
    },
    read: |_, text| read(text)?.stored(),
    write: |_, bytes| Sparse::of(bytes).text(),
    receive: |bytes| receive(bytes)?.stored(),
    send: |bytes| Sparse::of(bytes).wire(),
    fit: |bytes, wanted, _: CastContext| {
        super::same_size(wanted as usize, Sparse::of(bytes).dimensions).map(|()| bytes.to_vec())
    },
    ..VECTOR
};

pub(super) const S: Ty = Ty::Plain(&SPARSEVEC);

/// A value taken apart.
#[derive(Debug)]
pub(in crate::plain) struct Sparse {
    pub(in crate::plain) dimensions: usize,
    /// Indexes from 0 with their numbers. Invariant of stored values: the indexes ascend, and no number is zero.
    pub(in crate::plain) entries: Vec<(u32, f32)>,
}

impl Sparse {
    /// The value of stored bytes. Bytes that are cut short give fewer entries.
    pub(in crate::plain) fn of(bytes: &[u8]) -> Sparse {
        let entry = |chunk: &[u8]| {
            let index = u32::from_be_bytes([chunk[1], chunk[2], chunk[3], chunk[4]]);
            (
                if chunk[0] == POSITIVE { !index } else { index },
                numbers(&chunk[5..]).next().unwrap_or_default(),
            )
        };
        let mut entries: Vec<(u32, f32)> = bytes.chunks_exact(ENTRY_BYTES).map(entry).collect();
        Sparse { dimensions: entries.pop().map_or(0, |(end, _)| end as usize), entries }
    }

    fn stored(mut self) -> Result<Vec<u8>> {
        let limit = |what: String| {
            Err(SqlError::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                format!("{NAME} cannot have more than {what}"),
            ))
        };
        self.entries.iter().try_for_each(|(_, value)| check_number(NAME, *value))?;
        if self.dimensions == 0 {
            return Err(data_error("sparsevec must have at least 1 dimension"));
        }
        if self.dimensions > DIMENSIONS_MAX {
            return limit(format!("{DIMENSIONS_MAX} dimensions"));
        }
        self.entries.retain(|(_, value)| *value != 0.0);
        if self.entries.len() > ENTRIES_MAX {
            return limit(format!("{ENTRIES_MAX} non-zero elements"));
        }
        self.entries.sort_by_key(|(index, _)| *index);
        if self.entries.last().is_some_and(|(index, _)| *index as usize >= self.dimensions) {
            return Err(data_error("sparsevec index out of bounds"));
        }
        if self.entries.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err(data_error("sparsevec indices must not contain duplicates"));
        }
        let mut bytes = Vec::with_capacity(ENTRY_BYTES * (self.entries.len() + 1));
        for (index, value) in self.entries {
            let (sign, index) = if value > 0.0 { (POSITIVE, !index) } else { (NEGATIVE, index) };
            bytes.extend([sign].into_iter().chain(index.to_be_bytes()).chain(ordered(value)));
        }
        bytes.extend([NEGATIVE].into_iter().chain((self.dimensions as u32).to_be_bytes()).chain([0; 4]));
        Ok(bytes)
    }

    fn value(self) -> Result<Datum> {
        self.stored().map(|bytes| SPARSEVEC.value(bytes))
    }

    fn text(&self) -> String {
        let entry = |(index, value): &(u32, f32)| {
            let mut number = Vec::<u8>::new();
            write_f32(*value, &mut number);
            format!("{}:{}", index + 1, String::from_utf8_lossy(&number))
        };
        format!("{{{}}}/{}", self.entries.iter().map(entry).collect::<Vec<_>>().join(","), self.dimensions)
    }

    /// The number of dimensions, that of entries, a zero, the indexes and the numbers.
    fn wire(&self) -> Vec<u8> {
        let header = [self.dimensions as u32, self.entries.len() as u32, 0].into_iter();
        let (indexes, values) =
            (self.entries.iter().map(|e| e.0), self.entries.iter().map(|e| e.1.to_bits()));
        header.chain(indexes).chain(values).flat_map(u32::to_be_bytes).collect()
    }

    /// All its numbers. The caller has checked that they are few.
    pub(in crate::plain) fn dense(&self) -> Vec<f32> {
        let mut all = vec![0.0; self.dimensions];
        self.entries.iter().for_each(|(index, value)| all[*index as usize] = *value);
        all
    }

    /// Adds up a term for each dimension in which one of two vectors has a number.
    pub(in crate::plain) fn sum(&self, other: &Sparse, term: fn(f32, f32) -> f32) -> f64 {
        let (mut sum, mut others) = (0.0, other.entries.iter().peekable());
        for (index, own) in &self.entries {
            while let Some((_, alone)) = others.next_if(|(at, _)| at < index) {
                sum += term(0.0, *alone);
            }
            sum += term(*own, others.next_if(|(at, _)| at == index).map_or(0.0, |(_, value)| *value));
        }
        f64::from(others.fold(sum, |sum: f32, (_, alone)| sum + term(0.0, *alone)))
    }

    pub(in crate::plain) fn squares(&self) -> f64 {
        self.sum(self, |x, y| x * y)
    }

    pub(in crate::plain) fn cosine_distance(&self, other: &Sparse) -> f64 {
        1.0 - (self.sum(other, |x, y| x * y) / (self.squares() * other.squares()).sqrt()).clamp(-1.0, 1.0)
    }

    fn norm(&self) -> f64 {
        self.entries.iter().fold(0.0, |sum: f64, (_, x)| sum + f64::from(*x).powi(2)).sqrt()
    }
}

fn read(text: &str) -> Result<Sparse> {
    let invalid = || SqlError::invalid_text(NAME, text);
    let inner = text.trim().strip_prefix('{');
    let inner = inner.ok_or_else(|| invalid().with_detail("Vector contents must start with \"{\"."))?;
    let (inner, behind) = inner.split_once('}').ok_or_else(invalid)?;
    let dimensions = behind.trim_start().strip_prefix('/');
    let dimensions = dimensions.ok_or_else(|| invalid().with_detail("Unexpected end of input."))?;
    let whole = |text: &str| {
        text.trim().parse::<i128>().map(|n| n.clamp(0, u32::MAX.into()) as u32).map_err(|_| invalid())
    };
    let entry = |part: &str| -> Result<(u32, f32)> {
        meridian_budget::tick(64);
        let (index, value) = part.split_once(':').ok_or_else(invalid)?;
        // An index below 1 becomes one that is beyond all dimensions.
        Ok((whole(index)?.wrapping_sub(1), read_number(NAME, value, text)?))
    };
    let entries = inner.split(',').filter(|_| !inner.trim().is_empty()).map(entry).collect::<Result<_>>()?;
    Ok(Sparse { dimensions: whole(dimensions)? as usize, entries })
}

fn receive(bytes: &[u8]) -> Result<Sparse> {
    let (words, rest) = bytes.as_chunks::<4>();
    let words: Vec<u32> = words.iter().map(|word| u32::from_be_bytes(*word)).collect();
    match words.as_slice() {
        [dimensions, count, 0, body @ ..] if rest.is_empty() && body.len() == 2 * (*count as usize) => {
            let (indexes, values) = body.split_at(*count as usize);
            if !indexes.is_sorted() {
                return Err(data_error("sparsevec indices must be in ascending order"));
            }
            let entries: Vec<(u32, f32)> =
                indexes.iter().zip(values).map(|(i, v)| (*i, f32::from_bits(*v))).collect();
            if entries.iter().any(|(_, value)| *value == 0.0) {
                return Err(data_error("binary representation of sparsevec cannot contain zero values"));
            }
            Ok(Sparse { dimensions: *dimensions as usize, entries })
        }
        _ => Err(malformed(NAME)),
    }
}

fn of(value: &Datum) -> Sparse {
    Sparse::of(expect_plain(value).bytes())
}

fn of_dense(value: &Datum) -> Result<Datum> {
    let all = super::dense(value)?;
    Sparse { dimensions: all.len(), entries: (0..).zip(all).collect() }.value()
}

fn measure(a: &[Datum], by: fn(&Sparse, &Sparse) -> f64) -> Result<Datum> {
    let (left, right) = (of(&a[0]), of(&a[1]));
    if left.dimensions != right.dimensions {
        return Err(data_error(format!(
            "different {NAME} dimensions {} and {}",
            left.dimensions, right.dimensions
        )));
    }
    Ok(Datum::Float8(by(&left, &right)))
}

const L2: ScalarFn = |_, a| measure(a, |l, r| l.sum(r, |x, y| (x - y) * (x - y)).sqrt());
const L1: ScalarFn = |_, a| measure(a, |l, r| l.sum(r, |x, y| (x - y).abs()));
const COSINE: ScalarFn = |_, a| measure(a, Sparse::cosine_distance);
const NEGATIVE_PRODUCT: ScalarFn = |_, a| measure(a, |l, r| -l.sum(r, |x, y| x * y));
const FROM: ScalarFn = |ctx, a| super::converted(ctx, a, S);

const fn to_sparse(from: Ty, context: CastContext) -> Cast {
    Cast { from, to: S, context, eval: |_, v, _| of_dense(v) }
}

pub(in crate::plain) const CASTS: &[Cast] = &[
    to_sparse(V, Implicit),
    to_sparse(H, Implicit),
    to_sparse(Int4Array, Assignment),
    to_sparse(Float4Array, Assignment),
    to_sparse(Float8Array, Assignment),
    to_sparse(NumericArray, Assignment),
    Cast { from: S, to: V, context: Assignment, eval: |_, v, _| super::value(super::dense(v)?) },
];

pub(in crate::plain) const OPERATORS: &[FunctionDef] = &[
    own("<->", &[S, S], Float8, L2),
    own("<#>", &[S, S], Float8, NEGATIVE_PRODUCT),
    own("<=>", &[S, S], Float8, COSINE),
    own("<+>", &[S, S], Float8, L1),
];

pub(in crate::plain) const FUNCTIONS: &[FunctionDef] = &[
    own("l2_distance", &[S, S], Float8, L2),
    own("l1_distance", &[S, S], Float8, L1),
    own("cosine_distance", &[S, S], Float8, COSINE),
    own("inner_product", &[S, S], Float8, |_, a| measure(a, |l, r| l.sum(r, |x, y| x * y))),
    own("l2_norm", &[S], Float8, |_, a| Ok(Datum::Float8(of(&a[0]).norm()))),
    own("l2_normalize", &[S], S, |_, a| {
        let mut vector = of(&a[0]);
        let norm = vector.norm();
        vector.entries.iter_mut().for_each(|(_, x)| *x = (f64::from(*x) / norm) as f32);
        vector.value()
    }),
    own("sparsevec_l2_squared_distance", &[S, S], Float8, |_, a| {
        measure(a, |l, r| l.sum(r, |x, y| (x - y) * (x - y)))
    }),
    own("sparsevec_negative_inner_product", &[S, S], Float8, NEGATIVE_PRODUCT),
    own("sparsevec_eq", &[S, S], Bool, EQ),
    own("sparsevec_ne", &[S, S], Bool, NE),
    own("sparsevec_lt", &[S, S], Bool, LT),
    own("sparsevec_le", &[S, S], Bool, LE),
    own("sparsevec_gt", &[S, S], Bool, GT),
    own("sparsevec_ge", &[S, S], Bool, GE),
    own("sparsevec_cmp", &[S, S], Int4, super::COMPARE),
    own("sparsevec_send", &[S], Bytea, super::SEND),
    own("sparsevec", &[S, Int4, Bool], S, FROM),
    own("vector_to_sparsevec", &[V, Int4, Bool], S, FROM),
    own("halfvec_to_sparsevec", &[H, Int4, Bool], S, FROM),
    own("array_to_sparsevec", &[Int4Array, Int4, Bool], S, FROM),
    own("array_to_sparsevec", &[Float4Array, Int4, Bool], S, FROM),
    own("array_to_sparsevec", &[Float8Array, Int4, Bool], S, FROM),
    own("array_to_sparsevec", &[NumericArray, Int4, Bool], S, FROM),
];
