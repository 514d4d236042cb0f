//! The write buffer of a read-write transaction.
//!
//! The buffer is overlaid on the transaction's own reads, so that it sees its writes before they exist anywhere else.
//! Each write has a number, by which a [`Sight`] hides it. A replaced value stays while an open sight shows it.
//! Savepoints are positions in an undo log that is kept only once the first savepoint was taken: most transactions
//! take none and then pay nothing for them.
//!
//! Invariant: `bytes` is the sum of [`write_bytes`] over the map.

mod layers;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use meridian_types::{Key, Span, limits};

use crate::sight::Sights;
use crate::{KvError, KvWrite, Savepoint, ScanPage, Sight, WriteSeq};
pub use layers::Layers;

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

/// One write of a key; `value` is `None` for a deletion.
#[derive(Clone, Debug)]
struct Version {
    value: Option<Bytes>,
    seq: WriteSeq,
}

/// A change that a savepoint can take back.
#[derive(Debug)]
struct Undo {
    key: Key,
    /// `None` if the key was not in the buffer.
    old: Option<Version>,
    at: WriteSeq,
}

impl Undo {
    fn bytes(&self) -> usize {
        write_bytes(&self.key, self.old.as_ref().and_then(|old| old.value.as_ref()))
    }
}

/// Buffered writes with sights and undo marks.
#[derive(Debug)]
pub struct WriteBuffer {
    map: BTreeMap<Key, Version>,
    sights: Sights,
    /// The sight from the start of the running statement, which keeps what its undo needs.
    statement: Option<WriteSeq>,
    /// The replaced values that open sights show, by key and number.
    replaced: BTreeMap<(Key, WriteSeq), Option<Bytes>>,
    /// The entries of `replaced` in the order of their replacement, each with the number of the write that replaced it.
    replacements: Vec<((Key, WriteSeq), WriteSeq)>,
    undo: Vec<Undo>,
    /// The size of `undo` and `replaced`.
    old_bytes: usize,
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
            sights: Sights::new(),
            statement: None,
            replaced: BTreeMap::new(),
            replacements: Vec::new(),
            undo: Vec::new(),
            old_bytes: 0,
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

    /// The size of the writes, and of the values that savepoints and sights keep.
    pub fn held_bytes(&self) -> usize {
        self.bytes + self.old_bytes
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
        let (undo_key, seq) = (self.has_marks.then(|| key.clone()), self.sights.now());
        let old = match self.map.entry(key) {
            Entry::Vacant(slot) => {
                slot.insert(Version { value, seq });
                None
            }
            Entry::Occupied(mut slot) => {
                let old = slot.insert(Version { value, seq });
                let bytes = write_bytes(slot.key(), old.value.as_ref());
                self.bytes -= bytes;
                if self.sights.separate(old.seq, seq) {
                    let name = (slot.key().clone(), old.seq);
                    self.replacements.push((name.clone(), seq));
                    self.replaced.insert(name, old.value.clone());
                    self.old_bytes += bytes;
                }
                Some(old)
            }
        };
        if let Some(key) = undo_key {
            self.log(key, old);
        }
    }

    fn log(&mut self, key: Key, old: Option<Version>) {
        let undo = Undo { key, old, at: self.sights.now() };
        self.old_bytes += undo.bytes();
        self.undo.push(undo);
    }

    /// Puts an earlier version in the place of a key's present one.
    fn restore(&mut self, key: Key, old: Option<Version>) {
        let size = |version: &Version| write_bytes(&key, version.value.as_ref());
        self.bytes = self.bytes + old.as_ref().map_or(0, size) - self.map.get(&key).map_or(0, size);
        match old {
            Some(old) => self.map.insert(key, old),
            None => self.map.remove(&key),
        };
    }

    /// Takes the writes in a span back, as if they had not been made. A savepoint brings them back.
    pub fn discard(&mut self, span: &Span) {
        let keys: Vec<Key> = self.range(span).map(|(key, _)| key.clone()).collect();
        for key in keys {
            let old = self.map.remove(&key).expect("the key was just found");
            self.bytes -= write_bytes(&key, old.value.as_ref());
            while let Some((seq, _)) = self.replaced_before(&key, old.seq) {
                self.forget_replaced(&(key.clone(), seq));
            }
            if self.has_marks {
                self.log(key, Some(old));
            }
        }
    }

