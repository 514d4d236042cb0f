//! The shapes, and the bytes that they are stored as, which are those of the binary protocol.

use super::inexact::{self as about, add, div, greatest, hypot, is_before, least, mul, sub, unsigned_zero};
use crate::datum::Datum;
use crate::error::{Result, SqlError};
use crate::plain::{PlainType, expect_plain};

/// A type of shapes.
pub(super) trait Shape: Sized {
    const TYPE: &'static PlainType;

    /// Reads the numbers of a value.
    fn take(numbers: &mut Numbers<'_>) -> Self;

    fn put(&self, out: &mut Vec<u8>);

    fn of(value: &Datum) -> Self {
        Self::stored(expect_plain(value).bytes())
    }

    fn stored(bytes: &[u8]) -> Self {
        Self::take(&mut Numbers(bytes))
    }

    fn bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }

    fn datum(&self) -> Datum {
        Self::TYPE.value(self.bytes())
    }
}

/// The bytes of a value that were not read yet.
pub(super) struct Numbers<'a>(&'a [u8]);

impl Numbers<'_> {
    fn next(&mut self) -> f64 {
        let (number, rest) = self.0.split_first_chunk::<8>().expect("a shape has all its numbers");
        self.0 = rest;
        f64::from_be_bytes(*number)
    }

    /// As many points as a count in front of them says.
    fn points(&mut self) -> Vec<Point> {
        let (count, rest) = self.0.split_first_chunk::<4>().expect("points are counted");
        self.0 = rest;
        (0..u32::from_be_bytes(*count)).map(|_| Point::take(self)).collect()
    }
}

fn put(numbers: &[f64], out: &mut Vec<u8>) {
    numbers.iter().for_each(|number| out.extend(number.to_be_bytes()));
}

fn put_points(points: &[Point], out: &mut Vec<u8>) {
    out.extend((points.len() as u32).to_be_bytes());
    points.iter().for_each(|point| point.put(out));
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub(super) x: f64,
    pub(super) y: f64,
}

impl Shape for Point {
    const TYPE: &'static PlainType = &super::POINT;

    fn take(numbers: &mut Numbers<'_>) -> Self {
        Point { x: numbers.next(), y: numbers.next() }
    }

    fn put(&self, out: &mut Vec<u8>) {
        put(&[self.x, self.y], out);
    }
}

impl Point {
    pub(super) fn is(self, other: Point) -> bool {
        if [self.x, self.y, other.x, other.y].iter().any(|number| number.is_nan()) {
            let same = |a: f64, b: f64| a == b || a.is_nan() && b.is_nan();
            return same(self.x, other.x) && same(self.y, other.y);
        }
        about::eq(self.x, other.x) && about::eq(self.y, other.y)
    }

    pub(super) fn plus(self, by: Point) -> Result<Point> {
        Ok(Point { x: add(self.x, by.x)?, y: add(self.y, by.y)? })
    }

    pub(super) fn minus(self, by: Point) -> Result<Point> {
        Ok(Point { x: sub(self.x, by.x)?, y: sub(self.y, by.y)? })
    }

    /// The product as of complex numbers: turned by the angle of the other one, and stretched by its length.
    pub(super) fn times(self, by: Point) -> Result<Point> {
        Ok(Point {
            x: sub(mul(self.x, by.x)?, mul(self.y, by.y)?)?,
            y: add(mul(self.x, by.y)?, mul(self.y, by.x)?)?,
        })
    }

    pub(super) fn over(self, by: Point) -> Result<Point> {
        let square = add(mul(by.x, by.x)?, mul(by.y, by.y)?)?;
        Ok(Point {
            x: div(add(mul(self.x, by.x)?, mul(self.y, by.y)?)?, square)?,
            y: div(sub(mul(self.y, by.x)?, mul(self.x, by.y)?)?, square)?,
        })
    }

    pub(super) fn distance(self, other: Point) -> Result<f64> {
        hypot(sub(self.x, other.x)?, sub(self.y, other.y)?)
    }

