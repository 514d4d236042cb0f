//! What happens at intervals: closed timestamps to followers, forgotten callers, truncation of the log, horizons of
//! garbage collection.
//!
//! Invariant: a round touches no file, because it sends the beats. Work on the disk is started as a [`Job`].

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_rpc::peer::GroupClosed;
use meridian_shard::{Input, Now, Replica, RequestId};
use meridian_tuning::tunable;
use meridian_types::{Duration, GroupId, NodeId};
use parking_lot::{Condvar, Mutex};

use crate::inner::Inner;
use crate::replicas::cell::{Cell, Phase, Waiter};
use crate::replicas::giving_way;
use crate::upkeep::Upkeep;
use crate::upkeep::jobs::Job;

/// How often leaders tell followers what is closed: the age of a follower's data where it is not asked for fresher.
pub(crate) const CLOSE_INTERVAL: Duration = Duration::from_millis(100);

/// How many of these intervals lie between two looks for callers that are gone.
const SWEEP_EVERY: u64 = 10;

/// Rounds between two probes of the disk: a second.
const PROBE_EVERY: u64 = 10;

/// Rounds between two choices of the leaders in demand: a second.
const DEMAND_EVERY: u64 = 10;

/// Rounds between two searches for idle links: a minute.
const IDLE_LINKS_EVERY: u64 = 600;

/// How many of these intervals may pass before the data engine is made durable and logs are truncated.
const SYNC_EVERY: u64 = 100;

tunable! {
    /// Bytes of log after which that happens earlier.
    const SYNC_LOG_BYTES: usize = 64 << 20, small = 32 << 10;

    /// Truncation in steps of so many slots: each leaves a range deletion in the log engine.
    pub(crate) const TRUNCATE_STEP: u64 = 500, small = 4;
}

/// How many of these intervals lie between two looks for versions that need not be kept any longer.
const COLLECT_EVERY: u64 = 20;

/// How many of these intervals lie between two looks for nodes that share no group any more.
const PARTNERS_EVERY: u64 = 100;

tunable! {
    /// A task that visits all replicas runs less often for each multiple of this count.
    pub(crate) const REPLICAS_A_LOOK: usize = 1_000, small = 64;
}

/// How many of these intervals lie between two looks for small files.
const MERGE_FILES_EVERY: u64 = 300;

/// How often leaders that close timestamps ahead tell their followers. The lead of their commits must cover it.
pub const CLOSE_AHEAD_INTERVAL: Duration = Duration::from_millis(25);

/// Stops the thread.
#[derive(Default)]
pub(crate) struct Stop {
    stopped: Mutex<bool>,
    changed: Condvar,
}

impl Stop {
    pub(crate) fn stop(&self) {
        *self.stopped.lock() = true;
        self.changed.notify_all();
    }

    /// True once stopped.
    fn wait(&self, interval: Duration) -> bool {
        let mut stopped = self.stopped.lock();
        if !*stopped {
            self.changed.wait_for(&mut stopped, interval.into());
        }
        *stopped
    }
}

/// How far it is.
#[derive(Default)]
pub(crate) struct Rounds {
    done: u64,
    /// The round of the last truncation, and what had been written of the log by then.
    last_sync: u64,
    log_bytes: u64,
    /// The groups that closed timestamps ahead in the last round, and how often they do so again before the next.
    ahead: Vec<GroupId>,
    closings_left: u64,
}

impl Inner {
    /// The housekeeping thread.
    pub(crate) fn run_housekeeping(self: &Arc<Self>, stop: &Stop) {
        let (mut rounds, mut pause) = (Rounds::default(), CLOSE_INTERVAL);
        while !stop.wait(pause) {
            pause = self.keep_house(&mut rounds);
        }
    }

