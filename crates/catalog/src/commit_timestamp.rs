//! Columns of the type `spanner.commit_timestamp`, and the keys that cannot have them (docs/decisions/0188).

use crate::partition::PartitionKey;
use crate::{ColumnDesc, TableDesc};

impl TableDesc {
    /// The ordinals of the commit timestamp columns.
    pub fn commit_timestamps(&self) -> impl Iterator<Item = usize> {
        (0..self.columns.len()).filter(|at| self.columns[*at].ty.is_commit_timestamp())
    }

    pub fn has_commit_timestamps(&self) -> bool {
        self.commit_timestamps().next().is_some()
    }

    /// A commit timestamp column, with a part of the table that would need its value before the commit. The binder
    /// looks at expressions and foreign keys.
    pub(crate) fn misplaced_commit_timestamp(&self) -> Option<(&ColumnDesc, &'static str)> {
        let own = self.commit_timestamps().find_map(|at| {
            let column = &self.columns[at];
            let mut excluding = self.indexes.iter().filter(|i| i.excluded.is_some()).flat_map(|i| &i.columns);
            let nested = self.interleave.map(|i| i.shared_columns);
            let shared = nested
                .or(self.declared_parent_key().map(|key| key.columns.len()))
                .or(self.family().map(|family| family.tenant_columns));
            let mut shared = self.primary.columns.iter().take(shared.unwrap_or(0));
            let mut partition_keys = self.partitioning.iter().flat_map(|partitioning| &partitioning.keys);
            let places = [
                (column.generated, "a generated column"),
                (self.is_available(), "an available table"),
                (excluding.any(|part| part.column == column.id), "an exclusion or deferrable constraint"),
                (shared.any(|part| part.column == column.id), "an interleaving key"),
                (partition_keys.any(|key| *key == PartitionKey::Column(column.id)), "a partition key"),
            ];
            places.into_iter().find_map(|(is_there, place)| is_there.then_some((column, place)))
        });
        own.or_else(|| self.successor.as_ref()?.table.misplaced_commit_timestamp())
    }
}
