//! What operators see, and the checks that tests run after every step.

use std::collections::{BTreeMap, BTreeSet};

use meridian_locks::{LockView, Mode};
use meridian_types::{GroupId, NodeId, Slot, Span, SpanSet, Timestamp, TxnId};

use crate::leader::{Blocked, Work};
use crate::replica::Replica;
use crate::{LockMode, LockStatus, Now, ReplicaStatus};

impl LockStatus {
    /// Shortens a list to `limit` locks. It keeps waiters and their blockers, because deadlocks are found by them.
    pub fn shorten(locks: &mut Vec<LockStatus>, limit: usize) {
        if locks.len() <= limit {
            return;
        }
        let awaited: BTreeSet<Span> =
            locks.iter().filter(|lock| !lock.granted).map(|lock| lock.span.clone()).collect();
        let mut contested = SpanSet::default();
        awaited.iter().for_each(|span| contested.insert(span.clone()));
        // A waiter for a span may meet thousands of locks of one holder, so the holders take turns.
        let mut turns: BTreeMap<(GroupId, TxnId), usize> = BTreeMap::new();
        let mut rank = |lock: &LockStatus| {
            if awaited.contains(&lock.span) {
                0
            } else if contested.overlaps(&lock.span) {
                *turns.entry((lock.group, lock.txn)).and_modify(|turn| *turn += 1).or_insert(1)
            } else {
                usize::MAX
            }
        };
        let mut ranked: Vec<(usize, LockStatus)> = locks.drain(..).map(|lock| (rank(&lock), lock)).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        locks.extend(ranked.into_iter().take(limit).map(|(_, lock)| lock));
    }
}

impl Replica {
    /// A summary.
    pub fn status(&self, now: Now) -> ReplicaStatus {
        let leadership = self.paxos.leadership(now);
        let locks = self.leader.as_ref().map(|l| &l.locks);
        let safe =
            self.leader.as_ref().filter(|_| leadership.is_some()).map_or(self.closed, |_| self.state.shown);
        ReplicaStatus {
            descriptor: self.state.descriptor.clone(),
            leader: self.paxos.leader_hint(),
            is_leader: leadership.is_some() && self.leader.as_ref().is_some_and(|l| l.serving),
            lease_end: leadership.map(|l| l.lease_end),
            ballot: self.paxos.promised(),
            committed: self.paxos.commit(),
            applied: self.state.confirmed,
            safe_time: safe.max(self.closed),
            prepared: self.state.prepared.len(),
            lock_holders: locks.map_or(0, meridian_locks::LockTable::holder_count),
            lock_waiters: locks.map_or(0, meridian_locks::LockTable::waiter_count),
            is_distrusted: self.is_distrusted,
            bytes: 0,
            work: Default::default(),
        }
    }

    /// The end of the lease, while this replica holds it.
    pub fn lease_end(&self, now: Now) -> Option<Timestamp> {
        self.paxos.leadership(now).map(|leadership| leadership.lease_end)
    }

    /// The greatest timestamp that this replica has assigned since it leads; zero on any other replica.
    pub fn last_assigned(&self) -> Timestamp {
        self.leader.as_ref().map_or(Timestamp::ZERO, |leader| leader.assigned)
    }

    /// Every lock that is held or waited for; empty on any other replica than the leader.
    pub fn locks(&self) -> Vec<LockStatus> {
        let group = self.state.group;
        let mode = |m| if m <= Mode::Shared { LockMode::Shared } else { LockMode::Exclusive };
        let views = self.leader.iter().flat_map(|l| l.locks.views());
        let status = |v: LockView| LockStatus {
            group,
            span: v.span,
            txn: v.txn,
            mode: mode(v.mode),
            keeps_key: matches!(v.mode, Mode::KeyShare | Mode::NoKeyExclusive | Mode::NoKeyCertify),
            granted: v.granted,
        };
        let holds = self.state.holds.iter().filter(|_| self.leader.is_some()).flat_map(|(txn, hold)| {
            hold.locks().map(move |(span, mode)| LockView { span, txn: *txn, mode, granted: true })
        });
        views.chain(holds).chain(self.outer_waits()).map(status).collect()
    }

