//! Short leases for busy leaders, and early elections after a broken connection or a lost lease (docs/decisions/0097).
//!
//! ```text
//!   last renewal        short lease ends                     full lease would end
//!        |--- serves ---------|--- keeps its locks, serves nobody ---|--- follows
//!                             ^ voters that suspect it campaign      ^ the others campaign
//! ```
//! I-4 rests on the lease votes alone, whatever their length. A suspicion only moves a timer.

use meridian_types::{Duration, NodeId, Timestamp, TtInterval};

use crate::core::Core;
use crate::leader::Leader;
use crate::planted::Planted;
use crate::replica::{Replica, Role};
use crate::{Config, Now};

/// Lease lengths for which a leader keeps to full leases once it has needed one.
const FULL_FOR_LEASES: u64 = 2;
/// A short lease lasts at least so many round trips, and as many widths of the clock's interval.
const ROUND_TRIPS_MIN: u64 = 12;

/// A leader's choice between short and full leases.
#[derive(Debug, Default)]
pub(crate) struct Terms {
    /// The end of the last short lease that was asked for.
    short_end: Option<Timestamp>,
    full_until: Timestamp,
    /// The times of the last two proposals.
    proposed_at: [Option<Timestamp>; 2],
    /// See [`Replica::set_in_demand`].
    pub(crate) is_in_demand: bool,
    /// When the leader made the latest request that a quorum has granted, by `earliest`.
    granted: Timestamp,
    /// The round trips of the last two renewals. The shorter one counts, so one late answer costs no short lease.
    renewal_trips: [Option<Duration>; 2],
}

impl Config {
    fn grace(&self) -> Duration {
        self.short_lease.map_or(Duration::ZERO, |short| self.lease.saturating_sub(short))
    }
}

impl Terms {
    pub(crate) fn note_proposal(&mut self, now: Now) {
        self.proposed_at = [self.proposed_at[1], Some(now.mono)];
    }

    pub(crate) fn keep_full(&mut self, config: &Config, now: Now) {
        self.full_until = now.mono + Duration::from_nanos(FULL_FOR_LEASES * config.lease.as_nanos());
    }

    /// An upper bound of where a lease or a vote would end if it had the full length.
    pub(crate) fn with_grace(&self, config: &Config, end: Timestamp) -> Timestamp {
        self.short_end.map_or(end, |short_end| end.max(end.min(short_end) + config.grace()))
    }
}

impl Leader {
    /// The length of the lease to ask for now.
    pub(crate) fn next_lease_length(&mut self, config: &Config, tt: TtInterval, now: Now) -> Duration {
        if self.has_lapsed(now) {
            self.terms.keep_full(config, now);
        }
        let is_written = self.terms.proposed_at[0].is_some_and(|at| now.mono.since(at) < config.retry());
        let is_busy = is_written || self.terms.is_in_demand;
        // Without proposals, `to_quorum` is unknown or old.
        let trip = if is_written {
            self.pace.to_quorum
        } else {
            self.terms.renewal_trips.into_iter().flatten().min()
        };
        let cost = trip.map(|trip| trip + tt.latest().since(tt.earliest()));
        let is_near =
            |short: &Duration| cost.is_some_and(|c| c.as_nanos() <= short.as_nanos() / ROUND_TRIPS_MIN);
        match config.short_lease.filter(is_near) {
            Some(short) if is_busy && now.mono >= self.terms.full_until => {
                self.terms.short_end = self.terms.short_end.max(Some(tt.earliest() + short));
                short
            }
            Some(_) | None => config.lease,
        }
    }

    /// Measures the round trip of a renewal, if the vote that has just arrived completes its quorum.
    pub(crate) fn time_renewal(&mut self, core: &Core, now: Now) {
        let Some(tt) = now.tt else { return };
        let granted = core.membership.reached_without(&core.lost, |node| match self.peers.get(&node) {
            _ if node == core.node() => tt.earliest(),
            Some(peer) => peer.granted,
            None => Timestamp::ZERO,
        });
        if granted > self.terms.granted {
            self.terms.granted = granted;
            self.terms.renewal_trips = [self.terms.renewal_trips[1], Some(tt.earliest().since(granted))];
        }
    }

