//! The rows that a transaction has locked only for an update, which lets other transactions take key-share locks.
//!
//! The write buffer answers reads of a row that the transaction has written. A later DELETE or FOR UPDATE of such a row
//! must still ask the leader for the exclusive lock. Rows that the transaction has inserted need no request.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use meridian_kv_api::{KvError, LockWait, Locking, ReadLock, SpanSet};
use meridian_types::{Key, Span};
use smallvec::SmallVec;

use super::{LockingReader, Txn, TxnState};
use crate::read;

/// A short transaction allocates nothing for its rows.
const INLINE_ROWS: usize = 8;

/// Beyond these sizes, rows count as weakly locked that are not. That costs only requests.
const ROWS_MAX: usize = 1 << 16;
const SPANS_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct WeakLocks {
    /// Hashes of the keys of stored rows.
    first: SmallVec<[u64; INLINE_ROWS]>,
    further: HashSet<u64>,
    spans: SpanSet,
}

fn hash(key: &Key) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.as_bytes().hash(&mut hasher);
    hasher.finish()
}

impl WeakLocks {
    /// Notes a read that has found a stored row.
    pub(super) fn note_row(&mut self, key: &Key, locking: Locking) {
        if locking.lock != ReadLock::NoKeyExclusive {
            return;
        }
        if self.first.len() < INLINE_ROWS {
            self.first.push(hash(key));
        } else if self.further.len() >= ROWS_MAX {
            self.note_span(&Span::point(key), locking);
        } else {
            self.further.insert(hash(key));
        }
    }

    /// Notes a scan.
    pub(super) fn note_span(&mut self, span: &Span, locking: Locking) {
        if locking.lock == ReadLock::NoKeyExclusive && !span.is_empty() {
            self.spans.insert(span.clone());
            if self.spans.len() > SPANS_MAX {
                self.spans.coarsen();
            }
        }
    }

    /// `true` for a row that was locked by its key, and so exists at its leader.
    pub(super) fn has_row(&self, key: &Key) -> bool {
        if self.first.is_empty() && self.further.is_empty() {
            return false;
        }
        let hash = hash(key);
        self.first.contains(&hash) || self.further.contains(&hash)
    }

    fn forget_row(&mut self, key: &Key) {
        let hash = hash(key);
        self.first.retain(|other| *other != hash);
        self.further.remove(&hash);
    }
}

impl TxnState {
    fn is_written_under_weak_lock(&self, key: &Key) -> bool {
        // The buffer comes last: that of a large INSERT is long, and it has no weak locks.
        (self.weak.has_row(key) || self.weak.spans.contains(key))
            && self.buffer.get(key).is_some_and(Option::is_some)
    }
}

impl Txn {
    /// The keys of a read whose locks are too weak, and that the write buffer would answer. A read that does not wait
    /// asks the leader anyway.
    pub(super) fn too_weakly_locked(&self, keys: &[Key], locking: Locking) -> Option<Vec<Key>> {
        if locking.lock != ReadLock::Exclusive || locking.wait != LockWait::Wait {
            return None;
        }
        let state = self.live.state.lock();
        let weak: Vec<Key> =
            keys.iter().filter(|key| state.is_written_under_weak_lock(key)).cloned().collect();
        (!weak.is_empty() && !state.view.leaves_locks()).then_some(weak)
    }

    /// Gives a written row of a weakly locked span the lock of a SKIP LOCKED read. Returns `false` if it is not free.
    /// The row may be new, and a leader that skips would answer alike for a new row and a locked one.
    pub(super) async fn try_strengthen(&self, key: &Key, locking: Locking) -> Result<bool, KvError> {
        let is_weak = locking.lock == ReadLock::Exclusive && self.live.state.lock().weak.spans.contains(key);
        if !is_weak {
            return Ok(true);
        }
        let reader = LockingReader::new(self, Locking { wait: LockWait::NoWait, ..Locking::EXCLUSIVE });
        match self.note(read::points(&reader, std::slice::from_ref(key)).await) {
            Err(KvError::LockNotAvailable) => Ok(false),
            locked => locked.map(|_| true),
        }
    }

    /// Locks written rows exclusively. Their stored versions were checked when they were first locked.
    pub(super) async fn strengthen(&self, keys: Vec<Key>) -> Result<(), KvError> {
        let reader = LockingReader::new(self, Locking::EXCLUSIVE);
        self.note(read::points(&reader, &keys).await)?;
        let weak = &mut self.live.state.lock().weak;
        keys.iter().for_each(|key| weak.forget_row(key));
        Ok(())
    }
}
