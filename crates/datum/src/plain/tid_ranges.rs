//! The keys that a range of `ctid`s can hold, and the pages that a range of keys needs (docs/decisions/0197).
//!
//! The values of a key's first column fall into *runs*. Within a narrow run the `ctid` only rises or only falls, and all
//! keys between the narrow runs are wide.

use super::expect_plain;
use super::tid::{self, LOW, NEGATIVE, Place, T, TID, WIDE};
use crate::column::{Column, IntKind};
use crate::datum::Datum;
use crate::func::{FunctionDef, Ty, def};
use crate::row_id;
use crate::types::DataType;

/// What decides the `ctid`s of a table. Plans carry the numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyShape {
    /// One integer.
    Integer = 0,
    /// The hidden key of a table without a primary key.
    RowId = 1,
    /// Two integers. Any run may also have wide rows, by the second one.
    Pair = 2,
    /// All `ctid`s are wide.
    Wide = 3,
}

/// Values of a key's first column.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyRun {
    /// The least one.
    pub start: i64,
    /// The greatest one.
    pub end: i64,
    /// The `ctid` falls as the key rises.
    pub falls: bool,
}

const fn rising(start: i64, end: i64) -> KeyRun {
    KeyRun { start, end, falls: false }
}

const NO_KEYS: (i64, i64) = (1, 0);

impl KeyShape {
    const ALL: [KeyShape; 4] = [KeyShape::Integer, KeyShape::RowId, KeyShape::Pair, KeyShape::Wide];

    /// The shape of a primary key with these types.
    pub fn of(types: &[DataType]) -> KeyShape {
        let is_whole =
            |ty: &DataType| matches!(Column::with_capacity(&ty.base(), 0), Column::Int(IntKind::Int, _));
        match types {
            [only] if is_whole(only) => KeyShape::Integer,
            [a, b] if is_whole(a) && is_whole(b) => KeyShape::Pair,
            _ => KeyShape::Wide,
        }
    }

    /// The narrow runs, in the order of keys.
    pub fn runs(self) -> impl Iterator<Item = KeyRun> {
        (0..self.run_count()).map(move |at| self.run(at))
    }

    fn run_count(self) -> usize {
        match self {
            KeyShape::Integer => 2,
            KeyShape::RowId => row_id::LANES as usize,
            KeyShape::Pair => 1,
            KeyShape::Wide => 0,
        }
    }

    fn run(self, at: usize) -> KeyRun {
        match self {
            KeyShape::Integer if at == 0 => KeyRun { start: -LOW.keys, end: 0, falls: true },
            KeyShape::Integer => rising(1, LOW.keys - 1),
            KeyShape::RowId => {
                let numbers = (LOW.rows as u64 / row_id::LANES) << 31;
                rising(row_id::narrow(at as u64, 1), row_id::narrow(at as u64, numbers))
            }
            KeyShape::Pair | KeyShape::Wide => rising(0, NEGATIVE - 1),
        }
    }

    /// The least and the greatest narrow `ctid` of the rows whose first column has this value of a run.
    fn places(self, key: i64) -> (Place, Place) {
        let both = |place| (place, place);
        match self {
            KeyShape::Integer => both(LOW.of_integer(key)),
            KeyShape::RowId => both(LOW.of_row_id(key)),
            KeyShape::Pair | KeyShape::Wide => {
                ((2 * key as u64, 2), (2 * key as u64 + 1, LOW.rows as u64 + 1))
            }
        }
    }

    /// The number of pages that covers the rows whose first column has this value of a run.
    pub fn pages_for(self, key: i64) -> u64 {
        (self.places(key).1.0 + 1).min(u32::MAX.into())
    }

    /// The number of spans that hold a range of `ctid`s: the narrow runs, with the wide keys around them.
    pub fn span_count(self) -> usize {
        match self {
            KeyShape::Integer | KeyShape::RowId => 2 * self.run_count() + 1,
            KeyShape::Pair | KeyShape::Wide => 1,
        }
    }

    /// The least and the greatest key of one of these spans. Together they have every row from `low` to `high`, and
    /// every wide row if `has_wide`.
    fn span(self, at: usize, low: Place, high: Place, has_wide: bool) -> (i64, i64) {
        // Narrow rows sort before a wide one, but most lie on later pages. They must meet such a bound and fail on it.
        let low = if low.0 >= WIDE { (0, 0) } else { low };
        match self {
            KeyShape::Pair | KeyShape::Wide if has_wide => (i64::MIN, i64::MAX),
            KeyShape::Pair => self.within(self.run(0), low, high),
            KeyShape::Integer | KeyShape::RowId if at % 2 == 1 => self.within(self.run(at / 2), low, high),
            KeyShape::Integer | KeyShape::RowId if has_wide => {
                let start = (at / 2).checked_sub(1).map_or(i64::MIN, |before| self.run(before).end + 1);
                (start, if at / 2 == self.run_count() { i64::MAX } else { self.run(at / 2).start - 1 })
            }
            _ => NO_KEYS,
        }
    }

