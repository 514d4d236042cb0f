//! Places in a stream.

use std::fmt;
use std::str::FromStr;

use meridian_types::Timestamp;

/// Rows of a transaction have places in at most this many nanoseconds before its commit.
const ROWS: u64 = 1 << 31;

/// Microseconds from 1970 to 2000, where PostgreSQL's time begins.
const POSTGRES_EPOCH_MICROS: i64 = 946_684_800_000_000;

/// A place in a stream, written as PostgreSQL's log sequence numbers: `16/B374D848`.
///
/// ```text
///   s - n + i      row i of the n rows of the transaction that committed at s; n is 2^31 where it is unknown
///   s              its commit
///   s + 1          its end
/// ```
/// A subscriber that has confirmed a place has all that was committed before it, and nothing that was committed at it or later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash)]
pub struct Lsn(pub u64);

impl Lsn {
    /// The place of a commit.
    pub const fn of_commit(at: Timestamp) -> Lsn {
        Lsn(at.as_nanos())
    }

    /// The place behind everything that was committed up to a moment.
    pub const fn after(at: Timestamp) -> Lsn {
        Lsn(at.as_nanos() + 1)
    }

    /// The place of row `number` of the transaction that committed at `at`. Rows beyond the last free place share it.
    pub fn of_row(at: Timestamp, number: u64) -> Lsn {
        Lsn((at.as_nanos().saturating_sub(ROWS) + number.min(ROWS - 1)).min(at.as_nanos()))
    }

    /// The place of a change that so many others follow in its transaction. A change takes longer than a nanosecond, so
    /// its place is later than any moment before it was made.
    pub fn before_commit(at: Timestamp, following: u64) -> Lsn {
        Lsn(at.as_nanos().saturating_sub(following.min(ROWS - 1) + 1))
    }

    /// The place of a moment that is given in microseconds since 2000.
    pub fn of_postgres_micros(micros: i64) -> Lsn {
        Lsn(u64::try_from(micros + POSTGRES_EPOCH_MICROS).unwrap_or_default() * 1000)
    }

    /// The newest moment of which everything lies before this place.
    pub const fn seen(self) -> Timestamp {
        Timestamp::from_nanos(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

/// The text is no place in a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid log sequence number")]
pub struct LsnError;

impl FromStr for Lsn {
    type Err = LsnError;

    fn from_str(text: &str) -> Result<Lsn, LsnError> {
        let half = |digits: &str| {
            let is_number = (1..=8).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_hexdigit());
            u64::from_str_radix(digits, 16).ok().filter(|_| is_number).ok_or(LsnError)
        };
        let (high, low) = text.split_once('/').ok_or(LsnError)?;
        Ok(Lsn(half(high)? << 32 | half(low)?))
    }
}

/// A moment in microseconds since 2000.
pub fn postgres_micros(at: Timestamp) -> i64 {
    i64::try_from(at.as_nanos() / 1000).unwrap_or(i64::MAX) - POSTGRES_EPOCH_MICROS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_written_as_two_numbers() {
        let lsn = Lsn(0x16_b374_d848);
        assert_eq!(lsn.to_string(), "16/B374D848");
        assert_eq!("16/b374d848".parse(), Ok(lsn));
        assert_eq!("0/0".parse(), Ok(Lsn(0)));
        assert_eq!("FFFFFFFF/FFFFFFFF".parse(), Ok(Lsn(u64::MAX)));
        for bad in ["", "16", "/", "1/", "/1", "1/123456789", "1/g", "+1/1", "1/1/1"] {
            assert_eq!(bad.parse::<Lsn>(), Err(LsnError), "{bad}");
        }
    }

    #[test]
    fn rows_lie_before_their_commit() {
        let at = Timestamp::from_nanos(1 << 60);
        let places = [0, 1, 2, ROWS - 1, ROWS, u64::MAX].map(|i| Lsn::of_row(at, i));
        assert!(places.is_sorted() && places[0] < places[1] && places[1] < places[2]);
        assert!(places.iter().all(|place| *place < Lsn::of_commit(at)));
        assert!(Lsn::of_commit(at) < Lsn::after(at));
        assert_eq!(Lsn::after(at).seen(), at);
        assert!(Lsn::of_row(Timestamp::from_nanos(5), 9) <= Lsn(5));
    }
}
