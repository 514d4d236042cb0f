//! `cube` of the extension of that name: a point or a box with up to 100 dimensions.
//!
//! ```text
//!   compared    the lower corner, the upper corner, the number of dimensions
//!   a corner    each coordinate that is not zero, behind its sign and its place; then an end
//!   hidden      for each dimension, which corner was written first, and which zeros were negative
//! ```
//! So corners compare as if they had zeros in all further dimensions.

pub(super) mod earth;
mod text;

use super::{
    EQ, GE, GT, LE, LT, NE, PlainType, comparisons, expect_plain, in_parentheses, keep, split_hidden,
};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::Ty::{self, Bool, Bytea, Float8, Float8Array, Int4, Int4Array};
use crate::func::{FunctionDef, ScalarFn, def};
use crate::state::SqlState;
use crate::types::{TypeCategory, TypeInfo};

const DIMENSIONS_MAX: usize = 100;

pub(crate) static CUBE: PlainType = PlainType {
    info: TypeInfo {
        oid: 16_051,
        array_oid: 16_052,
        name: "cube",
        array_name: "_cube",
        sql_name: "cube",
        len: -1,
        by_value: false,
        align: 'd',
        storage: 'p',
        category: TypeCategory::User,
        preferred: false,
    },
    default_modifier: -1,
    has_hidden: true,
    read: |ctx, written| text::read(ctx, written)?.stored(),
    write: |ctx, bytes| text::write(ctx, &Cube::of_bytes(bytes)),
    receive: |bytes| text::receive(bytes)?.stored(),
    send: |bytes| text::send(&Cube::of_bytes(bytes)),
    fit: keep,
    family: None,
    suffix: in_parentheses,
};

const C: Ty = Ty::Plain(&CUBE);

const NEGATIVE: u8 = 1;
const END: u8 = 2;
const POSITIVE: u8 = 3;
const SIGN: u64 = 1 << 63;

/// For each dimension, the coordinates of the two corners as they were written.
pub(crate) struct Cube(Vec<[f64; 2]>);

impl Cube {
    /// The cube of a value of `cube` or `earth`.
    pub(crate) fn of(value: &Datum) -> Cube {
        Cube::of_bytes(expect_plain(value).bytes())
    }

    fn of_bytes(bytes: &[u8]) -> Cube {
        let (mut rest, hidden) = split_hidden(bytes);
        let mut sides = vec![[0.0; 2]; usize::from(rest[rest.len() - 1])];
        for corner in 0..2 {
            while let Some(([sign @ (NEGATIVE | POSITIVE), place, number @ ..], behind)) =
                rest.split_first_chunk::<10>()
            {
                let bits = u64::from_be_bytes(*number);
                let (place, bits) = if *sign == POSITIVE { (!*place, bits) } else { (*place, !bits) };
                let side: &mut [f64; 2] = &mut sides[usize::from(place)];
                (side[corner], rest) = (f64::from_bits(bits), behind);
            }
            rest = &rest[1..];
        }
        for (side, flags) in sides.iter_mut().zip(hidden) {
            if flags & 1 != 0 {
                side.reverse();
            }
            side.iter_mut()
                .zip([2_u8, 4])
                .filter(|(_, flag)| flags & flag != 0)
                .for_each(|(zero, _)| *zero = -0.0);
        }
        Cube(sides)
    }

