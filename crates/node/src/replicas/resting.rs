//! Beats: one message per pair of nodes in place of what every idle group would send. See `meridian_shard::beats`.
//!
//! ```text
//!   housekeeping --100 ms--> leaders with nothing to do join --> Beat to each partner ----> their replicas rest
//!   Awake --join--> Joining --the live members answer----> Leading --anything but a read--> Awake
//!   Awake <--------- anything but a read, leave, gap, silence ---------- Following
//! ```
//! Invariant: a cell's `rest` says where its group is listed, and changes under the cell's lock; the lists are locked
//! after the cell, never before it. A cell is taken out of its list, and has taken over what the beats carried, before
//! its replica is told anything that is not harmless.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_paxos::{Election, Message, Now};
use meridian_rpc::peer::PeerMessage;
use meridian_shard::Input;
use meridian_shard::beats::{Beat, BeatAnswer, Following, Leading, Standing};
use meridian_truetime::ClockInput;
use meridian_tuning::{shortcut, tunable};
use meridian_types::{Duration, GroupId, NodeId, Slot, Timestamp, limits};
use parking_lot::Mutex;

use super::census::Sleepers;
use super::{Parts, Replicas};
use crate::planted::Planted;
use crate::replicas::cell::{Cell, Core, Phase};

/// A group rests after this time without a command: long enough that a trickle of commits does not make it join and
/// leave all the time.
const IDLE: Duration = Duration::from_millis(2_000);

tunable! {
    /// Where more leaders than this are awake, they rest as soon as a round has found nothing new: their heartbeats
    /// would be more messages than their commits are.
    const AWAKE_MAX: usize = 64, small = 2;
}
const IDLE_AMONG_MANY: Duration = Duration::from_millis(50);

/// A node that has returned is invited into so many groups in a round, less the leaders that are awake: those groups in
/// which it lags will wake too.
const INVITATIONS_MAX: usize = 256;
const INVITATIONS_MIN: usize = 4;

/// How far closed timestamps of resting groups lag behind the clock, as those of others do.
const CLOSE_LAG: Duration = Duration::from_millis(100);

/// Votes are extended once in so many rounds of beats.
const ASK_EVERY: u64 = 5;

/// An answer that is due for this long ends the stream: what is left of the leases then suffices to extend each one by
/// itself.
const ANSWER_PATIENCE: Duration = Duration::from_millis(1_000);

const _: () = assert!(
    2 * ANSWER_PATIENCE.as_nanos() <= limits::LEASE_RENEW_BELOW.as_nanos(),
    "a group that is roused must have time to extend its lease"
);

shortcut! {
    /// Idle groups rest, and beats stand in for their own heartbeats.
    const RESTING;
}

/// Where a replica is listed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rest {
    /// Nowhere: it runs by itself.
    Awake,
    /// Listed as leading; it still runs by itself, because some member has not answered.
    Joining,
    /// Listed as leading, and at rest.
    Leading,
    /// At rest under the leader on this node.
    Following(NodeId),
}

/// The lists of a node.
pub(crate) struct Resting {
    /// Held for the whole of a beat or an answer, and locked before any cell. Two threads deliver them while their
    /// connection changes, and a beat must not count for a group that the one before it is still taking out.
    hearing: Mutex<()>,
    leading: Mutex<Leading>,
    following: Mutex<Following>,
    /// A part of `leading`, and locked after it.
    sleepers: Mutex<Sleepers>,
    /// Counts rounds, beats and answers. While it stands, readers need not lock the lists.
    beats: AtomicU64,
}

impl Resting {
    pub(crate) fn new(first_stream: u64) -> Self {
        Resting {
            hearing: Mutex::default(),
            leading: Mutex::new(Leading::new(limits::LEASE, first_stream)),
            following: Mutex::default(),
            sleepers: Mutex::default(),
            beats: AtomicU64::new(1),
        }
    }

    /// Calls `look` with leaders at rest that will commit nothing more at or below `until`; `None` if some might.
    pub(crate) fn with_promise<T>(
        &self,
        until: Timestamp,
        now: Now,
        look: impl FnOnce(&Sleepers) -> T,
    ) -> Option<T> {
        let mut leading = self.leading.lock();
        let sleepers = self.sleepers.lock();
        leading.promise(until, now).then(|| look(&sleepers))
    }
}

