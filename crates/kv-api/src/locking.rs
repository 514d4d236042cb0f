//! How a read of a read-write transaction locks.

use crate::Sight;

/// How a read of a read-write transaction locks. Ignored by read-only transactions. Later variants are stronger.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum ReadLock {
    /// A plain read. The transaction's [isolation](crate::Reads) decides whether it locks.
    None,
    /// Keeps the key from being deleted, but lets its value change: for foreign keys and FOR KEY SHARE. Only the
    /// existence of the value that is read may be relied on.
    KeyShare,
    /// For FOR SHARE, and for rows that a constraint relies on.
    #[default]
    Shared,
    /// Excludes all but [`ReadLock::KeyShare`]: the read precedes a new value for an existing key.
    NoKeyExclusive,
    /// Exclusive: the read precedes a write, or FOR UPDATE.
    Exclusive,
}

/// What to do about a lock that is not free.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum LockWait {
    /// Wait (wound-wait decides who yields).
    #[default]
    Wait,
    /// Fail with [`crate::KvError::LockNotAvailable`].
    NoWait,
    /// Leave the row out.
    SkipLocked,
}

/// The locks of one read, and the own writes that it shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Locking {
    pub lock: ReadLock,
    pub wait: LockWait,
    pub newer: Newer,
    /// The store may answer from a near replica, and check the key at the commit instead of locking it. See
    /// [`Locking::GLOBAL_PARENT`].
    pub is_deferrable: bool,
    /// With `is_deferrable`: the child holds a lock in the span that the parent's removal would lock.
    pub is_child_locked: bool,
    /// The caller asks only whether the key exists, so its value may read as empty.
    pub ignores_value: bool,
    /// In the plain read that finds the candidates of SKIP LOCKED: the lock that they will get.
    pub candidates_lock: Option<ReadLock>,
    pub sight: Sight,
}

/// Whether it is a conflict to lock a row that is newer than the snapshot. Applies to [`crate::Reads::Snapshot`] and
/// [`crate::Reads::Statement`], which do not validate reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Newer {
    /// Never a conflict: constraint checks want the newest row.
    #[default]
    Fits,
    /// A conflict under [`crate::Reads::Snapshot`] only. For rows that the statement names by key.
    Counts,
    /// A conflict at both levels. For rows that were found in the snapshot, and may no longer match the statement's
    /// condition.
    Conflicts,
}

impl Locking {
    /// A plain read.
    pub const PLAIN: Locking = Locking {
        lock: ReadLock::None,
        wait: LockWait::Wait,
        newer: Newer::Fits,
        is_deferrable: false,
        is_child_locked: false,
        ignores_value: false,
        candidates_lock: None,
        sight: Sight::Latest,
    };
    /// Shared, waiting.
    pub const SHARED: Locking = Locking { lock: ReadLock::Shared, ..Locking::PLAIN };
    /// Exclusive, waiting.
    pub const EXCLUSIVE: Locking = Locking { lock: ReadLock::Exclusive, ..Locking::PLAIN };
    /// For a row that the statement names by key and is about to change.
    pub const ROW: Locking = Locking { newer: Newer::Counts, ..Locking::EXCLUSIVE };
    /// Like [`Locking::ROW`], for a row that keeps its keys.
    pub const UPDATE: Locking = Locking { lock: ReadLock::NoKeyExclusive, ..Locking::ROW };
    /// For a row that another one refers to.
    pub const KEY_SHARE: Locking =
        Locking { lock: ReadLock::KeyShare, ignores_value: true, ..Locking::SHARED };
    /// Like [`Locking::KEY_SHARE`], for a row of a GLOBAL table. The key exists when the transaction commits, but other
    /// transactions may meet no lock on it. They must lock the spans of its children instead.
    pub const GLOBAL_PARENT: Locking = Locking { is_deferrable: true, ..Locking::KEY_SHARE };
    /// Like [`Locking::GLOBAL_PARENT`], and spares the commit a round trip for the child's lock.
    pub const GLOBAL_PARENT_OF_LOCKED: Locking = Locking { is_child_locked: true, ..Locking::GLOBAL_PARENT };

    /// The plain read that searches for rows, which [`Locking::found`] then locks.
    #[must_use]
    pub fn to_find(self) -> Locking {
        let newer = if self.lock >= ReadLock::NoKeyExclusive { Newer::Counts } else { Newer::Fits };
        let skips = self.wait == LockWait::SkipLocked && self.lock != ReadLock::None;
        let candidates_lock = if skips { Some(self.lock) } else { self.candidates_lock };
        Locking { wait: self.wait, newer, candidates_lock, sight: self.sight, ..Locking::PLAIN }
    }

    /// The locking read for rows that a [`Locking::to_find`] read returned.
    #[must_use]
    pub fn found(self) -> Locking {
        Locking { newer: Newer::Conflicts, ..self }
    }

    /// Turns a plain read into a locking one. Rows that are about to be changed are locked exclusively from the start,
    /// which avoids a lock upgrade that would conflict with other readers.
    ///
    /// A plain read of a SKIP LOCKED query leaves out only the candidates that their own lock would skip. Any other,
    /// such as a subquery's, needs all rows, and so waits for them.
    #[must_use]
    pub fn locked(self) -> Locking {
        if self.lock == ReadLock::None && self.wait == LockWait::SkipLocked {
            return match self.candidates_lock {
                Some(lock) => Locking { lock: lock.min(ReadLock::NoKeyExclusive), ..self },
                None => Locking { lock: ReadLock::Shared, wait: LockWait::Wait, ..self },
            };
        }
        let lock = match (self.lock, self.newer) {
            (ReadLock::None, Newer::Fits) => ReadLock::Shared,
            (ReadLock::None, _) => ReadLock::NoKeyExclusive,
            (lock, _) => lock,
        };
        Locking { lock, ..self }
    }
}