    /// True if the lease has run out. A quorum may still renew it, which proves that no other node has led meanwhile.
    pub(crate) fn has_lapsed(&self, now: Now) -> bool {
        now.tt.is_some_and(|tt| !tt.before(self.lease_end))
    }

    pub(crate) fn has_full_lease(&self, config: &Config) -> bool {
        self.terms.short_end.is_none_or(|end| self.lease_end >= end + config.grace().half_up())
    }
}

impl Core {
    /// Sets the election of a leader that has lost its lease, and has last asked for votes at `asked_at`.
    ///
    /// Voters may have granted those requests, or grant them late. They then refuse every other node for a whole lease,
    /// so this node canvasses first. A canvass changes no promise, and a successor's voters refuse it. Without a recent
    /// request the process has stood still or rested, and probably has a successor.
    pub(crate) fn leave_office(&mut self, asked_at: Timestamp, now: Now) {
        if !self.config.canvasses_at_once || self.gives_way || now.mono.since(asked_at) >= self.config.lease {
            return self.await_leader(now);
        }
        // A campaign within the old lease could not release its votes if it failed (I-5), so it waits for that end.
        let left = now.tt.map_or(self.config.retry(), |tt| self.own_lease_end.since(tt.earliest()));
        self.election_at = now.mono + left + Duration::from_millis(1);
    }

    /// See [`Input::Suspect`](crate::Input::Suspect).
    pub(crate) fn suspect(&mut self, node: NodeId, now: Now) {
        // Messages that the node sent before may still arrive, and postpone the election.
        self.suspected = Some((node, now.mono + self.config.retry().half_up()));
        if self.planted(Planted::TrustBrokenConnection) && self.voter.holder() == Some(node) {
            self.voter.forget();
            self.election_at = now.mono + self.jitter();
        }
        self.heed_suspicion(now);
    }

    /// Moves the election to the end of the vote for a suspected leader. Voters take turns, so they do not collide.
    pub(crate) fn heed_suspicion(&mut self, now: Now) {
        let (Some((node, until)), Some(tt)) = (self.suspected, now.tt) else { return };
        if now.mono > until || self.voter.holder() != Some(node) || self.voter.abstains() {
            return;
        }
        let me = self.node();
        let left =
            self.voter.blocked_by(me, now.tt).map_or(Duration::ZERO, |(_, end)| end.since(tt.earliest()));
        // The order differs by group, so that the dead node's groups spread over the others.
        let is_earlier = |other: NodeId| (other < me) == self.config.group.get().is_multiple_of(2);
        let rivals =
            self.membership.voting().filter(|n| *n != node && *n != me && self.membership.is_voter(*n));
        let place = rivals.filter(|other| is_earlier(*other)).count() as u64;
        let turn = self.config.election_spread.as_nanos() / 4;
        let wait = left + Duration::from_nanos(turn / 4 + place * turn);
        self.election_at = self.election_at.min(now.mono + wait);
    }
}

impl Replica {
    /// Makes this leader ask for leases of the full length for a while. Returns `false` until it has one.
    pub fn lengthen_lease(&mut self, now: Now) -> bool {
        let Role::Leader(leader) = &mut self.role else { return true };
        let is_full = leader.has_full_lease(&self.core.config);
        if !is_full && now.mono >= leader.terms.full_until {
            leader.renew_now(now);
        }
        leader.terms.keep_full(&self.core.config, now);
        is_full
    }

    /// Makes this leader count as busy without proposals, or ends that. It does not rest meanwhile, because beats grant
    /// only full leases. The setting ends with the leadership.
    pub fn set_in_demand(&mut self, is_in_demand: bool) {
        if let Role::Leader(leader) = &mut self.role {
            leader.terms.is_in_demand = is_in_demand;
        }
    }

    /// True if this leader's short lease has run out, and it still hopes for a renewal.
    pub fn awaits_renewal(&self, now: Now) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.has_lapsed(now) && !leader.is_over(now))
    }
}
