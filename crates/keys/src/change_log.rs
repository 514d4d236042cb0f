//! Keys of the change log, where transactions on published tables record their changes (docs/decisions/0065).
//!
//! ```text
//!   80 01 01 | database lane 1 time node seq          the head of a transaction; `time` is when its commit began
//!   80 01 01 | database lane 2 time node seq number   a chunk of a large one; `time` is when it wrote the first
//!   80 family 00 | tenant | 05 hour minute | time node seq     a head in a tenant's directory (docs/decisions/0198)
//! ```
//! The lanes are laid out like a table with a reserved id, so their shards split, merge and move like any others.

use meridian_types::{FamilyMember, Key, Span, Timestamp, TxnId};

use crate::home::{self, Home, Kind};
use crate::{Direction, IndexId, IndexKey, KeyBuilder, KeyError, TableId, family, table_span};

/// The ids of users' tables begin at 16,384.
const TABLE: TableId = TableId::new(1);

/// The storage of the epoch's first hour in a family. The ids of tables stay below it.
const FIRST_HOUR: u32 = 1 << 31;

/// Lanes of a database's log. Keys ascend with time, so one lane would send all writes to one shard.
pub const LANES: u8 = 8;

/// One lane of a database's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lane {
    /// The database's id, never zero.
    pub database: u32,
    /// Below [`LANES`].
    pub number: u8,
}

/// The two sections of a lane. Each is ordered by time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Section {
    /// One entry for each transaction.
    Heads = 1,
    /// The records that do not fit into their transaction's head.
    Chunks = 2,
}

fn key(columns: impl IntoIterator<Item = u64>) -> Key {
    let mut key = KeyBuilder::index(TABLE, IndexId::PRIMARY);
    columns.into_iter().for_each(|column| key.push_int(column as i64, Direction::Ascending));
    key.finish()
}

/// The lanes of all databases.
pub fn span() -> Span {
    Span::new(key([1]), table_span(TABLE).end)
}

/// `true` for a key in [`span`], for a head in a family, and for the records of the trimmer.
pub fn contains(key: &[u8]) -> bool {
    IndexKey::parse(key).is_ok_and(|key| key.table == TABLE) || FamilyMember::of(key).is_some_and(has_heads)
}

/// `true` for the members of a family that hold its log.
pub fn has_heads(member: FamilyMember) -> bool {
    member.storage() >= FIRST_HOUR
}

/// The key of the trimmer's record of a family.
pub fn family_record(family: TableId) -> Key {
    key([0, family.get()])
}

/// All those records.
pub fn family_records() -> Span {
    Span::new(key([0, 0]), Some(key([1])))
}

/// A minute since the epoch. A family's log has one member for each.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Minute(u32);

impl Minute {
    const NANOS: u64 = 60_000_000_000;

    /// The minute in which a time lies.
    pub fn of(time: Timestamp) -> Minute {
        Minute((time.as_nanos() / Minute::NANOS) as u32)
    }

    /// Its first moment.
    pub fn start(self) -> Timestamp {
        Timestamp::from_nanos(u64::from(self.0).saturating_mul(Minute::NANOS))
    }

    /// The one that follows.
    #[must_use]
    pub fn next(self) -> Minute {
        Minute(self.0 + 1)
    }

    /// The first minute of its hour.
    #[must_use]
    pub fn hour(self) -> Minute {
        Minute(self.0 - self.0 % 60)
    }

    /// The first minute of the following hour.
    #[must_use]
    pub fn next_hour(self) -> Minute {
        Minute(self.hour().0 + 60)
    }

    fn member(self) -> FamilyMember {
        FamilyMember::from_numbers(FIRST_HOUR + self.0 / 60, 1 + self.0 % 60).expect("the storage is not 0")
    }

    /// Its heads in all directories of a family.
    pub fn heads(self, family: TableId) -> Span {
        family::member_span(family, self.member())
    }

    /// The same for its whole hour.
    pub fn heads_of_hour(self, family: TableId) -> Span {
        family::member_span(family, self.member().with_all_indexes())
    }
}

/// The key of a transaction's head in the directory with this prefix.
pub fn head_in(directory: &[u8], time: Timestamp, txn: TxnId) -> Key {
    let mut key =
        KeyBuilder::from_prefix(family::section(directory, Minute::of(time).member()).start.as_bytes());
    key.push_raw(apart_at(time, txn).as_bytes());
    key.finish()
}

/// The key of the time at which a node last began to trim the log.
pub fn last_trim() -> Key {
    key([0])
}

/// The key of a chunk, from the [`Lane::entry`] of its transaction.
pub fn chunk(entry: &[u8], number: u64) -> Key {
    let mut key = KeyBuilder::from_prefix(entry);
    key.push_int(number as i64, Direction::Ascending);
    key.finish()
}

/// The part of their keys that the rows of a transaction have in common if they lie apart, each in its [`home`].
pub fn apart_at(time: Timestamp, txn: TxnId) -> Key {
    let mut key = KeyBuilder::new();
    for column in [time.as_nanos(), txn.node.get().into(), txn.seq] {
        key.push_int(column as i64, Direction::Ascending);
    }
    key.finish()
}

/// The key of a chunk of such a row.
pub fn apart(home: Home<'_>, apart_at: &[u8], number: u64) -> Key {
    let mut key = home.key(Kind::Changes);
    key.push_raw(apart_at);
    key.push_int(number as i64, Direction::Ascending);
    key.finish()
}

