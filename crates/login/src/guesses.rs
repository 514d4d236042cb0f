//! Slows the guessing of passwords.
//!
//! For a minute after a wrong password, the answers to that role and address wait. Right passwords wait too, or the delay
//! would give the answer away. A place in the wait is held until its time has passed, so hanging up frees none. The
//! outcome is counted in the same step that takes the place, so guesses that are sent at once gain nothing.
//!
//! Nothing here knows whether a role exists.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A wrong password counts for this long.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// The wait after one wrong password. Each further one doubles it.
const FIRST_WAIT: Duration = Duration::from_millis(100);

const LONGEST_WAIT: Duration = Duration::from_secs(2);

/// Logins of one role and address that wait side by side.
const PLACES: usize = 64;

/// Pairs of a role and an address with a record of their own.
const PAIRS_MAX: usize = 4_096;

/// Further pairs share so many records, by address alone. A flood of names thus neither grows the table nor pushes a
/// record out of it.
const BUCKETS: u64 = 4_096;

/// A full table is searched for old records at most this often.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// Names may be long, so keys are hashes. Their seed is secret.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Key {
    Pair(u64),
    Bucket(u64),
}

struct Record {
    /// At least 1.
    failures: u32,
    last_failure: Instant,
    /// The ends of the waits, at most [`PLACES`].
    waits: Vec<Instant>,
}

impl Record {
    fn counts(&self, now: Instant) -> bool {
        now < self.last_failure + REMEMBERED_FOR
    }

    fn has_room(&mut self, now: Instant) -> bool {
        self.waits.retain(|end| *end > now);
        self.waits.len() < PLACES
    }
}

#[derive(Default)]
struct Table {
    /// At most [`PAIRS_MAX`] and [`BUCKETS`] together.
    records: HashMap<Key, Record>,
    swept: Option<Instant>,
}

impl Table {
    fn find(&mut self, keys: [Key; 2], now: Instant) -> Option<&mut Record> {
        let key =
            keys.into_iter().find(|key| self.records.get(key).is_some_and(|record| record.counts(now)))?;
        self.records.get_mut(&key)
    }

    fn insert(&mut self, [pair, bucket]: [Key; 2], now: Instant) {
        if self.records.len() >= PAIRS_MAX && self.swept.is_none_or(|swept| now >= swept + SWEEP_EVERY) {
            self.records.retain(|_, record| record.counts(now));
            self.swept = Some(now);
        }
        let key = if self.records.len() < PAIRS_MAX { pair } else { bucket };
        self.records.insert(key, Record { failures: 1, last_failure: now, waits: Vec::new() });
    }
}

/// The recent wrong passwords of a node.
#[derive(Default)]
pub(crate) struct Guesses {
    hasher: RandomState,
    table: Mutex<Table>,
}

impl Guesses {
    fn keys(&self, user: &str, address: IpAddr) -> [Key; 2] {
        let address = address.to_canonical();
        [
            Key::Pair(self.hasher.hash_one((user, address))),
            Key::Bucket(self.hasher.hash_one(address) % BUCKETS),
        ]
    }

    pub(crate) fn has_room(&self, user: &str, address: IpAddr, now: Instant) -> bool {
        self.table.lock().find(self.keys(user, address), now).is_none_or(|record| record.has_room(now))
    }

    /// Counts the outcome of a check, and returns the time of its answer. `None` if no place is free: the client must then
    /// be refused, whatever the outcome was.
    pub(crate) fn settle(
        &self,
        user: &str,
        address: IpAddr,
        is_wrong: bool,
        now: Instant,
    ) -> Option<Instant> {
        let (keys, mut table) = (self.keys(user, address), self.table.lock());
        let Some(record) = table.find(keys, now) else {
            if is_wrong {
                table.insert(keys, now);
            }
            return Some(now);
        };
        if !record.has_room(now) {
            return None;
        }
        let end =
            now + FIRST_WAIT.saturating_mul(2_u32.saturating_pow(record.failures - 1)).min(LONGEST_WAIT);
        record.waits.push(end);
        if is_wrong {
            record.failures = record.failures.saturating_add(1);
            record.last_failure = now;
        }
        Some(end)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const THERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

    /// In milliseconds.
    fn wait(guesses: &Guesses, user: &str, address: IpAddr, is_wrong: bool, now: Instant) -> Option<u128> {
        guesses.settle(user, address, is_wrong, now).map(|end| (end - now).as_millis())
    }

    #[test]
    fn waits_double_and_end_a_minute_after_the_last_wrong_password() {
        let (guesses, now) = (Guesses::default(), Instant::now());
        let waits: Vec<_> = (0..8).map(|_| wait(&guesses, "ann", HERE, true, now).unwrap()).collect();
        assert_eq!(waits, [0, 100, 200, 400, 800, 1_600, 2_000, 2_000]);
        assert_eq!(wait(&guesses, "bob", HERE, false, now), Some(0));
        assert_eq!(wait(&guesses, "ann", THERE, false, now), Some(0));
        assert_eq!(wait(&guesses, "ann", "::ffff:10.0.0.1".parse().unwrap(), false, now), Some(2_000));
        let later = now + Duration::from_secs(59);
        assert_eq!(wait(&guesses, "ann", HERE, false, later), Some(2_000), "a right password resets nothing");
        let later = now + REMEMBERED_FOR;
        assert_eq!(wait(&guesses, "ann", HERE, true, later), Some(0));
        assert_eq!(wait(&guesses, "ann", HERE, false, later), Some(100));
    }

    #[test]
    fn only_time_frees_a_place() {
        let (guesses, now) = (Guesses::default(), Instant::now());
        let answered = (0..1_000).filter_map(|_| guesses.settle("ann", HERE, true, now)).count();
        assert_eq!(answered, 1 + PLACES);
        assert_eq!(wait(&guesses, "ann", HERE, false, now), None, "the right password is refused alike");
        assert!(!guesses.has_room("ann", HERE, now) && guesses.has_room("ann", THERE, now));
        assert_eq!(wait(&guesses, "ann", HERE, false, now + LONGEST_WAIT), Some(2_000));
    }

    #[test]
    fn a_flood_of_names_neither_grows_the_table_nor_clears_it() {
        let (guesses, now) = (Guesses::default(), Instant::now());
        guesses.settle("ann", THERE, true, now);
        for number in 0..3 * PAIRS_MAX {
            guesses.settle(&number.to_string(), HERE, true, now);
        }
        assert_eq!(guesses.table.lock().records.len(), PAIRS_MAX + 1);
        assert_eq!(wait(&guesses, "ann", THERE, false, now), Some(100));
        assert_eq!(wait(&guesses, "bob", HERE, true, now), None);
        guesses.settle("bob", HERE, true, now + REMEMBERED_FOR);
        assert_eq!(guesses.table.lock().records.len(), 1);
    }
}