    fn stored(&self) -> Result<Vec<u8>> {
        if self.0.len() > DIMENSIONS_MAX {
            return Err(
                SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "can't extend cube").with_detail(too_many())
            );
        }
        let mut bytes = Vec::new();
        for corner in 0..2 {
            for (place, number) in
                (0..=u8::MAX).zip(self.sides().map(|side| side[corner])).filter(|(_, x)| *x != 0.0)
            {
                let bits = if number.is_nan() { f64::NAN.to_bits() & !SIGN } else { number.to_bits() };
                let (head, bits) =
                    if number < 0.0 { ([NEGATIVE, place], !bits) } else { ([POSITIVE, !place], bits) };
                bytes.extend(head.into_iter().chain(bits.to_be_bytes()));
            }
            bytes.push(END);
        }
        bytes.push(self.0.len() as u8);
        let is_negative_zero = |x: f64| u8::from(x.to_bits() == SIGN);
        bytes.extend(
            self.0
                .iter()
                .map(|[a, b]| u8::from(a > b) | (is_negative_zero(*a) << 1) | (is_negative_zero(*b) << 2)),
        );
        bytes.extend((self.0.len() as u32).to_be_bytes());
        Ok(bytes)
    }

    fn value(&self) -> Result<Datum> {
        self.stored().map(|bytes| CUBE.value(bytes))
    }

    /// The lower and the upper coordinate of each dimension.
    pub(crate) fn sides(&self) -> impl Iterator<Item = [f64; 2]> + '_ {
        self.0.iter().map(|&[a, b]| if a > b { [b, a] } else { [a, b] })
    }

    /// The same of one dimension, from 1. Those that the cube lacks have zeros.
    fn side(&self, number: i64) -> [f64; 2] {
        usize::try_from(number - 1).ok().and_then(|at| self.sides().nth(at)).unwrap_or_default()
    }

    /// The sides of two cubes, in all dimensions of either.
    fn beside<'a>(&'a self, other: &'a Cube) -> impl Iterator<Item = ([f64; 2], [f64; 2])> + 'a {
        let padded = |cube: &'a Cube| cube.sides().chain(std::iter::repeat([0.0; 2]));
        padded(self).zip(padded(other)).take(self.0.len().max(other.0.len()))
    }

    fn is_point(&self) -> bool {
        self.0.iter().all(|[a, b]| a == b || a.is_nan() && b.is_nan())
    }

    /// As in PostgreSQL, the dimensions that only this cube has do not count.
    fn contains(&self, other: &Cube) -> bool {
        !self.beside(other).take(other.0.len()).any(|(own, other)| own[0] > other[0] || own[1] < other[1])
    }

    /// How far the cubes are apart in each dimension.
    fn gaps<'a>(&'a self, other: &'a Cube) -> impl Iterator<Item = f64> + 'a {
        self.beside(other).map(|(a, b)| (b[0] - a[1]).max(a[0] - b[1]).max(0.0))
    }

    fn distance(&self, other: &Cube) -> f64 {
        self.gaps(other).fold(0.0, |sum: f64, gap| sum + gap * gap).sqrt()
    }

    /// Wider by a radius on all sides, and with so many dimensions at least if it grows.
    fn enlarged(&self, radius: f64, dimensions: i64) -> Cube {
        let dimensions = if radius > 0.0 { dimensions.clamp(0, DIMENSIONS_MAX as i64) as usize } else { 0 };
        let sides = self.sides().chain(std::iter::repeat([0.0; 2])).take(dimensions.max(self.0.len()));
        let wider = |[low, high]: [f64; 2]| match [low - radius, high + radius] {
            [low, high] if low > high => [low.midpoint(high); 2],
            side => side,
        };
        Cube(sides.map(wider).collect())
    }
}

fn too_many() -> String {
    format!("A cube cannot have more than {DIMENSIONS_MAX} dimensions.")
}

fn element_error(message: impl Into<std::borrow::Cow<'static, str>>) -> SqlError {
    SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, message)
}

fn expect_float(value: &Datum) -> f64 {
    let Datum::Float8(number) = value else { panic!("a double was expected, found {value:?}") };
    *number
}

fn int(value: &Datum) -> i64 {
    value.expect_int().unwrap_or_default()
}

fn elements(array: &Datum) -> Result<&[Datum]> {
    let all = array.expect_array().map_or(&[][..], |array| array.elements());
    if all.iter().any(Datum::is_null) {
        Err(element_error("cannot work with arrays containing NULLs"))
    } else {
        Ok(all)
    }
}

fn two<T: Into<Datum>>(a: &[Datum], of: fn(&Cube, &Cube) -> T) -> Result<Datum> {
    Ok(of(&Cube::of(&a[0]), &Cube::of(&a[1])).into())
}

fn joined(a: &[Datum], side: fn([f64; 2], [f64; 2]) -> [f64; 2]) -> Result<Datum> {
    let (left, right) = (Cube::of(&a[0]), Cube::of(&a[1]));
    Cube(left.beside(&right).map(|(a, b)| side(a, b)).collect()).value()
}

/// One or two numbers as a further dimension of a cube, or as the only one.
const EXTENDED: ScalarFn = |_, a| {
    let (mut cube, numbers) =
        if let Datum::Plain(_) = a[0] { (Cube::of(&a[0]), &a[1..]) } else { (Cube(Vec::new()), a) };
    cube.0.push([expect_float(&numbers[0]), expect_float(&numbers[numbers.len() - 1])]);
    cube.value()
};

const OF_ARRAYS: ScalarFn = |_, a| {
    let (first, second) = (elements(&a[0])?, elements(&a[a.len() - 1])?);
    if first.len() != second.len() {
        return Err(element_error("UR and LL arrays must be of same length"));
    }
    Cube(first.iter().zip(second).map(|(a, b)| [expect_float(a), expect_float(b)]).collect()).value()
};

/// The coordinates of the first corner, then those of the second.
const COORDINATE: ScalarFn = |_, a| {
    let (Cube(sides), number) = (Cube::of(&a[0]), int(&a[1]));
    let at = usize::try_from(number - 1).ok().filter(|at| *at < 2 * sides.len());
    let at = at.ok_or_else(|| element_error(format!("cube index {number} is out of bounds")))?;
    Ok(Datum::Float8(sides[at % sides.len()][at / sides.len()]))
};

/// The lower and the upper coordinate of each dimension in turn. A negative number gives the negative.
const BOUND: ScalarFn = |_, a| match int(&a[1]) {
    0 => Err(element_error("zero cube index is not defined")),
    number => {
        let bound = Cube::of(&a[0]).side((number.abs() + 1) / 2)[usize::from(number % 2 == 0)];
        Ok(Datum::Float8(if number < 0 { -bound } else { bound }))
    }
};

