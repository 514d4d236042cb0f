//! The write buffer of a read-write transaction.
//!
//! The buffer is overlaid on the transaction's own reads, so that it sees its writes before they exist anywhere else.
//! Savepoints are positions in an undo log that is kept only once the first savepoint was taken: most transactions
//! take none and then pay nothing for them.
//!
//! Invariant: `bytes` is the sum of [`write_bytes`] over the map.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use bytes::Bytes;
use meridian_types::{Key, KeyValues, Span, SpanEntries, limits};

use crate::{KvError, KvWrite, Savepoint, ScanPage};

/// Default size limit of a transaction, larger than a node's disks. The gateway keeps only a small part of a large
/// transaction in memory.
pub const TXN_BYTES_MAX: usize = 16 << 40;

/// A transaction with more buffered bytes is about to become a load, and is no longer carried over schema changes.
pub const LARGE_TXN_BYTES: usize = 8 << 20;

/// What a buffered write costs beside its key and value: map node, undo record, message framing.
const WRITE_OVERHEAD: usize = 64;

/// The size of one write, as counted against [`TXN_BYTES_MAX`] and against the size of a log entry.
pub fn write_bytes(key: &Key, value: Option<&Bytes>) -> usize {
    key.as_bytes().len() + value.map_or(0, Bytes::len) + WRITE_OVERHEAD
}

/// The writes of a buffer, cut at some of its marks.
#[derive(Debug, Default)]
pub struct Layers {
    /// The writes before the first mark, between it and the second, and so on. Each layer ascends.
    pub writes: Vec<Vec<KvWrite>>,
    /// The writes that were [discarded](WriteBuffer::discard) after a mark, each with the numbers of the marks that bring
    /// it back. They are in no layer, because a higher layer can replace a write but cannot take it back.
    pub withheld: Vec<(Range<usize>, KvWrite)>,
}

impl Layers {
    /// Adds a layer from the last change of each of its keys, which is `None` for a discarded one.
    fn add_below(
        &mut self,
        layer: usize,
        changes: impl IntoIterator<Item = (Key, Option<Option<Bytes>>)>,
        withheld: &mut BTreeMap<Key, usize>,
    ) {
        let mut writes = Vec::new();
        for (key, change) in changes {
            let until = withheld.get_mut(&key).map(|until| std::mem::replace(until, layer));
            let Some(value) = change else { continue };
            match until {
                Some(until) => self.withheld.push((layer..until, KvWrite { key, value })),
                None => writes.push(KvWrite { key, value }),
            }
        }
        self.writes.push(writes);
    }
}

/// Buffered writes with undo marks.
#[derive(Debug)]
pub struct WriteBuffer {
    map: BTreeMap<Key, Option<Bytes>>,
    /// What each write replaced: `None` where the key was not in the buffer.
    undo: Vec<(Key, Option<Option<Bytes>>)>,
    /// The size of `undo`.
    undo_bytes: usize,
    has_marks: bool,
    bytes: usize,
    /// Bytes already sent to the shards. They still count against the limit.
    sent: usize,
    bytes_max: usize,
}

impl Default for WriteBuffer {
    fn default() -> Self {
        WriteBuffer {
            map: BTreeMap::new(),
            undo: Vec::new(),
            undo_bytes: 0,
            has_marks: false,
            bytes: 0,
            sent: 0,
            bytes_max: TXN_BYTES_MAX,
        }
    }
}

impl WriteBuffer {
    /// An empty buffer.
    pub fn new() -> Self {
        WriteBuffer::default()
    }

    /// Sets the size limit for later writes. Buffered writes stay.
    pub fn limit_bytes(&mut self, max: usize) {
        self.bytes_max = max;
    }

    /// True when nothing is written.
    pub fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    /// How many keys are written.
    pub fn len(&self) -> usize {
        self.map.len()
    }

    /// The size of all writes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the writes, and of the values that savepoints keep.
    pub fn held_bytes(&self) -> usize {
        self.bytes + self.undo_bytes
    }

