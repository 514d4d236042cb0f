//! Whether enough of a shard has changed to pay for a pass of the vacuum, which reads all of it.

use std::ops::AddAssign;

use meridian_storage::{Family, Mutation, WriteBatch};

/// A pass pays when this part of the shard may have expired. PostgreSQL's autovacuum has the same.
const WORTHWHILE_PART: usize = 5;

/// An amount of versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Churn {
    pub(crate) versions: usize,
    pub(crate) bytes: usize,
}

impl Churn {
    /// Stands for an amount that was not counted.
    pub(crate) const UNKNOWN: Churn = Churn { versions: usize::MAX, bytes: usize::MAX };

    /// The versions that a batch writes. Each may shadow an older one.
    pub(crate) fn of(batch: &WriteBatch) -> Churn {
        let mut churn = Churn::default();
        for mutation in batch.mutations() {
            churn += match mutation {
                Mutation::Put { family: Family::Data, key, value } => {
                    Churn { versions: 1, bytes: key.len() + value.len() }
                }
                Mutation::PutRows { rows } => Churn { versions: rows.len(), bytes: rows.bytes() },
                Mutation::Settle { .. } | Mutation::Ingest { .. } => Churn::UNKNOWN,
                Mutation::Put { .. } | Mutation::Delete { .. } | Mutation::DeleteSpan { .. } => continue,
            };
        }
        churn
    }

    /// True if this is much beside the rows of a shard. Both measures count, since a small tombstone can free a large
    /// row, and a few large rows can outweigh all others.
    pub(crate) fn is_much_beside(self, rows: Churn) -> bool {
        self.versions >= rows.versions / WORTHWHILE_PART || self.bytes >= rows.bytes / WORTHWHILE_PART
    }
}

impl AddAssign for Churn {
    fn add_assign(&mut self, more: Churn) {
        self.versions = self.versions.saturating_add(more.versions);
        self.bytes = self.bytes.saturating_add(more.bytes);
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::Span;

    use super::*;

    #[test]
    fn many_small_versions_or_a_few_large_ones_are_much() {
        let rows = Churn { versions: 1_000, bytes: 100_000 };
        let is_much = |family, count: usize, bytes: usize| {
            let mut batch = WriteBatch::new();
            (0..count).for_each(|_| batch.put(family, &b"k"[..], vec![0; bytes]));
            Churn::of(&batch).is_much_beside(rows)
        };
        assert!(!is_much(Family::Data, 199, 0) && is_much(Family::Data, 200, 0));
        assert!(!is_much(Family::Data, 1, 10_000) && is_much(Family::Data, 2, 10_000));
        assert!(!is_much(Family::State, 200, 10_000), "only rows have versions");
        let mut load = WriteBatch::new();
        load.settle(Span::ALL);
        assert!(Churn::of(&load).is_much_beside(rows));
    }
}
