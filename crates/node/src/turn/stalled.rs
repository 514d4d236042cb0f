//! Leaders without a quorum that stores what they propose.
//!
//! Followers whose disks are full, or stand still, confirm a lease all the same. So such a leader would keep its office, and its
//! clients would wait until there is room. It resigns instead, and tells them that nobody knows how their requests end.

use std::sync::Arc;

use meridian_shard::Input;
use meridian_types::Slot;

use crate::inner::Inner;

/// How many rounds of housekeeping lie between two looks.
const LOOK_EVERY: u64 = 10;

/// What a leader waits for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stall {
    /// The last chosen slot when it was looked at last, and the round in which it became that.
    chosen: Option<Slot>,
    since: u64,
}

impl Stall {
    /// Notes how far a log is; `waits` where more was proposed. For how many rounds nothing has been chosen.
    fn note(&mut self, chosen: Slot, waits: bool, round: u64) -> u64 {
        if !waits || Some(chosen) != self.chosen {
            *self = Stall { chosen: Some(chosen), since: round };
        }
        round - self.since
    }
}

impl Inner {
    pub(crate) fn give_up_stalled_leaders(self: &Arc<Self>, round: u64) {
        if !round.is_multiple_of(LOOK_EVERY) {
            return;
        }
        for cell in self.cells.busy_leaders() {
            let mut core = cell.core.lock();
            let (chosen, waits) = core.replica.chosen();
            let rounds = core.stall.note(chosen, waits, round);
            if rounds < self.options.stalled_rounds {
                continue;
            }
            core.stall = Stall { chosen: Some(chosen), since: round };
            drop(core);
            tracing::warn!(
                group = cell.group.get(),
                slot = chosen.get(),
                "no quorum stores what this leader proposes: it resigns"
            );
            self.step(&cell, Input::Resign);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rounds_count_in_which_something_waits_in_vain() {
        let mut stall = Stall::default();
        let slot = Slot::new;
        assert_eq!(stall.note(Slot::ZERO, true, 5), 0, "a new group has not waited since the node started");
        assert_eq!(stall.note(slot(5), true, 10), 0);
        assert_eq!(stall.note(slot(5), true, 20), 10);
        assert_eq!(stall.note(slot(6), true, 30), 0, "one was chosen");
        assert_eq!(stall.note(slot(6), false, 40), 0, "nothing waits");
        assert_eq!(stall.note(slot(6), true, 50), 10);
    }
}