impl Replicas {
    /// Lets a replica that is about to be told `input` know what the beats carried, and rouses it where that does not
    /// suffice. To be called before every step.
    pub(super) fn before_step(&self, cell: &Cell, core: &mut Core, input: &Input, now: Now) {
        match core.rest {
            Rest::Awake => {}
            _ if !input.is_harmless() => self.wake(cell, core, now),
            Rest::Joining => {}
            Rest::Leading | Rest::Following(_) => {
                let beats = self.resting.beats.load(Ordering::Acquire);
                if std::mem::replace(&mut core.beats_seen, beats) != beats {
                    self.take_over(core, now);
                }
                if core.rest == Rest::Leading && !core.replica.holds_lease(now) {
                    self.wake(cell, core, now);
                }
            }
        }
    }

    /// True if a resting replica among many drops this input. A node that returns canvasses in all groups that have not
    /// invited it yet, and would wake them faster than it catches up.
    pub(super) fn sleeps_through(&self, core: &mut Core, input: &Input) -> bool {
        let Input::Paxos { from, message: message @ Message::Prepare { .. } } = input else { return false };
        if !core.replica.is_resting() || self.cells.count() <= AWAKE_MAX.get() {
            return false;
        }
        let now = self.clock.now();
        self.take_over(core, now);
        core.replica.is_futile(*from, message, now)
    }

    /// Takes over what the beats carried, if the replica rests.
    pub(crate) fn take_over(&self, core: &mut Core, now: Now) {
        let group = core.replica.descriptor().group;
        match core.rest {
            Rest::Awake | Rest::Joining => {}
            Rest::Leading => {
                if let Some(carried) = self.resting.leading.lock().carried(group) {
                    core.replica.take_over_leading(&carried, now);
                }
            }
            Rest::Following(leader) => {
                if let Some(carried) = self.resting.following.lock().carried(leader, group) {
                    core.replica.take_over_following(&carried);
                }
            }
        }
    }

    /// The replica runs by itself again. Whoever calls steps it afterwards, which sets its timer.
    pub(crate) fn wake(&self, cell: &Cell, core: &mut Core, now: Now) {
        match core.rest {
            Rest::Awake => return,
            Rest::Joining | Rest::Leading => {
                // First, so that it takes over every promise that was made for it.
                self.resting.sleepers.lock().remove(cell.group);
                if let Some(carried) = self.resting.leading.lock().leave(cell.group) {
                    core.replica.take_over_leading(&carried, now);
                }
            }
            Rest::Following(leader) => {
                if let Some(carried) = self.resting.following.lock().leave(leader, cell.group, true) {
                    core.replica.take_over_following(&carried);
                }
            }
        }
        core.rest = Rest::Awake;
        core.idle_since = now.mono;
        core.replica.rouse();
        cell.rests.store(false, Ordering::Release);
        if core.is_leading {
            self.cells.note_awake(cell.group, true);
        }
    }

    /// Wakes replicas, and lets them go on.
    pub(super) fn rouse(&self, host: &impl Parts, groups: impl IntoIterator<Item = GroupId>) {
        for group in groups {
            let Some(cell) = self.cells.get(group) else { continue };
            let mut core = cell.core.lock();
            let now = self.clock.now();
            self.wake(&cell, &mut core, now);
            core.replica.probe_members(now);
            drop(core);
            self.step(host, &cell, Input::Tick);
        }
    }

    /// Lists a leader that has had nothing to do for a while, among so many that are awake. The caller holds the cell's lock.
    pub(crate) fn consider_rest(&self, cell: &Cell, core: &mut Core, awake: usize, now: Now) {
        if core.rest != Rest::Awake || core.phase != Phase::Serving {
            return;
        }
        let last = core.replica.last_slot();
        if core.idle_at != last {
            core.idle_at = last;
            core.idle_since = now.mono;
        }
        if now.mono.since(core.idle_since)
            < if AWAKE_MAX.is_exceeded_by(awake) { IDLE_AMONG_MANY } else { IDLE }
        {
            return;
        }
        let mut leading = self.resting.leading.lock();
        let is_away = |node| leading.is_away(node) && !self.bugs.has(Planted::RestOnlyWithAll);
        let Some(point) = core.replica.resting_point(is_away, now).filter(|_| RESTING.is_allowed()) else {
            return;
        };
        let others = core.replica.descriptor().replicas.iter().filter(|(node, _)| *node != self.node);
        let counts_votes = !self.bugs.has(Planted::RestWithoutQuorum);
        leading.join(cell.group, point, others.map(|(node, kind)| (*node, kind.votes() && counts_votes)));
        core.rest = Rest::Joining;
        if leading.is_confirmed(cell.group) {
            drop(leading);
            self.rest(cell, core);
        }
    }