    /// Copies of the writes in a span, in ascending order.
    pub fn writes_in(&self, span: &Span) -> Vec<KvWrite> {
        self.range(span).map(|(key, value)| KvWrite { key: key.clone(), value: value.clone() }).collect()
    }

    /// Drops the undo log once no savepoint is left.
    pub fn forget_marks(&mut self) {
        self.old_bytes -= self.undo.drain(..).map(|undo| undo.bytes()).sum::<usize>();
        self.has_marks = false;
    }

    /// A mark to which [`WriteBuffer::rollback_to`] returns.
    pub fn savepoint(&mut self) -> Savepoint {
        self.has_marks = true;
        self.sights.cut();
        Savepoint(self.undo.len())
    }

    /// The number of the next write.
    pub fn next_seq(&self) -> WriteSeq {
        self.sights.now()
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
        let Some(since) = self.undo.get(mark.0).map(|undo| undo.at) else { return };
        while self.undo.len() > mark.0 {
            let undo = self.undo.pop().expect("the log is longer than the mark");
            self.old_bytes -= undo.bytes();
            self.restore(undo.key, undo.old);
        }
        self.forget_replacements(since);
    }

    /// See [`KvTxn::open_sight`](crate::KvTxn::open_sight).
    pub fn open_sight(&mut self) -> WriteSeq {
        self.sights.open()
    }

    /// Drops the replaced values that only this sight has shown.
    pub fn close_sight(&mut self, end: WriteSeq) {
        self.sights.close(end);
        let first = self.replacements.partition_point(|(_, at)| *at < end);
        let (sights, replaced) = (&self.sights, &mut self.replaced);
        for (name, _) in self.replacements.extract_if(first.., |((_, seq), at)| !sights.separate(*seq, *at)) {
            if let Some(value) = replaced.remove(&name) {
                self.old_bytes -= write_bytes(&name.0, value.as_ref());
            }
        }
    }

    /// The open sights, ascending.
    pub fn sights(&self) -> &[WriteSeq] {
        self.sights.all()
    }

    /// The sight from the start of the running statement.
    pub fn statement(&self) -> Option<WriteSeq> {
        self.statement
    }

    /// Moves the point to which [`WriteBuffer::undo_statement`] returns to the present.
    pub fn begin_statement(&mut self) {
        if let Some(last) = self.statement.take() {
            self.close_sight(last);
        }
        self.statement = Some(self.open_sight());
    }

    /// `true` if the buffer has a write of the running statement. This may visit all writes.
    pub fn has_statement_writes(&self) -> bool {
        self.statement.is_some_and(|since| self.map.values().any(|version| version.seq >= since))
    }