    /// The waits outside the lock table, and the hidden locks that they have met. A load's other locks are too many to
    /// list.
    fn outer_waits(&self) -> Vec<LockView> {
        let (mut views, mut met) = (Vec::new(), BTreeSet::new());
        for Blocked { owner, work, hidden, .. } in self.leader.iter().flat_map(|leader| &leader.behind_loads)
        {
            let wanted = match (hidden, work) {
                (Some(keys), Work::Read { mode, .. }) => Some((keys.clone(), Mode::from(*mode))),
                (Some(keys), _) => Some((keys.clone(), Mode::Certify)),
                (None, _) => self.state.meets_hold(work).map(|(_, span, mode)| (span, mode)),
            };
            let txn = work.txn().id;
            views.extend(wanted.map(|(span, mode)| LockView { span, txn, mode, granted: false }));
            met.extend(hidden.clone().map(|keys| (keys, *owner)));
        }
        let held = |(span, txn)| LockView { span, txn, mode: Mode::Exclusive, granted: true };
        met.into_iter().map(held).chain(views).collect()
    }

    /// Edges from the transactions that wait here to those that they wait for.
    pub fn waits_for(&self) -> Vec<(TxnId, TxnId)> {
        let Some(leader) = &self.leader else { return Vec::new() };
        let mut edges = leader.locks.waits_for();
        edges.extend(leader.behind_loads.iter().map(|blocked| (blocked.work.txn().id, blocked.owner)));
        edges
    }

    /// Who leads, as far as this replica knows.
    pub fn leader_hint(&self) -> Option<NodeId> {
        self.paxos.leader_hint()
    }

    /// The last slot that is known to be chosen, and whether later ones wait to be.
    pub fn chosen(&self) -> (Slot, bool) {
        (self.paxos.commit(), self.paxos.last_slot() > self.paxos.commit())
    }

    /// The memory that the log takes.
    pub fn log_bytes(&self) -> usize {
        self.paxos.log_bytes()
    }

    /// The slot that the data engine has.
    pub fn applied_slot(&self) -> Slot {
        self.state.confirmed
    }

    /// The greatest commit timestamp that readers can see here.
    pub fn newest_commit(&self) -> Timestamp {
        self.state.shown
    }

    /// The marks of loads that have committed not long ago: where their versions are, and since when they are seen.
    pub fn shown_marks(&self) -> impl Iterator<Item = (Timestamp, &Span, Timestamp)> {
        self.state.marks.shown()
    }

    /// True while transactions that have not ended have hidden versions here.
    pub fn has_loads(&self) -> bool {
        self.state.marks.locking().next().is_some()
    }

    /// True while some versions are hidden here.
    pub fn hides_anything(&self) -> bool {
        !self.state.marks.is_at_rest()
    }

    /// Asserts every invariant that can be checked on one replica.
    ///
    /// # Panics
    /// When one is broken.
    pub fn check_invariants(&self) {
        self.paxos.check_invariants();
        self.state.check_invariants();
        let ascending = self.closings.windows(2).all(|w| w[0].closed < w[1].closed);
        assert!(ascending, "closed timestamps are out of order");
        if let Some(leader) = &self.leader {
            leader.check_invariants();
            if leader.serving {
                for (txn, prepared) in &self.state.prepared {
                    // An exact timestamp was chosen by its gateway, and was not assigned here.
                    let vote = prepared.record.vote();
                    assert!(
                        vote.prepare_ts <= leader.floor || vote.prepare_ts == vote.max_ts,
                        "I-5: {txn} prepared above the floor"
                    );
                }
            }
        }
    }
}
