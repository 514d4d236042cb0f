//! A tentative write, and its bytes on disk and in gossip.

use bytes::Bytes;
use meridian_types::Timestamp;
use prost::Message;

use crate::planted::{Bug, is_planted};
use crate::vector::{Context, Dot, Origin, Stamp, VersionVector};

/// The greatest size of a write's payload.
pub const WRITE_BYTES_MAX: usize = 1 << 20;

/// One available transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    pub dot: Dot,
    /// Its origin is the dot's.
    pub stamp: Stamp,
    pub context: Context,
    /// The changed rows, in the executor's encoding.
    pub payload: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(fixed64, tag = "1")]
    origin: u64,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(fixed64, tag = "3")]
    stamp: u64,
    #[prost(fixed64, tag = "4")]
    base: u64,
    #[prost(btree_map = "fixed64, uint64", tag = "5")]
    seen: std::collections::BTreeMap<u64, u64>,
    #[prost(bytes = "bytes", tag = "6")]
    payload: Bytes,
}

impl Write {
    /// The last writes that this one must follow: those that it saw, and the one before it of its origin.
    pub fn predecessors(&self) -> impl Iterator<Item = Dot> + '_ {
        self.context.seen.dots().chain([Dot { number: self.dot.number - 1, ..self.dot }])
    }

    /// True if the committer may apply the write after those of `applied`.
    pub fn follows(&self, applied: &VersionVector) -> bool {
        is_planted(Bug::CommittedBeforeContext) || self.predecessors().all(|dot| applied.contains(dot))
    }

    /// The approximate size of the encoding, for limits.
    pub fn bytes(&self) -> usize {
        self.payload.len() + 40 + 14 * self.context.seen.dots().count()
    }

    /// The record in the log.
    pub fn encode(&self) -> Bytes {
        let record = Record {
            origin: self.dot.origin.0,
            number: self.dot.number,
            stamp: self.stamp.at.as_nanos(),
            base: self.context.base.as_nanos(),
            seen: self.context.seen.dots().map(|dot| (dot.origin.0, dot.number)).collect(),
            payload: self.payload.clone(),
        };
        record.encode_to_vec().into()
    }

    /// `None` if the record is malformed. The payload is copied, so that it keeps no larger buffer alive.
    pub fn decode(bytes: &[u8]) -> Option<Write> {
        let record = Record::decode(bytes).ok().filter(|record| (1..u64::MAX).contains(&record.number))?;
        let origin = Origin(record.origin);
        let seen = record.seen.iter().map(|(&origin, &number)| Dot { origin: Origin(origin), number });
        Some(Write {
            dot: Dot { origin, number: record.number },
            stamp: Stamp { at: Timestamp::from_nanos(record.stamp), origin },
            context: Context { base: Timestamp::from_nanos(record.base), seen: seen.collect() },
            payload: record.payload,
        })
    }
}
