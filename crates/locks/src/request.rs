//! Lock requests and their results.

use meridian_types::{Key, Span, TxnId};

/// Lock modes, from weakest to strongest. A mode includes another if it has all of its conflicts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub enum Mode {
    /// For a row that another refers to. Blocks its removal, but not a new value.
    KeyShare,
    /// For read validation. Blocks commits to the keys, but not exclusive locks.
    Proof,
    /// For reads; compatible with itself.
    Shared,
    /// For a read that precedes a new value of an existing key.
    NoKeyExclusive,
    /// For a read that precedes a write.
    Exclusive,
    /// For such a new value that is being committed or prepared.
    NoKeyCertify,
    /// For a write that is being committed or prepared; conflicts with every mode.
    Certify,
}

impl Mode {
    /// The modes that this one conflicts with, one bit each. The crate documentation has the table.
    const fn rivals(self) -> u8 {
        match self {
            Mode::KeyShare => 0b101_0000,
            Mode::Proof => 0b110_0000,
            Mode::Shared => 0b111_1000,
            Mode::NoKeyExclusive => 0b111_1100,
            Mode::Exclusive => 0b111_1101,
            Mode::NoKeyCertify => 0b111_1110,
            Mode::Certify => 0b111_1111,
        }
    }

    /// True if two transactions cannot hold these modes on one key.
    pub fn conflicts(self, other: Mode) -> bool {
        self.rivals() & (1 << other as u8) != 0
    }

    /// True if a holder of this mode has no need of the other.
    pub(crate) fn includes(self, other: Mode) -> bool {
        other.rivals() & !self.rivals() == 0
    }
}

/// Identifies a request. Unique among the waiting requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct Ticket(pub u64);

/// What is locked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target {
    /// One key.
    Point(Key),
    /// Every key of a span, existing or not.
    Span(Span),
}

/// One lock of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Need {
    pub target: Target,
    pub mode: Mode,
}

impl Need {
    /// True if two transactions cannot have both.
    pub(crate) fn conflicts(&self, other: &Need) -> bool {
        self.mode.conflicts(other.mode) && overlaps(&self.target, &other.target)
    }

    /// The key in whose queue this need waits. Needs of the other modes do not queue: they can be grantable while
    /// the front of the queue is not.
    pub(crate) fn queue(&self) -> Option<&Key> {
        match (&self.target, self.mode) {
            (Target::Point(key), Mode::Shared | Mode::NoKeyExclusive | Mode::Exclusive) => Some(key),
            _ => None,
        }
    }
}

/// How a request handles a conflict. The crate documentation has the full table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Discipline {
    /// Wounds the younger, waits for the older.
    WoundWait,
    /// Waits for the younger too. The requester must detect deadlocks, and then ask again under `WoundWait`.
    Patient,
    /// `Patient` towards [spared](TxnId::is_spared) transactions, and `WoundWait` towards others.
    Sparing,
    /// Neither waits nor wounds.
    NoWait,
    /// Never waits for an unpinned holder, because the requester may already be prepared at another shard. A grant pins
    /// the requester.
    Prepare,
}

impl Discipline {
    /// True if the requester waits for `other`, whichever is older.
    pub(crate) fn is_patient_with(self, other: &TxnId) -> bool {
        self == Discipline::Patient || (self == Discipline::Sparing && other.is_spared())
    }
}

/// The answer to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acquired {
    /// Every lock is held.
    Granted,
    /// The request is queued. An [`Event`] will report its ticket.
    Waiting,
    /// Not free ([`Discipline::NoWait`]).
    WouldBlock,
    /// An older unpinned transaction is in the way ([`Discipline::Prepare`]).
    WouldDeadlock,
}

/// A side effect of an operation on a waiting request or on another transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A ticket that waited holds all its locks.
    Granted(Ticket),
    /// A ticket that waited would wait for an older unpinned holder ([`Discipline::Prepare`]).
    WouldDeadlock(Ticket),
    /// A waiting request was dropped because its transaction was pinned, and may take no more locks. The gateway had
    /// already given up on it.
    Outlived(Ticket),
    /// A transaction lost all its locks, and its tickets will never be granted.
    Wounded {
        /// The victim.
        txn: TxnId,
        /// The older transaction.
        by: TxnId,
        /// The key that was needed, or the first one of the span.
        key: Key,
        /// The victim's waiting requests.
        tickets: Vec<Ticket>,
    },
}

/// What [`LockTable::try_point`] has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tried {
    /// The lock was held already.
    Held,
    /// The lock was newly granted.
    Taken,
    /// The lock was not granted, and the table is unchanged.
    Refused,
}

/// A held or awaited lock, for status pages.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LockView {
    pub span: Span,
    pub txn: TxnId,
    pub mode: Mode,
    /// False for a waiter.
    pub granted: bool,
}

pub(crate) fn overlaps(a: &Target, b: &Target) -> bool {
    match (a, b) {
        (Target::Point(a), Target::Point(b)) => a == b,
        (Target::Point(p), Target::Span(s)) | (Target::Span(s), Target::Point(p)) => s.contains(p.as_bytes()),
        (Target::Span(a), Target::Span(b)) => a.overlaps(b),
    }
}