    /// Adds all of the writes, or none on error. The last write of a key wins.
    pub fn write(&mut self, writes: Vec<KvWrite>) -> Result<(), KvError> {
        let mut added = 0;
        for w in &writes {
            // Any key may be deleted, because the index builds of releases up to 0.5 have stored longer ones.
            if let Some(value) = &w.value {
                check_sizes(w.key.as_bytes(), value)?;
            }
            added += write_bytes(&w.key, w.value.as_ref());
        }
        check("transaction", self.sent + self.bytes + added, self.bytes_max)?;
        for KvWrite { key, value } in writes {
            self.put(key, value);
        }
        Ok(())
    }

    fn put(&mut self, key: Key, value: Option<Bytes>) {
        self.bytes += write_bytes(&key, value.as_ref());
        let undo_key = self.has_marks.then(|| key.clone());
        let old = match self.map.entry(key) {
            Entry::Vacant(slot) => {
                slot.insert(value);
                None
            }
            Entry::Occupied(mut slot) => {
                self.bytes -= write_bytes(slot.key(), slot.get().as_ref());
                Some(slot.insert(value))
            }
        };
        if let Some(key) = undo_key {
            self.undo_bytes += write_bytes(&key, old.as_ref().and_then(Option::as_ref));
            self.undo.push((key, old));
        }
    }

    /// Takes the writes in a span back, as if they had not been made. A savepoint brings them back.
    pub fn discard(&mut self, span: &Span) {
        let keys: Vec<Key> = self.range(span).map(|(key, _)| key.clone()).collect();
        for key in keys {
            let old = self.map.remove(&key).expect("the key was just found");
            let bytes = write_bytes(&key, old.as_ref());
            self.bytes -= bytes;
            if self.has_marks {
                self.undo_bytes += bytes;
                self.undo.push((key, Some(old)));
            }
        }
    }

    /// Copies of the writes in a span, in ascending order.
    pub fn writes_in(&self, span: &Span) -> Vec<KvWrite> {
        self.range(span).map(|(key, value)| KvWrite { key: key.clone(), value: value.clone() }).collect()
    }

    /// Drops the undo log once no savepoint is left.
    pub fn forget_marks(&mut self) {
        self.undo.clear();
        (self.undo_bytes, self.has_marks) = (0, false);
    }

    /// A mark to which [`WriteBuffer::rollback_to`] returns.
    pub fn savepoint(&mut self) -> Savepoint {
        self.has_marks = true;
        Savepoint(self.undo.len())
    }

    /// Undoes the writes after the mark, which stays valid.
    ///
    /// # Panics
    /// When the mark is not of this buffer, or was itself undone.
    pub fn rollback_to(&mut self, mark: Savepoint) {
        assert!(
            mark.0 <= self.undo.len(),
            "savepoint {} lies beyond {} buffered writes",
            mark.0,
            self.undo.len()
        );
        while self.undo.len() > mark.0 {
            let (key, old) = self.undo.pop().expect("the log is longer than the mark");
            self.undo_bytes -= write_bytes(&key, old.as_ref().and_then(Option::as_ref));
            let size = |v: &Option<Bytes>| write_bytes(&key, v.as_ref());
            self.bytes -= self.map.get(&key).map_or(0, size);
            match old {
                Some(value) => {
                    self.bytes += size(&value);
                    self.map.insert(key, value);
                }
                None => {
                    self.map.remove(&key);
                }
            }
        }
    }

    /// Cuts the writes into layers at the marks, which ascend.
    pub fn layers(&self, marks: &[Savepoint]) -> Layers {
        let mut layers = Layers::default();
        if marks.is_empty() {
            let all = self.map.iter().map(|(key, value)| KvWrite { key: key.clone(), value: value.clone() });
            layers.writes.push(all.collect());
            return layers;
        }
        let (mut below, mut end) = (self.map.clone(), self.undo.len());
        // The keys that a higher layer discards, each with the next layer that changes it.
        let mut withheld = BTreeMap::new();
        for (number, mark) in marks.iter().enumerate().rev() {
            let (mut changes, mut discarded) = (BTreeMap::new(), Vec::new());
            for (key, old) in self.undo[mark.0..end].iter().rev() {
                let written = match old {
                    Some(value) => below.insert(key.clone(), value.clone()),
                    None => below.remove(key),
                };
                if written.is_none() {
                    discarded.push((key.clone(), number + 1));
                }
                // Only the last change of a key counts, which comes first here.
                changes.entry(key.clone()).or_insert(written);
            }
            layers.add_below(number + 1, changes, &mut withheld);
            withheld.extend(discarded);
            end = mark.0;
        }
        layers.add_below(0, below.into_iter().map(|(key, value)| (key, Some(value))), &mut withheld);
        layers.writes.reverse();
        layers
    }

