//! `point`, `line`, `lseg`, `box`, `path`, `polygon` and `circle`: shapes in the plane.
//!
//! ```text
//!   text      as people write them           shapes    what they are, and their bytes
//!   inexact   numbers with a tolerance       near      where shapes meet, and how far they are apart
//!                                            inside    what lies within a polygon
//! ```
//! None of these types has an order, so that none can be sorted, grouped or in a key; `=` and `<` compare areas or lengths.

mod inexact;
mod inside;
mod near;
mod shapes;
mod text;

use inexact::{self as about, add, div, greatest, hypot, least, mul, sub};
use near::Nearest;
use shapes::{Circle, Line, Path, Point, Polygon, Rect, Segment, Shape};
use text::Writer;

use super::{Cast, PlainType, in_parentheses, keep, malformed};
use crate::cast::CastContext::{Assignment, Explicit};
use crate::context::EvalContext;
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::func::{FunctionDef, Ty, def};
use crate::types::{DataType, TypeCategory, TypeInfo};

const fn info(oid: u32, array_oid: u32, name: &'static str, array_name: &'static str, len: i16) -> TypeInfo {
    TypeInfo {
        oid,
        array_oid,
        name,
        array_name,
        sql_name: name,
        len,
        by_value: false,
        align: 'd',
        storage: if len < 0 { 'x' } else { 'p' },
        category: TypeCategory::Geometric,
        preferred: false,
    }
}

