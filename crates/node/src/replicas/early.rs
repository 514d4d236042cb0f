//! Candidacies that arrive before their replica exists.
//!
//! A leader applies a split first, and campaigns for the new group at once. Its followers create their replicas a
//! moment later. Without this module they would miss the election, and ask for snapshots that they do not need. To
//! Paxos a kept `Prepare` is only a delayed message.

use std::collections::VecDeque;

use meridian_paxos::{Envelope, Message};
use meridian_types::{Duration, GroupId, Timestamp};

/// A replica that has not come in this time may never come, so its group is reported as unknown.
const PATIENCE: Duration = Duration::from_millis(250);

/// Most groups that are remembered.
const GROUPS_MAX: usize = 256;

/// The first candidacy of each unknown group with its arrival, oldest first.
#[derive(Default)]
pub(crate) struct Early(VecDeque<(Timestamp, Envelope)>);

impl Early {
    /// Notes a message for a group that has no replica here. Returns `true` while a split is likely to create one.
    pub(crate) fn note(&mut self, envelope: Envelope, now: Timestamp) -> bool {
        if let Some((since, _)) = self.0.iter().find(|(_, kept)| kept.group == envelope.group) {
            return now.since(*since) < PATIENCE;
        }
        if !matches!(envelope.message, Message::Prepare { .. }) {
            return false;
        }
        self.0.push_back((now, envelope));
        // A node that has lost its data hears of more groups than it remembers, and must report them all the same.
        let overflows = self.0.len() > GROUPS_MAX;
        if overflows {
            self.0.pop_front();
        }
        !overflows
    }

    /// Forgets a group whose replica has come. Returns its candidacy, unless that is outdated.
    pub(crate) fn take(&mut self, group: GroupId, now: Timestamp) -> Option<Envelope> {
        let place = self.0.iter().position(|(_, kept)| kept.group == group)?;
        self.0.remove(place).filter(|(since, _)| now.since(*since) < PATIENCE).map(|(_, envelope)| envelope)
    }
}

#[cfg(test)]
mod tests {
    use meridian_paxos::LeaseRequest;
    use meridian_types::{Ballot, NodeId, Slot};

    use super::*;

    const BEGIN: Timestamp = Timestamp::ZERO;

    fn candidacy(group: u64) -> Envelope {
        let lease = LeaseRequest { leader_earliest: BEGIN, length: PATIENCE };
        let message = Message::Prepare { ballot: Ballot::ZERO, from_slot: Slot::ZERO, lease };
        Envelope { group: GroupId::new(group), from: NodeId::new(1), to: NodeId::new(2), message }
    }

    #[test]
    fn a_candidacy_waits_a_short_while_for_its_replica() {
        let mut early = Early::default();
        let other = |group| Envelope { message: Message::Known { through: Slot::ZERO }, ..candidacy(group) };
        assert!(!early.note(other(7), BEGIN), "a replica that is added gets its snapshot at once");
        assert!(early.note(candidacy(7), BEGIN) && early.note(other(7), BEGIN));
        assert_eq!(early.take(GroupId::new(7), BEGIN), Some(candidacy(7)));

        assert!(early.note(candidacy(8), BEGIN));
        assert!(!early.note(candidacy(8), BEGIN + PATIENCE));
        assert_eq!(early.take(GroupId::new(8), BEGIN + PATIENCE), None);
    }

    #[test]
    fn any_number_of_missing_groups_is_reported_in_the_second_round() {
        let mut early = Early::default();
        let mut expected =
            |now| (1..=3 * GROUPS_MAX as u64).filter(|group| early.note(candidacy(*group), now)).count();
        assert_eq!([expected(BEGIN), expected(BEGIN + PATIENCE)], [GROUPS_MAX, 0]);
    }
}
