//! The samples that a node keeps, in memory and in its log engine.
//!
//! Samples are numbered, and the lowest numbers make room. No time decides what is kept, so no clock can empty or
//! flood the archive.
//!
//! Invariant: there are at most [`SERIES_MAX`] series, each of at most [`SAMPLES_MAX`] samples and [`SERIES_BYTES_MAX`].

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use meridian_keys::local;
use meridian_storage::{Family, Reader, StorageError, WriteBatch};
use meridian_types::NodeId;

/// 25 hours.
pub(super) const SAMPLES_MAX: usize = 9_000;
/// A busy node's samples take less than half of this.
const SERIES_BYTES_MAX: usize = 4 << 20;
/// The node's own series, two copies, and the copy of a node that has left or has other keepers now.
const SERIES_MAX: usize = 4;
/// Bytes of a sample's key.
const KEY_BYTES: usize = 13;

/// The encoded samples of one node, in the order of their numbers.
#[derive(Default)]
struct Series {
    samples: VecDeque<(u64, Bytes)>,
    bytes: usize,
    /// The archive's count of additions at the last one to this series.
    touched: u64,
}

/// The numbers of the samples that the engine has, ascending for each node.
pub(super) type Saved = BTreeMap<NodeId, Vec<u64>>;

pub(super) struct Archive {
    me: NodeId,
    series: BTreeMap<NodeId, Series>,
    additions: u64,
}

impl Archive {
    pub(super) fn new(me: NodeId) -> Archive {
        Archive { me, series: BTreeMap::new(), additions: 0 }
    }

    /// Reads the stored samples.
    pub(super) fn load(me: NodeId, log: &dyn Reader) -> Result<(Archive, Saved), StorageError> {
        let (mut archive, mut saved) = (Archive::new(me), Saved::new());
        let mut cursor = log.cursor(Family::Node, &local::samples());
        let mut has_more = cursor.first()?;
        while has_more {
            if let Ok((node, number)) = local::decode_sample(cursor.key()) {
                archive.add(node, number, cursor.value());
                saved.entry(node).or_default().push(number);
            }
            has_more = cursor.next()?;
        }
        Ok((archive, saved))
    }

    /// Appends a sample, unless the series has reached its number.
    pub(super) fn add(&mut self, node: NodeId, number: u64, sample: &[u8]) {
        if self.last(node).is_some_and(|last| number <= last) {
            return;
        }
        if !self.series.contains_key(&node) {
            self.make_room_for(node);
        }
        self.additions += 1;
        let series = self.series.entry(node).or_default();
        series.touched = self.additions;
        series.bytes += KEY_BYTES + sample.len();
        series.samples.push_back((number, Bytes::copy_from_slice(sample)));
        while (series.samples.len() > SAMPLES_MAX || series.bytes > SERIES_BYTES_MAX)
            && let Some((_, oldest)) = series.samples.pop_front()
        {
            series.bytes -= KEY_BYTES + oldest.len();
        }
    }

    /// Drops the copy that has not grown for longest, if a new one would be too many.
    fn make_room_for(&mut self, node: NodeId) {
        let copies = || self.series.iter().filter(|(of, _)| **of != self.me);
        let is_full = node != self.me && copies().count() >= SERIES_MAX - 1;
        let stalest = copies().min_by_key(|(_, series)| series.touched).map(|(of, _)| *of);
        if let Some(stalest) = stalest.filter(|_| is_full) {
            self.series.remove(&stalest);
        }
    }

    /// The number of a node's newest sample.
    pub(super) fn last(&self, node: NodeId) -> Option<u64> {
        self.series.get(&node)?.samples.back().map(|(number, _)| *number)
    }

    /// The other nodes of which there are samples, each with the number of the newest.
    pub(super) fn copies(&self) -> Vec<(NodeId, u64)> {
        let others = self.series.keys().filter(|node| **node != self.me);
        others.filter_map(|node| Some((*node, self.last(*node)?))).collect()
    }

    /// A node's samples whose numbers are above `number`, the oldest first.
    pub(super) fn after(&self, node: NodeId, number: u64) -> Vec<(u64, Bytes)> {
        let Some(series) = self.series.get(&node) else { return Vec::new() };
        let first = series.samples.partition_point(|(known, _)| *known <= number);
        series.samples.range(first..).cloned().collect()
    }

    /// The batch that brings the engine up to date, and what it has afterwards.
    pub(super) fn changes(&self, saved: &Saved) -> (WriteBatch, Saved) {
        let mut batch = WriteBatch::new();
        for (node, numbers) in saved {
            let first =
                self.series.get(node).and_then(|series| series.samples.front()).map(|(first, _)| *first);
            // Single deletions, since RocksDB sorts all deleted ranges anew after each new one.
            for number in numbers.iter().take_while(|number| first.is_none_or(|first| **number < first)) {
                batch.delete(Family::Node, local::sample(*node, *number));
            }
        }
        let mut kept = Saved::new();
        for (node, series) in &self.series {
            let last = saved.get(node).and_then(|numbers| numbers.last()).copied().unwrap_or_default();
            for (number, sample) in self.after(*node, last) {
                batch.put(Family::Node, local::sample(*node, number), sample);
            }
            kept.insert(*node, series.samples.iter().map(|(number, _)| *number).collect());
        }
        (batch, kept)
    }
}

#[cfg(test)]
mod tests {
    use meridian_storage::{Durability, Engine, MemoryEngine};
    use meridian_types::Span;

    use super::*;

    const ME: NodeId = NodeId::new(1);

    fn save(archive: &Archive, saved: &mut Saved, engine: &MemoryEngine) {
        let (batch, kept) = archive.changes(saved);
        engine.write(batch, Durability::Synced).unwrap();
        *saved = kept;
    }

    fn stored_bytes(engine: &MemoryEngine) -> usize {
        let (mut cursor, mut bytes) = (engine.cursor(Family::Node, &Span::ALL), 0);
        let mut has_more = cursor.first().unwrap();
        while has_more {
            bytes += cursor.key().len() + cursor.value().len();
            has_more = cursor.next().unwrap();
        }
        bytes
    }

    #[test]
    fn the_history_stays_within_16_mib() {
        let (engine, mut archive, mut saved) = (MemoryEngine::new(), Archive::new(ME), Saved::new());
        for node in (1..=6).map(NodeId::new) {
            for number in 1..=3_000u64 {
                archive.add(node, number, &[7; 2_000]);
                if number.is_multiple_of(1_000) {
                    save(&archive, &mut saved, &engine);
                    assert!(stored_bytes(&engine) <= 16 << 20);
                }
            }
        }
        assert!(stored_bytes(&engine) > 15 << 20, "the limit was reached");
        assert_eq!(archive.copies(), [4, 5, 6].map(|node| (NodeId::new(node), 3_000)));
        assert_eq!(archive.last(ME), Some(3_000), "no copy displaces the node's own samples");
    }

    #[test]
    fn a_restart_finds_the_last_25_hours() {
        let (engine, mut archive, mut saved) = (MemoryEngine::new(), Archive::new(ME), Saved::new());
        for number in 1..=10_000u64 {
            archive.add(ME, number, &number.to_be_bytes());
            if number.is_multiple_of(2_500) {
                save(&archive, &mut saved, &engine);
            }
        }
        archive.add(ME, 9_999, b"again");
        let (loaded, found) = Archive::load(ME, &engine).unwrap();
        assert_eq!(loaded.after(ME, 0), archive.after(ME, 0));
        assert_eq!(found[&ME], (1_001..=10_000).collect::<Vec<u64>>());
        assert!(loaded.changes(&found).0.is_empty());
    }
}
