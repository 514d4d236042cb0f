//! Reservations make the writers of conflicting ranges wait for each other.
//!
//! A writer locks a span without entries that only the spans of its rivals meet. A rival then waits before it has shared
//! locks, and finds the committed row afterwards. Reservations only spare a conflict at the commit. The shared locks
//! uphold the constraint without them.

use std::collections::BTreeMap;

use meridian_datum::Datum;
use meridian_datum::plain::range_ends;
use meridian_keys::{Direction, KeyBuilder};
use meridian_tuning::tunable;
use meridian_types::{Key, Span};

use crate::table::IndexWriter;

tunable! {
    /// The most ranges that one check reserves one by one. A bulk write would fill the lock table with spans that never
    /// join, so it reserves one span for all ranges that agree on the columns with `=`.
    const RESERVED_MAX: usize = 64, small = 1;
}

/// The part of a range that its rivals have in common with it. A multirange counts with its gaps.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reserved {
    Values,
    Ends,
}

impl Reserved {
    /// `None` for an operator that does not relate ranges by their places.
    pub(super) fn under(operator: &str) -> Option<Reserved> {
        match operator {
            "&&" => Some(Reserved::Values),
            "-|-" => Some(Reserved::Ends),
            _ => None,
        }
    }

    /// The spans to lock. Each range comes with the start of its entry's key, up to the last column with `=`.
    pub(super) fn spans(self, index: &IndexWriter, ranges: &[(&Key, &Datum)]) -> Vec<Span> {
        let mut groups: BTreeMap<&Key, Vec<(Key, Key)>> = BTreeMap::new();
        for &(start, range) in ranges {
            let Some(ends) = range_ends(range) else { continue };
            let [lower, upper] = ends.map(|end| reservation_key(start, &end));
            let group = groups.entry(start).or_default();
            match self {
                Reserved::Values => group.push((upper, lower)),
                Reserved::Ends => group.extend([lower, upper].map(|end| (end.clone(), end.next()))),
            }
        }
        let (is_bulk, mut spans) = (RESERVED_MAX.is_exceeded_by(ranges.len()), Vec::new());
        for (start, mut group) in groups {
            if is_bulk {
                let hull = group.into_iter().reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
                group = hull.into_iter().collect();
            }
            let all = index.span_of(start);
            spans.extend(group.into_iter().map(|(from, to)| all.intersect(&Span::new(from, Some(to)))));
        }
        spans
    }
}

/// The key that stands for an end of a reserved range, among the keys that begin with `start`. A descending value sorts
/// above all ascending ones, and so above all entries.
fn reservation_key(start: &Key, end: &[u8]) -> Key {
    let mut key = KeyBuilder::from_prefix(start.as_bytes());
    key.push_bytes(end, Direction::Descending);
    key.finish()
}

/// The span of the entries that begin with `start`, without the reservations above them. The next column must ascend.
pub(crate) fn entries_at(index: &IndexWriter, start: &Key) -> Span {
    // No end of a range begins with this byte, so the key is below all reservations.
    index.span_of(start).intersect(&Span::new(start.clone(), Some(reservation_key(start, &[u8::MAX]))))
}