    fn rest(&self, cell: &Cell, core: &mut Core) {
        core.replica.rest();
        core.rest = Rest::Leading;
        let span = core.replica.descriptor().span.clone();
        self.resting.sleepers.lock().insert(cell.group, core.replica.last_commit(), span);
        self.cells.note_awake(cell.group, false);
        cell.rests.store(true, Ordering::Release);
    }

    /// Sends the beats that are [due](crate::peers::contacts).
    pub(crate) fn send_beats(&self, host: &impl Parts, round: u64, awaited: &BTreeSet<NodeId>) {
        self.counters.beat_rounds.add(1);
        let now = self.clock.now();
        let mut peers = self.peers.contacts().due(round, awaited);
        for peer in self.clock.addressees(round.is_multiple_of(ASK_EVERY)) {
            if peers.iter().all(|(due, _)| *due != peer) {
                peers.push((peer, false));
            }
        }
        let invitations = if host.has(Planted::InviteAllAtOnce) {
            usize::MAX
        } else {
            INVITATIONS_MAX.saturating_sub(self.cells.busy_leader_count()).max(INVITATIONS_MIN)
        };
        let mut rouse = Vec::new();
        let mut beats = Vec::with_capacity(peers.len());
        {
            let mut leading = self.resting.leading.lock();
            let soon = now.tt.map_or(Timestamp::ZERO, |tt| tt.latest() + ANSWER_PATIENCE);
            for peer in [leading.overdue(now.mono, ANSWER_PATIENCE), leading.running_out(soon)].concat() {
                rouse.extend(leading.lose(peer));
            }
            leading.invite_back(invitations);
            leading.begin_round(now, CLOSE_LAG);
            let ask = round.is_multiple_of(ASK_EVERY);
            beats.extend(
                peers
                    .into_iter()
                    .map(|(peer, is_partner)| (peer, leading.beat(peer, ask || !is_partner, now.mono))),
            );
        }
        self.resting.beats.fetch_add(1, Ordering::Release);
        let (room, disk) = (self.disk.rooms().room(), self.disk.health().report());
        for (peer, beat) in beats {
            let beat = Beat { room, disk, clock: self.clock.report(peer), ..beat };
            self.peers.round_trips().note_sent(peer, &beat, now.mono);
            // Without a sure clock a beat asks for nothing, and gets no answer.
            if now.tt.is_none() && !self.peers.contacts().is_partner(peer) {
                self.peers.probe(peer);
            }
            if !self.peers.try_send(peer, PeerMessage::Beat(beat)) {
                rouse.extend(self.resting.leading.lock().lose(peer));
            }
        }
        rouse.extend(self.resting.following.lock().silent(now.mono, limits::LEASE));
        self.rouse(host, rouse);
    }

    pub(crate) fn on_beat(&self, host: &impl Parts, from: NodeId, beat: &Beat) {
        let _hearing = self.resting.hearing.lock();
        self.clock.feed(ClockInput::Heard { from, report: beat.clock });
        self.disk.rooms().hear(from, beat.room);
        if host.has(Planted::IgnorePeersDisks) {
            self.disk.health().hear(from, &Beat { disk: None, ..beat.clone() }, self.clock.mono());
        } else {
            self.disk.health().hear(from, beat, self.clock.mono());
        }
        loop {
            let standing = self.resting.following.lock().begin(from, beat, self.clock.mono());
            match standing {
                Standing::InStep => break,
                Standing::Broken(groups) => self.rouse(host, groups),
                Standing::Lost => {
                    return self.peers.send(from, PeerMessage::BeatAnswer(Following::out_of_step(beat)));
                }
            }
        }
        // Most have been woken by the leader's entry already.
        let rests =
            |group: &GroupId| self.cells.get(*group).is_some_and(|cell| cell.rests.load(Ordering::Acquire));
        self.rouse(host, beat.leaves.iter().copied().filter(rests));
        for join in &beat.joins {
            let cell = self.cells.get(join.group);
            let rests = cell.is_some_and(|cell| {
                let mut core = cell.core.lock();
                let rests = core.rest == Rest::Awake
                    && core.phase == Phase::Serving
                    && core.replica.stands_at(join.ballot, join.through, self.clock.now())
                    && self.resting.following.lock().join(from, *join);
                if rests {
                    core.rest = Rest::Following(from);
                    core.replica.rest();
                    // This ends an election that the replica may be queued for.
                    self.take_over(&mut core, self.clock.now());
                    cell.rests.store(true, Ordering::Release);
                }
                rests
            });
            if !rests {
                self.resting.following.lock().decline(from, join.group);
            }
        }
        let may_grant = !self.disk.has_failed() && !host.is_stopped();
        let answer = self.resting.following.lock().finish(from, beat, self.clock.now(), may_grant);
        self.resting.beats.fetch_add(1, Ordering::Release);
        if let Some(answer) = answer {
            self.peers.send(from, PeerMessage::BeatAnswer(answer));
        }
    }

