//! What happens at intervals: closed timestamps to followers, forgotten callers, truncation of the log, horizons of
//! garbage collection.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_rpc::peer::{GroupClosed, PeerMessage};
use meridian_shard::{Input, RequestId};
use meridian_storage::StorageError;
use meridian_types::{Duration, NodeId, Slot};
use parking_lot::{Condvar, Mutex};

use crate::inner::Inner;
use crate::log_shares::{Log, Shares};
use crate::replicas::cell::{Cell, Phase, Waiter};

/// How often leaders tell followers what is closed: the age of a follower's data where it is not asked for fresher.
pub(crate) const CLOSE_INTERVAL: Duration = Duration::from_millis(100);

/// How many of these intervals lie between two looks for callers that are gone.
const SWEEP_EVERY: u64 = 10;

/// Rounds between two searches for idle links: a minute.
const IDLE_LINKS_EVERY: u64 = 600;

/// How many of these intervals may pass before the data engine is made durable and logs are truncated.
const SYNC_EVERY: u64 = 100;

/// Bytes of log after which that happens earlier.
const SYNC_LOG_BYTES: usize = 64 << 20;

/// Truncation in steps of so many slots: each leaves a range deletion in the log engine.
const TRUNCATE_STEP: u64 = 500;

/// How many of these intervals lie between two looks for versions that need not be kept any longer.
const COLLECT_EVERY: u64 = 20;

/// How many of these intervals lie between two looks for nodes that share no group any more.
const PARTNERS_EVERY: u64 = 100;

/// What has to look at all replicas does so less often for each so many of them.
pub(crate) const REPLICAS_A_LOOK: usize = 1_000;

/// How many of these intervals lie between two looks for small files.
const MERGE_FILES_EVERY: u64 = 300;

/// A horizon is raised in steps of this part of the retention: each costs every shard that is written a log entry.
const COLLECT_PART: u64 = 64;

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
    /// For so many rounds a write has waited for room.
    stuck: u64,
}

impl Inner {
    /// The housekeeping thread.
    pub(crate) fn run_housekeeping(self: &Arc<Self>, stop: &Stop) {
        let mut rounds = Rounds::default();
        while !stop.wait(CLOSE_INTERVAL) {
            self.keep_house(&mut rounds);
        }
    }

    /// One round, due every [`CLOSE_INTERVAL`].
    pub(crate) fn keep_house(self: &Arc<Self>, rounds: &mut Rounds) {
        rounds.done += 1;
        self.look_for_room(rounds.done, &mut rounds.stuck);
        self.give_up_stalled_leaders(rounds.done);
        self.broadcast_closed();
        let awaited = self.calls.awaited();
        self.send_beats(rounds.done, &awaited);
        if rounds.done.is_multiple_of(IDLE_LINKS_EVERY)
            && let Some(links) = self.links()
        {
            links.close_idle(&awaited);
        }
        self.peers().into_iter().for_each(|peer| self.ask_for_agreement(peer));
        let stretch = 1 + (self.cells.count() / REPLICAS_A_LOOK) as u64;
        if rounds.done.is_multiple_of(SWEEP_EVERY) {
            self.keep_marks();
            // Only reads wait at replicas that rest, and hold nothing meanwhile.
            let is_all = rounds.done.is_multiple_of(SWEEP_EVERY * stretch);
            self.sweep(if is_all { self.cells.all() } else { self.cells.awake() });
            self.give_up_silent_streams();
        }
        if rounds.done.is_multiple_of(COLLECT_EVERY * stretch) {
            self.collect_garbage();
        }
        if rounds.done.is_multiple_of(PARTNERS_EVERY * stretch) {
            let meet = |cell: Arc<Cell>| self.contacts.meet(cell.core.lock().replica.descriptor());
            self.contacts.renew_partners(|| self.cells.in_any_order().into_iter().for_each(meet));
        }
        if rounds.done.is_multiple_of(MERGE_FILES_EVERY) {
            self.merge_small_files();
        }
        let written = self.counters.log_bytes.get();
        let has_grown = written - rounds.log_bytes >= self.disk.rooms().log_bytes(SYNC_LOG_BYTES) as u64;
        if rounds.done - rounds.last_sync >= SYNC_EVERY || has_grown {
            rounds.last_sync = rounds.done;
            rounds.log_bytes = written;
            self.truncate_logs(TRUNCATE_STEP);
        }
    }

