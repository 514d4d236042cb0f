//! Judges a disk by its delay, and compares it with the disks of other nodes (docs/decisions/0115).
//!
//! ```text
//!   good --an operation of 1 s, or probes of 100 ms--> late --a lease is lost--> recovering --30 s of good probes--> good
//!                                                       +------------- quick again -------------------------------^
//! ```
//! Invariant: a replica gives way only to voters that could elect a leader among themselves. Late disks give way to far
//! quicker ones, and recovering disks to good ones. So the replicas of a group never all give way to each other.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_paxos::MemberKind;
use meridian_shard::beats::{Beat, DiskDelay};
use meridian_storage::Room;
use meridian_types::{ClusterVersion, Duration, Gate, NodeId, Timestamp};
use parking_lot::Mutex;

use super::timing::Throttled;

/// A disk is late when an operation has this age, or its probes this median.
const LATE_AGE: Duration = Duration::from_secs(1);
const LATE_MEDIAN: Duration = Duration::from_millis(100);

/// The recent probes of an engine that count.
const PROBES: usize = 10;

/// A peer is quick if its delay is less than one part in so many of this node's.
const QUICKER_BY: u64 = 10;

/// A disk that has cost a lease needs good probes for this long.
const RECOVERY: Duration = Duration::from_secs(30);

/// A peer whose last beat is older may be gone. Beats are 100 ms apart.
const BEAT_AGE_MAX: Duration = Duration::from_secs(1);

/// One of the two engines.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Side {
    Log,
    Data,
}

/// How a node's disk is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskHealth {
    /// The age of the oldest operation under way, among those that should be short.
    pub age: Duration,
    /// `age`, the median of the last probes, or the delay that has lately cost a lease, whichever is greatest.
    pub delay: Duration,
    /// The delay is too long for a sound disk.
    pub is_late: bool,
    /// It is late, and other nodes can lead in this one's place.
    pub is_unfit: bool,
}

struct Peer {
    disk: DiskDelay,
    heard: Timestamp,
}

/// A delay that has cost a lease.
struct Kept {
    delay: Duration,
    /// Since when the disk has been good; `None` until the next look.
    good_since: Option<Timestamp>,
}

#[derive(Default)]
struct State {
    /// The times of each engine's last probes, the newest last.
    probes: [[Duration; PROBES]; 2],
    age: Duration,
    throttled: Throttled,
    kept: Option<Kept>,
    /// The peers that could vote in an election, by their last beats.
    peers: BTreeMap<NodeId, Peer>,
}

impl State {
    /// The time of the `rank`th slowest among the `last` probes, at the slower engine.
    fn slowest(&self, rank: usize, last: usize) -> Duration {
        let [log, data] = self.probes.map(|mut probes| {
            probes[PROBES - last..].sort_unstable();
            probes[PROBES - rank]
        });
        log.max(data)
    }

    /// The median of the probes; zero if the last two were quick, since the slow spell is then over.
    fn median(&self) -> Duration {
        let median = self.slowest(PROBES / 2, PROBES);
        if median >= LATE_MEDIAN && self.slowest(1, 2) < LATE_MEDIAN { Duration::ZERO } else { median }
    }

    fn delay(&self) -> Duration {
        self.age.max(self.median())
    }

    fn is_late_now(&self) -> bool {
        self.age >= LATE_AGE || self.median() >= LATE_MEDIAN
    }

    fn is_late(&self) -> bool {
        self.is_late_now() || self.kept.is_some()
    }

    /// The peers that a replica here gives way to.
    fn quick_peers(&self, now: Timestamp) -> Vec<NodeId> {
        let part = self.is_late_now().then(|| Duration::from_nanos(self.delay().as_nanos() / QUICKER_BY));
        // If all peers fall silent during a hang, the thread that receives may be waiting for the disk too. Their last
        // beats then count. Were they really gone, no lease could be renewed anyway.
        let last_heard = self.peers.values().map(|peer| peer.heard).max();
        let now = last_heard.filter(|_| self.age >= LATE_AGE).unwrap_or(now);
        let is_quick = |disk: DiskDelay| {
            let is_good = disk.delay < LATE_MEDIAN && !disk.is_recovering;
            part.is_some_and(|part| disk.delay < part) || (self.kept.is_some() && is_good)
        };
        let quick =
            self.peers.iter().filter(|(_, peer)| now.since(peer.heard) < BEAT_AGE_MAX && is_quick(peer.disk));
        quick.map(|(node, _)| *node).collect()
    }
}

