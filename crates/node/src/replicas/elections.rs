//! The node's queue of elections (docs/decisions/0181).
//!
//! When a node dies, all groups that it led time out together. If they all campaigned, each answer would come after its
//! candidate had given up. So a bounded number run, and the end of one admits the next. Those that run together share
//! frames and syncs, as all steps of a turn do.

use std::collections::BTreeMap;

use meridian_paxos::{Election, MemberKind};
use meridian_types::{Duration, GroupId, NodeId, Timestamp};

use super::cell::{Core, Phase, Rank, Ticket};
use super::in_demand::is_system;
use super::{Parts, Replicas};
use crate::planted::Planted;

/// The bounds of the number of elections under way. It grows with each quick one, and shrinks with each slow one.
const WINDOW_MIN: usize = 16;
const WINDOW_MAX: usize = 128;

/// An election takes three round trips. Within this time, none of them comes near a timeout.
const QUICK: Duration = Duration::from_millis(400);

/// An election loses its place after this time, since its replica may be gone or take no further step.
const PATIENCE: Duration = Duration::from_secs(2);

/// Invariant: `waiting` and `places` list the same groups. The queue is locked after a cell, never before it.
#[derive(Default)]
pub(super) struct Elections {
    waiting: BTreeMap<(Rank, u64), GroupId>,
    places: BTreeMap<GroupId, (Rank, u64)>,
    arrivals: u64,
    /// The admitted elections, and when they began.
    running: BTreeMap<GroupId, Timestamp>,
    /// The window beyond [`WINDOW_MIN`].
    credit: usize,
}

impl Elections {
    fn push(&mut self, group: GroupId, rank: Rank) {
        self.arrivals += 1;
        self.waiting.insert((rank, self.arrivals), group);
        let former = self.places.insert(group, (rank, self.arrivals));
        assert!(former.is_none(), "group {group} queues twice");
    }

    fn remove(&mut self, group: GroupId, now: Timestamp) {
        if let Some(place) = self.places.remove(&group) {
            self.waiting.remove(&place);
        }
        match self.running.remove(&group) {
            Some(begun) if now.since(begun) < QUICK => {
                self.credit = (self.credit + 1).min(WINDOW_MAX - WINDOW_MIN)
            }
            Some(_) => self.credit = self.credit.saturating_sub(1),
            None => {}
        }
    }

    fn pop(&mut self, now: Timestamp) -> Option<GroupId> {
        let first = self.waiting.first_entry()?;
        let window = match first.key().0 {
            Rank::System => usize::MAX,
            // Futile elections may fill the window, and a client must not wait for their timeouts.
            Rank::Wanted => 2 * (WINDOW_MIN + self.credit),
            Rank::Idle | Rank::Doubtful => WINDOW_MIN + self.credit,
        };
        let group = (self.running.len() < window).then(|| first.remove())?;
        self.places.remove(&group);
        self.running.insert(group, now);
        Some(group)
    }
}

impl Replicas {
    /// Updates a replica's ticket after a step. Returns `true` if the queue has changed.
    pub(super) fn note_election(&self, host: &impl Parts, core: &mut Core, is_wanted: bool) -> bool {
        let rank = match (core.replica.election(), core.ticket) {
            (Election::None | Election::Running, None) | (Election::Running, Some(Ticket::Admitted)) => {
                return false;
            }
            (Election::None | Election::Running, Some(_)) => None,
            (Election::Due, ticket) => {
                if ticket == Some(Ticket::Admitted) {
                    self.note_failed_election(core);
                }
                let rank = self.rank(host, core, is_wanted);
                if matches!(ticket, Some(Ticket::Waiting(held)) if held <= rank) {
                    return false;
                }
                Some(rank)
            }
        };
        let (group, now) = (core.replica.descriptor().group, self.clock.mono());
        let mut elections = self.elections.lock();
        elections.remove(group, now);
        if let Some(rank) = rank {
            elections.push(group, rank);
        }
        core.ticket = rank.map(Ticket::Waiting);
        true
    }

    fn rank(&self, host: &impl Parts, core: &Core, is_wanted: bool) -> Rank {
        let shard = core.replica.descriptor();
        let voting = || shard.replicas.iter().filter(|(_, kind)| kind.votes()).map(|(node, _)| *node);
        let is_live = |node: &NodeId| *node == self.node || host.is_live(*node);
        let may_win = || {
            shard.replicas.contains(&(self.node, MemberKind::Voter))
                && 2 * voting().filter(is_live).count() > voting().count()
        };
        if is_system(shard) || host.has(Planted::UnboundedElections) {
            Rank::System
        } else if is_wanted && !host.has(Planted::ElectInOrder) {
            Rank::Wanted
        } else if core.ticket.is_none() && may_win() {
            Rank::Idle
        } else {
            Rank::Doubtful
        }
    }

    /// Admits elections until the window is full. The caller holds no cell's lock.
    pub(super) fn admit_elections(&self, host: &impl Parts) {
        let now = self.clock.mono();
        loop {
            let Some(group) = self.elections.lock().pop(now) else { return };
            let Some(cell) = self.cells.get(group) else { continue };
            let mut core = cell.core.lock();
            if core.phase == Phase::Serving && core.replica.election() == Election::Due {
                core.ticket = Some(Ticket::Admitted);
                core.replica.admit_election();
                self.counters.elections.add(1);
                host.turns().schedule(&cell, now);
            } else {
                core.ticket = None;
                self.elections.lock().running.remove(&group);
            }
        }
    }

    /// One round of housekeeping: frees the places of elections that hang.
    pub(crate) fn watch_elections(&self, host: &impl Parts) {
        let now = self.clock.mono();
        self.elections.lock().running.retain(|_, begun| now.since(*begun) < PATIENCE);
        self.admit_elections(host);
    }
}
