//! Versions of keys, as they travel from a primary to its standby.

use bytes::Bytes;

use crate::{Key, Span, Timestamp};

/// One version of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyVersion {
    /// The key.
    pub key: Key,
    /// The timestamp from which reads see the version.
    pub at: Timestamp,
    /// `None` for a tombstone.
    pub value: Option<Bytes>,
}

impl KeyVersion {
    /// The approximate size in a message.
    pub fn bytes(&self) -> usize {
        self.key.as_bytes().len() + self.value.as_ref().map_or(0, Bytes::len) + 16
    }
}

/// The place at which the next page begins. It may lie among the versions of one key, whose number has no bound.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionsResume {
    /// The first key with unread versions.
    pub key: Key,
    /// Its versions above this timestamp were read; [`Timestamp::MAX`] if none was.
    pub at: Timestamp,
}

impl VersionsResume {
    /// The place before all versions of a key.
    pub fn before(key: Key) -> Self {
        VersionsResume { key, at: Timestamp::MAX }
    }
}

/// A request for one page of the versions of a span's shared keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionsRequest {
    /// The keys.
    pub span: Span,
    /// Exclusive lower bound. `None` asks for the newest version of each key alone, which may be a tombstone.
    pub after: Option<Timestamp>,
    /// Inclusive upper bound.
    pub until: Timestamp,
    /// From the previous page; `None` for the first.
    pub resume: Option<VersionsResume>,
    /// The page ends with the version that reaches this size.
    pub max_bytes: usize,
}

/// A page of versions. It may be empty although more follow.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionsPage {
    /// By ascending key, and newest first within a key.
    pub versions: Vec<KeyVersion>,
    /// `None` when the span is complete.
    pub resume: Option<VersionsResume>,
}
