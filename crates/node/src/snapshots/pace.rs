//! How fast a node sends the copies that new replicas begin with: they use the disks and the network that commits need.
//!
//! A voter that has fallen behind is not held back, since its shard is one failure nearer to losing its quorum. Nor is a
//! second copy for the same new replica: the shard's log has outrun the first one, and would do so again.

use std::collections::BTreeSet;

use meridian_paxos::MemberKind;
use meridian_shard::ShardDescriptor;
use meridian_types::{Duration, GroupId, NodeId, Timestamp};

/// Copies that are remembered.
const COPIES_MAX: usize = 4_096;

/// The most bytes that all copies have under way to distant nodes. Half of a peer's queue stays free for the logs.
const IN_FLIGHT_MAX: usize = meridian_rpc::peer::QUEUE_BYTES_MAX / 2;

/// The pace of all copies of a node together.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// In bytes a second; 0 for no limit.
    pub(crate) rate: u64,
    /// When all that was sent so far is paid for, by the oscillator.
    paid: Timestamp,
    /// Group, its generation, and receiver.
    sent: BTreeSet<(GroupId, u64, NodeId)>,
}

impl Pace {
    /// Whether a copy that begins now keeps to the pace.
    pub(crate) fn holds_back(&mut self, shard: &ShardDescriptor, to: NodeId) -> bool {
        if self.sent.len() >= COPIES_MAX {
            self.sent.clear();
        }
        shard.replicas.contains(&(to, MemberKind::ReadOnly))
            && self.sent.insert((shard.group, shard.generation, to))
    }

    /// The bytes that must be under way to keep the pace over a link of this round trip: its bandwidth-delay product.
    pub(crate) fn in_flight(&self, round_trip: Duration) -> usize {
        const UNLIMITED: u64 = 1 << 30;
        let rate = if self.rate == 0 { UNLIMITED } else { self.rate };
        let bytes = u128::from(rate) * u128::from(round_trip.as_nanos()) / 1_000_000_000;
        bytes.min(IN_FLIGHT_MAX as u128) as usize
    }

    /// How long to wait before so many bytes are sent.
    pub(crate) fn delay(&mut self, bytes: usize, now: Timestamp) -> Duration {
        let Some(nanos) = (bytes as u64).saturating_mul(1_000_000_000).checked_div(self.rate) else {
            return Duration::ZERO;
        };
        let turn = self.paid.max(now);
        self.paid = turn + Duration::from_nanos(nanos);
        turn.since(now)
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::Span;

    use super::*;

    #[test]
    fn copies_share_the_rate_and_save_nothing_up() {
        let at = |ms: u64| Timestamp::from_nanos(ms * 1_000_000);
        let mut pace = Pace { rate: 1_000, ..Pace::default() };
        assert_eq!(pace.delay(100, at(5_000)), Duration::ZERO);
        assert_eq!(pace.delay(200, at(5_000)), Duration::from_millis(100));
        assert_eq!(pace.delay(100, at(5_050)), Duration::from_millis(250));
        assert_eq!(pace.delay(100, at(9_000)), Duration::ZERO);
        assert_eq!(pace.delay(100, at(9_000)), Duration::from_millis(100));
    }

    #[test]
    fn the_bytes_under_way_follow_the_rate_and_the_distance() {
        let in_flight = |rate, ms| Pace { rate, ..Pace::default() }.in_flight(Duration::from_millis(ms));
        assert_eq!([in_flight(64_000_000, 1), in_flight(64_000_000, 150)], [64_000, 9_600_000]);
        assert_eq!([in_flight(u64::MAX, 150), in_flight(0, 150)], [IN_FLIGHT_MAX; 2]);
    }

    #[test]
    fn only_the_first_copy_for_a_new_replica_is_held_back() {
        let [voter, new] = [1, 2].map(NodeId::new);
        let replicas = vec![(voter, MemberKind::Voter), (new, MemberKind::ReadOnly)];
        let shard = ShardDescriptor { group: GroupId::new(2), span: Span::ALL, generation: 7, replicas };
        let mut pace = Pace::default();
        assert_eq!([voter, new, new].map(|to| pace.holds_back(&shard, to)), [false, true, false]);
    }
}
