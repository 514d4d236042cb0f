//! Passes the locks of open transactions to the next leader, or to the right half of a split
//! (docs/decisions/0004).
//!
//! ```text
//!   PassLocks is proposed, and the leader serves no further locking read of those keys
//!     --> hand-over: the leader whose `Lead` is the next command takes the locks, under the same registrations
//!     --> `Split` is the next command: the first leader of the right half takes them
//! ```
//! Replicas keep the record in memory only. A leader that lacks it starts without locks, as after a crash.
//!
//! Invariants:
//! - A registration moves with all its locks on the receiver's keys, or not at all.
//! - After a split, the left half confirms no transaction's locks until its gateway knows of the right half.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_locks::{Acquired, Discipline, Mode, Need, Target, Ticket};
use meridian_types::{Ballot, GroupId, NodeId, Slot, Span, TxnId};

use crate::codec::{CodecError, Decoder, Encoder};
use crate::command::Command;
use crate::leader::{Leader, Phase};
use crate::replica::{Replica, Step};
use crate::{Now, Registration, Response, ShardDescriptor, ShardError};

/// The record is one log entry. The largest transactions stay out of it, and lose their locks.
const RECORD_BYTES_MAX: usize = 1 << 20;

/// The modes, by their numbers in a record.
const MODES: [Mode; 7] = [
    Mode::KeyShare,
    Mode::Proof,
    Mode::Shared,
    Mode::NoKeyExclusive,
    Mode::Exclusive,
    Mode::NoKeyCertify,
    Mode::Certify,
];

type Locks = Vec<(Span, Mode)>;

/// A record of locks on its way through the log.
#[derive(Debug)]
pub(crate) enum Passed {
    /// The last command has offered it to a group.
    Offered(GroupId, Bytes),
    /// The last command is the `Lead` of this ballot, and has followed the offer.
    Due(Ballot, Bytes),
}

impl Passed {
    /// The record, if it is offered to `group`.
    pub(crate) fn offered_to(self, group: GroupId) -> Option<Bytes> {
        match self {
            Passed::Offered(to, record) if to == group => Some(record),
            Passed::Offered(..) | Passed::Due(..) => None,
        }
    }
}

/// A transaction's locks in the right half of a split, while its gateway does not know of them.
#[derive(Clone, Debug)]
pub(crate) enum Heir {
    Proposed,
    Created(Box<ShardDescriptor>),
}

impl Registration {
    /// The registration at the right half of a split. Its ballots start anew, so the number is one that no leader gives.
    #[must_use]
    pub fn after_split(self) -> Registration {
        Registration { number: self.number | (1 << 63), ..self }
    }
}

fn encode(txns: impl Iterator<Item = (TxnId, Registration, Locks)>) -> Bytes {
    let mut e = Encoder::with_capacity(256);
    for (txn, Registration { ballot, number }, locks) in txns {
        e.txn(&txn).varint(ballot.round).varint(u64::from(ballot.node.get())).varint(number);
        e.varint(locks.len() as u64);
        for (span, mode) in locks {
            let mode = MODES.iter().position(|known| *known == mode).expect("all modes are listed");
            e.span(&span).varint(mode as u64);
        }
    }
    e.finish()
}

fn decode(record: Bytes) -> Result<Vec<(TxnId, Registration, Vec<Need>)>, CodecError> {
    let (mut d, mut txns) = (Decoder::new(record)?, Vec::new());
    while !d.is_at_end() {
        let (txn, ballot) = (d.txn()?, Ballot::new(d.varint()?, NodeId::new(d.varint32()?)));
        let (number, mut needs) = (d.varint()?, Vec::new());
        for _ in 0..d.varint()? {
            let span = d.span()?;
            let target = if span.is_point() { Target::Point(span.start) } else { Target::Span(span) };
            needs.push(Need { target, mode: MODES[d.varint32()? as usize] });
        }
        txns.push((txn, Registration { ballot, number }, needs));
    }
    Ok(txns)
}

/// An upper bound of a transaction's bytes in a record.
fn bytes_of(locks: &Locks) -> usize {
    let of_span =
        |span: &Span| span.end.iter().chain([&span.start]).map(|key| key.as_bytes().len()).sum::<usize>();
    64 + locks.iter().map(|(span, _)| 32 + of_span(span)).sum::<usize>()
}

impl Leader {
    /// The transactions that can move, with their locks within `keys`. Staged and hidden writes end with their leader.
    pub(crate) fn passable(&self, keys: &Span) -> BTreeMap<TxnId, Locks> {
        let open = self.txns.iter().filter(|(_, t)| {
            t.phase == Phase::Active
                && t.has_reads
                && t.heir.is_none()
                && !t.may_have_staged
                && t.load.is_none()
        });
        let mut all: BTreeMap<TxnId, Locks> = open.map(|(txn, _)| (*txn, Vec::new())).collect();
        for lock in self.locks.views().into_iter().filter(|lock| lock.granted && lock.span.overlaps(keys)) {
            if let Some(locks) = all.get_mut(&lock.txn) {
                locks.push((lock.span.intersect(keys), lock.mode));
            }
        }
        let (mut by_size, mut bytes) = (Vec::from_iter(all), 0);
        by_size.sort_by_cached_key(|(_, locks)| bytes_of(locks));
        let fitting = by_size.into_iter().take_while(|(_, locks)| {
            bytes += bytes_of(locks);
            bytes <= RECORD_BYTES_MAX
        });
        fitting.collect()
    }

