//! Which entries of the log have an effect.
//!
//! An epoch is one leader's part of the log. It begins with the leader's `Lead` entry. It ends at the next `Lead`, or
//! earlier at a no-op, which fills a hole that a later leader found. A leader's entries take effect only within its
//! epoch.
//!
//! ```text
//!   Lead(L)  commit(L)  no-op  commit(L)  Lead(M)  commit(L)  commit(M)
//!      |        counts     |      void       |        void       counts
//!      +--- epoch of L ----+--- of nobody ---+--- epoch of M ...
//! ```
//! Entries after a hole are void because they may depend on the lost entry (`overlay.rs`). None of them was
//! acknowledged: a leader replies only after applying, and applies in slot order.
//!
//! An entry that counts has all its dependencies. A leader serves only after its `Lead` is applied, and every slot from
//! there to the entry holds that leader's own proposal. Anything else would be a no-op or follow another `Lead`, and
//! both end the epoch.

use meridian_types::Ballot;

/// The epoch at a position in the log. [`Epoch::default`] precedes all leaders.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Epoch {
    /// The latest leader whose `Lead` is applied.
    pub leader: Ballot,
    /// A no-op has followed that `Lead`.
    pub is_over: bool,
}

impl Epoch {
    pub(crate) fn of(leader: Ballot) -> Self {
        Epoch { leader, is_over: false }
    }

    /// Ends the epoch at a no-op. Repeating this must change nothing, because the next leader may have the very next
    /// ballot.
    pub(crate) fn end(&mut self) {
        self.is_over = true;
    }

    /// Whether an entry that was proposed under this ballot has an effect.
    pub(crate) fn counts(self, origin: Ballot) -> bool {
        origin > self.leader || (origin == self.leader && !self.is_over)
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::NodeId;

    use super::*;

    fn ballot(node: u32) -> Ballot {
        Ballot::new(7, NodeId::new(node))
    }

    #[test]
    fn a_hole_of_any_size_voids_its_leader_and_not_the_next() {
        let mut epoch = Epoch::of(ballot(3));
        assert!(epoch.counts(ballot(3)) && !epoch.counts(ballot(2)));
        for _ in 0..5 {
            epoch.end();
            assert!(!epoch.counts(ballot(3)) && epoch.counts(ballot(4)), "two leaders can share a round");
        }
        assert!(Epoch::of(ballot(4)).counts(ballot(4)) && !Epoch::of(ballot(4)).counts(ballot(3)));
    }
}
