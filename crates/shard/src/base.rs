//! A replica's part in the base of a copy: the timestamp up to which it has every commit (docs/decisions/0091).
//!
//! That is a property of the applied log, so it outlasts the lease under which it was promised, and a peer that leads
//! nothing can pass it on. Strict reads never rely on a peer's word.

use meridian_types::{Slot, Timestamp};

use crate::planted::Planted;
use crate::replica::Replica;

/// The word of peers about their bases.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Vouched {
    /// A peer has applied this slot, so the commit waits up to it are over.
    pub(crate) slot: Slot,
    /// Counts once `slot` is applied here.
    coming: Timestamp,
    reached: Timestamp,
}

impl Vouched {
    fn at(self, applied: Slot) -> Timestamp {
        if applied >= self.slot { self.coming } else { self.reached }
    }
}

impl Replica {
    /// True if the rows here may be read at a base.
    pub fn serves_bases(&self) -> bool {
        self.state.holds_data && !self.is_distrusted && !self.failed
    }

    /// The data engine has every commit of the shard at or below this timestamp. It may fall, as with a restart, but
    /// each earlier answer stays true.
    pub fn complete_through(&self) -> Timestamp {
        let mut closed = self.closed.max(self.state.vouched.at(self.state.confirmed));
        if let Some(leader) = self.leader.as_ref().filter(|leader| leader.serving) {
            let in_flight = leader.in_flight.values().filter_map(|flight| flight.ts);
            closed = closed.max(in_flight.map(Timestamp::prev).fold(leader.closed, Timestamp::min));
        }
        if self.config.has(Planted::BaseAbovePrepared) {
            return closed;
        }
        self.state.prepared.values().map(|p| p.record.prepare_ts.prev()).fold(closed, Timestamp::min)
    }

    /// Takes note that a peer with data has applied `slot`, and with it every commit at or below `base`. The driver
    /// steps the replica afterwards.
    pub fn vouch(&mut self, slot: Slot, base: Timestamp) {
        let known = self.state.vouched;
        self.state.vouched = Vouched {
            slot: slot.max(known.slot),
            coming: base.max(known.coming),
            reached: known.at(self.state.confirmed),
        };
    }
}