    /// `true` if the transaction has locks at another shard that its gateway does not know of.
    pub(crate) fn has_heir(&self, txn: &TxnId) -> bool {
        self.txns.get(txn).is_some_and(|state| state.heir.is_some())
    }

    /// Takes the locks that were passed to this leader, before it serves.
    pub(crate) fn take_locks(&mut self, passed: Option<Passed>, now: Now) {
        let record = match passed {
            Some(Passed::Due(ballot, record)) if ballot == self.ballot => record,
            _ => return,
        };
        for (txn, registration, needs) in decode(record).expect("a leader has encoded the locks") {
            // A prepared transaction returns with the strongest mode, which may exclude a lock that stood beside it.
            let taken = self.locks.acquire(Ticket(u64::MAX), txn, needs, Discipline::NoWait, &mut Vec::new());
            if taken == Acquired::Granted {
                let state = self.register(txn, Phase::Active, now.mono);
                (state.registration, state.has_reads, state.locked_at) = (registration, true, now.latest());
            }
        }
    }
}

impl Replica {
    /// Gives the new replica of a split the [`crate::CreateReplica::locks`] of its parent.
    pub fn inherit_locks(&mut self, locks: Bytes) {
        if self.state.emitted == Slot::ZERO {
            self.state.passed = Some(Passed::Offered(self.state.group, locks));
        }
    }

    /// Logs the locks for the next leader. The caller hands over in the same step.
    pub(crate) fn pass_to_successor(&mut self, cx: &mut Step<'_>) {
        let (to, keys) = (self.state.group, self.state.descriptor.span.clone());
        let leader = self.leader_mut();
        let txns = leader.passable(&keys);
        if !txns.is_empty() {
            let record =
                encode(txns.into_iter().map(|(txn, locks)| (txn, leader.txns[&txn].registration, locks)));
            self.propose_plain(Command::PassLocks { to, record }, cx);
        }
    }

    /// Logs the locks within `right` for the group `to`, and forgets them. The caller proposes the split next.
    pub(crate) fn pass_to_right_half(
        &mut self,
        to: GroupId,
        (left, right): &(Span, Span),
        cx: &mut Step<'_>,
    ) {
        let leader = self.leader_mut();
        let mut txns = leader.passable(right);
        txns.retain(|_, locks| !locks.is_empty());
        if txns.is_empty() {
            return;
        }
        assert!(
            leader.locks.holders_in(right).iter().all(|txn| txns.contains_key(txn)),
            "a holder is left behind"
        );
        leader.locks.narrow_to(left);
        leader.unclaimed.clear();
        let record = encode(txns.into_iter().map(|(txn, locks)| {
            let state = leader.txns.get_mut(&txn).expect("only registered transactions can move");
            state.heir = Some(Heir::Proposed);
            (txn, state.registration.after_split(), locks)
        }));
        self.propose_plain(Command::PassLocks { to, record }, cx);
    }

    /// The answer that tells a gateway where else its transaction has locks, if it does not know yet.
    pub(crate) fn news_of(&self, txn: &TxnId) -> Option<Result<Response, ShardError>> {
        self.leader.as_ref()?.txns.get(txn)?.heir.as_ref().map(|heir| self.news(heir))
    }

    /// The same for a transaction that may have been aborted here. Its other locks would stay until they expire.
    pub(crate) fn news_for_rollback(&self, txn: &TxnId) -> Option<Result<Response, ShardError>> {
        self.news_of(txn).or_else(|| self.leader.as_ref()?.unclaimed.get(txn).map(|heir| self.news(heir)))
    }

    fn news(&self, heir: &Heir) -> Result<Response, ShardError> {
        match heir {
            Heir::Proposed => Err(ShardError::Overloaded),
            Heir::Created(right) => {
                Ok(Response::Split { left: self.state.descriptor.clone(), right: (**right).clone() })
            }
        }
    }

    /// Answers [`crate::Request::FollowLocks`].
    pub(crate) fn follow_locks(
        &mut self,
        txn: TxnId,
        known: Option<GroupId>,
        now: Now,
    ) -> Result<Response, ShardError> {
        let leader = self.leader_mut();
        if leader.splitting.is_some() {
            return Err(ShardError::Overloaded);
        }
        if let Some(state) = leader.txns.get_mut(&txn) {
            // The commit may come next, and a split waits for young transactions.
            state.registered = now.mono;
            state.heir.take_if(|heir| matches!(heir, Heir::Created(right) if Some(right.group) == known));
        }
        self.news_of(&txn)
            .unwrap_or_else(|| Ok(Response::Changed { descriptor: self.state.descriptor.clone() }))
    }
}

#[cfg(test)]
mod tests {
    use meridian_types::{Key, Timestamp};

    use super::*;

    #[test]
    fn a_record_keeps_its_bytes() {
        let txn = TxnId { first_start: Timestamp::ZERO, node: NodeId::new(1), seq: 1 };
        let registration = Registration { ballot: Ballot::new(7, NodeId::new(2)), number: 3 };
        let span = Span::new(Key::copy_from(b"a"), None);
        let record = encode([(txn, registration, vec![(span.clone(), Mode::Exclusive)])].into_iter());
        assert!(record.ends_with(b"\x07\x02\x03\x01\x01a\x00\x04"), "{record:?}");
        let needs = vec![Need { target: Target::Span(span), mode: Mode::Exclusive }];
        assert_eq!(decode(record).unwrap(), [(txn, registration, needs)]);
    }
}
