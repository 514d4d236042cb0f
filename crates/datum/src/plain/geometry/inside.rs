//! What lies within a polygon.

use super::inexact::{self as about, mul, sub};
use super::shapes::{Point, Polygon, Segment};
use crate::error::Result;

/// Whether a point lies within a polygon or on its border.
///
/// A ray from the point to the right crosses the border an odd number of times from within. The border is followed once around, and
/// counted is in which direction it crosses the ray: what crosses up and down again does not count. A side that only touches the ray
/// counts for half a crossing.
pub(super) fn is_inside(point: Point, corners: &[Point]) -> Result<bool> {
    let Some(last) = corners.last() else { return Ok(false) };
    let mut crossings = 0;
    let mut before = last.minus(point)?;
    for corner in corners {
        let here = corner.minus(point)?;
        match half_crossings(before, here)? {
            Some(halves) => crossings += halves,
            None => return Ok(true),
        }
        before = here;
    }
    Ok(crossings != 0)
}

/// How a side crosses the ray from the origin to the right, in halves, upwards positive; `None` where it goes through the origin.
fn half_crossings(from: Point, to: Point) -> Result<Option<i32>> {
    meridian_budget::tick(64);
    let (is_level_before, is_level) = (about::is_zero(from.y), about::is_zero(to.y));
    if is_level {
        if about::is_zero(to.x) {
            return Ok(None);
        }
        let is_right = about::gt(to.x, 0.0);
        return Ok(match (is_level_before, is_right) {
            // Along the axis: it passes the origin, or stays on one side of it.
            (true, true) => about::gt(from.x, 0.0).then_some(0),
            (true, false) => about::lt(from.x, 0.0).then_some(0),
            (false, true) => Some(if about::lt(from.y, 0.0) { 1 } else { -1 }),
            (false, false) => Some(0),
        });
    }
    let direction = if about::gt(to.y, 0.0) { 1 } else { -1 };
    if is_level_before {
        return Ok(Some(if about::lt(from.x, 0.0) { 0 } else { direction }));
    }
    let is_above = |y: f64| if direction > 0 { about::gt(y, 0.0) } else { about::lt(y, 0.0) };
    if is_above(from.y) {
        return Ok(Some(0));
    }
    if about::ge(to.x, 0.0) && about::gt(from.x, 0.0) {
        return Ok(Some(2 * direction));
    }
    if about::lt(to.x, 0.0) && about::le(from.x, 0.0) {
        return Ok(Some(0));
    }
    // On which side of the origin it crosses the axis.
    let side = sub(mul(sub(to.x, from.x)?, to.y)?, mul(sub(to.y, from.y)?, to.x)?)?;
    Ok(if about::is_zero(side) {
        None
    } else if is_above(side) {
        Some(0)
    } else {
        Some(2 * direction)
    })
}

impl Polygon {
    pub(super) fn has(&self, point: Point) -> Result<bool> {
        is_inside(point, &self.0)
    }

    pub(super) fn overlaps(&self, other: &Polygon) -> Result<bool> {
        if !self.bounds().overlaps(&other.bounds()) {
            return Ok(false);
        }
        for side in self.sides() {
            for its in other.sides() {
                if side.meets(&its)? {
                    return Ok(true);
                }
            }
        }
        // Without a crossing one is within the other, or they are apart.
        Ok(other.has(self.0[0])? || self.has(other.0[0])?)
    }

    pub(super) fn has_polygon(&self, other: &Polygon) -> Result<bool> {
        if !self.bounds().has_rect(&other.bounds()) {
            return Ok(false);
        }
        for side in other.sides() {
            if !self.has_segment(side)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a segment lies within or on the border.
    ///
    /// It is cut where it meets a side, and what goes along a side is left out. A piece that meets no side is within if its middle is.
    fn has_segment(&self, segment: Segment) -> Result<bool> {
        // Pieces, each with the first side that it was not compared with.
        let mut pieces = vec![(segment, 0)];
        'pieces: while let Some((piece, first)) = pieces.pop() {
            for (n, side) in self.sides().enumerate().skip(first) {
                let begins = match (side.has(piece.0)?, side.has(piece.1)?) {
                    (true, true) => continue 'pieces,
                    (true, false) => piece,
                    (false, true) => Segment(piece.1, piece.0),
                    (false, false) => match piece.crossing(&side)? {
                        Some(cut) => {
                            pieces.extend([piece.0, piece.1].map(|end| (Segment(end, cut), n + 1)));
                            continue 'pieces;
                        }
                        None => continue,
                    },
                };
                if let Some(end) = begins.end_along(side)? {
                    pieces.push((Segment(begins.1, end), n + 1));
                    continue 'pieces;
                }
            }
            if !self.has(piece.0.between(piece.1)?)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether it has the same corners in the same or the opposite order, wherever it begins.
    pub(super) fn is(&self, other: &Polygon) -> bool {
        let (mine, its, count) = (&self.0, &other.0, self.0.len());
        let agrees =
            |start: usize, step: usize| (0..count).all(|n| its[(start + n * step) % count].is(mine[n]));
        // One step less than once around is a step back.
        count == its.len() && (0..count).any(|start| agrees(start, 1) || agrees(start, count - 1))
    }
}

impl Segment {
    /// The end of a side up to which a segment that begins on it goes along.
    fn end_along(&self, side: Segment) -> Result<Option<Point>> {
        meridian_budget::tick(64);
        for end in [side.0, side.1] {
            if !self.0.is(end) && self.has(end)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }
}
