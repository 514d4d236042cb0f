//! Cuts a buffer into layers, so that the shards can still tell what lies before each savepoint and each open sight.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use meridian_types::Key;

use super::{Version, WriteBuffer};
use crate::{KvWrite, Savepoint, WriteSeq};

/// The writes of a buffer, cut at some of its marks and sights.
#[derive(Debug)]
pub struct Layers {
    /// The writes before the first cut, between it and the second, and so on. Each layer ascends.
    pub writes: Vec<Vec<KvWrite>>,
    /// The writes that were [discarded](WriteBuffer::discard) after a mark, each with the layers that
    /// [begin](Layers::above) at the marks which bring it back. They are in no layer, because a higher layer can replace a
    /// write but cannot take it back.
    pub withheld: Vec<(Range<usize>, KvWrite)>,
    cuts: Vec<WriteSeq>,
}

impl Layers {
    /// The layer of the writes with this number. At a cut, it is the first layer above the cut.
    pub fn above(&self, seq: WriteSeq) -> usize {
        self.cuts.partition_point(|cut| *cut <= seq)
    }
}

/// The versions that savepoints can return to.
#[derive(Default)]
struct Marked {
    versions: Vec<(Key, Version)>,
    /// As in [`Layers`], by the positions of the marks.
    withheld: Vec<(Range<usize>, KvWrite)>,
    /// The keys that a later stretch discards, each with the next stretch that changes it.
    discarded: BTreeMap<Key, usize>,
}

impl Marked {
    /// Adds the stretch before a mark from the last change of each of its keys, which is `None` for a discarded one.
    fn add_before(&mut self, mark: usize, changes: impl IntoIterator<Item = (Key, Option<Version>)>) {
        for (key, change) in changes {
            let until = self.discarded.get_mut(&key).map(|until| std::mem::replace(until, mark));
            let Some(version) = change else { continue };
            match until {
                Some(until) => self.withheld.push((mark..until, KvWrite { key, value: version.value })),
                None => self.versions.push((key, version)),
            }
        }
    }
}

impl WriteBuffer {
    /// Cuts the writes into layers. The marks ascend, and each has the number of the first write after it.
    pub fn layers(&self, marks: &[(Savepoint, WriteSeq)], sights: &[WriteSeq]) -> Layers {
        let mut cuts: Vec<WriteSeq> =
            marks.iter().map(|(_, seq)| *seq).chain(sights.iter().copied()).collect();
        cuts.sort_unstable();
        let mut layers = Layers { writes: Vec::new(), withheld: Vec::new(), cuts };
        let marked = self.versions_at(marks);
        let replaced = self
            .replaced
            .iter()
            .map(|((key, seq), value)| (key.clone(), Version { value: value.clone(), seq: *seq }));
        let mut by_layer = vec![Vec::new(); layers.cuts.len() + 1];
        for (key, version) in marked.versions.into_iter().chain(replaced) {
            by_layer[layers.above(version.seq)].push((key, version));
        }
        for mut versions in by_layer {
            versions.sort_by(|(a, x), (b, y)| (a, Reverse(x.seq)).cmp(&(b, Reverse(y.seq))));
            versions.dedup_by(|(a, _), (b, _)| a == b);
            let writes = versions.into_iter().map(|(key, version)| KvWrite { key, value: version.value });
            layers.writes.push(writes.collect());
        }
        let above = |mark: usize| marks.get(mark).map_or(layers.writes.len(), |(_, seq)| layers.above(*seq));
        let withheld = marked.withheld.into_iter().map(|(at, write)| (above(at.start)..above(at.end), write));
        Layers { withheld: withheld.collect(), ..layers }
    }

    /// The last version of each key before each mark, and before the end.
    fn versions_at(&self, marks: &[(Savepoint, WriteSeq)]) -> Marked {
        let mut marked = Marked::default();
        if marks.is_empty() {
            marked.versions.extend(self.map.iter().map(|(key, version)| (key.clone(), version.clone())));
            return marked;
        }
        let (mut below, mut end) = (self.map.clone(), self.undo.len());
        for (number, (mark, _)) in marks.iter().enumerate().rev() {
            let (mut changes, mut discarded) = (BTreeMap::new(), Vec::new());
            for undo in self.undo[mark.0..end].iter().rev() {
                let written = match &undo.old {
                    Some(version) => below.insert(undo.key.clone(), version.clone()),
                    None => below.remove(&undo.key),
                };
                if written.is_none() {
                    discarded.push((undo.key.clone(), number + 1));
                }
                // Only the last change of a key counts, which comes first here.
                changes.entry(undo.key.clone()).or_insert(written);
            }
            marked.add_before(number + 1, changes);
            marked.discarded.extend(discarded);
            end = mark.0;
        }
        marked.add_before(0, below.into_iter().map(|(key, version)| (key, Some(version))));
        marked
    }
}