/// The type of a shape, by how it is read, written and checked.
macro_rules! shape {
    ($($name:ident: $shape:ty, $info:expr, $read:path, $write:expr, $receive:expr;)+) => {$(
        pub(crate) static $name: PlainType = PlainType {
            info: $info,
            default_modifier: -1,
            has_hidden: false,
            read: |_, text| Ok($read(text)?.bytes()),
            write: |ctx, bytes| {
                let write: fn(Writer<'_>, $shape) -> Writer<'_> = $write;
                write(Writer::new(ctx), <$shape>::stored(bytes)).finish()
            },
            receive: $receive,
            send: <[u8]>::to_vec,
            fit: keep,
            family: None,
            suffix: in_parentheses,
        };
    )+};
}

shape! {
    POINT: Point, info(600, 1017, "point", "_point", 16), text::read_point, |w, p| w.point(p),
        |bytes| sized("point", 16, bytes);
    LSEG: Segment, info(601, 1018, "lseg", "_lseg", 32), text::read_segment,
        |w, s| w.sign('[').points(&[s.0, s.1]).sign(']'), |bytes| sized("lseg", 32, bytes);
    PATH: Path, info(602, 1019, "path", "_path", -1), text::read_path,
        |w, p| {
            let (open, close) = if p.is_closed { ('(', ')') } else { ('[', ']') };
            w.sign(open).points(&p.points).sign(close)
        },
        |bytes| match bytes.split_first() {
            Some((_, rest)) => counted("path", rest).map(|()| bytes.to_vec()),
            None => Err(malformed("path")),
        };
    BOX: Rect, info(603, 1020, "box", "_box", 32), text::read_rect, |w, r| w.points(&[r.high, r.low]),
        |bytes| {
            let given = Rect::stored(&sized("box", 32, bytes)?);
            Ok(Rect::between(given.high, given.low).bytes())
        };
    POLYGON: Polygon, info(604, 1027, "polygon", "_polygon", -1), text::read_polygon,
        |w, p| w.sign('(').points(&p.0).sign(')'), |bytes| counted("polygon", bytes).map(|()| bytes.to_vec());
    LINE: Line, info(628, 629, "line", "_line", 24), text::read_line,
        |w, l| w.sign('{').number(l.a).sign(',').number(l.b).sign(',').number(l.c).sign('}'),
        |bytes| {
            let bytes = sized("line", 24, bytes)?;
            let line = Line::stored(&bytes);
            if line.is_flat() && line.is_upright() {
                return Err(SqlError::invalid_binary("invalid line specification: A and B cannot both be zero"));
            }
            Ok(bytes)
        };
    CIRCLE: Circle, info(718, 719, "circle", "_circle", 24), text::read_circle,
        |w, c| w.sign('<').point(c.center).sign(',').number(c.radius).sign('>'),
        |bytes| {
            let bytes = sized("circle", 24, bytes)?;
            if Circle::stored(&bytes).radius < 0.0 {
                return Err(SqlError::invalid_binary("invalid radius in external \"circle\" value"));
            }
            Ok(bytes)
        };
}

fn sized(name: &str, len: usize, bytes: &[u8]) -> Result<Vec<u8>> {
    if bytes.len() == len { Ok(bytes.to_vec()) } else { Err(malformed(name)) }
}

/// Checks the points behind their number.
fn counted(name: &str, bytes: &[u8]) -> Result<()> {
    let count = bytes.first_chunk::<4>().map(|count| u64::from(u32::from_be_bytes(*count)));
    let points = (bytes.len() as u64).saturating_sub(4);
    match count {
        Some(count) if count > 0 && count.checked_mul(16) == Some(points) => Ok(()),
        _ => Err(SqlError::invalid_binary(format!("invalid number of points in external \"{name}\" value"))),
    }
}

const P: Ty = Ty::Plain(&POINT);
const S: Ty = Ty::Plain(&LSEG);
const W: Ty = Ty::Plain(&PATH);
const B: Ty = Ty::Plain(&BOX);
const G: Ty = Ty::Plain(&POLYGON);
const L: Ty = Ty::Plain(&LINE);
const C: Ty = Ty::Plain(&CIRCLE);

/// The first argument.
fn one<A: Shape>(a: &[Datum]) -> A {
    A::of(&a[0])
}

/// Both of them.
fn two<A: Shape, B: Shape>(a: &[Datum]) -> (A, B) {
    (A::of(&a[0]), B::of(&a[1]))
}

fn expect_float(value: &Datum) -> f64 {
    let Datum::Float8(value) = value else { panic!("a double was expected, found {value:?}") };
    *value
}

fn yes(truth: bool) -> Result<Datum> {
    Ok(Datum::Bool(truth))
}

fn number(value: f64) -> Result<Datum> {
    Ok(Datum::Float8(value))
}

fn count(points: usize) -> Result<Datum> {
    Ok(Datum::Int(points as i64))
}

/// A shape, or NULL.
fn maybe(shape: Option<impl Shape>) -> Result<Datum> {
    Ok(shape.map_or(Datum::Null, |shape| shape.datum()))
}

/// Where it is nearest; NULL where that can't be told.
fn place(nearest: Nearest) -> Result<Datum> {
    maybe(Some(nearest.0).filter(|_| !nearest.1.is_nan()))
}

/// Two circles that overlap are not less than nothing apart.
fn not_below_zero(distance: f64) -> Result<Datum> {
    number(if distance < 0.0 { 0.0 } else { distance })
}

/// An operator that compares two numbers which are computed of each side.
macro_rules! compared {
    ($symbol:literal, $ty:expr, $shape:ty, $with:path, $of:expr, $other:expr) => {
        def($symbol, &[$ty, $ty], Ty::Bool, |_, a| {
            let (left, right) = two::<$shape, $shape>(a);
            let (of, other): (fn(&$shape) -> Result<f64>, fn(&$shape) -> Result<f64>) = ($of, $other);
            yes($with(of(&left)?, other(&right)?))
        })
    };
    ($symbol:literal, $ty:expr, $shape:ty, $with:path, $of:expr) => {
        compared!($symbol, $ty, $shape, $with, $of, $of)
    };
}

fn exactly_less(a: f64, b: f64) -> bool {
    a < b
}

fn exactly_at_most(a: f64, b: f64) -> bool {
    a <= b
}

fn exactly_more(a: f64, b: f64) -> bool {
    a > b
}

fn exactly_at_least(a: f64, b: f64) -> bool {
    a >= b
}

/// What is no number is neither equal nor different.
fn differ(a: f64, b: f64) -> bool {
    !about::eq(a, b) && !a.is_nan() && !b.is_nan()
}

pub(super) const POINT_OPERATORS: &[FunctionDef] = &[
    compared!("<<", P, Point, about::lt, |p| Ok(p.x)),
    compared!(">>", P, Point, about::gt, |p| Ok(p.x)),
    compared!("<<|", P, Point, about::lt, |p| Ok(p.y)),
    compared!("<^", P, Point, about::lt, |p| Ok(p.y)),
    compared!("|>>", P, Point, about::gt, |p| Ok(p.y)),
    compared!(">^", P, Point, about::gt, |p| Ok(p.y)),
    compared!("?-", P, Point, about::eq, |p| Ok(p.y)),
    compared!("?|", P, Point, about::eq, |p| Ok(p.x)),
    def("~=", &[P, P], Ty::Bool, |_, a| yes(one::<Point>(a).is(Point::of(&a[1])))),
    def("<>", &[P, P], Ty::Bool, |_, a| yes(!one::<Point>(a).is(Point::of(&a[1])))),
    def("+", &[P, P], P, |_, a| Ok(one::<Point>(a).plus(Point::of(&a[1]))?.datum())),
    def("-", &[P, P], P, |_, a| Ok(one::<Point>(a).minus(Point::of(&a[1]))?.datum())),
    def("*", &[P, P], P, |_, a| Ok(one::<Point>(a).times(Point::of(&a[1]))?.datum())),
    def("/", &[P, P], P, |_, a| Ok(one::<Point>(a).over(Point::of(&a[1]))?.datum())),
    def("<->", &[P, P], Ty::Float8, |_, a| number(one::<Point>(a).distance(Point::of(&a[1]))?)),
    def("<@", &[P, L], Ty::Bool, |_, a| yes(Line::of(&a[1]).has(one(a))?)),
    def("<@", &[P, S], Ty::Bool, |_, a| yes(Segment::of(&a[1]).has(one(a))?)),
    def("<@", &[P, B], Ty::Bool, |_, a| yes(Rect::of(&a[1]).has(one(a)))),
    def("<@", &[P, W], Ty::Bool, |_, a| yes(Path::of(&a[1]).has(one(a))?)),
    def("<@", &[P, G], Ty::Bool, |_, a| yes(Polygon::of(&a[1]).has(one(a))?)),
    def("<@", &[P, C], Ty::Bool, |_, a| yes(has_point(&Circle::of(&a[1]), one(a))?)),
    def("##", &[P, L], P, |_, a| place(Line::of(&a[1]).nearest(one(a))?)),
    def("##", &[P, S], P, |_, a| place(Segment::of(&a[1]).nearest(one(a))?)),
    def("##", &[P, B], P, |_, a| place(Rect::of(&a[1]).nearest(one(a))?)),
    def("<->", &[P, L], Ty::Float8, |_, a| number(Line::of(&a[1]).nearest(one(a))?.1)),
    def("<->", &[L, P], Ty::Float8, |_, a| number(one::<Line>(a).nearest(Point::of(&a[1]))?.1)),
    def("<->", &[P, S], Ty::Float8, |_, a| number(Segment::of(&a[1]).nearest(one(a))?.1)),
    def("<->", &[S, P], Ty::Float8, |_, a| number(one::<Segment>(a).nearest(Point::of(&a[1]))?.1)),
    def("<->", &[P, B], Ty::Float8, |_, a| number(Rect::of(&a[1]).nearest(one(a))?.1)),
    def("<->", &[B, P], Ty::Float8, |_, a| number(one::<Rect>(a).nearest(Point::of(&a[1]))?.1)),
    def("<->", &[P, W], Ty::Float8, |_, a| number(Path::of(&a[1]).distance(one(a))?)),
    def("<->", &[W, P], Ty::Float8, |_, a| number(one::<Path>(a).distance(Point::of(&a[1]))?)),
    def("<->", &[P, G], Ty::Float8, |_, a| number(Polygon::of(&a[1]).distance(one(a))?)),
    def("<->", &[G, P], Ty::Float8, |_, a| number(one::<Polygon>(a).distance(Point::of(&a[1]))?)),
    def("<->", &[P, C], Ty::Float8, |_, a| to_circle(Circle::of(&a[1]), one(a))),
    def("<->", &[C, P], Ty::Float8, |_, a| to_circle(one(a), Point::of(&a[1]))),
];

fn has_point(circle: &Circle, point: Point) -> Result<bool> {
    Ok(circle.center.distance(point)? <= circle.radius)
}

fn to_circle(circle: Circle, from: Point) -> Result<Datum> {
    not_below_zero(sub(from.distance(circle.center)?, circle.radius)?)
}

pub(super) const LINE_OPERATORS: &[FunctionDef] = &[
    def("=", &[L, L], Ty::Bool, |_, a| yes(one::<Line>(a).is(&Line::of(&a[1]))?)),
    def("#", &[L, L], P, |_, a| maybe(one::<Line>(a).crossing(&Line::of(&a[1]))?)),
    def("?#", &[L, L], Ty::Bool, |_, a| yes(one::<Line>(a).crossing(&Line::of(&a[1]))?.is_some())),
    def("?#", &[L, B], Ty::Bool, |_, a| yes(Rect::of(&a[1]).meets_line(&one(a))?)),
    def("?||", &[L, L], Ty::Bool, |_, a| yes(one::<Line>(a).is_parallel(&Line::of(&a[1]))?)),
    def("?-|", &[L, L], Ty::Bool, |_, a| yes(one::<Line>(a).is_upright_on(&Line::of(&a[1]))?)),
    def("?-", &[L], Ty::Bool, |_, a| yes(one::<Line>(a).is_flat())),
    def("?|", &[L], Ty::Bool, |_, a| yes(one::<Line>(a).is_upright())),
    def("<->", &[L, L], Ty::Float8, |_, a| number(one::<Line>(a).distance(&Line::of(&a[1]))?)),
    def("##", &[L, S], P, |_, a| {
        let (line, segment) = two::<Line, Segment>(a);
        if segment.slope()? == line.slope()? {
            Ok(Datum::Null)
        } else {
            place(segment.nearest_to_line(&line)?)
        }
    }),
    def("<->", &[L, S], Ty::Float8, |_, a| number(Segment::of(&a[1]).nearest_to_line(&one(a))?.1)),
];

pub(super) const SEGMENT_OPERATORS: &[FunctionDef] = &[
    def("=", &[S, S], Ty::Bool, |_, a| yes(is_segment(a))),
    def("<>", &[S, S], Ty::Bool, |_, a| yes(!is_segment(a))),
    compared!("<", S, Segment, about::lt, Segment::length),
    compared!("<=", S, Segment, about::le, Segment::length),
    compared!(">", S, Segment, about::gt, Segment::length),
    compared!(">=", S, Segment, about::ge, Segment::length),
    def("#", &[S, S], P, |_, a| maybe(one::<Segment>(a).crossing(&Segment::of(&a[1]))?)),
    def("?#", &[S, S], Ty::Bool, |_, a| yes(one::<Segment>(a).meets(&Segment::of(&a[1]))?)),
    def("?#", &[S, L], Ty::Bool, |_, a| yes(one::<Segment>(a).crossing_line(&Line::of(&a[1]))?.is_some())),
    def("?#", &[S, B], Ty::Bool, |_, a| yes(Rect::of(&a[1]).meets(&one(a))?)),
    def("?||", &[S, S], Ty::Bool, |_, a| {
        let (first, second) = two::<Segment, Segment>(a);
        yes(about::eq(first.slope()?, second.slope()?))
    }),
    def("?-|", &[S, S], Ty::Bool, |_, a| {
        let (first, second) = two::<Segment, Segment>(a);
        yes(about::eq(first.slope()?, second.0.upright_slope(second.1)?))
    }),
    def("?-", &[S], Ty::Bool, |_, a| yes(is_level(one(a)))),
    def("?|", &[S], Ty::Bool, |_, a| yes(is_vertical(one(a)))),
    def("@-@", &[S], Ty::Float8, |_, a| number(one::<Segment>(a).length()?)),
    def("@@", &[S], P, segment_center),
    def("<@", &[S, L], Ty::Bool, |_, a| {
        let (segment, line) = two::<Segment, Line>(a);
        yes(line.has(segment.0)? && line.has(segment.1)?)
    }),
    def("<@", &[S, B], Ty::Bool, |_, a| {
        let (segment, rect) = two::<Segment, Rect>(a);
        yes(rect.has(segment.0) && rect.has(segment.1))
    }),
    def("<->", &[S, S], Ty::Float8, |_, a| {
        number(one::<Segment>(a).nearest_to_segment(&Segment::of(&a[1]))?.1)
    }),
    def("<->", &[S, L], Ty::Float8, |_, a| number(one::<Segment>(a).nearest_to_line(&Line::of(&a[1]))?.1)),
    def("<->", &[S, B], Ty::Float8, |_, a| number(Rect::of(&a[1]).nearest_to_segment(&one(a))?.1)),
    def("<->", &[B, S], Ty::Float8, |_, a| number(one::<Rect>(a).nearest_to_segment(&Segment::of(&a[1]))?.1)),
    def("##", &[S, S], P, |_, a| {
        let (from, on) = two::<Segment, Segment>(a);
        if from.slope()? == on.slope()? { Ok(Datum::Null) } else { place(on.nearest_to_segment(&from)?) }
    }),
    def("##", &[S, B], P, |_, a| place(Rect::of(&a[1]).nearest_to_segment(&one(a))?)),
];

fn is_segment(a: &[Datum]) -> bool {
    let (first, second) = two::<Segment, Segment>(a);
    first.0.is(second.0) && first.1.is(second.1)
}

fn is_level(segment: Segment) -> bool {
    about::eq(segment.0.y, segment.1.y)
}

fn is_vertical(segment: Segment) -> bool {
    about::eq(segment.0.x, segment.1.x)
}

fn segment_center(_: &EvalContext, a: &[Datum]) -> Result<Datum> {
    let segment = one::<Segment>(a);
    Ok(segment.0.between(segment.1)?.datum())
}

pub(super) const BOX_OPERATORS: &[FunctionDef] = &[
    compared!("=", B, Rect, about::eq, Rect::area),
    compared!("<", B, Rect, about::lt, Rect::area),
    compared!("<=", B, Rect, about::le, Rect::area),
    compared!(">", B, Rect, about::gt, Rect::area),
    compared!(">=", B, Rect, about::ge, Rect::area),
    compared!("<<", B, Rect, about::lt, |r| Ok(r.high.x), |r| Ok(r.low.x)),
    compared!("&<", B, Rect, about::le, |r| Ok(r.high.x)),
    compared!(">>", B, Rect, about::gt, |r| Ok(r.low.x), |r| Ok(r.high.x)),
    compared!("&>", B, Rect, about::ge, |r| Ok(r.low.x)),
    compared!("<<|", B, Rect, about::lt, |r| Ok(r.high.y), |r| Ok(r.low.y)),
    compared!("&<|", B, Rect, about::le, |r| Ok(r.high.y)),
    compared!("|>>", B, Rect, about::gt, |r| Ok(r.low.y), |r| Ok(r.high.y)),
    compared!("|&>", B, Rect, about::ge, |r| Ok(r.low.y)),
    compared!("<^", B, Rect, about::le, |r| Ok(r.high.y), |r| Ok(r.low.y)),
    compared!(">^", B, Rect, about::ge, |r| Ok(r.low.y), |r| Ok(r.high.y)),
    def("&&", &[B, B], Ty::Bool, |_, a| yes(one::<Rect>(a).overlaps(&Rect::of(&a[1])))),
    def("?#", &[B, B], Ty::Bool, |_, a| yes(one::<Rect>(a).overlaps(&Rect::of(&a[1])))),
    def("@>", &[B, B], Ty::Bool, |_, a| yes(one::<Rect>(a).has_rect(&Rect::of(&a[1])))),
    def("<@", &[B, B], Ty::Bool, |_, a| yes(Rect::of(&a[1]).has_rect(&one(a)))),
    def("@>", &[B, P], Ty::Bool, |_, a| yes(one::<Rect>(a).has(Point::of(&a[1])))),
    def("~=", &[B, B], Ty::Bool, |_, a| {
        let (first, second) = two::<Rect, Rect>(a);
        yes(first.high.is(second.high) && first.low.is(second.low))
    }),
    def("#", &[B, B], B, |_, a| {
        let (first, second) = two::<Rect, Rect>(a);
        let pick = |of: fn(f64, f64) -> f64, a: Point, b: Point| Point { x: of(a.x, b.x), y: of(a.y, b.y) };
        let common =
            Rect { high: pick(least, first.high, second.high), low: pick(greatest, first.low, second.low) };
        maybe(first.overlaps(&second).then_some(common))
    }),
    def("@@", &[B], P, |_, a| Ok(one::<Rect>(a).center()?.datum())),
    def("<->", &[B, B], Ty::Float8, |_, a| {
        let (first, second) = two::<Rect, Rect>(a);
        number(first.center()?.distance(second.center()?)?)
    }),
    def("+", &[B, P], B, |_, a| moved(a, Point::plus)),
    def("-", &[B, P], B, |_, a| moved(a, Point::minus)),
    def("*", &[B, P], B, |_, a| moved(a, Point::times)),
    def("/", &[B, P], B, |_, a| moved(a, Point::over)),
];

fn moved(a: &[Datum], by: fn(Point, Point) -> Result<Point>) -> Result<Datum> {
    let (rect, point) = two::<Rect, Point>(a);
    Ok(Rect::between(by(rect.high, point)?, by(rect.low, point)?).datum())
}

/// Paths are compared by how many points they have.
fn points(path: &Path) -> Result<f64> {
    Ok(path.points.len() as f64)
}

pub(super) const PATH_OPERATORS: &[FunctionDef] = &[
    compared!("=", W, Path, about::eq, points),
    compared!("<", W, Path, exactly_less, points),
    compared!("<=", W, Path, exactly_at_most, points),
    compared!(">", W, Path, exactly_more, points),
    compared!(">=", W, Path, exactly_at_least, points),
    def("?#", &[W, W], Ty::Bool, |_, a| yes(one::<Path>(a).meets(&Path::of(&a[1]))?)),
    def("#", &[W], Ty::Int4, |_, a| count(one::<Path>(a).points.len())),
    def("@-@", &[W], Ty::Float8, |_, a| number(one::<Path>(a).length()?)),
    def("@>", &[W, P], Ty::Bool, |_, a| yes(one::<Path>(a).has(Point::of(&a[1]))?)),
    def("<->", &[W, W], Ty::Float8, |_, a| {
        let distance = one::<Path>(a).distance_to_path(&Path::of(&a[1]))?;
        Ok(distance.map_or(Datum::Null, Datum::Float8))
    }),
    def("+", &[W, W], W, |_, a| {
        let (mut first, second) = two::<Path, Path>(a);
        let are_open = !first.is_closed && !second.is_closed;
        first.points.extend(second.points);
        maybe(are_open.then_some(first))
    }),
    def("+", &[W, P], W, |_, a| Ok(one::<Path>(a).map(|p| p.plus(Point::of(&a[1])))?.datum())),
    def("-", &[W, P], W, |_, a| Ok(one::<Path>(a).map(|p| p.minus(Point::of(&a[1])))?.datum())),
    def("*", &[W, P], W, |_, a| Ok(one::<Path>(a).map(|p| p.times(Point::of(&a[1])))?.datum())),
    def("/", &[W, P], W, |_, a| Ok(one::<Path>(a).map(|p| p.over(Point::of(&a[1])))?.datum())),
];

pub(super) const POLYGON_OPERATORS: &[FunctionDef] = &[
    compared!("<<", G, Polygon, exactly_less, |g| Ok(g.bounds().high.x), |g| Ok(g.bounds().low.x)),
    compared!("&<", G, Polygon, exactly_at_most, |g| Ok(g.bounds().high.x)),
    compared!(">>", G, Polygon, exactly_more, |g| Ok(g.bounds().low.x), |g| Ok(g.bounds().high.x)),
    compared!("&>", G, Polygon, exactly_at_least, |g| Ok(g.bounds().low.x)),
    compared!("<<|", G, Polygon, exactly_less, |g| Ok(g.bounds().high.y), |g| Ok(g.bounds().low.y)),
    compared!("&<|", G, Polygon, exactly_at_most, |g| Ok(g.bounds().high.y)),
    compared!("|>>", G, Polygon, exactly_more, |g| Ok(g.bounds().low.y), |g| Ok(g.bounds().high.y)),
    compared!("|&>", G, Polygon, exactly_at_least, |g| Ok(g.bounds().low.y)),
    def("&&", &[G, G], Ty::Bool, |_, a| yes(one::<Polygon>(a).overlaps(&Polygon::of(&a[1]))?)),
    def("@>", &[G, G], Ty::Bool, |_, a| yes(one::<Polygon>(a).has_polygon(&Polygon::of(&a[1]))?)),
    def("<@", &[G, G], Ty::Bool, |_, a| yes(Polygon::of(&a[1]).has_polygon(&one(a))?)),
    def("@>", &[G, P], Ty::Bool, |_, a| yes(one::<Polygon>(a).has(Point::of(&a[1]))?)),
    def("~=", &[G, G], Ty::Bool, |_, a| yes(one::<Polygon>(a).is(&Polygon::of(&a[1])))),
    def("#", &[G], Ty::Int4, |_, a| count(one::<Polygon>(a).0.len())),
    def("@@", &[G], P, |_, a| Ok(one::<Polygon>(a).circle()?.center.datum())),
    def("<->", &[G, G], Ty::Float8, |_, a| {
        let distance = one::<Polygon>(a).distance_to_polygon(&Polygon::of(&a[1]))?;
        Ok(distance.map_or(Datum::Null, Datum::Float8))
    }),
    def("<->", &[G, C], Ty::Float8, |_, a| polygon_to_circle(&one(a), Circle::of(&a[1]))),
    def("<->", &[C, G], Ty::Float8, |_, a| polygon_to_circle(&Polygon::of(&a[1]), one(a))),
];

fn polygon_to_circle(polygon: &Polygon, circle: Circle) -> Result<Datum> {
    not_below_zero(sub(polygon.distance(circle.center)?, circle.radius)?)
}

pub(super) const CIRCLE_OPERATORS: &[FunctionDef] = &[
    compared!("=", C, Circle, about::eq, Circle::area),
    compared!("<>", C, Circle, differ, Circle::area),
    compared!("<", C, Circle, about::lt, Circle::area),
    compared!("<=", C, Circle, about::le, Circle::area),
    compared!(">", C, Circle, about::gt, Circle::area),
    compared!(">=", C, Circle, about::ge, Circle::area),
    compared!("<<", C, Circle, about::lt, Circle::right, Circle::left),
    compared!("&<", C, Circle, about::le, Circle::right),
    compared!(">>", C, Circle, about::gt, Circle::left, Circle::right),
    compared!("&>", C, Circle, about::ge, Circle::left),
    compared!("<<|", C, Circle, about::lt, Circle::top, Circle::bottom),
    compared!("&<|", C, Circle, about::le, Circle::top),
    compared!("|>>", C, Circle, about::gt, Circle::bottom, Circle::top),
    compared!("|&>", C, Circle, about::ge, Circle::bottom),
    def("&&", &[C, C], Ty::Bool, |_, a| {
        let (first, second) = two::<Circle, Circle>(a);
        yes(about::le(first.center.distance(second.center)?, add(first.radius, second.radius)?))
    }),
    def("@>", &[C, C], Ty::Bool, |_, a| yes(has_circle(one(a), Circle::of(&a[1]))?)),
    def("<@", &[C, C], Ty::Bool, |_, a| yes(has_circle(Circle::of(&a[1]), one(a))?)),
    def("@>", &[C, P], Ty::Bool, |_, a| yes(has_point(&one(a), Point::of(&a[1]))?)),
    def("~=", &[C, C], Ty::Bool, |_, a| {
        let (first, second) = two::<Circle, Circle>(a);
        let are_nan = first.radius.is_nan() && second.radius.is_nan();
        let is_as_large = are_nan || about::eq(first.radius, second.radius);
        yes(is_as_large && first.center.is(second.center))
    }),
    def("@@", &[C], P, |_, a| Ok(one::<Circle>(a).center.datum())),
    def("<->", &[C, C], Ty::Float8, |_, a| {
        let (first, second) = two::<Circle, Circle>(a);
        not_below_zero(sub(first.center.distance(second.center)?, add(first.radius, second.radius)?)?)
    }),
    def("+", &[C, P], C, |_, a| Ok(centered(one(a), one::<Circle>(a).center.plus(Point::of(&a[1]))?))),
    def("-", &[C, P], C, |_, a| Ok(centered(one(a), one::<Circle>(a).center.minus(Point::of(&a[1]))?))),
    def("*", &[C, P], C, |_, a| scaled(a, Point::times, mul)),
    def("/", &[C, P], C, |_, a| scaled(a, Point::over, div)),
];

fn has_circle(outer: Circle, inner: Circle) -> Result<bool> {
    Ok(about::le(outer.center.distance(inner.center)?, sub(outer.radius, inner.radius)?))
}

fn centered(circle: Circle, center: Point) -> Datum {
    Circle { center, ..circle }.datum()
}

fn scaled(
    a: &[Datum],
    turn: fn(Point, Point) -> Result<Point>,
    stretch: fn(f64, f64) -> Result<f64>,
) -> Result<Datum> {
    let (circle, by) = two::<Circle, Point>(a);
    let radius = stretch(circle.radius, hypot(by.x, by.y)?)?;
    Ok(Circle { center: turn(circle.center, by)?, radius }.datum())
}

pub(super) const FUNCTIONS: &[FunctionDef] = &[
    def("area", &[B], Ty::Float8, |_, a| number(one::<Rect>(a).area()?)),
    def("area", &[C], Ty::Float8, |_, a| number(one::<Circle>(a).area()?)),
    def("area", &[W], Ty::Float8, |_, a| {
        let path = one::<Path>(a);
        if path.is_closed { number(path.area()?) } else { Ok(Datum::Null) }
    }),
    def("bound_box", &[B, B], B, |_, a| Ok(one::<Rect>(a).with(&Rect::of(&a[1])).datum())),
    def("box", &[C], B, |_, a| to_box_of_circle(&a[0])),
    def("box", &[P], B, |_, a| to_box_of_point(&a[0])),
    def("box", &[P, P], B, |_, a| Ok(Rect::between(one(a), Point::of(&a[1])).datum())),
    def("box", &[G], B, |_, a| Ok(one::<Polygon>(a).bounds().datum())),
    def("center", &[B], P, |_, a| Ok(one::<Rect>(a).center()?.datum())),
    def("center", &[C], P, |_, a| Ok(one::<Circle>(a).center.datum())),
    def("circle", &[B], C, |_, a| to_circle_around(&a[0])),
    def("circle", &[P, Ty::Float8], C, |_, a| {
        Ok(Circle { center: one(a), radius: expect_float(&a[1]) }.datum())
    }),
    def("circle", &[G], C, |_, a| Ok(one::<Polygon>(a).circle()?.datum())),
    def("diagonal", &[B], S, |_, a| to_diagonal(&a[0])),
    def("diameter", &[C], Ty::Float8, |_, a| number(mul(one::<Circle>(a).radius, 2.0)?)),
    def("height", &[B], Ty::Float8, |_, a| number(one::<Rect>(a).height()?)),
    def("isclosed", &[W], Ty::Bool, |_, a| yes(one::<Path>(a).is_closed)),
    def("ishorizontal", &[L], Ty::Bool, |_, a| yes(one::<Line>(a).is_flat())),
    def("ishorizontal", &[S], Ty::Bool, |_, a| yes(is_level(one(a)))),
    def("ishorizontal", &[P, P], Ty::Bool, |_, a| yes(is_level(Segment(one(a), Point::of(&a[1]))))),
    def("isopen", &[W], Ty::Bool, |_, a| yes(!one::<Path>(a).is_closed)),
    def("isparallel", &[L, L], Ty::Bool, |_, a| yes(one::<Line>(a).is_parallel(&Line::of(&a[1]))?)),
    def("isparallel", &[S, S], Ty::Bool, |_, a| {
        yes(about::eq(one::<Segment>(a).slope()?, Segment::of(&a[1]).slope()?))
    }),
    def("isperp", &[L, L], Ty::Bool, |_, a| yes(one::<Line>(a).is_upright_on(&Line::of(&a[1]))?)),
    def("isperp", &[S, S], Ty::Bool, |_, a| {
        let second = Segment::of(&a[1]);
        yes(about::eq(one::<Segment>(a).slope()?, second.0.upright_slope(second.1)?))
    }),
    def("isvertical", &[L], Ty::Bool, |_, a| yes(one::<Line>(a).is_upright())),
    def("isvertical", &[S], Ty::Bool, |_, a| yes(is_vertical(one(a)))),
    def("isvertical", &[P, P], Ty::Bool, |_, a| yes(is_vertical(Segment(one(a), Point::of(&a[1]))))),
    def("length", &[S], Ty::Float8, |_, a| number(one::<Segment>(a).length()?)),
    def("length", &[W], Ty::Float8, |_, a| number(one::<Path>(a).length()?)),
    def("line", &[P, P], L, |_, a| {
        let (from, to) = two::<Point, Point>(a);
        if from.is(to) {
            return Err(SqlError::invalid_parameter(
                "invalid line specification: must be two distinct points",
            ));
        }
        Ok(Line::through(from, to)?.datum())
    }),
    def("lseg", &[B], S, |_, a| to_diagonal(&a[0])),
    def("lseg", &[P, P], S, |_, a| Ok(Segment(one(a), Point::of(&a[1])).datum())),
    def("npoints", &[W], Ty::Int4, |_, a| count(one::<Path>(a).points.len())),
    def("npoints", &[G], Ty::Int4, |_, a| count(one::<Polygon>(a).0.len())),
    def("path", &[G], W, |_, a| to_path(&a[0])),
    def("pclose", &[W], W, |_, a| Ok(Path { is_closed: true, ..one(a) }.datum())),
    def("popen", &[W], W, |_, a| Ok(Path { is_closed: false, ..one(a) }.datum())),
    def("point", &[Ty::Float8, Ty::Float8], P, |_, a| {
        Ok(Point { x: expect_float(&a[0]), y: expect_float(&a[1]) }.datum())
    }),
    def("point", &[B], P, |_, a| Ok(one::<Rect>(a).center()?.datum())),
    def("point", &[C], P, |_, a| Ok(one::<Circle>(a).center.datum())),
    def("point", &[S], P, segment_center),
    def("point", &[G], P, |_, a| Ok(one::<Polygon>(a).circle()?.center.datum())),
    def("polygon", &[B], G, |_, a| Ok(Polygon(one::<Rect>(a).corners().into()).datum())),
    def("polygon", &[C], G, |_, a| to_twelve_corners(&a[0])),
    def("polygon", &[Ty::Int4, C], G, |_, a| {
        let Datum::Int(corners) = a[0] else { panic!("an integer was expected, found {:?}", a[0]) };
        Ok(Circle::of(&a[1]).polygon(corners)?.datum())
    }),
    def("polygon", &[W], G, |_, a| to_polygon(&a[0])),
    def("radius", &[C], Ty::Float8, |_, a| number(one::<Circle>(a).radius)),
    def("slope", &[P, P], Ty::Float8, |_, a| number(one::<Point>(a).slope(Point::of(&a[1]))?)),
    def("width", &[B], Ty::Float8, |_, a| number(one::<Rect>(a).width()?)),
];

fn to_box_of_circle(circle: &Datum) -> Result<Datum> {
    Ok(Circle::of(circle).square()?.datum())
}

fn to_box_of_point(point: &Datum) -> Result<Datum> {
    let point = Point::of(point);
    Ok(Rect { high: point, low: point }.datum())
}

fn to_circle_around(rect: &Datum) -> Result<Datum> {
    let rect = Rect::of(rect);
    let center = rect.center()?;
    Ok(Circle { center, radius: center.distance(rect.high)? }.datum())
}

fn to_diagonal(rect: &Datum) -> Result<Datum> {
    let rect = Rect::of(rect);
    Ok(Segment(rect.high, rect.low).datum())
}

fn to_path(polygon: &Datum) -> Result<Datum> {
    Ok(Path { is_closed: true, points: Polygon::of(polygon).0 }.datum())
}

fn to_polygon(path: &Datum) -> Result<Datum> {
    let path = Path::of(path);
    if !path.is_closed {
        return Err(SqlError::invalid_parameter("open path cannot be converted to polygon"));
    }
    Ok(Polygon(path.points).datum())
}

fn to_twelve_corners(circle: &Datum) -> Result<Datum> {
    Ok(Circle::of(circle).polygon(12)?.datum())
}

pub(super) const CASTS: &[Cast] = &[
    Cast { from: P, to: B, context: Assignment, eval: |_, v, _| to_box_of_point(v) },
    Cast {
        from: S,
        to: P,
        context: Explicit,
        eval: |ctx, v, _| segment_center(ctx, std::slice::from_ref(v)),
    },
    Cast { from: W, to: G, context: Assignment, eval: |_, v, _| to_polygon(v) },
    Cast { from: B, to: P, context: Explicit, eval: |_, v, _| Ok(Rect::of(v).center()?.datum()) },
    Cast { from: B, to: S, context: Explicit, eval: |_, v, _| to_diagonal(v) },
    Cast {
        from: B,
        to: G,
        context: Assignment,
        eval: |_, v, _| Ok(Polygon(Rect::of(v).corners().into()).datum()),
    },
    Cast { from: B, to: C, context: Explicit, eval: |_, v, _| to_circle_around(v) },
    Cast { from: G, to: P, context: Explicit, eval: |_, v, _| Ok(Polygon::of(v).circle()?.center.datum()) },
    Cast { from: G, to: W, context: Assignment, eval: |_, v, _| to_path(v) },
    Cast { from: G, to: B, context: Explicit, eval: |_, v, _| Ok(Polygon::of(v).bounds().datum()) },
    Cast { from: G, to: C, context: Explicit, eval: |_, v, _| Ok(Polygon::of(v).circle()?.datum()) },
    Cast { from: C, to: P, context: Explicit, eval: |_, v, _| Ok(Circle::of(v).center.datum()) },
    Cast { from: C, to: B, context: Explicit, eval: |_, v, _| to_box_of_circle(v) },
    Cast { from: C, to: G, context: Explicit, eval: |_, v, _| to_twelve_corners(v) },
];

pub(super) const TYPES: &[&PlainType] = &[&POINT, &LSEG, &PATH, &BOX, &POLYGON, &LINE, &CIRCLE];

/// What [`part`] gives of a type.
pub(super) fn part_type(of: &PlainType) -> Option<DataType> {
    match of.info.name {
        "point" | "line" => Some(DataType::Float8),
        "lseg" | "box" => Some(DataType::Plain(POINT.plain())),
        _ => None,
    }
}

/// The corners of the box around a shape that indexes can hold; `None` for others.
pub(crate) fn bounds(shape: &Datum) -> Option<([f64; 2], [f64; 2])> {
    let Datum::Plain(value) = shape else { return None };
    let rect = if value.is_of(&POINT) {
        let point = Point::of(shape);
        Rect { high: point, low: point }
    } else if value.is_of(&BOX) {
        Rect::of(shape)
    } else if value.is_of(&POLYGON) {
        Polygon::of(shape).bounds()
    } else if value.is_of(&CIRCLE) {
        let Circle { center, radius } = Circle::of(shape);
        let (low, high) = ([center.x - radius, center.y - radius], [center.x + radius, center.y + radius]);
        return Some((low, high));
    } else {
        return None;
    };
    Some(([rect.low.x, rect.low.y], [rect.high.x, rect.high.y]))
}

/// The numbers or points that a shape of a fixed size is made of, for `point[0]`; `None` for other types.
pub(crate) fn part(shape: &Datum, number: i64) -> Option<Datum> {
    let Datum::Plain(value) = shape else { return None };
    let pick = |parts: &[Datum]| usize::try_from(number).ok().and_then(|n| parts.get(n).cloned());
    if value.is_of(&POINT) {
        let point = Point::of(shape);
        pick(&[point.x, point.y].map(Datum::Float8))
    } else if value.is_of(&LINE) {
        let line = Line::of(shape);
        pick(&[line.a, line.b, line.c].map(Datum::Float8))
    } else if value.is_of(&LSEG) {
        let segment = Segment::of(shape);
        pick(&[segment.0.datum(), segment.1.datum()])
    } else if value.is_of(&BOX) {
        let rect = Rect::of(shape);
        pick(&[rect.high.datum(), rect.low.datum()])
    } else {
        None
    }
}