    /// The point in the middle.
    pub(super) fn between(self, other: Point) -> Result<Point> {
        Ok(Point { x: div(add(self.x, other.x)?, 2.0)?, y: div(add(self.y, other.y)?, 2.0)? })
    }

    /// The slope of the line through two points; infinite where it is vertical.
    pub(super) fn slope(self, other: Point) -> Result<f64> {
        if about::eq(self.x, other.x) {
            Ok(f64::INFINITY)
        } else if about::eq(self.y, other.y) {
            Ok(0.0)
        } else {
            div(sub(self.y, other.y)?, sub(self.x, other.x)?)
        }
    }

    /// The slope of what stands upright on the line through two points.
    pub(super) fn upright_slope(self, other: Point) -> Result<f64> {
        if about::eq(self.x, other.x) {
            Ok(0.0)
        } else if about::eq(self.y, other.y) {
            Ok(f64::INFINITY)
        } else {
            div(sub(self.x, other.x)?, sub(other.y, self.y)?)
        }
    }
}

/// All points with `a * x + b * y + c = 0`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Line {
    pub(super) a: f64,
    pub(super) b: f64,
    pub(super) c: f64,
}

impl Shape for Line {
    const TYPE: &'static PlainType = &super::LINE;

    fn take(numbers: &mut Numbers<'_>) -> Self {
        Line { a: numbers.next(), b: numbers.next(), c: numbers.next() }
    }

    fn put(&self, out: &mut Vec<u8>) {
        put(&[self.a, self.b, self.c], out);
    }
}

impl Line {
    /// The line through a point with a slope.
    pub(super) fn with_slope(through: Point, slope: f64) -> Result<Line> {
        Ok(if slope.is_infinite() {
            Line { a: -1.0, b: 0.0, c: through.x }
        } else if slope == 0.0 {
            Line { a: 0.0, b: -1.0, c: through.y }
        } else {
            let c = sub(through.y, mul(slope, through.x)?)?;
            Line { a: slope, b: -1.0, c: unsigned_zero(c) }
        })
    }

    /// The line through two points.
    pub(super) fn through(a: Point, b: Point) -> Result<Line> {
        Line::with_slope(a, a.slope(b)?)
    }

    pub(super) fn is_flat(&self) -> bool {
        about::is_zero(self.a)
    }

    pub(super) fn is_upright(&self) -> bool {
        about::is_zero(self.b)
    }

    pub(super) fn slope(&self) -> Result<f64> {
        if self.is_flat() {
            Ok(0.0)
        } else if self.is_upright() {
            Ok(f64::INFINITY)
        } else {
            div(self.a, -self.b)
        }
    }

    pub(super) fn upright_slope(&self) -> Result<f64> {
        if self.is_flat() {
            Ok(f64::INFINITY)
        } else if self.is_upright() {
            Ok(0.0)
        } else {
            div(self.b, self.a)
        }
    }

