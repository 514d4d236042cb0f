//! The order in which the changes of a batch go to RocksDB.
//!
//! A memtable finds the place of a key quickly if it follows the key before, and searches from the top otherwise. The
//! batch of a turn jumps between groups and kinds of records, and often removes a prepare record that it has just put.

use meridian_storage::{Mutation, WriteBatch};

/// Smaller batches have few neighbours, and larger ones are loads, which come sorted.
const SORTED: std::ops::Range<usize> = 8..4_096;

fn place(mutation: &Mutation) -> Option<(u8, &[u8])> {
    match mutation {
        Mutation::Put { family, key, .. } | Mutation::Delete { family, key } => Some((*family as u8, key)),
        Mutation::PutRows { .. }
        | Mutation::DeleteSpan { .. }
        | Mutation::Settle { .. }
        | Mutation::Ingest { .. } => None,
    }
}

/// Changes with the same effect as the batch. Those of single keys are sorted, and only the last one of a key is kept.
pub(crate) fn of(batch: &WriteBatch) -> impl Iterator<Item = &Mutation> {
    let (mut as_given, mut sorted) = (batch.mutations(), Vec::new());
    if SORTED.contains(&as_given.len()) && as_given.iter().all(|mutation| place(mutation).is_some()) {
        sorted.extend(std::mem::take(&mut as_given).iter().map(|mutation| (place(mutation), mutation)));
        sorted.sort_by_key(|(place, _)| *place);
        sorted.dedup_by(|later, kept| {
            if later.0 == kept.0 {
                kept.1 = later.1;
            }
            later.0 == kept.0
        });
    }
    as_given.iter().chain(sorted.into_iter().map(|(_, mutation)| mutation))
}

#[cfg(test)]
mod tests {
    use meridian_storage::Family;
    use meridian_types::Span;

    use super::*;

    #[test]
    fn the_last_change_of_a_key_stays_and_none_passes_a_span() {
        let mut batch = WriteBatch::new();
        for value in ["1", "2", "3"] {
            batch.put(Family::State, "b", value);
            batch.put(Family::State, "a", value);
            batch.delete(Family::State, "b");
        }
        assert!(of(&batch).eq(&batch.mutations()[7..]));
        batch.delete_span(Family::State, Span::ALL);
        assert!(of(&batch).eq(batch.mutations()));
    }
}
