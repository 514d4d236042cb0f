//! Where shapes meet, and where they are nearest to each other.
//!
//! The nearest point comes with its distance, which is NaN where numbers that are none allow no answer.

use super::inexact::{self as about, add, div, greatest, hypot, is_before, least, mul, sub, unsigned_zero};
use super::shapes::{Line, Path, Point, Polygon, Rect, Segment};
use crate::error::Result;

/// A point of a shape, and how far it is from another shape.
pub(super) type Nearest = (Point, f64);

/// The nearer one; the first where there is no difference.
fn nearer(a: Nearest, b: Nearest) -> Nearest {
    if is_before(b.1, a.1) { b } else { a }
}

/// The least distance between shapes of two kinds.
pub(super) fn least_distance(distances: impl Iterator<Item = Result<f64>>) -> Result<Option<f64>> {
    let mut found = None;
    for distance in distances {
        let distance = distance?;
        found =
            Some(found.map_or(distance, |least| if is_before(distance, least) { distance } else { least }));
    }
    Ok(found)
}

impl Line {
    pub(super) fn has(&self, point: Point) -> Result<bool> {
        Ok(about::is_zero(add(add(mul(self.a, point.x)?, mul(self.b, point.y)?)?, self.c)?))
    }

    /// The only point that two lines have in common.
    pub(super) fn crossing(&self, other: &Line) -> Result<Option<Point>> {
        meridian_budget::tick(64);
        // One of them can be solved for y.
        let (first, second) = match (self.is_upright(), other.is_upright()) {
            (false, _) => (self, other),
            (true, false) => (other, self),
            (true, true) => return Ok(None),
        };
        if about::eq(second.a, mul(first.a, div(second.b, first.b)?)?) {
            return Ok(None);
        }
        let determinant = sub(mul(first.a, second.b)?, mul(second.a, first.b)?)?;
        let x = div(sub(mul(first.b, second.c)?, mul(second.b, first.c)?)?, determinant)?;
        let y = div(-add(mul(first.a, x)?, first.c)?, first.b)?;
        Ok(Some(Point { x: unsigned_zero(x), y: unsigned_zero(y) }))
    }

    pub(super) fn nearest(&self, to: Point) -> Result<Nearest> {
        meridian_budget::tick(64);
        let upright = Line::with_slope(to, self.upright_slope()?)?;
        match upright.crossing(self)? {
            Some(foot) => Ok((foot, foot.distance(to)?)),
            None => Ok((to, f64::NAN)),
        }
    }

    pub(super) fn distance(&self, other: &Line) -> Result<f64> {
        if self.crossing(other)?.is_some() {
            return Ok(0.0);
        }
        let can_divide = |a: f64, b: f64| ![a, b].iter().any(|n| about::is_zero(*n) || n.is_nan());
        let ratio = if can_divide(self.a, other.a) {
            div(self.a, other.a)?
        } else if can_divide(self.b, other.b) {
            div(self.b, other.b)?
        } else {
            1.0
        };
        div(sub(self.c, mul(ratio, other.c)?)?.abs(), hypot(self.a, self.b)?)
    }

    pub(super) fn is_parallel(&self, other: &Line) -> Result<bool> {
        Ok(self.crossing(other)?.is_none())
    }

    pub(super) fn is_upright_on(&self, other: &Line) -> Result<bool> {
        Ok(if self.is_flat() {
            other.is_upright()
        } else if other.is_flat() {
            self.is_upright()
        } else if self.is_upright() {
            other.is_flat()
        } else if other.is_upright() {
            self.is_flat()
        } else {
            about::eq(div(mul(self.a, other.a)?, mul(self.b, other.b)?)?, -1.0)
        })
    }
}

impl Segment {
    /// A point is on the way where going by it is no detour.
    pub(super) fn has(&self, point: Point) -> Result<bool> {
        Ok(about::eq(point.distance(self.0)? + point.distance(self.1)?, self.length()?))
    }

    pub(super) fn crossing_line(&self, line: &Line) -> Result<Option<Point>> {
        let Some(point) = self.line()?.crossing(line)? else { return Ok(None) };
        if !self.has(point)? {
            return Ok(None);
        }
        // An end is given as it was written.
        let end = [self.0, self.1].into_iter().find(|end| end.is(point));
        Ok(Some(end.unwrap_or(point)))
    }

    pub(super) fn crossing(&self, other: &Segment) -> Result<Option<Point>> {
        match self.crossing_line(&other.line()?)? {
            Some(point) if other.has(point)? => Ok(Some(point)),
            _ => Ok(None),
        }
    }

    pub(super) fn meets(&self, other: &Segment) -> Result<bool> {
        Ok(self.crossing(other)?.is_some())
    }

    pub(super) fn nearest_to_line(&self, line: &Line) -> Result<Nearest> {
        if let Some(point) = self.crossing_line(line)? {
            return Ok((point, 0.0));
        }
        let (from, to) = (line.nearest(self.0)?.1, line.nearest(self.1)?.1);
        Ok(if from < to { (self.0, from) } else { (self.1, to) })
    }

