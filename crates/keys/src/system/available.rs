//! Spans of the records of available tables.

use meridian_types::Span;

use super::{APPLIED, CONFLICT, COPIES, SYSTEM, SystemKey, kind_span};
use crate::{DescriptorId, KeyBuilder};

fn below(kind: u8, ids: &[u64]) -> Span {
    let mut key = KeyBuilder::from_prefix(&[SYSTEM, kind]);
    ids.iter().for_each(|id| key.push_id(*id));
    Span::prefix(&key.finish())
}

impl SystemKey {
    /// The span of a database's [`SystemKey::Applied`].
    pub fn applied_in(database: DescriptorId) -> Span {
        below(APPLIED, &[database.get()])
    }

    /// The span of a database's conflicts.
    pub fn conflicts_in(database: DescriptorId) -> Span {
        below(CONFLICT, &[database.get()])
    }

    /// The span of the conflicts of one origin's writes, oldest first.
    pub fn conflicts_from(database: DescriptorId, origin: u64) -> Span {
        below(CONFLICT, &[database.get(), origin])
    }

    /// The span of the lists of all databases' copies.
    pub fn all_copies() -> Span {
        kind_span(COPIES)
    }
}
