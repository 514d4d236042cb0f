//! The rows that a transaction has locked, so that it does not ask their leaders again (docs/decisions/0174).
//!
//! A leader may drop the locks meanwhile. The transaction then cannot commit, because its registration is gone.
//!
//! Invariant: no value is kept under a key-share lock, which lets other transactions change it.

use std::collections::HashMap;

use bytes::Bytes;
use meridian_kv_api::{Geography, LockWait, Locking, ReadLock};
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Key, Timestamp};

use super::{Txn, TxnState};
use crate::planted::Planted;

shortcut! {
    /// A row that is locked already is not asked for again.
    const HELD_ROWS;
}

tunable! {
    /// A load may refer to very many parents.
    const BYTES_MAX: usize = 8 << 20, small = 400;
    /// An idle transaction keeps no more than this.
    const IDLE_BYTES_MAX: usize = 64 << 10, small = 200;
    /// The rows of larger reads, and longer ones, are seldom read again before they are written.
    const ROWS_MAX: usize = 8, small = 2;
    const VALUE_BYTES_MAX: usize = 2 << 10, small = 32;
}

struct Row {
    lock: ReadLock,
    value: Option<Bytes>,
    /// An upper bound of the value's timestamp.
    newest: Timestamp,
}

/// Rows of tables that exist, and that only this transaction can delete.
#[derive(Default)]
pub(super) struct HeldRows {
    rows: HashMap<Key, Row>,
    bytes: usize,
}

impl HeldRows {
    pub(super) fn end_statement(&mut self) {
        if IDLE_BYTES_MAX.is_exceeded_by(self.bytes) {
            *self = HeldRows::default();
        }
    }

    /// For [`Planted::RememberReleasedLocks`]: exchanges the rows with those that the last caller has left.
    pub(super) fn pass_on(&mut self) {
        thread_local! {
            static LEFT: std::cell::Cell<HeldRows> = Default::default();
        }
        *self = LEFT.replace(std::mem::take(self));
    }
}

impl TxnState {
    /// The answer to a locking read of a key that is not in the buffer, if a held lock gives it.
    pub(super) fn held_value(&self, key: &Key, locking: Locking) -> Option<Bytes> {
        let row =
            self.held.rows.get(key).filter(|row| (ReadLock::KeyShare..=row.lock).contains(&locking.lock))?;
        if self.late.may_have_hidden(key) || !HELD_ROWS.is_allowed() {
            return None;
        }
        if locking.ignores_value {
            return Some(Bytes::new());
        }
        // Only the leader can tell whether this very row is newer than the snapshot.
        let at = self.view.at();
        row.value.clone().filter(|_| at == Timestamp::ZERO || row.newest <= at)
    }
}

impl Txn {
    /// Remembers the rows of a locking read that has succeeded. `newest` bounds their timestamps.
    pub(super) fn note_held(
        &self,
        keys: &[Key],
        values: &[Option<Bytes>],
        locking: Locking,
        newest: Timestamp,
    ) {
        let is_remote = |key: &Key| self.core.leader_of(key) != Some(self.core.node);
        let is_worth =
            || locking.ignores_value || (!ROWS_MAX.is_exceeded_by(keys.len()) && keys.iter().any(is_remote));
        if locking.wait != LockWait::Wait || !is_worth() {
            return;
        }
        let lock =
            if self.core.has(Planted::RememberKeySharedValue) { ReadLock::Exclusive } else { locking.lock };
        let is_stable = lock > ReadLock::KeyShare;
        let held = &mut self.live.state.lock().held;
        for (key, value) in keys.iter().zip(values) {
            let Some(value) = value else { continue };
            let is_stronger = || held.rows.get(key).is_none_or(|row| row.lock < lock);
            if !BYTES_MAX.is_reached_by(held.bytes)
                && meridian_keys::IndexKey::parse(key.as_bytes()).is_ok()
                && is_stronger()
            {
                // A copy, since the value may be a small part of a frame.
                let value = (is_stable && !VALUE_BYTES_MAX.is_exceeded_by(value.len()))
                    .then(|| Bytes::copy_from_slice(value));
                held.bytes +=
                    size_of::<(Key, Row)>() + key.as_bytes().len() + value.as_ref().map_or(0, Bytes::len);
                held.rows.insert(key.clone(), Row { lock, value, newest });
            }
        }
    }
}
