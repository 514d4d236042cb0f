//! Leaders without a quorum that stores what they propose.
//!
//! Followers whose disks are full, or stand still, confirm a lease all the same. So such a leader would keep its office, and its
//! clients would wait until there is room. It resigns instead, and tells them that nobody knows how their requests end.

use std::collections::BTreeMap;

use meridian_types::{GroupId, Slot};

/// How many rounds of housekeeping lie between two looks.
pub(super) const LOOK_EVERY: u64 = 10;

/// The state of a leader's log at a look.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress {
    pub(super) group: GroupId,
    pub(super) chosen: Slot,
    /// More was proposed.
    pub(super) waits: bool,
}

pub(super) struct Stalls {
    /// A leader resigns after so many rounds without a chosen entry.
    patience: u64,
    last_look: u64,
    /// The leaders of the last look: each one's last chosen slot, and the round since which it waits for the next.
    leaders: BTreeMap<GroupId, (Slot, u64)>,
}

impl Stalls {
    pub(super) fn new(patience: u64) -> Stalls {
        Stalls { patience, last_look: 0, leaders: BTreeMap::new() }
    }

    /// Returns the leaders that are to resign.
    pub(super) fn look(&mut self, round: u64, leaders: &[Progress]) -> Vec<GroupId> {
        let mut known = std::mem::take(&mut self.leaders);
        // A turn without busy leaders gets no look.
        if std::mem::replace(&mut self.last_look, round) + LOOK_EVERY < round {
            known.clear();
        }
        let mut stalled = Vec::new();
        for &Progress { group, chosen, waits } in leaders {
            let unchanged = known.get(&group).filter(|(before, _)| waits && *before == chosen);
            let mut since = unchanged.map_or(round, |(_, since)| *since);
            if round - since >= self.patience {
                stalled.push(group);
                since = round;
            }
            self.leaders.insert(group, (chosen, since));
        }
        stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rounds_count_in_which_something_waits_in_vain() {
        let mut stalls = Stalls::new(20);
        let mut resigns = |round, chosen, waits| {
            !stalls
                .look(round, &[Progress { group: GroupId::new(1), chosen: Slot::new(chosen), waits }])
                .is_empty()
        };
        assert!(!resigns(30, 0, true), "a new group has not waited since the node started");
        assert!(!resigns(40, 0, true));
        assert!(!resigns(50, 6, true), "one was chosen");
        assert!(!resigns(60, 6, true));
        assert!(!resigns(70, 6, false), "nothing waits");
        assert!(!resigns(80, 6, true));
        assert!(!resigns(100, 6, true), "it did not lead in between");
        assert!(!resigns(110, 6, true));
        assert!(resigns(120, 6, true));
    }
}
