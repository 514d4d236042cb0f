//! The names of writes, their order, and sets of them.

use std::collections::BTreeMap;
use std::fmt;

use meridian_types::{Duration, Timestamp};

/// One start of a copy, named by a random token. Strict writers stamp rows with origin 0, which no copy has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Origin(pub u64);

impl Origin {
    /// The number of the node that has started; 0 if it is too great. For an origin of release 0.3 it is random.
    pub fn node(self) -> u32 {
        u32::from(self.0 as u16)
    }
}

/// The name of a write. An origin numbers its writes from 1, without gaps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Dot {
    pub origin: Origin,
    pub number: u64,
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}.{}", self.origin.0, self.number)
    }
}

/// A reading of a hybrid clock. No two writes have the same stamp, and a write's stamp exceeds all that it saw.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Stamp {
    pub at: Timestamp,
    pub origin: Origin,
}

impl Stamp {
    /// A stamp that lies further ahead of the clock is older than a time shift (docs/decisions/0124), or follows such a one.
    pub const AHEAD_MAX: Duration = Duration::from_secs(2);

    /// The least commit timestamp for a change that is stamped `at`. Commit wait covers only stamps of the present.
    pub fn commit_floor(at: Timestamp, now: Timestamp) -> Timestamp {
        if at > now + Self::AHEAD_MAX { now } else { at }
    }
}

/// A set of writes that has, with each one, the earlier ones of its origin.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionVector(BTreeMap<Origin, u64>);

impl VersionVector {
    /// The number of the origin's last write in the set; 0 if it has none.
    pub fn get(&self, origin: Origin) -> u64 {
        self.0.get(&origin).copied().unwrap_or(0)
    }

    /// True if the write is in the set.
    pub fn contains(&self, dot: Dot) -> bool {
        self.get(dot.origin) >= dot.number
    }

    /// True if every write of `other` is in the set.
    pub fn covers(&self, other: &VersionVector) -> bool {
        other.dots().all(|dot| self.contains(dot))
    }

    /// Adds a write, and so the earlier ones of its origin.
    pub fn add(&mut self, dot: Dot) {
        if !self.contains(dot) {
            self.0.insert(dot.origin, dot.number);
        }
    }

    /// Adds the writes of `other`.
    pub fn merge(&mut self, other: &VersionVector) {
        other.dots().for_each(|dot| self.add(dot));
    }

    /// The last write of each origin.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.0.iter().map(|(&origin, &number)| Dot { origin, number })
    }

    /// True if the set has no write.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<Dot> for VersionVector {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> Self {
        let mut vector = VersionVector::default();
        dots.into_iter().for_each(|dot| vector.add(dot));
        vector
    }
}

/// The commits and the tentative writes that a write or a session has seen.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Context {
    /// Stands for all commits up to this timestamp.
    pub base: Timestamp,
    /// Origins whose writes are all in the base are left out, so a context does not grow with the cluster's age.
    pub seen: VersionVector,
}

impl Context {
    /// Adds all that `other` has seen.
    pub fn merge(&mut self, other: &Context) {
        self.base = self.base.max(other.base);
        self.seen.merge(&other.seen);
    }
}