    fn within(self, run: KeyRun, low: Place, high: Place) -> (i64, i64) {
        let is_below = |key| self.places(key).1 < low;
        let is_above = |key| self.places(key).0 > high;
        let (before, after): (&dyn Fn(i64) -> bool, &dyn Fn(i64) -> bool) =
            if run.falls { (&is_above, &is_below) } else { (&is_below, &is_above) };
        (first_key(run, |key| !before(key)), first_key(run, after) - 1)
    }
}

/// The first key of a run from which on a condition holds, or the one after its end.
fn first_key(run: KeyRun, holds: impl Fn(i64) -> bool) -> i64 {
    let (mut start, mut end) = (run.start, run.end + 1);
    while start < end {
        let middle = start + (end - start) / 2;
        if holds(middle) { end = middle } else { start = middle + 1 }
    }
    start
}

/// `false` if no wide row can pass a lower bound, or fail on it.
fn reaches_wide(low: Place) -> bool {
    low.0 >= WIDE || !tid::cut((WIDE, 0), low).is_ok_and(std::cmp::Ordering::is_lt)
}

/// The least and the greatest `tid`, which stand for the missing bounds of a range.
pub fn tid_ends() -> [Datum; 2] {
    [0, u64::MAX].map(|end| TID.value(tid::stored(end, end)))
}

/// `meridian_ctid_span(shape, edge, low, high)`. Span `n` has the edges `2n` and `2n + 1`.
pub(super) const FUNCTIONS: &[FunctionDef] =
    &[def("meridian_ctid_span", &[Ty::Int4, Ty::Int4, T, T], Ty::Int8, |_, a| {
        let number = |at: usize| a[at].expect_int().and_then(|n| usize::try_from(n).ok());
        let shape = number(0).and_then(|shape| KeyShape::ALL.get(shape));
        let Some((shape, edge)) = shape.zip(number(1)).filter(|(shape, edge)| edge / 2 < shape.span_count())
        else {
            return Ok(Datum::Null);
        };
        let [low, high] = [2, 3].map(|at| tid::parts(expect_plain(&a[at]).bytes()));
        let (start, end) = shape.span(edge / 2, low, high, reaches_wide(low));
        Ok(Datum::Int(if edge % 2 == 0 { start } else { end }))
    })];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_have_exactly_the_keys_of_a_range() {
        let near = |edges: &[i64]| -> Vec<i64> {
            edges.iter().flat_map(|edge| (-2..=2).map(|by| edge.saturating_add(by))).collect()
        };
        let integers = near(&[0, LOW.rows, -LOW.rows, 5 * LOW.rows, LOW.keys, -LOW.keys, i64::MIN, i64::MAX]);
        let lanes = KeyShape::RowId.runs().step_by(5).flat_map(|run| [run.start, run.start + 2_047, run.end]);
        let row_ids = near(&lanes.chain([i64::MAX]).collect::<Vec<_>>());
        for (shape, keys) in [(KeyShape::Integer, integers), (KeyShape::RowId, row_ids)] {
            let place = |key: &i64| shape.places(*key).0;
            let bounds: Vec<Place> = keys.iter().map(place).filter(|place| place.0 < WIDE).collect();
            for (low, high) in bounds.iter().zip(bounds.iter().cycle().skip(7)) {
                for has_wide in [false, true] {
                    let spans: Vec<_> =
                        (0..shape.span_count()).map(|at| shape.span(at, *low, *high, has_wide)).collect();
                    for key in &keys {
                        let is_wanted =
                            if place(key).0 >= WIDE { has_wide } else { (low..=high).contains(&&place(key)) };
                        let found = spans.iter().filter(|(start, end)| (start..=end).contains(&key)).count();
                        assert_eq!(found, usize::from(is_wanted), "{shape:?} {key} from {low:?} to {high:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn pages_cover_each_narrow_pair() {
        for (a, b) in [(0, 0), (0, 32_767), (7, 0), (7, 32_766), (7, 65_531), (NEGATIVE - 1, 0)] {
            let place = LOW.of_pair(a, b).unwrap();
            assert!(place.0 < KeyShape::Pair.pages_for(a));
            assert_eq!(KeyShape::Pair.span(0, place, place, false), (a, a));
        }
    }
}