    /// Clears the buffer after it was sent to the shards. The bytes still count against the limit; savepoint marks
    /// become invalid.
    pub fn forget_sent(&mut self) {
        self.sent += std::mem::take(&mut self.bytes);
        self.map.clear();
        self.undo = Vec::new();
        self.undo_bytes = 0;
        self.has_marks = false;
    }

    /// Counts writes that bypass the buffer against the size limit.
    pub fn count_sent(&mut self, pairs: usize, bytes: usize) -> Result<(), KvError> {
        let added = bytes + pairs * WRITE_OVERHEAD;
        check("transaction", self.sent + self.bytes + added, self.bytes_max)?;
        self.sent += added;
        Ok(())
    }

    /// What the transaction wrote to `key`: `Some(None)` is a deletion, `None` means not written.
    pub fn get(&self, key: &Key) -> Option<&Option<Bytes>> {
        if self.map.is_empty() { None } else { self.map.get(key) }
    }

    /// The writes in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Option<Bytes>)> {
        self.map.iter()
    }

    /// The writes in ascending order, taken out.
    pub fn into_writes(self) -> impl Iterator<Item = (Key, Option<Bytes>)> {
        self.map.into_iter()
    }

    /// The writes in a span, in ascending order.
    pub fn range(&self, span: &Span) -> SpanEntries<'_, Option<Bytes>> {
        span.entries(&self.map)
    }

    /// Lays the buffer over a page that the store answered for `span`: buffered values replace and add rows, buffered
    /// deletions remove them, and the page is cut to `limit` rows.
    pub fn overlay(&self, page: ScanPage, span: &Span, reverse: bool, limit: usize) -> ScanPage {
        let covered = page.covered(span, reverse);
        let ScanPage { rows, mut resume } = page;
        if self.map.is_empty() || covered.is_empty() || self.range(&covered).next().is_none() {
            return ScanPage { rows, resume };
        }
        let mine = self.range(&covered).map(|(k, v)| (k, v.as_ref()));
        let mut rows = if reverse {
            merge(&rows, mine.rev(), limit, |a, b| a > b)
        } else {
            merge(&rows, mine, limit, |a, b| a < b)
        };
        if rows.len() > limit {
            rows.truncate(limit);
            resume = Some(match rows.last() {
                Some((last, _)) if reverse => span.ending_at(Some(Key::copy_from(last))),
                Some((last, _)) => span.starting_at(Key::copy_from(last).next()),
                None => span.clone(),
            });
        }
        ScanPage { rows, resume }
    }
}

/// Merges two sequences that are both ascending under `before`; where keys meet, the buffer wins. It may stop once it
/// has more than `limit` rows.
fn merge<'a>(
    stored: &'a KeyValues,
    mine: impl Iterator<Item = (&'a Key, Option<&'a Bytes>)>,
    limit: usize,
    before: impl Fn(&[u8], &[u8]) -> bool,
) -> KeyValues {
    let mut out: Vec<(&[u8], &[u8])> = Vec::with_capacity(stored.len());
    let mut stored = stored.iter().peekable();
    for (key, value) in mine {
        if out.len() > limit {
            return out.into_iter().collect();
        }
        let key = key.as_bytes();
        while let Some(row) = stored.next_if(|(k, _)| before(k, key)) {
            out.push(row);
        }
        stored.next_if(|(k, _)| *k == key);
        out.extend(value.map(|value| (key, &value[..])));
    }
    out.extend(stored);
    out.into_iter().collect()
}

/// Refuses a key or a value that is too large to store.
pub fn check_sizes(key: &[u8], value: &[u8]) -> Result<(), KvError> {
    check("key", key.len(), limits::KEY_BYTES_MAX)?;
    check("value", value.len(), limits::VALUE_BYTES_MAX)
}

fn check(what: &'static str, size: usize, limit: usize) -> Result<(), KvError> {
    if size > limit { Err(KvError::TooLarge { what, size, limit }) } else { Ok(()) }
}
