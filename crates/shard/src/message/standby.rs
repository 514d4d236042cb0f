//! The requests by which a site follows another. All need `Gate::Standby`.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use meridian_types::{Key, KeyVersion, Span, Timestamp};

/// A change of the past of some shared keys. Each is idempotent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Rewrite {
    /// Writes versions at their own timestamps.
    Ingest(Vec<KeyVersion>),
    /// The same from a sorted file.
    IngestFile {
        /// The greatest timestamp in the file.
        newest: Timestamp,
        file: Bytes,
    },
    /// Erases one page of the versions that became visible in `(cut, upto]`.
    Rewind {
        cut: Timestamp,
        upto: Timestamp,
        /// Look at every row, because fills leave no other trace.
        is_full: bool,
    },
    /// Prepares a former primary's rewind: settles kept files, and drops holds and the abandonments above `cut`.
    Reset { cut: Timestamp },
    /// Like `Reset` with a cut of zero, and erases all versions.
    Clear,
    /// A primary's [`crate::Request::Abandon`], with the same answer. The lease keeps it from arriving after a rewind.
    Abandon { at: Timestamp, unread: bool },
}

/// A node's account of the shards that it leads. Those outside of `changed` have no version of a shared key in the
/// interval that was asked about, and never will.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Census {
    /// The spans of the shards that may have such versions.
    pub changed: Vec<Span>,
    /// The wrapping sum of the [weights](Census::weight_of) of all its shards.
    pub weight: u64,
    /// The spans of all its shards, if a list was asked for.
    pub spans: Vec<Span>,
}

impl Census {
    /// The hash of a span's end minus that of its start. The weights of touching spans add up to the weight of their
    /// union, so one sum shows whether some shards cover the keyspace. Builds that hash differently merely fail to show it.
    pub fn weight_of(span: &Span) -> u64 {
        let hash = |bound: Option<&Key>| {
            let mut hasher = DefaultHasher::new();
            bound.hash(&mut hasher);
            hasher.finish()
        };
        hash(span.end.as_ref()).wrapping_sub(hash(Some(&span.start)))
    }
}
