//! The overlay: writes that are proposed but not applied, for the next holders of their locks (docs/decisions/0024).
//!
//! ```text
//!   Commit of one shard --proposed--> locks released, writes in the overlay --applied--> in the data engine
//!                                        |
//!                                        +-- a later transaction locks and reads such a key: it is a *dependant*
//! ```
//! A dependant's entry follows the commit that it read in the same log, so it cannot take effect without that commit
//! (see `epoch.rs`). If a dependant ends or votes without an entry, its request waits until the commit is applied.
//! Locking scans also wait, which saves merging pages with the overlay. SKIP LOCKED treats rows in the overlay as
//! locked.
//!
//! Reads without locks never look here (I-8). A commit over several shards enters the overlay too (`conclude.rs`).
//!
//! Invariant: each key maps to the last released slot that writes it, and that slot is in flight.

use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Key, Slot, Span, Timestamp, TxnId};

use crate::leader::Work;
use crate::planted::Planted;
use crate::replica::{Replica, Step};
use crate::{AbortReason, ReadMode, ReadOp, Request, RequestId, ShardError, WaitPolicy, Write};

tunable! {
    /// A commit with more writes keeps its locks until it is applied. Hot rows are written by small transactions, and a
    /// load should not fill the overlay.
    const RELEASED_WRITES_MAX: usize = 64, small = 2;
}

