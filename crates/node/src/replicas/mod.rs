//! The replicas of a node: their cells, their steps and the outputs of those.

pub(crate) mod cell;
pub(crate) mod cells;
mod census;
pub(crate) mod churn;
pub(crate) mod core_lock;
pub(crate) mod driver;
mod early;
mod elections;
pub(crate) mod giving_way;
mod in_demand;
pub(crate) mod merges;
mod odd;
mod recalls;
mod removal;
pub(crate) mod resting;

use std::sync::{Arc, OnceLock};

use meridian_paxos::Envelope;
use meridian_shard::{Config, ReadMode, ReadOp, Recovery, Replica};
use meridian_storage::StorageError;
use meridian_truetime::ClockInput;
use meridian_types::{GroupId, NodeId};
use parking_lot::Mutex;

use self::cell::{Cell, Phase};
use self::cells::Cells;
use self::early::Early;
use self::elections::Elections;
use self::in_demand::Candidates;
use self::recalls::Recalls;
use self::resting::Resting;
use crate::clock::NodeClock;
use crate::counters::Counters;
use crate::disk::Disk;
use crate::disk::readers::Readers;
use crate::host::Host;
use crate::node::NodeOptions;
use crate::peers::Peers;
use crate::planted::{Bugs, Planted};
use crate::snapshots::Snapshots;
use crate::turn::Turns;
use crate::upkeep::Upkeep;

/// Cross-shard work that a replica asks for and that needs routing. Called on the node's own threads: it must not
/// block.
pub trait RecoveryHandler: Send + Sync {
    /// Does `work` for `group`, of which a replica lives here. Doing nothing is safe: the replica asks again.
    fn recover(&self, group: GroupId, work: Recovery);
}

/// The parts of a node that take over the outputs of steps. They step replicas in turn, so [`Replicas`] does not keep
/// them, and gets them with each call.
pub(crate) trait Parts: Host {
    fn turns(&self) -> &Turns;
    fn upkeep(&self) -> &Arc<Upkeep>;
    fn snapshots(&self) -> &Arc<Snapshots>;
}

/// All replicas of a node. Only this type steps one, and only it adds one to the node or takes one away.
pub(crate) struct Replicas {
    node: NodeId,
    seed: u64,
    options: NodeOptions,
    clock: Arc<NodeClock>,
    disk: Arc<Disk>,
    peers: Arc<Peers>,
    counters: Arc<Counters>,
    bugs: Bugs,
    cells: Cells,
    resting: Resting,
    early: Mutex<Early>,
    elections: Mutex<Elections>,
    candidates: Candidates,
    recalls: Mutex<Recalls>,
    readers: Readers,
    recovery: OnceLock<Arc<dyn RecoveryHandler>>,
}

impl Replicas {
    pub(crate) fn new(
        (node, seed): (NodeId, u64),
        options: NodeOptions,
        clock: &Arc<NodeClock>,
        disk: &Arc<Disk>,
        peers: &Arc<Peers>,
        counters: &Arc<Counters>,
        bugs: &Bugs,
    ) -> Replicas {
        Replicas {
            node,
            seed,
            options,
            clock: clock.clone(),
            disk: disk.clone(),
            peers: peers.clone(),
            counters: counters.clone(),
            bugs: bugs.clone(),
            cells: Cells::default(),
            resting: Resting::new(seed << 20),
            early: Mutex::default(),
            elections: Mutex::default(),
            candidates: Candidates::default(),
            recalls: Mutex::default(),
            readers: Readers::new(disk.clone(), clock.clone(), counters.clone()),
            recovery: OnceLock::new(),
        }
    }

    pub(crate) fn cells(&self) -> &Cells {
        &self.cells
    }

    pub(crate) fn readers(&self) -> &Readers {
        &self.readers
    }

    pub(crate) fn set_recovery_handler(&self, handler: Arc<dyn RecoveryHandler>) {
        assert!(self.recovery.set(handler).is_ok(), "a node has one recovery handler");
    }

    /// True if a replica here would admit this read without a wait.
    pub(crate) fn could_read(&self, group: GroupId, mode: ReadMode, ops: &[ReadOp]) -> bool {
        let Some(cell) = self.cells.get(group) else { return false };
        let (mut core, now) = (cell.core.lock(), self.clock.now());
        if core.phase != Phase::Serving {
            return false;
        }
        self.take_over(&mut core, now);
        core.replica.could_read(mode, ops, now)
    }

    /// See [`Early::note`].
    pub(crate) fn note_early(&self, envelope: Envelope) -> bool {
        self.early.lock().note(envelope, self.clock.mono())
    }

    /// See [`Early::take`].
    pub(crate) fn take_early(&self, group: GroupId) -> Option<Envelope> {
        self.early.lock().take(group, self.clock.mono())
    }

    /// Reads a replica back from the engines; `None` where this node has none of this group.
    pub(crate) fn load(&self, group: GroupId) -> Result<Option<Arc<Cell>>, StorageError> {
        let Some(mut recovered) = meridian_shard::recover(self.disk.reader(), group)? else {
            return Ok(None);
        };
        let log = self.disk.load_log(group)?;
        if recovered.applied < log.truncated {
            let (applied, truncated) = (recovered.applied, log.truncated);
            let detail =
                format!("group {group} has applied slot {applied}, its log begins after {truncated}");
            return Err(StorageError::Corruption { detail });
        }
        recovered.hard = log.hard;
        recovered.truncated = log.truncated;
        recovered.entries = log.entries;
        self.clock.feed(ClockInput::Committed(recovered.latest_commit()));
        let applied = recovered.applied;
        let seed = self.seed ^ group.get().rotate_left(32) ^ u64::from(self.node.get());
        let mut config = Config::new(group, self.node, seed);
        config.log_retain = self.options.log_retain;
        config.paxos.economize();
        config.paxos.teaches_until_change = true;
        config.paxos.queues_elections = true;
        config.paxos.canvasses_at_once =
            self.options.fails_over_quickly && !self.bugs.has(Planted::SitOutLease);
        #[cfg(feature = "planted-bugs")]
        if let Some(Planted::Shard(bug)) = self.bugs.get() {
            config.planted = Some(*bug);
        }
        let mut replica = Replica::new(config, recovered, self.clock.now());
        replica.recover_archive(log.archive);
        if crate::odd_rows::is_marked(self.disk.reader(), group, self.node)? {
            replica.distrust_again();
            self.disk.expect_odd_copy(group, &replica.descriptor().span, replica.last_commit());
        }
        Ok(Some(Arc::new(Cell::new(group, replica, applied))))
    }

    /// Makes a loaded replica reachable, and lets it run.
    pub(crate) fn insert(&self, host: &impl Parts, cell: &Arc<Cell>) {
        self.cells.insert(cell);
        let core = cell.core.lock();
        self.peers.contacts().meet(core.replica.descriptor());
        if let Some(at) = core.replica.next_wake() {
            host.turns().schedule(cell, at);
        }
    }

    fn recover(&self, group: GroupId, work: Recovery) {
        if let Some(handler) = self.recovery.get() {
            handler.recover(group, work);
        }
    }

    /// Stops all replicas, so that nothing more is written, and drops their waiters.
    pub(crate) fn stop(&self) {
        for cell in self.cells.all() {
            let waiters = {
                let mut core = cell.core.lock();
                cell.end_rows_epoch();
                core.phase = Phase::Stopped;
                std::mem::take(&mut core.waiters)
            };
            drop(waiters);
        }
        // The vacuum may be within a step.
        self.disk.erasures().end_era(|| ());
        self.readers.stop();
    }
}
