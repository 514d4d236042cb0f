//! Which of a transaction's own writes a read shows (docs/decisions/0199).
//!
//! ```text
//!   writes   a b | c d | e        each has the number of the last cut before it
//!   sights       2     3          Before(2) shows a and b; Before(3) also c and d; Latest shows all
//! ```

use std::num::NonZeroU64;

use smallvec::SmallVec;

/// The number of a write within its transaction. It advances with each sight and each savepoint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct WriteSeq(NonZeroU64);

impl WriteSeq {
    /// The number of the writes before the first sight.
    pub const FIRST: WriteSeq = WriteSeq(NonZeroU64::MIN);

    /// The next higher number.
    #[must_use]
    pub fn next(self) -> WriteSeq {
        WriteSeq(self.0.saturating_add(1))
    }
}

/// The transaction's own writes that a read shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Sight {
    /// Those with lower numbers. Valid from [`open_sight`](crate::KvTxn::open_sight) until it is closed.
    Before(WriteSeq),
    /// All, as constraints need.
    #[default]
    Latest,
}

impl Sight {
    /// `true` if a write with this number is shown.
    pub fn shows(self, write: WriteSeq) -> bool {
        match self {
            Sight::Before(end) => write < end,
            Sight::Latest => true,
        }
    }
}

/// The numbering of one transaction's writes.
///
/// Invariant: `open` ascends, and has no number above `now`.
#[derive(Debug)]
pub(crate) struct Sights {
    /// The number of the next write.
    now: WriteSeq,
    open: SmallVec<[WriteSeq; 4]>,
}

impl Sights {
    pub(crate) fn new() -> Sights {
        Sights { now: WriteSeq::FIRST, open: SmallVec::new() }
    }

    pub(crate) fn now(&self) -> WriteSeq {
        self.now
    }

    /// Gives later writes a higher number than all earlier ones, and returns it.
    pub(crate) fn cut(&mut self) -> WriteSeq {
        self.now = self.now.next();
        self.now
    }

    pub(crate) fn open(&mut self) -> WriteSeq {
        let end = self.cut();
        self.open.push(end);
        end
    }

    pub(crate) fn close(&mut self, end: WriteSeq) {
        if let Ok(at) = self.open.binary_search(&end) {
            self.open.remove(at);
        }
    }

    pub(crate) fn all(&self) -> &[WriteSeq] {
        &self.open
    }

    /// `true` if an open sight shows the older write and hides the newer one.
    pub(crate) fn separate(&self, older: WriteSeq, newer: WriteSeq) -> bool {
        self.open.get(self.open.partition_point(|end| *end <= older)).is_some_and(|end| *end <= newer)
    }
}