shortcut! {
    const RELEASE_AT_PROPOSAL;
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Version {
    slot: Slot,
    value: Option<Bytes>,
}

/// The newest versions that are in flight and no longer locked.
#[derive(Clone, Default, Debug)]
pub(crate) struct Overlay {
    newest: BTreeMap<Key, Version>,
}

impl Overlay {
    /// Adds the writes of a proposed commit.
    pub(crate) fn add(&mut self, slot: Slot, writes: &[Write]) {
        for write in writes {
            let version = Version { slot, value: write.value.clone() };
            let before = self.newest.insert(write.key.clone(), version);
            assert!(
                before.is_none_or(|b| b.slot <= slot),
                "a later slot has written {:?} already",
                write.key
            );
        }
    }

    /// Removes the writes of an applied slot, unless a later slot has replaced them.
    pub(crate) fn applied(&mut self, slot: Slot, writes: &[Write]) {
        if self.newest.is_empty() {
            return;
        }
        for write in writes {
            if self.newest.get(&write.key).is_some_and(|version| version.slot == slot) {
                self.newest.remove(&write.key);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.newest.is_empty()
    }

    /// The overlay's keys within `span`, with their slots.
    fn keys_in<'a>(&'a self, span: &Span) -> impl Iterator<Item = (&'a Key, Slot)> + use<'a> {
        span.entries(&self.newest).map(|(key, version)| (key, version.slot))
    }

    pub(crate) fn check_invariants(&self, is_in_flight: impl Fn(Slot) -> bool) {
        for (key, version) in &self.newest {
            assert!(is_in_flight(version.slot), "{key:?} is in the overlay, and its slot is not in flight");
        }
    }
}

/// A request that waits until slot `after` is applied.
#[derive(Debug)]
pub(crate) struct Dependant {
    after: Slot,
    pub(crate) id: RequestId,
    request: Request,
}

impl Replica {
    /// True if a commit with these writes, and no staged or hidden ones, may release its locks when it is proposed.
    pub(crate) fn may_release_early(&self, writes: &[Write]) -> bool {
        self.config.releases_at_proposal
            && !RELEASED_WRITES_MAX.is_exceeded_by(writes.len())
            && RELEASE_AT_PROPOSAL.is_allowed()
    }

    /// Adds a proposed single-shard commit to the overlay. Its locks are released at the end of the step (life of a
    /// write, step 5).
    pub(crate) fn release_at_proposal(&mut self, txn: TxnId, slot: Slot) {
        let leader = self.leader_mut();
        let flight = leader.in_flight.get(&slot).expect("it was just proposed");
        leader.overlay.add(slot, &flight.writes);
        leader.released.push(txn);
    }

    /// Releases the locks of proposed commits, and returns `true` if there were any. That may unblock further commits.
    /// The caller loops over those, so a long queue causes no recursion.
    pub(crate) fn release_locks(&mut self, cx: &mut Step<'_>) -> bool {
        let Some(leader) = self.leader.as_mut() else { return false };
        let released = std::mem::take(&mut leader.released);
        for txn in &released {
            let Some(leader) = self.leader.as_mut() else { return false };
            let mut events = Vec::new();
            // A cancelled statement's request may still be waiting, if the cancellation has not arrived.
            for ticket in leader.locks.release(*txn, &mut events) {
                leader.lock_waits.remove(&ticket);
                cx.abort(RequestId(ticket.0), AbortReason::LocksLost);
            }
            self.on_lock_events(events, cx);
        }
        !released.is_empty()
    }

    /// Serves a read that holds its locks. Point reads take values from the overlay; a scan that overlaps it waits.
    pub(crate) fn read_locked(&mut self, id: RequestId, work: Work, cx: &mut Step<'_>) {
        let Work::Read { txn, mode, wait, ops, below_layer } = work else {
            unreachable!("the caller matched")
        };
        let leader = self.leader_mut();
        if leader.overlay.is_empty() {
            return self.serve_locked(
                id,
                (txn.id, below_layer),
                ops,
                (Vec::new(), Timestamp::ZERO),
                None,
                cx,
            );
        }
        let scans = ops.iter().filter_map(ReadOp::span);
        let scans = scans.filter_map(|span| leader.overlay.keys_in(span).map(|(_, slot)| slot).max());
        if let Some(after) = scans.max() {
            let request = Request::Read { mode: ReadMode::Locking { txn, mode, wait, below_layer }, ops };
            return self.put_behind(Dependant { after, id, request }, cx);
        }
        let mut values = Vec::new();
        let (mut after, mut newest) = (Slot::ZERO, Timestamp::ZERO);
        for (at, op) in ops.iter().enumerate() {
            let ReadOp::Get(key) = op else { continue };
            if let Some(version) = leader.overlay.newest.get(key) {
                after = after.max(version.slot);
                newest = newest.max(leader.in_flight[&version.slot].ts.unwrap_or_default());
                values.push((at, version.value.clone()));
            }
        }
        let state = leader.txns.get_mut(&txn.id).expect("who reads under locks is registered");
        state.after = state.after.max(after);
        if self.config.has(Planted::ReadUnderOverlay) {
            values.clear();
        }
        self.serve_locked(id, (txn.id, below_layer), ops, (values, newest), None, cx);
    }

    /// The overlay's keys that a SKIP LOCKED read must skip.
    pub(crate) fn overlaid_keys(&mut self, ops: &[ReadOp]) -> Vec<Key> {
        let overlay = &self.leader_mut().overlay;
        let mut keys = Vec::new();
        for op in ops.iter().filter(|_| !overlay.is_empty()) {
            match op {
                ReadOp::Get(key) => keys.extend(overlay.newest.contains_key(key).then(|| key.clone())),
                ReadOp::Scan { span, .. }
                | ReadOp::Changed { span, .. }
                | ReadOp::Changes { span, .. }
                | ReadOp::Versions { span, .. }
                | ReadOp::Unchanged { span, .. }
                | ReadOp::Digest { span, .. } => {
                    keys.extend(overlay.keys_in(span).map(|(key, _)| key.clone()));
                }
            }
        }
        keys
    }

    /// The slot that a NOWAIT or SKIP LOCKED read must wait for, if any. A client hears the outcome of a commit over
    /// several shards before they apply it, and must not find its rows still locked.
    ///
    /// A read waits only once, so later commits cannot starve it.
    pub(crate) fn awaited_release(&self, request: &Request) -> Option<Slot> {
        let Request::Read { mode: ReadMode::Locking { wait, .. }, ops } = request else { return None };
        let concluded = match wait {
            WaitPolicy::Wait | WaitPolicy::Patient | WaitPolicy::Sparing => return None,
            WaitPolicy::NoWait => None,
            WaitPolicy::SkipLocked { .. } => self.last_concluded(ops),
        };
        // Keys are not compared: a load's locks are its hidden versions, which no table lists.
        let leader = self.leader.as_ref()?;
        concluded.max(leader.last_resolve.filter(|slot| leader.in_flight.contains_key(slot)))
    }

    /// The slot that a request must wait for, if any. That applies if its transaction read from the overlay, and now
    /// ends or votes without a log entry of its own.
    pub(crate) fn depends_on(&self, request: &Request) -> Option<Slot> {
        let txn = match request {
            Request::EndReads { txn } => txn,
            Request::Commit { txn, writes, staged_chunks: 0, .. }
            | Request::Prepare { txn, writes, staged_chunks: 0, .. }
                if writes.is_empty() =>
            {
                txn
            }
            _ => return None,
        };
        let after = self.leader.as_ref()?.txns.get(&txn.id)?.after;
        (after > self.state.confirmed && !self.config.has(Planted::AnswerOnOverlay)).then_some(after)
    }

    /// Keeps a request until a slot is applied here.
    pub(crate) fn wait_for_slot(&mut self, after: Slot, id: RequestId, request: Request, cx: &mut Step<'_>) {
        self.put_behind(Dependant { after, id, request }, cx);
    }

    fn put_behind(&mut self, dependant: Dependant, cx: &mut Step<'_>) {
        let max = self.config.waiters_max;
        let leader = self.leader_mut();
        assert!(leader.in_flight.contains_key(&dependant.after), "who waits for a slot that is applied?");
        if leader.dependants.len() >= max {
            return cx.reply(dependant.id, Err(ShardError::Overloaded));
        }
        leader.dependants.push(dependant);
    }

    /// Retries the requests whose slots are now applied. Returns `true` if there were any.
    pub(crate) fn retry_dependants(&mut self, cx: &mut Step<'_>) -> bool {
        let confirmed = self.state.confirmed;
        let Some(leader) = self.leader.as_mut() else { return false };
        if leader.dependants.iter().all(|d| d.after > confirmed) {
            return false;
        }
        let dependants = std::mem::take(&mut leader.dependants);
        let (ripe, rest): (Vec<_>, Vec<_>) = dependants.into_iter().partition(|d| d.after <= confirmed);
        leader.dependants = rest;
        for Dependant { id, request, .. } in ripe {
            self.check_and_dispatch(id, request, true, cx);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(key: &str, value: Option<&'static str>) -> Write {
        Write { key: Key::new(key.as_bytes().to_vec()), value: value.map(Bytes::from) }
    }

    #[test]
    fn the_newest_version_of_a_key_stays_until_its_own_slot_is_applied() {
        let mut overlay = Overlay::default();
        let (first, second) = ([write("a", Some("1")), write("b", None)], [write("a", Some("2"))]);
        overlay.add(Slot::new(5), &first);
        overlay.add(Slot::new(6), &second);
        let all = Span::new(Key::MIN, None);
        let slots = |overlay: &Overlay| overlay.keys_in(&all).map(|(_, slot)| slot.get()).collect::<Vec<_>>();
        assert_eq!(slots(&overlay), [6, 5]);
        overlay.applied(Slot::new(5), &first);
        assert_eq!(slots(&overlay), [6], "what slot 6 wrote is not applied");
        overlay.check_invariants(|slot| slot == Slot::new(6));
        overlay.applied(Slot::new(6), &second);
        assert!(overlay.is_empty());
    }

    #[test]
    fn a_span_has_its_own_keys_only() {
        let mut overlay = Overlay::default();
        overlay.add(Slot::new(1), &[write("a", None), write("c", None)]);
        let count = |start: &str, end: Option<&str>| {
            let end = end.map(|e| Key::new(e.as_bytes().to_vec()));
            overlay.keys_in(&Span::new(Key::new(start.as_bytes().to_vec()), end)).count()
        };
        assert_eq!((count("a", Some("c")), count("b", None), count("c", Some("c"))), (1, 1, 0));
    }
}
