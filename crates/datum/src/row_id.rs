//! The hidden key of a table without a primary key (docs/decisions/0129).
//!
//! ```text
//!   narrow:  0 | lane, 4 bits | 0 ...        | number, 43 bits     counted for each table; has a `ctid` of six bytes
//!   wide:    any other value                                       random
//! ```
//! Lanes lie evenly over the keys, so that nodes in different lanes write to different shards.

use std::ops::Range;

/// How many lanes there are.
pub const LANES: u64 = 16;
const LANE_SHIFT: u32 = 59;

/// Each lane has so many offsets of a page. PostgreSQL's pages hold fewer rows, so a table has no more pages than there.
const OFFSETS: u64 = u16::MAX as u64 / LANES;

/// The numbers of narrow ids. Their pages fit a signed integer of 32 bits.
pub const NUMBERS: Range<u64> = 1..1 + (OFFSETS << 31);

/// The narrow id with this number.
pub fn narrow(lane: u64, number: u64) -> i64 {
    (lane << LANE_SHIFT | number) as i64
}

/// A wide id that is made of random bits.
pub(crate) fn wide(bits: u64) -> i64 {
    (bits & (u64::MAX >> 1) | 1 << (LANE_SHIFT - 1)) as i64
}

/// The number of a narrow id; `None` for a wide one.
pub fn number(id: i64) -> Option<u64> {
    Some(id as u64 % (1 << LANE_SHIFT)).filter(|number| id > 0 && NUMBERS.contains(number))
}

/// The page and the offset of a narrow id.
pub(crate) fn place(id: i64) -> Option<(u64, u64)> {
    let (lane, before) = (id as u64 >> LANE_SHIFT, number(id)? - 1);
    Some((before / OFFSETS, lane * OFFSETS + before % OFFSETS + 1))
}

/// The only id that can have this place. The caller checks that it has.
pub(crate) fn at(page: u64, offset: u64) -> i64 {
    let before = offset.saturating_sub(1);
    narrow(before / OFFSETS, page * OFFSETS + before % OFFSETS + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_id_has_a_place_of_its_own_in_six_bytes() {
        for lane in 0..LANES {
            for number in [NUMBERS.start, OFFSETS, OFFSETS + 1, NUMBERS.end - 1] {
                let (page, offset) = place(narrow(lane, number)).unwrap();
                assert!(i32::try_from(page).is_ok() && (1..=u64::from(u16::MAX)).contains(&offset));
                assert_eq!(at(page, offset), narrow(lane, number));
            }
        }
        for id in [0, -1, i64::MIN + 1, narrow(3, 0), narrow(3, NUMBERS.end), wide(1), wide(u64::MAX)] {
            assert_eq!(place(id), None, "{id}");
        }
    }
}