    /// One message per other node: what is closed in the groups that this node leads and that do not rest. For the
    /// others, and as a sign of life, there are beats.
    fn broadcast_closed(&self) {
        let mut by_peer: BTreeMap<NodeId, Vec<GroupClosed>> = BTreeMap::new();
        let busy = self.cells.busy_leaders();
        for cell in &busy {
            let mut core = cell.core.lock();
            if core.phase != Phase::Serving {
                continue;
            }
            let now = self.clock.now();
            let before = core.rest;
            self.consider_rest(cell, &mut core, busy.len(), now);
            // This round's beat closes the same timestamp, and steps no follower for it.
            if core.rest != before {
                continue;
            }
            let Some(closed) = core.replica.closed_for_broadcast(now) else { continue };
            for (node, _) in &core.replica.descriptor().replicas {
                if *node != self.node {
                    by_peer.entry(*node).or_default().push(GroupClosed { group: cell.group, closed });
                }
            }
        }
        for (peer, groups) in by_peer {
            self.send(peer, PeerMessage::Closed(groups));
        }
    }

    /// Tells replicas, here and elsewhere, of callers that wait no more.
    fn sweep(self: &Arc<Self>, cells: Vec<Arc<Cell>>) {
        for cell in cells {
            for id in gone(&cell) {
                self.step(&cell, Input::Cancel(id));
            }
        }
        for (id, call) in self.calls.end_if(|_, call| call.is_forgotten()) {
            self.send(call.node, PeerMessage::Cancel { id });
        }
    }

    /// The sweep for the loser of a hedge or a tie.
    pub(crate) fn cancel_dropped(self: &Arc<Self>, node: NodeId, group: meridian_types::GroupId) {
        if node != self.node {
            for (id, _) in self
                .calls
                .end_if(|_, call| call.node == node && call.is_forgotten() && !call.is_of_transaction())
            {
                self.send(node, PeerMessage::Cancel { id });
            }
        } else if let Some(cell) = self.cells.get(group) {
            gone(&cell).into_iter().for_each(|id| self.step(&cell, Input::Cancel(id)));
        }
    }

    /// Raises the horizons of the shards that this node leads, and tells compactions of those that its replicas heed.
    pub(crate) fn collect_garbage(self: &Arc<Self>) {
        let retention = self.horizons.retention();
        let step = Duration::from_nanos(retention.as_nanos() / COLLECT_PART);
        if let Some(tt) = self.clock.now().tt {
            let (horizon, purge) = self.horizons.due(tt.earliest());
            let is_due = |cell: &Arc<Cell>, horizon| {
                let core = cell.core.lock();
                core.replica.wants_horizon(horizon) && horizon >= core.replica.gc_horizon() + step
            };
            // A horizon that takes dropped rows along takes other old versions of their shard, too.
            let is_dropped = |cell: &Arc<Cell>, purge| cell.core.lock().replica.would_purge(purge);
            for cell in self.cells.leading() {
                let limit = self.horizons.limit(&cell.core.lock().replica.descriptor().span, tt.earliest());
                let (horizon, purge) = (horizon.min(limit), purge.min(limit));
                if purge > horizon && is_dropped(&cell, purge) {
                    self.step(&cell, Input::Collect(purge));
                } else if is_due(&cell, horizon) {
                    self.step(&cell, Input::Collect(horizon));
                }
            }
        }
        let heeded = |cell: Arc<Cell>| {
            let core = cell.core.lock();
            (core.replica.descriptor().span.clone(), core.replica.gc_horizon())
        };
        self.horizons.publish(self.cells.all().into_iter().map(heeded).collect());
    }

    /// Makes the data engine durable, and lets the groups that have moved on drop log that it covers. The log is
    /// truncated only below what was applied before the sync.
    pub(crate) fn truncate_logs(self: &Arc<Self>, step: u64) {
        if self.disk.has_failed() || self.snapshots.is_installing() {
            return;
        }
        let cells = self.cells.all();
        let logs: Vec<Log> = cells.iter().map(|cell| measure(cell)).collect();
        let shares = Shares::of(&logs, self.disk.rooms().log_bytes(self.options.log_bytes));
        let due: Vec<(Arc<Cell>, Slot)> = (cells.into_iter().zip(logs))
            .filter_map(|(cell, log)| {
                let mut core = cell.core.lock();
                let (target, share) = (core.applied, shares.for_log(log));
                core.replica.set_log_bytes(share);
                let is_due = target.get() >= core.durable.get() + step || log.bytes > share;
                let is_due = is_due && core.phase == Phase::Serving;
                drop(core);
                is_due.then_some((cell, target))
            })
            .collect();
        if due.is_empty() {
            return;
        }
        match self.disk.sync_data() {
            Ok(()) => {}
            // The logs stay as they are until there is room.
            Err(StorageError::NoSpace { .. }) => return,
            Err(error) => return self.disk_failed(&error),
        }
        for (cell, target) in due {
            cell.core.lock().durable = target;
            self.step(&cell, Input::DataDurable(target));
        }
    }
}

fn measure(cell: &Cell) -> Log {
    let mut core = cell.core.lock();
    let applied = core.applied;
    let is_written = std::mem::replace(&mut core.measured, applied) != applied;
    Log { bytes: core.replica.log_bytes(), is_written }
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