const CONTAINS: ScalarFn = |_, a| two(a, Cube::contains);
const CONTAINED: ScalarFn = |_, a| two(a, |inner, outer| outer.contains(inner));
const OVERLAPS: ScalarFn = |_, a| two(a, |l, r| !l.beside(r).any(|(a, b)| a[0] > b[1] || a[1] < b[0]));
const DISTANCE: ScalarFn = |_, a| two(a, Cube::distance);
const TAXICAB: ScalarFn = |_, a| two(a, |l, r| l.gaps(r).fold(0.0, |sum: f64, gap| sum + gap));
const CHEBYSHEV: ScalarFn = |_, a| two(a, |l, r| l.gaps(r).fold(0.0, f64::max));

const fn own(name: &'static str, args: &'static [Ty], result: Ty, eval: ScalarFn) -> FunctionDef {
    def(name, args, result, eval).of("cube")
}

comparisons!(&[C, C]);

pub(super) const OPERATORS: &[FunctionDef] = &[
    own("&&", &[C, C], Bool, OVERLAPS),
    own("@>", &[C, C], Bool, CONTAINS),
    own("<@", &[C, C], Bool, CONTAINED),
    own("->", &[C, Int4], Float8, COORDINATE),
    own("~>", &[C, Int4], Float8, BOUND),
    own("<->", &[C, C], Float8, DISTANCE),
    own("<#>", &[C, C], Float8, TAXICAB),
    own("<=>", &[C, C], Float8, CHEBYSHEV),
];

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    own("cube", &[Float8], C, EXTENDED),
    own("cube", &[Float8, Float8], C, EXTENDED),
    own("cube", &[C, Float8], C, EXTENDED),
    own("cube", &[C, Float8, Float8], C, EXTENDED),
    own("cube", &[Float8Array], C, OF_ARRAYS),
    own("cube", &[Float8Array, Float8Array], C, OF_ARRAYS),
    own("cube_dim", &[C], Int4, |_, a| Ok(Datum::Int(Cube::of(&a[0]).0.len() as i64))),
    own("cube_is_point", &[C], Bool, |_, a| Ok(Datum::Bool(Cube::of(&a[0]).is_point()))),
    own("cube_ll_coord", &[C, Int4], Float8, |_, a| Ok(Datum::Float8(Cube::of(&a[0]).side(int(&a[1]))[0]))),
    own("cube_ur_coord", &[C, Int4], Float8, |_, a| Ok(Datum::Float8(Cube::of(&a[0]).side(int(&a[1]))[1]))),
    own("cube_coord", &[C, Int4], Float8, COORDINATE),
    own("cube_coord_llur", &[C, Int4], Float8, BOUND),
    own("cube_size", &[C], Float8, |_, a| {
        let cube = Cube::of(&a[0]);
        Ok(Datum::Float8(if cube.is_point() {
            0.0
        } else {
            cube.sides().map(|[low, high]| high - low).product()
        }))
    }),
    own("cube_subset", &[C, Int4Array], C, |_, a| {
        let Cube(sides) = Cube::of(&a[0]);
        let side = |number: &Datum| sides.get(usize::try_from(int(number) - 1).ok()?).copied();
        let chosen: Option<Vec<[f64; 2]>> = elements(&a[1])?.iter().map(side).collect();
        Cube(chosen.ok_or_else(|| element_error("Index out of bounds"))?).value()
    }),
    own("cube_union", &[C, C], C, |_, a| joined(a, |a, b| [a[0].min(b[0]), a[1].max(b[1])])),
    own("cube_inter", &[C, C], C, |_, a| joined(a, |a, b| [a[0].max(b[0]), a[1].min(b[1])])),
    own("cube_enlarge", &[C, Float8, Int4], C, |_, a| {
        Cube::of(&a[0]).enlarged(expect_float(&a[1]), int(&a[2])).value()
    }),
    own("cube_contains", &[C, C], Bool, CONTAINS),
    own("cube_contained", &[C, C], Bool, CONTAINED),
    own("cube_overlap", &[C, C], Bool, OVERLAPS),
    own("cube_distance", &[C, C], Float8, DISTANCE),
    own("distance_taxicab", &[C, C], Float8, TAXICAB),
    own("distance_chebyshev", &[C, C], Float8, CHEBYSHEV),
    own("cube_eq", &[C, C], Bool, EQ),
    own("cube_ne", &[C, C], Bool, NE),
    own("cube_lt", &[C, C], Bool, LT),
    own("cube_le", &[C, C], Bool, LE),
    own("cube_gt", &[C, C], Bool, GT),
    own("cube_ge", &[C, C], Bool, GE),
    own("cube_cmp", &[C, C], Int4, |_, a| Ok(Datum::Int(super::compare(a) as i64))),
    own("cube_send", &[C], Bytea, |_, a| Ok(Datum::bytea(expect_plain(&a[0]).send()))),
];
