//! Timestamps: assignment, and the floor that orders assignments, reads and closed timestamps.
//!
//! **I-5** A leader assigns timestamps only inside its lease, each greater than every one assigned before in the group.
//! Within one leadership the floor ensures this: it is at or above every timestamp that was assigned, closed or read
//! at. Across leaders the leases ensure it, because they are disjoint (I-4).
//!
//! A commit timestamp is also at or above `TT.now().latest` of some moment after the transaction began (the Start rule;
//! Spanner, section 4.1.2). With commit wait, that gives I-7. The paper uses the arrival of the commit request. We use
//! the end of the transaction's last read or write, so commit wait is often over when the client sends COMMIT
//! (docs/decisions/0033).

use meridian_types::{Duration, Timestamp, TxnId, limits};

use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::{ClosedTimestamp, Now};

/// A reader may ask for a timestamp that lies this far ahead of the leader's clock (its own clock may be ahead); more
/// would make later commits wait for it.
pub(crate) const FUTURE_MAX: Duration = Duration::from_millis(1_000);

/// Limit on backdating a commit, because outcome records expire by their timestamps.
pub(crate) const DONE_BEFORE_MAX: Duration = Duration::from_millis(1_000);

/// Limit on closing timestamps ahead of the clock. It is below the renewal margin, so they stay inside the lease.
pub(crate) const AHEAD_MAX: Duration = Duration::from_millis(1_000);

const _: () = assert!(AHEAD_MAX.as_nanos() < limits::LEASE_RENEW_BELOW.as_nanos());

/// Why no timestamp was assigned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unassignable {
    /// Not for the moment: the lease must be extended first, or a split is under way.
    Later,
    /// The upper bound leaves no room.
    Never,
}

impl Replica {
    /// The lower bound for a commit or prepare timestamp: the latest of the gateway's `since`, the transaction's last
    /// lock grant here, and the last strong read here. It is clamped to the last [`DONE_BEFORE_MAX`].
    ///
    /// The strong read did not see this transaction's writes, so every commit acknowledged before that read must be
    /// ordered before this one.
    pub(crate) fn done_at(&self, txn: &TxnId, since: Timestamp, now: Now) -> Timestamp {
        let leader = self.leader.as_ref().expect("the caller made sure that this replica leads");
        let locked_at = leader.txns.get(txn).expect("it was admitted").locked_at;
        let done_at = since.max(locked_at).max(leader.read_at);
        done_at.clamp(now.latest().saturating_sub(DONE_BEFORE_MAX), now.latest())
    }

    /// Assigns a new timestamp in `low..=max`, above the floor and inside the lease. The caller chooses `low` to
    /// satisfy I-7.
    pub(crate) fn assign(
        &mut self,
        low: Timestamp,
        max: Timestamp,
        cx: &Step<'_>,
    ) -> Result<Timestamp, Unassignable> {
        let leadership = self.paxos.leadership(cx.now).ok_or(Unassignable::Later)?;
        let tt = cx.now.tt.ok_or(Unassignable::Later)?;
        let leader = self.leader.as_mut().ok_or(Unassignable::Later)?;
        let s = leader.floor.next().max(low);
        if s > max {
            return Err(Unassignable::Never);
        }
        if s >= leadership.lease_end {
            self.paxos.lengthen_lease(cx.now);
            return Err(Unassignable::Later);
        }
        if leader.frozen.is_some() {
            return Err(Unassignable::Later);
        }
        assert!(leadership.ballot == leader.ballot, "the lease is of another ballot");
        assert!(s > leader.floor, "I-5: {s} was assigned at or below the floor {}", leader.floor);
        assert!(tt.before(leadership.lease_end), "I-5: {s} was assigned outside of the lease");
        leader.floor = s;
        leader.assigned = s;
        Ok(s)
    }

    /// Succeeds if the lease outlasts `t`, and otherwise asks for a longer one.
    pub(crate) fn lease_beyond(&mut self, t: Timestamp, cx: &Step<'_>) -> Result<(), Unassignable> {
        if self.paxos.leadership(cx.now).is_some_and(|leadership| t < leadership.lease_end) {
            return Ok(());
        }
        self.paxos.lengthen_lease(cx.now);
        Err(Unassignable::Later)
    }

    /// Promises that no later commit is at or below `t`. False when the lease or a freeze does not allow that (yet).
    pub(crate) fn raise_floor(&mut self, t: Timestamp, now: Now) -> bool {
        let Some(leadership) = self.paxos.leadership(now) else { return false };
        // The left neighbour knows only the seal's floor, even if a later leader here has a higher one.
        if self.state.seal.is_some_and(|seal| t > seal.floor) {
            return false;
        }
        let Some(leader) = self.leader.as_mut() else { return false };
        if t <= leader.floor {
            return true;
        }
        if t >= leadership.lease_end || leader.frozen.is_some() {
            return false;
        }
        leader.floor = t;
        true
    }

    /// Makes this leader close timestamps `by` ahead of its clock, at most one second. Commits then get future
    /// timestamps, and become visible when those pass. Every replica can thus serve strong reads without asking the
    /// leader (docs/decisions/0051). Such a shard never rests.
    pub fn close_ahead(&mut self, by: Duration) {
        self.ahead = by.min(AHEAD_MAX);
    }

    /// How far ahead it closes timestamps.
    pub fn closes_ahead(&self) -> Duration {
        self.ahead
    }

    /// Closes a timestamp for the periodic broadcast to followers. `None` unless this replica is a serving leader.
    pub fn closed_for_broadcast(&mut self, now: Now) -> Option<ClosedTimestamp> {
        let tt = now.tt?;
        let at = match self.ahead {
            Duration::ZERO => tt.earliest().saturating_sub(self.config.close_lag),
            ahead => tt.latest() + ahead,
        };
        self.close(at, now)
    }

    pub(crate) fn close(&mut self, at: Timestamp, now: Now) -> Option<ClosedTimestamp> {
        if !self.leader.as_ref().is_some_and(|l| l.serving) {
            return None;
        }
        let is_promised = self.ahead > Duration::ZERO && self.config.has(Planted::CloseUnpromised);
        if !is_promised && !self.raise_floor(at, now) {
            return None;
        }
        let leader = self.leader.as_mut()?;
        leader.closed = leader.closed.max(at);
        let through =
            if self.config.has(Planted::CloseInFlight) { self.state.confirmed } else { leader.last_slot };
        Some(ClosedTimestamp { ballot: leader.ballot, closed: at, through })
    }
}