    /// Whether the numbers are the same but for a factor.
    pub(super) fn is(&self, other: &Line) -> Result<bool> {
        let (mine, its) = ([self.a, self.b, self.c], [other.a, other.b, other.c]);
        let pairs = || mine.into_iter().zip(its);
        if pairs().any(|(a, b)| a.is_nan() || b.is_nan()) {
            return Ok(pairs().all(|(a, b)| a == b || a.is_nan() && b.is_nan()));
        }
        let ratio = match pairs().find(|(_, its)| !about::is_zero(*its)) {
            Some((mine, its)) => div(mine, its)?,
            None => 1.0,
        };
        for (mine, its) in pairs() {
            if !about::eq(mine, mul(ratio, its)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The way from one point straight to another one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Segment(pub(super) Point, pub(super) Point);

impl Shape for Segment {
    const TYPE: &'static PlainType = &super::LSEG;

    fn take(numbers: &mut Numbers<'_>) -> Self {
        Segment(Point::take(numbers), Point::take(numbers))
    }

    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }
}

impl Segment {
    pub(super) fn slope(&self) -> Result<f64> {
        self.0.slope(self.1)
    }

    pub(super) fn length(&self) -> Result<f64> {
        self.0.distance(self.1)
    }

    pub(super) fn line(&self) -> Result<Line> {
        Line::through(self.0, self.1)
    }
}

/// `box`: a rectangle whose sides are level and upright.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rect {
    pub(super) high: Point,
    pub(super) low: Point,
}

impl Shape for Rect {
    const TYPE: &'static PlainType = &super::BOX;

    fn take(numbers: &mut Numbers<'_>) -> Self {
        Rect { high: Point::take(numbers), low: Point::take(numbers) }
    }

    fn put(&self, out: &mut Vec<u8>) {
        self.high.put(out);
        self.low.put(out);
    }
}

impl Rect {
    /// The rectangle between two opposite corners.
    pub(super) fn between(a: Point, b: Point) -> Rect {
        let order = |a: f64, b: f64| if is_before(b, a) { (a, b) } else { (b, a) };
        let ((right, left), (top, bottom)) = (order(a.x, b.x), order(a.y, b.y));
        Rect { high: Point { x: right, y: top }, low: Point { x: left, y: bottom } }
    }

    /// The smallest one with all points.
    pub(super) fn around(points: &[Point]) -> Rect {
        let first = Rect { high: points[0], low: points[0] };
        points.iter().fold(first, |all, point| all.with(&Rect { high: *point, low: *point }))
    }

    /// The smallest one with both.
    pub(super) fn with(&self, other: &Rect) -> Rect {
        let pick = |of: fn(f64, f64) -> f64, a: Point, b: Point| Point { x: of(a.x, b.x), y: of(a.y, b.y) };
        Rect { high: pick(greatest, self.high, other.high), low: pick(least, self.low, other.low) }
    }

    pub(super) fn width(&self) -> Result<f64> {
        sub(self.high.x, self.low.x)
    }

    pub(super) fn height(&self) -> Result<f64> {
        sub(self.high.y, self.low.y)
    }

    pub(super) fn area(&self) -> Result<f64> {
        mul(self.width()?, self.height()?)
    }

    pub(super) fn center(&self) -> Result<Point> {
        self.high.between(self.low)
    }

    pub(super) fn overlaps(&self, other: &Rect) -> bool {
        about::le(self.low.x, other.high.x)
            && about::le(other.low.x, self.high.x)
            && about::le(self.low.y, other.high.y)
            && about::le(other.low.y, self.high.y)
    }

    pub(super) fn has_rect(&self, other: &Rect) -> bool {
        about::ge(self.high.x, other.high.x)
            && about::le(self.low.x, other.low.x)
            && about::ge(self.high.y, other.high.y)
            && about::le(self.low.y, other.low.y)
    }

    pub(super) fn corners(&self) -> [Point; 4] {
        let (high, low) = (self.high, self.low);
        [low, Point { x: low.x, y: high.y }, high, Point { x: high.x, y: low.y }]
    }

    pub(super) fn sides(&self) -> [Segment; 4] {
        let [low, left_top, high, right_bottom] = self.corners();
        [
            Segment(low, left_top),
            Segment(high, left_top),
            Segment(low, right_bottom),
            Segment(high, right_bottom),
        ]
    }
}

/// Points with ways between them, and one from the last to the first where it is closed.
#[derive(Clone, Debug)]
pub(super) struct Path {
    pub(super) is_closed: bool,
    pub(super) points: Vec<Point>,
}

impl Shape for Path {
    const TYPE: &'static PlainType = &super::PATH;

    fn take(numbers: &mut Numbers<'_>) -> Self {
        let (is_closed, rest) = numbers.0.split_first().expect("a path begins with whether it is closed");
        numbers.0 = rest;
        Path { is_closed: *is_closed != 0, points: numbers.points() }
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(self.is_closed));
        put_points(&self.points, out);
    }
}

impl Path {
    pub(super) fn segments(&self) -> impl Iterator<Item = Segment> + '_ {
        let last = self.points.last().filter(|_| self.is_closed);
        let closing = last.map(|last| Segment(*last, self.points[0]));
        closing.into_iter().chain(self.points.windows(2).map(|ends| Segment(ends[0], ends[1])))
    }