    pub(crate) fn on_beat_answer(&self, host: &impl Parts, from: NodeId, answer: &BeatAnswer) {
        let _hearing = self.resting.hearing.lock();
        self.peers.round_trips().note_answer(from, answer, self.clock.mono());
        let settled = self.resting.leading.lock().answer(from, answer);
        self.resting.beats.fetch_add(1, Ordering::Release);
        for group in settled.resting {
            let Some(cell) = self.cells.get(group) else { continue };
            let mut core = cell.core.lock();
            let now = self.clock.now();
            if core.rest != Rest::Joining || !self.resting.leading.lock().is_confirmed(group) {
                continue;
            }
            let is_away = |node| self.resting.leading.lock().is_away(node);
            if core.replica.resting_point(is_away, now).is_some_and(|p| p.through == core.idle_at) {
                self.rest(&cell, &mut core);
            } else {
                self.wake(&cell, &mut core, now);
            }
        }
        self.rouse(host, settled.rouse);
    }

    /// The connection to a peer is gone.
    pub(crate) fn beats_lost(&self, host: &impl Parts, peer: NodeId) {
        self.peers.contacts().doubt(peer);
        self.peers.round_trips().forget(peer);
        self.suspect(host, peer);
        let lost = self.resting.leading.lock().lose(peer);
        self.rouse(host, lost);
    }

    /// Lets the followers of a peer that may be dead campaign as soon as their votes end (docs/decisions/0097).
    fn suspect(&self, host: &impl Parts, peer: NodeId) {
        // Many groups at rest would all campaign at once, and no client waits for them.
        let cells = if self.cells.count() <= AWAKE_MAX.get() { self.cells.all() } else { self.cells.awake() };
        for cell in cells {
            let follows = {
                let core = cell.core.lock();
                core.replica.leader_hint() == Some(peer) && core.replica.election() != Election::Due
            };
            if follows {
                self.step(host, &cell, Input::Suspect(peer));
            }
        }
    }

    /// Groups at rest on this node: those that it leads (or is about to), and the others.
    pub(crate) fn resting_groups(&self) -> (usize, usize) {
        (self.resting.leading.lock().len(), self.resting.following.lock().len())
    }
}

/// Where a cell's idle time is counted from at first.
pub(crate) const NEVER_IDLE: Slot = Slot::ZERO;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeOptions;
    use crate::tests::cluster::{Cluster, eventually};

    /// Holds a delivery up at a list that it needs. The node has no peer, so nothing else is delivered.
    fn assert_alone<T>(resting: &Resting, list: &Mutex<T>, deliver: impl FnOnce() + Send) {
        std::thread::scope(|scope| {
            let _list = list.lock();
            scope.spawn(deliver);
            eventually("other deliveries are kept out", || resting.hearing.is_locked().then_some(()));
        });
    }

    #[test]
    fn a_beat_or_an_answer_that_is_held_up_cannot_be_overtaken() {
        let cluster = Cluster::empty(1, NodeOptions::default());
        let (host, from, beat) = (&cluster.node(0).inner, NodeId::new(2), Beat::default());
        let (resting, answer) = (&host.replicas.resting, Following::out_of_step(&beat));
        assert_alone(resting, &resting.following, || host.replicas.on_beat(host, from, &beat));
        assert_alone(resting, &resting.leading, || host.replicas.on_beat_answer(host, from, &answer));
    }
}
