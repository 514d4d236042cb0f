//! Notices a PostgreSQL publisher whose data directory was set back (H-1).
//!
//! Such a server keeps its system identifier and its timeline, and writes other transactions at places that were
//! followed already. Its slot stands behind the subscription, but so does the slot of a server that has merely restarted.
//! So the stream starts at the last transaction that was applied. That one must come again, and no other one before the
//! subscription's place.

use meridian_catalog::LastCommit;
use meridian_datum::Result;
use meridian_publisher::Change;
use meridian_stream::Lsn;

use super::identity::forked;

/// Checks the part of a stream that lies before the subscription's place.
#[derive(Debug, Default)]
pub(super) struct Resent {
    /// The place and the commit time of the transaction that must come first.
    expected: Option<(u64, u64)>,
    /// The subscription's place, until the stream has reached it.
    until: Option<u64>,
    is_within_expected: bool,
}

impl Resent {
    /// For a stream that was started at `last`, from a slot that is confirmed up to `slot`.
    pub(super) fn new(last: &LastCommit, slot: u64, place: u64) -> Resent {
        let expected = (slot <= last.place).then_some((last.place, last.time));
        Resent { expected, until: (slot < place).then_some(place), is_within_expected: false }
    }

    /// `true` once the publisher has shown the same history. An earlier confirmation would move the slot past the evidence.
    pub(super) fn is_verified(&self) -> bool {
        self.until.is_none()
    }

    /// `false` for a change that was applied before. `time` is the commit time of a transaction that begins.
    pub(super) fn is_new(&mut self, change: &Change, time: Option<u64>) -> Result<bool> {
        match change {
            Change::Begin(place)
                if self.expected.is_some_and(|last| Some(last) == time.map(|t| (*place, t))) =>
            {
                (self.expected, self.is_within_expected) = (None, true);
                Ok(false)
            }
            Change::Begin(place) if self.until.is_some_and(|until| *place < until) => Err(forked(format!(
                "it has another transaction at {}, which the tables have passed",
                Lsn(*place)
            ))),
            Change::Begin(place) => self.reach(*place).map(|()| true),
            Change::Commit(end) if self.is_within_expected => {
                self.is_within_expected = false;
                self.reach(*end).map(|()| false)
            }
            // A table is described once for the whole stream.
            Change::Table(_) => Ok(true),
            _ => Ok(!self.is_within_expected),
        }
    }

    /// The publisher has sent all transactions that were committed before `place`.
    pub(super) fn reach(&mut self, place: u64) -> Result<()> {
        if let Some((lost, _)) = self.expected.filter(|(expected, _)| *expected < place) {
            return Err(forked(format!(
                "it no longer has the transaction that was committed at {}",
                Lsn(lost)
            )));
        }
        self.until.take_if(|until| *until <= place);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last transaction was committed at 100 and ends at 110. Keepalives have led the subscription on to 150.
    fn resent(slot: u64) -> Resent {
        Resent::new(&LastCommit { place: 100, time: 7, publications: Vec::new() }, slot, 150)
    }

    #[test]
    fn a_restarted_publisher_goes_on_and_no_change_is_applied_twice() {
        let mut stream = resent(50);
        stream.reach(100).unwrap();
        assert!(!stream.is_new(&Change::Begin(100), Some(7)).unwrap());
        assert!(!stream.is_new(&Change::Insert(1, Vec::new()), None).unwrap());
        assert!(!stream.is_new(&Change::Commit(110), None).unwrap());
        assert!(!stream.is_verified());
        assert!(stream.is_new(&Change::Begin(150), Some(8)).unwrap());
        assert!(stream.is_new(&Change::Insert(1, Vec::new()), None).unwrap());
        assert!(stream.is_verified() && resent(150).is_verified());
    }

    #[test]
    fn a_missing_or_foreign_transaction_is_a_fork() {
        assert!(resent(50).reach(101).is_err());
        for (slot, place) in [(50, 100), (50, 120), (50, 200), (110, 120)] {
            let refused = resent(slot).is_new(&Change::Begin(place), Some(9)).unwrap_err();
            assert!(refused.message.starts_with(meridian_catalog::FORKED), "{refused}");
        }
    }
}