/// True if these nodes are a quorum of the members, and one of them may lead.
pub(crate) fn can_elect(nodes: &[NodeId], members: &[(NodeId, MemberKind)]) -> bool {
    let voting = || members.iter().filter(|(_, kind)| kind.votes());
    let among = || voting().filter(|(node, _)| nodes.contains(node));
    2 * among().count() > voting().count() && among().any(|(_, kind)| *kind == MemberKind::Voter)
}

/// The delay of this node's disk, and those of its peers. No lock here is held during an operation.
#[derive(Default)]
pub(crate) struct Health {
    state: Mutex<State>,
    /// A copy of [`State::is_late`], for every step.
    is_late: AtomicBool,
    is_unfit: AtomicBool,
    version: OnceLock<Arc<ClusterVersion>>,
}

impl Health {
    pub(crate) fn set_version(&self, version: Arc<ClusterVersion>) {
        assert!(self.version.set(version).is_ok(), "a node has one cluster version");
    }

    /// True once all nodes understand delays in beats, and extensions of votes. Until then no replica gives way: the
    /// other disks may be just as slow.
    pub(crate) fn is_gate_open(&self) -> bool {
        self.version.get().is_some_and(|version| version.has(Gate::Replication4))
    }

    pub(crate) fn is_late(&self) -> bool {
        self.is_late.load(Ordering::Relaxed)
    }

    /// True while an operation has been under way for so long that the next one would probably hang too.
    pub(crate) fn hangs(&self) -> bool {
        self.is_late() && self.state.lock().age >= LATE_AGE
    }

    /// See [`DiskHealth::is_unfit`].
    pub(crate) fn is_unfit(&self) -> bool {
        self.is_unfit.load(Ordering::Relaxed)
    }

    /// Returns what it was before.
    pub(crate) fn set_unfit(&self, is_unfit: bool) -> bool {
        self.is_unfit.swap(is_unfit, Ordering::Relaxed)
    }

    pub(super) fn set_throttled(&self, throttled: Throttled) {
        self.state.lock().throttled = throttled;
    }

    pub(super) fn note_probe(&self, side: Side, took: Duration) {
        let probes = &mut self.state.lock().probes[side as usize];
        probes.rotate_left(1);
        probes[PROBES - 1] = took;
    }

    /// Judges the disk anew. `oldest` finds the age of its oldest operation.
    pub(super) fn look(&self, now: Timestamp, oldest: impl FnOnce(Throttled) -> Duration) -> DiskHealth {
        let mut state = self.state.lock();
        state.age = oldest(state.throttled);
        // One slow probe is common on a busy disk, so it takes two of the last ten to begin the recovery anew.
        let is_good = !state.is_late_now() && state.slowest(2, PROBES) < LATE_MEDIAN;
        if let Some(kept) = &mut state.kept {
            kept.good_since = is_good.then(|| kept.good_since.unwrap_or(now));
        }
        state.kept.take_if(|kept| kept.good_since.is_some_and(|since| now.since(since) >= RECOVERY));
        let is_late = state.is_late();
        self.is_late.store(is_late, Ordering::Relaxed);
        let delay = state.delay().max(state.kept.as_ref().map_or(Duration::ZERO, |kept| kept.delay));
        DiskHealth { age: state.age, delay, is_late, is_unfit: is_late && self.is_unfit() }
    }

    /// A leader that gave way has lost its lease. A disk that comes and goes must not cost one lease after another.
    pub(crate) fn keep_delay(&self) {
        let mut state = self.state.lock();
        if state.is_late_now() {
            state.kept = Some(Kept { delay: state.delay(), good_since: None });
        }
    }

    /// The delay for beats. It rises before the median does and falls after it, so when all disks slow down or recover
    /// together, no peer takes this one for quicker than its own.
    pub(crate) fn report(&self) -> Option<DiskDelay> {
        let state = self.state.lock();
        let delay = state.delay().max(state.slowest(1, 1)).max(state.slowest(2, PROBES / 2 + 1));
        self.is_gate_open().then_some(DiskDelay { delay, is_recovering: state.kept.is_some() })
    }

    /// Takes in a peer's beat. A peer that reports no delay never gives way itself, and counts as quick.
    pub(crate) fn hear(&self, from: NodeId, beat: &Beat, now: Timestamp) {
        let mut state = self.state.lock();
        // Only a node with a sure clock closes timestamps, and only such a node grants lease votes.
        if beat.closed.is_some() && beat.room < Room::Full {
            state.peers.insert(from, Peer { disk: beat.disk.unwrap_or_default(), heard: now });
        } else {
            state.peers.remove(&from);
        }
    }

