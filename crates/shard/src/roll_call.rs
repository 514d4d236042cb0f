//! Holds a split back while a witness would stand in for a voter.
//!
//! A witness keeps the entries that a voter lacks. But a voter that misses a split also lacks the rows with which the
//! right half begins, and only the left half's log leads it to them. That log goes once the voter is replaced in the
//! left half, and the right half then depends on a single node.
//!
//! So the leader first proposes an empty entry, the *roll call*, and refuses the split until that entry is settled. The
//! gateway asks again. Commits go on meanwhile, and so do changes of members, which replace a voter that stays away.

use meridian_types::{Slot, Timestamp};

use crate::command::Command;
use crate::replica::{Replica, Step};

/// A voter reports an entry as chosen with a later write. So many entries follow a roll call, to spare a heartbeat.
const FOLLOWING: u64 = 2;

/// An entry that the voters must have before a split.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RollCall {
    slot: Slot,
    /// A later answer says too little about the present.
    deadline: Timestamp,
}

impl Replica {
    /// `true` if the shard has no witness, or its voters have just answered a roll call. Otherwise it calls the roll.
    pub(crate) fn are_voters_present(&mut self, cx: &mut Step<'_>) -> bool {
        if !self.paxos.membership().has_witness() {
            return true;
        }
        let (now, settled, commit) = (cx.now.mono, self.paxos.settled(), self.paxos.commit());
        let deadline = now + self.config.paxos.lease;
        let leader = self.leader_mut();
        let open = leader.roll_call.filter(|call| now < call.deadline);
        if open.is_some_and(|call| settled >= call.slot) {
            leader.roll_call = None;
            return true;
        }
        let last = leader.last_slot;
        let is_due = open.is_none_or(|call| commit >= last && last.get() < call.slot.get() + FOLLOWING);
        if is_due && self.can_propose() {
            let slot = self.propose_plain(Command::ForgetAll { txns: Vec::new() }, cx);
            self.leader_mut().roll_call = open.or(Some(RollCall { slot, deadline }));
        }
        false
    }
}