    /// Does the work that is due, and returns the time until the next call.
    pub(crate) fn keep_house(self: &Arc<Self>, rounds: &mut Rounds) -> Duration {
        if rounds.closings_left > 0 {
            rounds.closings_left -= 1;
            self.broadcast_ahead(&rounds.ahead);
            return CLOSE_AHEAD_INTERVAL;
        }
        self.run_round(rounds);
        if rounds.ahead.is_empty() {
            return CLOSE_INTERVAL;
        }
        rounds.closings_left = CLOSE_INTERVAL.as_nanos() / CLOSE_AHEAD_INTERVAL.as_nanos() - 1;
        CLOSE_AHEAD_INTERVAL
    }

    /// One round, due every [`CLOSE_INTERVAL`].
    fn run_round(self: &Arc<Self>, rounds: &mut Rounds) {
        rounds.done += 1;
        self.keep_time(rounds.done);
        giving_way::watch(self, &self.disk, self.peers.link_health(), self.clock.mono());
        self.upkeep.start(self, Job::Room, Upkeep::look_for_room);
        self.repairs.look(self);
        if rounds.done.is_multiple_of(PROBE_EVERY) {
            self.upkeep.probe(self);
        }
        self.turns.watch_leaders(rounds.done, || self.replicas.cells().busy_leaders());
        if rounds.done.is_multiple_of(DEMAND_EVERY) {
            self.replicas.choose_leaders_in_demand(self);
        }
        rounds.ahead = self.broadcast_closed();
        self.keep_clock(rounds.done);
        let awaited = self.peers.awaited();
        self.replicas.send_beats(self, rounds.done, &awaited);
        self.replicas.watch_elections(self);
        self.peers.watch_links(rounds.done, &awaited, giving_way::can_lead(&self.disk, self.clock.now()));
        if let Some(links) = self.peers.links() {
            links.send_unhurried();
            if rounds.done.is_multiple_of(IDLE_LINKS_EVERY) {
                links.close_idle(&awaited);
            }
        }
        self.peers.others().into_iter().for_each(|peer| self.peers.ask_for_agreement(peer));
        let replicas = self.replicas.cells().count();
        let stretch = 1 + (replicas / REPLICAS_A_LOOK.piece_of(replicas)) as u64;
        if rounds.done.is_multiple_of(SWEEP_EVERY) {
            // Only reads wait at replicas that rest, and hold nothing meanwhile.
            let is_all = rounds.done.is_multiple_of(SWEEP_EVERY * stretch);
            self.sweep(if is_all { self.replicas.cells().all() } else { self.replicas.cells().awake() });
            let snapshots = self.snapshots.clone();
            self.upkeep
                .start(self, Job::SilentStreams, move |_, host| snapshots.give_up_silent_streams(host));
        }
        if rounds.done.is_multiple_of(stretch) {
            self.upkeep.survey(self);
        }
        if rounds.done.is_multiple_of(COLLECT_EVERY * stretch) {
            self.upkeep.collect_garbage(self);
        }
        if rounds.done.is_multiple_of(PARTNERS_EVERY * stretch) {
            let meet = |cell: Arc<Cell>| self.peers.contacts().meet(cell.core.lock().replica.descriptor());
            self.peers
                .contacts()
                .renew_partners(|| self.replicas.cells().in_any_order().into_iter().for_each(meet));
        }
        if rounds.done.is_multiple_of(MERGE_FILES_EVERY) {
            self.upkeep.merge_small_files(self);
        }
        let written = self.counters.log_bytes.get();
        let has_grown =
            written - rounds.log_bytes >= self.disk.rooms().log_bytes(SYNC_LOG_BYTES.get()) as u64;
        if has_grown {
            SYNC_LOG_BYTES.note_crossing();
        }
        if (rounds.done - rounds.last_sync >= SYNC_EVERY || has_grown)
            && self
                .upkeep
                .start(self, Job::Truncation, |upkeep, host| upkeep.truncate_logs(host, TRUNCATE_STEP.get()))
        {
            rounds.last_sync = rounds.done;
            rounds.log_bytes = written;
        }
    }

