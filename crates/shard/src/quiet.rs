//! Waits for a moment without lock holders, so that a hand-over, a split or a merge aborts no transaction.
//!
//! ```text
//!   WhenQuiet --> a transaction in the way has been open for long: refused at once
//!             --> new transactions are held back, and registered ones go on
//!             --> none is left: the request runs       the time is up: it is refused
//!             --> the held requests run, or are sent on to the new leader
//! ```
//! A held transaction may have locks at another shard that a registered one needs. Under wound-wait only an older one
//! is waited for, so the few that are older than a registered one are let in. The time limit ends all other deadlocks.
//!
//! `WithLocks` waits in the same way, but only for the transactions that `passing` would not save, and then runs anyway.
//! `WithLocks` around `WhenQuiet` is refused instead, if a transaction would lose its locks.

use meridian_types::{Duration, Span, Timestamp, TxnId};

use crate::leader::{Leader, Phase};
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::{ReadMode, Request, RequestId, ShardError};

/// The longest time for which new transactions are held back. It allows for a commit across continents. A split waits
/// for transactions that are younger, so it must exceed the age from which a gateway asks where its locks are.
pub(crate) const HOLD: Duration = Duration::from_millis(750);

/// A request that waits for the quiet moment.
#[derive(Debug)]
pub(crate) struct Quieting {
    pub(crate) id: RequestId,
    request: Request,
    pub(crate) deadline: Timestamp,
    passes_locks: bool,
    /// It is refused if locks cannot be passed on.
    yields: bool,
}

impl Leader {
    /// The transactions that would lose locks by `request`.
    fn losers_of(&self, request: &Request) -> Vec<TxnId> {
        match request {
            Request::Split { at, .. } => {
                self.locks.holders_in(&Span::new(at.clone(), None)).into_iter().collect()
            }
            _ => self.txns.keys().copied().collect(),
        }
    }

    /// `true` if a split would move locks of a transaction whose gateway may commit without asking where they are.
    fn has_young_losers(&self, request: &Request, now: Timestamp) -> bool {
        let is_young = |txn: &TxnId| self.txns.get(txn).is_some_and(|t| now.since(t.registered) < HOLD);
        matches!(request, Request::Split { .. }) && self.losers_of(request).iter().any(is_young)
    }

    /// `true` if `request` would end a transaction although it passes locks on. The committing ones are waited for.
    fn has_immovable_losers(&self, request: &Request) -> bool {
        let keys = match request {
            Request::Split { at, .. } => Span::new(at.clone(), None),
            _ => Span::ALL,
        };
        let passable = self.passable(&keys);
        self.losers_of(request).iter().filter(|txn| !passable.contains_key(*txn)).any(|txn| {
            self.txns.get(txn).is_some_and(|t| {
                t.phase == Phase::Active && (t.has_reads || t.may_have_staged || t.load.is_some())
            })
        })
    }

    fn is_quiet_for(&self, quieting: &Quieting, now: Timestamp) -> bool {
        if !self.in_flight.is_empty() {
            return false;
        }
        self.losers_of(&quieting.request).is_empty()
            || (quieting.passes_locks
                && self.txns.values().all(|t| t.phase == Phase::Active && t.heir.is_none())
                && !self.has_young_losers(&quieting.request, now))
    }

    /// `true` for the first request of a transaction while the leader waits for a quiet moment.
    pub(crate) fn holds_back(&self, request: &Request) -> bool {
        let Some(quieting) = &self.quieting else { return false };
        let txn = match request {
            Request::Read { mode: ReadMode::Locking { txn, .. }, .. }
            | Request::Commit { txn, .. }
            | Request::Prepare { txn, .. }
            | Request::Decide { txn, .. } => &txn.id,
            // A rollback must not overtake the held request, whose locks would stay until they expire.
            Request::Rollback { id } => return !self.txns.contains_key(id),
            _ => return false,
        };
        if quieting.passes_locks {
            return !self.txns.contains_key(txn);
        }
        self.txns.last_key_value().is_none_or(|(youngest, _)| txn > youngest)
    }
}

impl Replica {
    /// For the rest of this leadership, holds new transactions back for no longer than `limit`, or than usual.
    pub fn limit_quiet_wait(&mut self, limit: Option<Duration>) {
        if let Some(leader) = &mut self.leader {
            leader.hold = limit.unwrap_or(HOLD);
        }
    }

    pub(crate) fn when_quiet(
        &mut self,
        id: RequestId,
        request: Request,
        passes_locks: bool,
        cx: &mut Step<'_>,
    ) {
        let (request, yields) = match request {
            Request::WhenQuiet(request) => (*request, true),
            request => (request, false),
        };
        if request == (Request::TransferLeader { to: self.config.paxos.node }) {
            return self.request(id, request, cx);
        }
        // The sender asks again. A new replica abstains at first, and the shard would have no leader for that long.
        if yields && matches!(request, Request::TransferLeader { to } if !self.paxos.has_vote_of(to, cx.now))
        {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let too_long = self.config.has(Planted::HoldTooLong).then_some(Duration::from_secs(5));
        let (leader, now) = (self.leader_mut(), cx.now.mono);
        if leader.quieting.is_some() || leader.is_draining() {
            return cx.reply(id, Err(ShardError::Overloaded));
        }
        let is_long = |txn| leader.txns.get(&txn).is_some_and(|t| now.since(t.registered) >= leader.hold);
        if !passes_locks && leader.losers_of(&request).into_iter().any(is_long) {
            return cx.reply(id, Err(ShardError::WouldBlock));
        }
        if yields && leader.has_immovable_losers(&request) {
            return cx.reply(id, Err(ShardError::WouldBlock));
        }
        let deadline = now + too_long.unwrap_or(leader.hold);
        leader.quieting = Some(Quieting { id, request, deadline, passes_locks, yields });
    }

    /// Runs or refuses the waiting request when its time has come.
    pub(crate) fn advance_quieting(&mut self, cx: &mut Step<'_>) {
        let Some(leader) = self.leader.as_mut() else { return };
        let Some(quieting) = &leader.quieting else { return };
        let is_quiet = leader.is_quiet_for(quieting, cx.now.mono);
        let Some(quieting) = leader.quieting.take_if(|q| is_quiet || cx.now.mono >= q.deadline) else {
            return;
        };
        let held = std::mem::take(&mut leader.stalled);
        if quieting.yields && leader.has_immovable_losers(&quieting.request) {
            cx.reply(quieting.id, Err(ShardError::WouldBlock));
        } else if quieting.passes_locks && leader.has_young_losers(&quieting.request, cx.now.mono) {
            // The sender asks again.
            cx.reply(quieting.id, Err(ShardError::Overloaded));
        } else if is_quiet || quieting.passes_locks {
            self.request(quieting.id, quieting.request, cx);
            if let Some(leader) = self.leader.as_mut().filter(|_| quieting.passes_locks) {
                leader.splitting.iter_mut().for_each(|splitting| splitting.passes_locks = true);
                leader.handing_over.iter_mut().for_each(|handing_over| handing_over.passes_locks = true);
            }
            // Propose the change first, or the held requests would take locks that it then ends.
            self.advance_split(cx);
            self.advance_merge(cx);
        } else {
            cx.reply(quieting.id, Err(ShardError::WouldBlock));
        }
        for (id, request, _) in held {
            self.request(id, request, cx);
        }
    }
}