    /// Undoes the buffered writes of the running statement, and returns the last mark that stays valid. This needs no
    /// undo log, but visits all writes.
    pub fn undo_statement(&mut self) -> Savepoint {
        let Some(since) = self.statement else { return Savepoint(self.undo.len()) };
        let mark = Savepoint(self.undo.partition_point(|undo| undo.at < since));
        self.rollback_to(mark);
        let written = self.map.iter().filter(|(_, version)| version.seq >= since);
        for key in written.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            let old =
                self.replaced_before(&key, since).map(|(seq, value)| Version { value: value.clone(), seq });
            self.restore(key, old);
        }
        self.forget_replacements(since);
        mark
    }

    /// The last replaced value of a key with a number below `end`.
    fn replaced_before(&self, key: &Key, end: WriteSeq) -> Option<(WriteSeq, &Option<Bytes>)> {
        if self.replaced.is_empty() {
            return None;
        }
        let ((found, seq), value) = self.replaced.range(..(key.clone(), end)).next_back()?;
        (found == key).then_some((*seq, value))
    }

    fn forget_replaced(&mut self, name: &(Key, WriteSeq)) {
        if let Some(value) = self.replaced.remove(name) {
            self.old_bytes -= write_bytes(&name.0, value.as_ref());
        }
    }

    /// Follows the undo of all writes from a number on.
    fn forget_replacements(&mut self, since: WriteSeq) {
        while let Some((name, _)) = self.replacements.pop_if(|(_, at)| *at >= since) {
            self.forget_replaced(&name);
        }
    }

    /// Clears the buffer after it was sent to the shards. The bytes still count against the limit; savepoint marks
    /// become invalid, and sights stay open.
    pub fn forget_sent(&mut self) {
        self.sent += std::mem::take(&mut self.bytes);
        self.map.clear();
        self.replaced.clear();
        (self.undo, self.replacements, self.old_bytes) = (Vec::new(), Vec::new(), 0);
        self.has_marks = false;
    }

    /// Counts writes that bypass the buffer against the size limit.
    pub fn count_sent(&mut self, pairs: usize, bytes: usize) -> Result<(), KvError> {
        let added = bytes + pairs * WRITE_OVERHEAD;
        check("transaction", self.sent + self.bytes + added, self.bytes_max)?;
        self.sent += added;
        Ok(())
    }

    /// The transaction's last write of `key`: `Some(None)` is a deletion, `None` means not written.
    pub fn get(&self, key: &Key) -> Option<&Option<Bytes>> {
        self.seen(key, Sight::Latest)
    }

    /// Like [`WriteBuffer::get`], among the writes that a sight shows.
    pub fn seen(&self, key: &Key, sight: Sight) -> Option<&Option<Bytes>> {
        // New rows mostly come in the order of their keys, and the end of the map is where a search costs most.
        if key > self.map.last_key_value()?.0 {
            return None;
        }
        self.shown(key, self.map.get(key)?, sight)
    }

    fn shown<'a>(&'a self, key: &Key, last: &'a Version, sight: Sight) -> Option<&'a Option<Bytes>> {
        match sight {
            Sight::Before(end) if !sight.shows(last.seq) => {
                self.replaced_before(key, end).map(|(_, value)| value)
            }
            _ => Some(&last.value),
        }
    }

    /// The writes in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Option<Bytes>)> {
        self.map.iter().map(|(key, version)| (key, &version.value))
    }

    /// The writes in ascending order, taken out.
    pub fn into_writes(self) -> impl Iterator<Item = (Key, Option<Bytes>)> {
        self.map.into_iter().map(|(key, version)| (key, version.value))
    }

    /// The writes in a span, in ascending order.
    pub fn range<'a>(&'a self, span: &Span) -> impl Iterator<Item = (&'a Key, &'a Option<Bytes>)> + use<'a> {
        self.seen_in(span, Sight::Latest)
    }

    /// Like [`WriteBuffer::range`], among the writes that a sight shows.
    pub fn seen_in<'a>(
        &'a self,
        span: &Span,
        sight: Sight,
    ) -> impl DoubleEndedIterator<Item = (&'a Key, &'a Option<Bytes>)> + use<'a> {
        span.entries(&self.map).filter_map(move |(key, last)| Some((key, self.shown(key, last, sight)?)))
    }

    /// Lays the writes that a sight shows over a page that the store answered for `span`.
    pub fn overlay(
        &self,
        page: ScanPage,
        span: &Span,
        reverse: bool,
        limit: usize,
        sight: Sight,
    ) -> ScanPage {
        if self.map.is_empty() {
            return page;
        }
        page.overlaid(span, reverse, limit, |covered| {
            self.seen_in(covered, sight).map(|(k, v)| (k, v.as_ref()))
        })
    }
}

/// Refuses a key or a value that is too large to store.
pub fn check_sizes(key: &[u8], value: &[u8]) -> Result<(), KvError> {
    check("key", key.len(), limits::KEY_BYTES_MAX)?;
    check("value", value.len(), limits::VALUE_BYTES_MAX)
}

fn check(what: &'static str, size: usize, limit: usize) -> Result<(), KvError> {
    if size > limit { Err(KvError::TooLarge { what, size, limit }) } else { Ok(()) }
}