    /// Renews the clock's referees. Stores its past and the marks once a second, and a refusal or a new source at once.
    fn keep_clock(self: &Arc<Self>, round: u64) {
        // The address book is also empty before the first `set_peers`, when the node may not be alone.
        if !self.peers.others().is_empty() {
            self.choose_referees();
        }
        if round.is_multiple_of(SWEEP_EVERY)
            || self.clock.is_refusal_unstored()
            || self.clock.is_set_unstored()
        {
            let inner = self.clone();
            self.upkeep.start(self, Job::Marks, move |_, _| {
                inner.keep_marks();
                inner.store_clock();
            });
        }
    }

    /// One message per other node: what is closed in the groups that this node leads and that do not rest. For the
    /// others, and as a sign of life, there are beats. Returns the groups that close ahead.
    fn broadcast_closed(&self) -> Vec<GroupId> {
        let (mut by_peer, mut ahead) = (ClosedByPeer::new(), Vec::new());
        let busy = self.replicas.cells().busy_leaders();
        for cell in &busy {
            let mut core = cell.core.lock();
            if core.phase != Phase::Serving {
                continue;
            }
            let now = self.clock.now();
            let before = core.rest;
            self.replicas.consider_rest(cell, &mut core, busy.len(), now);
            // This round's beat closes the same timestamp, and steps no follower for it.
            if core.rest != before {
                continue;
            }
            if core.replica.closes_ahead() > Duration::ZERO {
                ahead.push(cell.group);
            }
            close(&mut core.replica, now, &mut by_peer);
        }
        by_peer.into_iter().for_each(|(peer, groups)| self.peers.send_closed(peer, groups));
        ahead
    }

    /// Closes a later timestamp in those of the groups that still close ahead. These do not rest.
    fn broadcast_ahead(&self, groups: &[GroupId]) {
        let mut by_peer = ClosedByPeer::new();
        for group in groups {
            let Some(cell) = self.replicas.cells().get(*group) else { continue };
            let mut core = cell.core.lock();
            if core.phase == Phase::Serving && core.replica.closes_ahead() > Duration::ZERO {
                close(&mut core.replica, self.clock.now(), &mut by_peer);
            }
        }
        by_peer.into_iter().for_each(|(peer, groups)| self.peers.send_closed(peer, groups));
    }

    /// Tells replicas, here and elsewhere, of callers that wait no more.
    fn sweep(self: &Arc<Self>, cells: Vec<Arc<Cell>>) {
        for cell in cells {
            for id in gone(&cell) {
                self.replicas.step(self, &cell, Input::Cancel(id));
            }
        }
        self.peers.cancel_forgotten();
    }

    /// The sweep for the loser of a hedge or a tie.
    pub(crate) fn cancel_dropped(self: &Arc<Self>, node: NodeId, group: GroupId) {
        if node != self.node {
            self.peers.cancel_losers(node);
        } else if let Some(cell) = self.replicas.cells().get(group) {
            gone(&cell).into_iter().for_each(|id| self.replicas.step(self, &cell, Input::Cancel(id)));
        }
    }
}

type ClosedByPeer = BTreeMap<NodeId, Vec<GroupClosed>>;

/// Closes a timestamp at a leader, and adds it to the messages for its followers.
fn close(replica: &mut Replica, now: Now, by_peer: &mut ClosedByPeer) {
    let Some(closed) = replica.closed_for_broadcast(now) else { return };
    let group = replica.descriptor().group;
    for node in replica.others() {
        by_peer.entry(node).or_default().push(GroupClosed { group, closed });
    }
}

/// Requests at a cell whose callers on this node are gone.
fn gone(cell: &Cell) -> Vec<RequestId> {
    let mut core = cell.core.lock();
    let is_gone = |waiter: &Waiter| matches!(waiter, Waiter::Local(sender) if sender.is_closed());
    let gone: Vec<RequestId> =
        core.waiters.iter().filter(|(_, waiter)| is_gone(waiter)).map(|(id, _)| *id).collect();
    for id in &gone {
        core.waiters.remove(id);
    }
    gone
}