/// The same key with another [`apart_at`]; `None` for a key of any other kind.
pub fn apart_again(key: &[u8], apart_at: &[u8]) -> Option<Key> {
    let parsed = home::parse(key).filter(|parsed| parsed.kind == Kind::Changes as i64)?;
    let own = Home::of_database(parsed.database, &parsed.region);
    let mut columns = crate::KeyReader::new(&key[own.key(Kind::Changes).finish().as_bytes().len()..]);
    let mut next = || columns.read_int(Direction::Ascending).ok();
    let (_time, _node, _seq, number) = (next()?, next()?, next()?, next()?);
    Some(apart(own, apart_at, number as u64))
}

/// The rows in a home whose transactions began to write them before a time.
pub fn apart_before(home: Home<'_>, time: Timestamp) -> Span {
    let mut end = home.key(Kind::Changes);
    end.push_int(time.as_nanos() as i64, Direction::Ascending);
    Span::new(home.section(Kind::Changes).start, Some(end.finish()))
}

/// The lane and the time of a head or a chunk.
///
/// # Errors
/// The key is neither.
pub fn parse(key: &[u8]) -> Result<(Lane, Timestamp), KeyError> {
    let mut columns = IndexKey::parse(key)?.columns;
    let mut next = || columns.read_int(Direction::Ascending);
    let (database, number, _section, time) = (next()?, next()?, next()?, next()?);
    Ok((Lane { database: database as u32, number: number as u8 }, Timestamp::from_nanos(time as u64)))
}

impl Lane {
    /// All lanes of a database, in the order of their keys.
    pub fn all(database: u32) -> impl Iterator<Item = Lane> + Clone {
        (0..LANES).map(move |number| Lane { database, number })
    }

    /// The index of the lane's home among so many regions of its database.
    pub fn home(self, regions: usize) -> usize {
        usize::from(self.number) * regions / usize::from(LANES)
    }

    fn key(self, rest: &[u64]) -> Key {
        key([self.database.into(), self.number.into()].into_iter().chain(rest.iter().copied()))
    }

    /// Both sections.
    pub fn span(self) -> Span {
        Span::new(self.key(&[]), Some(Lane { number: self.number + 1, ..self }.key(&[])))
    }

    /// The entries of a section whose times lie in a range.
    pub fn during(self, section: Section, times: std::ops::Range<Timestamp>) -> Span {
        let bound = |time: Timestamp| self.key(&[section as u64, time.as_nanos()]);
        Span::new(bound(times.start), Some(bound(times.end)))
    }

    /// The key of a transaction's head, or the prefix of its chunks.
    pub fn entry(self, section: Section, time: Timestamp, txn: TxnId) -> Key {
        self.key(&[section as u64, time.as_nanos(), txn.node.get().into(), txn.seq])
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::NodeId;

    use super::*;

    #[test]
    fn keys_are_frozen_and_lie_in_their_spans() {
        let (lane, at) = (Lane { database: 5, number: 7 }, Timestamp::from_nanos);
        let txn = TxnId { first_start: at(1), node: NodeId::new(3), seq: 4 };
        let key = chunk(lane.entry(Section::Chunks, at(9), txn).as_bytes(), 6);
        let bytes = key.as_bytes();
        assert_eq!(bytes, b"\x80\x01\x01\x21\x05\x21\x07\x21\x02\x21\x09\x21\x03\x21\x04\x21\x06");
        assert_eq!(parse(bytes), Ok((lane, at(9))));
        assert!(contains(bytes) && span().contains(bytes) && lane.span().contains(bytes));
        assert!(lane.during(Section::Chunks, at(9)..at(10)).contains(bytes));
        assert!(!lane.during(Section::Chunks, at(0)..at(9)).contains(bytes));
        assert!(!lane.during(Section::Heads, at(0)..at(99)).contains(bytes));
        assert!(!span().contains(last_trim().as_bytes()));
    }

    #[test]
    fn rows_that_lie_apart_can_be_dated_anew() {
        let (home, at) = (Home::of_database(5, "eu"), Timestamp::from_nanos);
        let txn = TxnId { first_start: at(1), node: NodeId::new(3), seq: 4 };
        let [old, new] = [9, 90_000].map(|time| apart_at(at(time), txn));
        let key = apart(home, old.as_bytes(), 6);
        assert_eq!(apart_again(key.as_bytes(), new.as_bytes()), Some(apart(home, new.as_bytes(), 6)));
        assert!(apart_before(home, at(10)).contains(key.as_bytes()));
        assert!(!apart_before(home, at(9)).contains(key.as_bytes()));
    }

    #[test]
    fn a_head_in_a_family_is_frozen_and_lies_in_its_minute_and_hour() {
        let (family, time) = (TableId::new(0x20), Timestamp::from_nanos(62 * Minute::NANOS));
        let txn = TxnId { first_start: time, node: NodeId::new(3), seq: 4 };
        let (key, minute) = (head_in(b"\x80\x20\0\x21\x07", time, txn), Minute::of(time));
        let bytes = key.as_bytes();
        assert!(bytes.starts_with(b"\x80\x20\0\x21\x07\x05\xfb\x80\0\0\x01\x03") && contains(bytes));
        assert!(minute.heads(family).contains(bytes) && minute.hour().heads_of_hour(family).contains(bytes));
        assert!(!minute.next().heads(family).contains(bytes));
        assert!(!minute.next_hour().heads_of_hour(family).contains(bytes));
        assert!(family_records().contains(family_record(family).as_bytes()));
        assert!(!family_records().contains(last_trim().as_bytes()) && !family_records().overlaps(&span()));
    }

    #[test]
    fn regions_have_neighbouring_lanes() {
        assert_eq!(Lane::all(1).map(|lane| lane.home(3)).collect::<Vec<_>>(), [0, 0, 0, 1, 1, 1, 2, 2]);
    }
}
