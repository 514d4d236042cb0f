//! Keeps a collector of garbage from acting on rows that were replaced after it read them.
//!
//! ```text
//!   collector:  era ---> reads 20, 10 ------------------------------> deletes 10?  refused: the era has ended
//!   others:                             erase the row ---> put 10 again
//! ```

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::WriteBatch;

/// A time in which no committed version of an engine was erased.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Era(u64);

/// Orders a collector's deletions and the batches that erase rows of the same engine.
///
/// Invariant (I-11): a deletion is written only in the era in which its reason was read.
#[derive(Debug, Default)]
pub struct Erasures {
    /// Erasures share it, and a collector has it alone.
    writing: RwLock<()>,
    ended: AtomicU64,
}

impl Erasures {
    /// The present era. A collector asks before it reads.
    pub fn era(&self) -> Era {
        Era(self.ended.load(Ordering::SeqCst))
    }

    /// Runs the write of any batch but a collector's, and ends the era if the batch erases committed versions.
    pub fn note<T>(&self, batch: &WriteBatch, write: impl FnOnce() -> T) -> T {
        if batch.deletes_rows() || batch.revives_rows() { self.end_era(write) } else { write() }
    }

    /// Waits for a collector's write that is under way, runs `erase`, and ends the era.
    pub fn end_era<T>(&self, erase: impl FnOnce() -> T) -> T {
        let _shared = self.writing.read();
        let erased = erase();
        // Only now, since a collector that asked during the write may have read the rows from before it.
        self.ended.fetch_add(1, Ordering::SeqCst);
        erased
    }

    /// Runs a collector's write. Returns `None` if `era` has ended, or is ending.
    pub fn within<T>(&self, era: Era, write: impl FnOnce() -> T) -> Option<T> {
        let _alone = self.writing.try_write()?;
        (self.era() == era).then(write)
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::Span;

    use super::*;
    use crate::Family;

    #[test]
    fn an_erasure_refuses_collectors_that_began_before_its_end() {
        let (erasures, mut batch) = (Erasures::default(), WriteBatch::new());
        let before = erasures.era();
        batch.put(Family::Data, "k", "v");
        erasures.note(&batch, || ());
        assert_eq!(erasures.within(before, || 1), Some(1));

        batch.delete_span(Family::Data, Span::ALL);
        let during = erasures.note(&batch, || {
            assert_eq!(erasures.within(erasures.era(), || 1), None);
            erasures.era()
        });
        assert_eq!([before, during].map(|era| erasures.within(era, || 1)), [None, None]);
        assert_eq!(erasures.within(erasures.era(), || 1), Some(1));
    }
}
