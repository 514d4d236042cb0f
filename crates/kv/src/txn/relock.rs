//! The record of a transaction's locking reads, with which another transaction can take its place.
//!
//! A commit that misses its timestamp loses its locks. A successor that takes them again, and finds the same rows, may
//! commit the same writes. SQL then need not run again (docs/decisions/0188).

use std::sync::atomic::Ordering;

use bytes::Bytes;
use meridian_kv_api::{KvError, LockWait, Locking, ReadLock, ScanRequest, covered};
use meridian_shard::{ReadOp, ReadResult};
use meridian_types::{Key, Span, Timestamp};

use super::{LockingReader, Txn};
use crate::plain::CHANGED;
use crate::read;

/// A larger record is given up.
const BYTES_MAX: usize = 4 << 20;

type Rows = Vec<(Key, Bytes)>;

/// Invariant: it has every locking read since the transaction began.
#[derive(Default)]
pub(super) struct LockedReads {
    keys: Vec<(ReadLock, Key, Option<Bytes>)>,
    /// Each with its rows in ascending order.
    spans: Vec<(ReadLock, Span, Rows)>,
    /// The validated parts of the read set.
    unchanged: Vec<(Timestamp, Span)>,
    bytes: usize,
}

impl LockedReads {
    fn add_key(&mut self, lock: ReadLock, key: &Key, value: Option<&[u8]>) {
        self.bytes += size_of::<Span>() + key.as_bytes().len() + value.map_or(0, <[u8]>::len);
        // A copy, since the value may be a small part of a frame.
        self.keys.push((lock, key.clone(), value.map(Bytes::copy_from_slice)));
    }

    /// Returns `false` for a read that cannot be repeated.
    fn add(&mut self, locking: Locking, op: &ReadOp, result: &ReadResult) -> bool {
        let (lock, skips) = (locking.locked().lock, locking.wait == LockWait::SkipLocked);
        match (op, result) {
            // A skipped row is not locked, and promises nothing.
            (ReadOp::Get(_), ReadResult::Value(None)) if skips => {}
            (ReadOp::Get(key), ReadResult::Value(value)) => self.add_key(lock, key, value.as_deref()),
            (ReadOp::Scan { .. }, ReadResult::Rows { rows, .. }) if skips => {
                rows.iter().for_each(|(key, value)| self.add_key(lock, &Key::copy_from(key), Some(value)));
            }
            (ReadOp::Scan { span, reverse, .. }, ReadResult::Rows { rows, resume }) => {
                self.bytes += size_of::<Span>() + rows.bytes();
                let mut rows: Rows = rows
                    .iter()
                    .map(|(key, value)| (Key::copy_from(key), Bytes::copy_from_slice(value)))
                    .collect();
                rows.sort_by(|a, b| a.0.cmp(&b.0));
                self.spans.push((lock, covered(span, resume.as_ref(), *reverse), rows));
            }
            (ReadOp::Changed { span, since }, _) => {
                self.bytes += size_of::<Span>();
                self.unchanged.push((*since, span.clone()));
            }
            _ => return false,
        }
        self.bytes <= BYTES_MAX
    }
}

/// A key-share lock promises only that the row exists.
fn is_same(lock: ReadLock, before: Option<&Bytes>, now: Option<&Bytes>) -> bool {
    if lock == ReadLock::KeyShare { before.is_some() == now.is_some() } else { before == now }
}

impl Txn {
    /// Adds a leader's answer to the record, if the transaction keeps one.
    pub(super) fn record_locked(&self, locking: Locking, ops: &[ReadOp], results: &[ReadResult]) {
        if !self.records_locks.load(Ordering::Relaxed) {
            return;
        }
        let record = &mut self.live.state.lock().locked_reads;
        record.take_if(|reads| !ops.iter().zip(results).all(|(op, result)| reads.add(locking, op, result)));
    }

    /// Takes the locks of another transaction.
    ///
    /// # Errors
    /// [`KvError::Retry`] if a row has changed since that one read it.
    pub(super) async fn relock(&self, reads: &LockedReads) -> Result<(), KvError> {
        for lock in [ReadLock::Exclusive, ReadLock::NoKeyExclusive, ReadLock::Shared, ReadLock::KeyShare] {
            let locking = Locking { lock, ..Locking::PLAIN };
            let reader = LockingReader::new(self, locking);
            let (keys, values): (Vec<Key>, Vec<Option<Bytes>>) = reads
                .keys
                .iter()
                .filter(|read| read.0 == lock)
                .map(|(_, k, v)| (k.clone(), v.clone()))
                .unzip();
            let found = read::points(&reader, &keys).await?;
            if !values.iter().zip(&found).all(|(before, now)| is_same(lock, before.as_ref(), now.as_ref())) {
                return Err(CHANGED);
            }
            let spans: Vec<_> = reads.spans.iter().filter(|read| read.0 == lock).collect();
            for (_, span, rows) in spans {
                let (mut rest, mut found) = (Some(span.clone()), Rows::new());
                while let Some(span) = rest.take().filter(|_| found.len() <= rows.len()) {
                    let request = ScanRequest { span, reverse: false, limit: rows.len() + 1, locking };
                    let page = read::page(&reader, &request).await?;
                    found.extend(page.rows);
                    rest = page.resume;
                }
                let holds = found.len() == rows.len()
                    && rows
                        .iter()
                        .zip(&found)
                        .all(|(a, b)| a.0 == b.0 && is_same(lock, Some(&a.1), Some(&b.1)));
                if !holds {
                    return Err(CHANGED);
                }
            }
        }
        let mut rest = &reads.unchanged[..];
        while let Some((since, _)) = rest.first() {
            let (alike, later) = rest.split_at(rest.iter().take_while(|read| read.0 == *since).count());
            let spans = alike.iter().map(|(_, span)| span.clone()).collect();
            if !read::is_unchanged(&LockingReader::validator(self), spans, *since).await? {
                return Err(CHANGED);
            }
            rest = later;
        }
        Ok(())
    }
}
