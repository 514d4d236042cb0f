//! Which foreign keys have flags, and when a search may rely on them (docs/decisions/0134).
//!
//! Invariant (W-3): under a key whose flags [hold](CatalogSnapshot::flags_hold), an unflagged parent has children only
//! in its own region.

use prost::Message;

use crate::descriptor::{IndexDesc, TableDesc, TableRef};
use crate::foreign_key::ForeignKeyDesc;
use crate::ids::{IndexId, TableId};
use crate::snapshot::CatalogSnapshot;

/// The data for which a foreign key's flags are complete. A rewrite of either table gives it another storage, and so
/// ends the trust without any further step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FlaggedData {
    /// The storage of the table that has the key.
    pub child: TableId,
    /// The storage of its parent.
    pub parent: TableId,
    /// The parent's index, beside whose entries the flags lie.
    pub index: IndexId,
}

impl ForeignKeyDesc {
    /// The parent's index that has this key's flags. `None` if writers keep none, and all parents count as flagged.
    pub fn flagged_index<'p>(&self, child: &TableDesc, parent: &'p TableDesc) -> Option<&'p IndexDesc> {
        let has_regions = |table: &TableDesc| table.row_region.is_some() && table.partitioning.is_none();
        if !self.enforced
            || self.has_period
            || !has_regions(child)
            || !has_regions(parent)
            || parent.id != self.parent
        {
            return None;
        }
        parent.unique_on(&self.referenced).filter(|index| parent.has_claims(index))
    }

    /// The data for which writers keep this key's flags now.
    pub fn flagged_data(&self, child: &TableDesc, parent: &TableDesc) -> Option<FlaggedData> {
        let index = self.flagged_index(child, parent)?.id;
        Some(FlaggedData { child: child.storage, parent: parent.storage, index })
    }
}

impl CatalogSnapshot {
    /// `true` if W-3 is known for a key.
    pub fn flags_hold(&self, child: &TableDesc, key: &ForeignKeyDesc) -> bool {
        key.flags.is_some()
            && key.flags == self.table(key.parent).and_then(|parent| key.flagged_data(child, parent))
    }

    /// The keys of a table whose flags writers keep, but existing rows may lack.
    pub fn unflagged_keys<'t>(&self, child: &'t TableDesc) -> Vec<(&'t ForeignKeyDesc, FlaggedData)> {
        let due = |key: &'t ForeignKeyDesc| {
            let data = key.flagged_data(child, self.table(key.parent)?)?;
            (key.flags != Some(data) && !child.is_unfinished(key.oid)).then_some((key, data))
        };
        child.foreign_keys.iter().filter_map(due).collect()
    }

    /// The tables that have [unflagged keys](Self::unflagged_keys), and that no change is under way on.
    pub fn unflagged_tables(&self) -> Vec<&TableRef> {
        let is_settled =
            |t: &&TableRef| t.row_region.is_some() && t.scaffold.is_none() && t.successor.is_none();
        self.placed_tables()
            .filter(is_settled)
            .filter(|table| !self.unflagged_keys(table).is_empty())
            .collect()
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct FlaggedDataRecord {
    #[prost(uint32, tag = "1")]
    child: u32,
    #[prost(uint32, tag = "2")]
    parent: u32,
    #[prost(uint32, tag = "3")]
    index: u32,
}

impl FlaggedDataRecord {
    pub(crate) fn of(data: FlaggedData) -> Self {
        FlaggedDataRecord { child: data.child.0, parent: data.parent.0, index: data.index.0 }
    }

    pub(crate) fn data(self) -> FlaggedData {
        FlaggedData { child: TableId(self.child), parent: TableId(self.parent), index: IndexId(self.index) }
    }
}