    /// The same with every point changed.
    pub(super) fn map(&self, change: impl Fn(Point) -> Result<Point>) -> Result<Path> {
        let points = self.points.iter().map(|point| change(*point)).collect::<Result<_>>()?;
        Ok(Path { is_closed: self.is_closed, points })
    }
}

/// The area within a closed path.
#[derive(Clone, Debug)]
pub(super) struct Polygon(pub(super) Vec<Point>);

impl Shape for Polygon {
    const TYPE: &'static PlainType = &super::POLYGON;

    fn take(numbers: &mut Numbers<'_>) -> Self {
        Polygon(numbers.points())
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_points(&self.0, out);
    }
}

impl Polygon {
    pub(super) fn bounds(&self) -> Rect {
        Rect::around(&self.0)
    }

    /// The sides, of which the first one ends at the first point.
    pub(super) fn sides(&self) -> impl Iterator<Item = Segment> + Clone + '_ {
        let before = self.0.last().into_iter().chain(&self.0);
        before.zip(&self.0).map(|(from, to)| Segment(*from, *to))
    }

    /// The circle around the mean of all points, as far away as they are on average.
    pub(super) fn circle(&self) -> Result<Circle> {
        let count = self.0.len() as f64;
        let sum = self.0.iter().try_fold(Point { x: 0.0, y: 0.0 }, |sum, point| sum.plus(*point))?;
        let center = Point { x: div(sum.x, count)?, y: div(sum.y, count)? };
        let distances = self.0.iter().try_fold(0.0, |sum, point| add(sum, point.distance(center)?))?;
        Ok(Circle { center, radius: div(distances, count)? })
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Circle {
    pub(super) center: Point,
    pub(super) radius: f64,
}

impl Shape for Circle {
    const TYPE: &'static PlainType = &super::CIRCLE;

    fn take(numbers: &mut Numbers<'_>) -> Self {
        Circle { center: Point::take(numbers), radius: numbers.next() }
    }

    fn put(&self, out: &mut Vec<u8>) {
        self.center.put(out);
        put(&[self.radius], out);
    }
}

impl Circle {
    pub(super) fn area(&self) -> Result<f64> {
        mul(mul(self.radius, self.radius)?, std::f64::consts::PI)
    }

    pub(super) fn left(&self) -> Result<f64> {
        sub(self.center.x, self.radius)
    }

    pub(super) fn right(&self) -> Result<f64> {
        add(self.center.x, self.radius)
    }

    pub(super) fn bottom(&self) -> Result<f64> {
        sub(self.center.y, self.radius)
    }

    pub(super) fn top(&self) -> Result<f64> {
        add(self.center.y, self.radius)
    }

    /// The square whose corners lie on it.
    pub(super) fn square(&self) -> Result<Rect> {
        let half = div(self.radius, 2.0_f64.sqrt())?;
        let by = Point { x: half, y: half };
        Ok(Rect { high: self.center.plus(by)?, low: self.center.minus(by)? })
    }

    /// A polygon with so many corners on it.
    pub(super) fn polygon(&self, corners: i64) -> Result<Polygon> {
        // No value is larger than a gigabyte, and a point takes 16 bytes.
        if corners >= 1 << 26 {
            return Err(SqlError::new(crate::SqlState::PROGRAM_LIMIT_EXCEEDED, "too many points requested"));
        }
        meridian_budget::reserve(usize::try_from(corners).unwrap_or(0) * 2 * size_of::<Point>());
        if about::is_zero(self.radius) {
            return Err(SqlError::new(
                crate::SqlState::FEATURE_NOT_SUPPORTED,
                "cannot convert circle with radius zero to polygon",
            ));
        }
        if corners < 2 {
            return Err(SqlError::invalid_parameter("must request at least 2 points"));
        }
        let step = div(2.0 * std::f64::consts::PI, corners as f64)?;
        let corner = |n: i64| {
            let angle = mul(step, n as f64)?;
            Ok(Point {
                x: sub(self.center.x, mul(self.radius, angle.cos())?)?,
                y: add(self.center.y, mul(self.radius, angle.sin())?)?,
            })
        };
        (0..corners).map(corner).collect::<Result<_>>().map(Polygon)
    }
}