    /// The peers that replicas here give way to, if these [can elect](can_elect) a leader. None on a good disk.
    pub(crate) fn quick_peers(&self, now: Timestamp) -> Vec<NodeId> {
        if self.is_late() && self.is_gate_open() { self.state.lock().quick_peers(now) } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn at(seconds: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_secs(seconds)
    }

    fn health() -> Health {
        let (health, version) = (Health::default(), ClusterVersion::default());
        version.learn(Gate::Replication4.version()).unwrap();
        health.set_version(Arc::new(version));
        health
    }

    fn beat(disk: Option<DiskDelay>) -> Beat {
        Beat { closed: Some(Timestamp::ZERO), disk, ..Beat::default() }
    }

    fn delay(millis: u64) -> Beat {
        beat(Some(DiskDelay { delay: ms(millis), is_recovering: false }))
    }

    /// The peers that count as quick after these beats of nodes 2 and up.
    fn quick(health: &Health, now: Timestamp, beats: &[Beat]) -> Vec<u32> {
        beats.iter().zip(2..).for_each(|(beat, node)| health.hear(NodeId::new(node), beat, now));
        health.quick_peers(now).into_iter().map(NodeId::get).collect()
    }

    #[test]
    fn a_late_disk_gives_way_to_live_peers_with_a_tenth_of_its_delay() {
        let health = health();
        let unsure = Beat { closed: None, ..delay(0) };
        let beats = [delay(99), delay(100), beat(None), unsure, Beat { room: Room::Full, ..delay(0) }];
        assert!(!health.look(at(1), |_| ms(999)).is_late);
        assert_eq!(quick(&health, at(1), &beats), [0; 0]);
        assert!(health.look(at(1), |_| ms(1_000)).is_late);
        assert_eq!(quick(&health, at(1), &beats), [2, 4]);
        assert_eq!(quick(&health, at(2), &[]), [2, 4], "this node may have stopped receiving");
        assert_eq!(quick(&health, at(2), &[delay(0)]), [2], "node 4 has fallen silent");
    }

    #[test]
    fn below_the_gate_nothing_is_reported_and_nothing_gives_way() {
        let health = Health::default();
        assert!(health.look(at(1), |_| ms(5_000)).is_late);
        assert_eq!((health.report(), quick(&health, at(1), &[beat(None)])), (None, vec![]));
    }

    #[test]
    fn peers_hear_of_slow_probes_for_longer_than_the_disk_is_late() {
        let health = health();
        let probe = |millis| {
            health.note_probe(Side::Data, ms(millis));
            (health.look(at(1), |_| Duration::ZERO).is_late, health.report().unwrap().delay == ms(200))
        };
        let slow: Vec<_> = (0..10).map(|_| probe(200)).collect();
        assert_eq!(slow, [&[(false, true); 4][..], &[(true, true); 6]].concat());
        let quick: Vec<_> = (0..5).map(|_| probe(1)).collect();
        assert_eq!(quick, [&[(true, true)][..], &[(false, true); 3], &[(false, false)]].concat());
    }

    #[test]
    fn a_lost_lease_keeps_the_delay_until_the_disk_has_long_been_good() {
        let health = health();
        health.look(at(1), |_| ms(4_000));
        health.keep_delay();
        assert_eq!(health.look(at(2), |_| Duration::ZERO).delay, ms(4_000));
        let report = health.report();
        assert_eq!(report, Some(DiskDelay { delay: Duration::ZERO, is_recovering: true }));
        assert_eq!(quick(&health, at(2), &[delay(5), beat(report), delay(150)]), [2]);
        health.look(at(20), |_| ms(1_000));
        assert!(health.look(at(21), |_| Duration::ZERO).is_late);
        assert!(health.look(at(50), |_| Duration::ZERO).is_late);
        assert_eq!(health.look(at(51), |_| Duration::ZERO), DiskHealth::default());
    }

    #[test]
    fn an_election_needs_a_quorum_with_a_voter() {
        use MemberKind::{ReadOnly, Voter, Witness};
        let can = |nodes: &[u32], kinds: &[MemberKind]| {
            let members: Vec<_> =
                kinds.iter().zip(1..).map(|(kind, node)| (NodeId::new(node), *kind)).collect();
            can_elect(&nodes.iter().copied().map(NodeId::new).collect::<Vec<_>>(), &members)
        };
        assert!(can(&[2, 3], &[Voter, Voter, Witness]));
        assert!(!can(&[2], &[Voter, Voter, Voter]) && !can(&[2], &[Voter, Voter]));
        assert!(!can(&[2, 3], &[Voter, Witness, Witness]));
        assert!(!can(&[2, 3], &[Voter, ReadOnly, ReadOnly]));
    }
}
