//! Tells the indexes of a large transaction's writes apart. Small tables share a shard, so one span around the writes of
//! two tables would cover all tables between them.

use meridian_keys::{IndexId, IndexKey, TableId};
use meridian_types::{FamilyMember, Key};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Index {
    /// The system's keys, or those of several indexes.
    Other,
    Apart(TableId, IndexId),
    Member(FamilyMember),
}

impl Index {
    pub(crate) fn of(key: &Key) -> Index {
        let apart =
            || IndexKey::parse(key.as_bytes()).map_or(Index::Other, |key| Index::Apart(key.table, key.index));
        FamilyMember::of(key.as_bytes()).map_or_else(apart, Index::Member)
    }
}