    pub(super) fn nearest(&self, to: Point) -> Result<Nearest> {
        let upright = Line::with_slope(to, self.0.upright_slope(self.1)?)?;
        let (point, _) = self.nearest_to_line(&upright)?;
        Ok((point, point.distance(to)?))
    }

    pub(super) fn nearest_to_segment(&self, other: &Segment) -> Result<Nearest> {
        if let Some(point) = self.crossing(other)? {
            return Ok((point, 0.0));
        }
        // One of the four ends is nearest.
        let mut found = nearer(self.nearest(other.0)?, self.nearest(other.1)?);
        for end in [self.0, self.1] {
            found = nearer(found, (end, other.nearest(end)?.1));
        }
        Ok(found)
    }
}

impl Rect {
    pub(super) fn has(&self, point: Point) -> bool {
        let has = |low: f64, value: f64, high: f64| low <= value && value <= high;
        has(self.low.x, point.x, self.high.x) && has(self.low.y, point.y, self.high.y)
    }

    /// The nearest point of the four sides.
    fn nearest_of_sides(&self, nearest: impl Fn(&Segment) -> Result<Nearest>) -> Result<Nearest> {
        let [first, rest @ ..] = self.sides();
        rest.iter().try_fold(nearest(&first)?, |found, side| Ok(nearer(found, nearest(side)?)))
    }

    pub(super) fn nearest(&self, to: Point) -> Result<Nearest> {
        if self.has(to) { Ok((to, 0.0)) } else { self.nearest_of_sides(|side| side.nearest(to)) }
    }

    pub(super) fn meets(&self, segment: &Segment) -> Result<bool> {
        let corner = |of: fn(f64, f64) -> f64| Point {
            x: of(segment.0.x, segment.1.x),
            y: of(segment.0.y, segment.1.y),
        };
        if !(Rect { high: corner(greatest), low: corner(least) }).overlaps(self) {
            return Ok(false);
        }
        if self.has(segment.0) || self.has(segment.1) {
            return Ok(true);
        }
        for side in self.sides() {
            if side.meets(segment)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn nearest_to_segment(&self, segment: &Segment) -> Result<Nearest> {
        if self.meets(segment)? {
            return Ok((segment.nearest(self.center()?)?.0, 0.0));
        }
        self.nearest_of_sides(|side| side.nearest_to_segment(segment))
    }

    pub(super) fn meets_line(&self, line: &Line) -> Result<bool> {
        for side in self.sides() {
            if side.crossing_line(line)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Path {
    pub(super) fn length(&self) -> Result<f64> {
        self.segments().try_fold(0.0, |sum, segment| add(sum, segment.length()?))
    }

    pub(super) fn area(&self) -> Result<f64> {
        let next = self.points.iter().cycle().skip(1);
        let twice = self
            .points
            .iter()
            .zip(next)
            .try_fold(0.0, |sum, (a, b)| sub(add(sum, mul(a.x, b.y)?)?, mul(a.y, b.x)?))?;
        div(twice.abs(), 2.0)
    }

    pub(super) fn distance(&self, to: Point) -> Result<f64> {
        let distances = self.segments().map(|segment| Ok(segment.nearest(to)?.1));
        Ok(least_distance(distances)?.unwrap_or(0.0))
    }

    pub(super) fn distance_to_path(&self, other: &Path) -> Result<Option<f64>> {
        let pairs = self.segments().flat_map(|a| other.segments().map(move |b| (a, b)));
        least_distance(pairs.map(|(a, b)| Ok(a.nearest_to_segment(&b)?.1)))
    }

    pub(super) fn meets(&self, other: &Path) -> Result<bool> {
        if !Rect::around(&self.points).overlaps(&Rect::around(&other.points)) {
            return Ok(false);
        }
        for a in self.segments() {
            for b in other.segments() {
                if a.meets(&b)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether a point lies on an open path, or within a closed one.
    pub(super) fn has(&self, point: Point) -> Result<bool> {
        if self.is_closed {
            return super::inside::is_inside(point, &self.points);
        }
        for segment in self.segments() {
            if segment.has(point)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Polygon {
    pub(super) fn distance(&self, to: Point) -> Result<f64> {
        if self.has(to)? {
            return Ok(0.0);
        }
        let closing = self.0.last().map(|last| Segment(self.0[0], *last));
        let sides = closing.into_iter().chain(self.sides().skip(1));
        Ok(least_distance(sides.map(|side| Ok(side.nearest(to)?.1)))?.unwrap_or(0.0))
    }

    pub(super) fn distance_to_polygon(&self, other: &Polygon) -> Result<Option<f64>> {
        if self.overlaps(other)? {
            return Ok(Some(0.0));
        }
        let pairs = self.sides().flat_map(|a| other.sides().map(move |b| (a, b)));
        least_distance(pairs.map(|(a, b)| Ok(a.nearest_to_segment(&b)?.1)))
    }
}
