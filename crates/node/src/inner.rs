//! What the threads of a node share.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use meridian_shard::{Config, Recovery, Replica};
use meridian_storage::StorageError;
use meridian_types::{GroupId, NodeId};
use parking_lot::Mutex;

use crate::clock::NodeClock;
use crate::copies::Copies;
use crate::counters::Counters;
use crate::disk::Disk;
use crate::disk::readers::Readers;
use crate::driver::Driver;
use crate::node::NodeOptions;
use crate::peers::Peers;
use crate::planted::Bugs;
use crate::replicas::cell::{Cell, Phase};
use crate::replicas::cells::Cells;
use crate::replicas::early::Early;
use crate::replicas::resting::Resting;
use crate::snapshots::Snapshots;
use crate::turn::Turns;
use crate::upkeep::Upkeep;

/// Cross-shard work that a replica asks for and that needs routing. Called on the node's own threads: it must not
/// block.
pub trait RecoveryHandler: Send + Sync {
    /// Does `work` for `group`, of which a replica lives here. Doing nothing is safe: the replica asks again.
    fn recover(&self, group: GroupId, work: Recovery);
}

pub(crate) struct Inner {
    pub(crate) node: NodeId,
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) seed: u64,
    pub(crate) options: NodeOptions,
    pub(crate) clock: Arc<NodeClock>,
    pub(crate) disk: Arc<Disk>,
    pub(crate) readers: Readers,
    pub(crate) cells: Cells,
    pub(crate) peers: Arc<Peers>,
    pub(crate) turns: Turns,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) upkeep: Arc<Upkeep>,
    pub(crate) early: Mutex<Early>,
    pub(crate) resting: Resting,
    pub(crate) scans: Arc<crate::scans::Scans>,
    pub(crate) copies: Arc<Copies>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) recovery: OnceLock<Arc<dyn RecoveryHandler>>,
    pub(crate) planted: Bugs,
    pub(crate) stopped: AtomicBool,
    pub(crate) load_looks: AtomicU64,
    pub(crate) size_looks: AtomicU64,
}

impl Inner {
    pub(crate) fn new(config: crate::NodeConfig, driver: Arc<dyn Driver>) -> Result<Self, StorageError> {
        let (counters, planted) = (Arc::new(Counters::default()), Bugs::default());
        let turns = Turns::new(&config.options, driver.clone(), &planted);
        let peers = Arc::new(Peers::new(&config, &driver, &counters, &planted)?);
        let disk = Arc::new(Disk::new(config.data, config.log, &config.options, &config.clock, &counters));
        let (node, clock, horizons) = (config.node, &config.clock, config.horizons);
        let snapshots = Snapshots::new(
            node,
            config.seed,
            disk.clone(),
            clock.clone(),
            counters.clone(),
            horizons.clone(),
        );
        let upkeep =
            Upkeep::new(node, config.options, disk.clone(), clock.clone(), counters.clone(), horizons);
        let copies = Arc::new(Copies::new(disk.clone()));
        Ok(Inner {
            planted,
            node: config.node,
            driver,
            seed: config.seed,
            options: config.options,
            clock: config.clock,
            readers: Readers::new(disk.clone(), counters.clone()),
            disk,
            cells: Cells::default(),
            peers,
            turns,
            snapshots: Arc::new(snapshots),
            upkeep: Arc::new(upkeep),
            early: Mutex::default(),
            resting: Resting::new(config.seed << 20),
            scans: Arc::default(),
            copies,
            counters,
            recovery: OnceLock::new(),
            stopped: AtomicBool::new(false),
            load_looks: AtomicU64::new(0),
            size_looks: AtomicU64::new(0),
        })
    }

    /// See [`Peers::keep_marks`].
    pub(crate) fn keep_marks(self: &Arc<Self>) {
        if let Err(error) = self.peers.keep_marks(&self.disk) {
            self.disk_failed(&error);
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Reads a replica back from the engines; `None` where this node has none of this group.
    pub(crate) fn load(&self, group: GroupId) -> Result<Option<Arc<Cell>>, StorageError> {
        let Some(mut recovered) = meridian_shard::recover(self.disk.reader(), group)? else {
            return Ok(None);
        };
        let log = self.disk.load_log(group)?;
        recovered.hard = log.hard;
        recovered.truncated = log.truncated;
        recovered.entries = log.entries;
        let applied = recovered.applied;
        let seed = self.seed ^ group.get().rotate_left(32) ^ u64::from(self.node.get());
        let mut config = Config::new(group, self.node, seed);
        config.log_retain = self.options.log_retain;
        config.paxos.economize();
        #[cfg(feature = "planted-bugs")]
        if let Some(crate::Planted::Shard(bug)) = self.planted.get() {
            config.planted = Some(*bug);
        }
        let replica = Replica::new(config, recovered, self.clock.now());
        Ok(Some(Arc::new(Cell::new(group, replica, applied))))
    }

    /// Makes a loaded replica reachable, and lets it run.
    pub(crate) fn insert(self: &Arc<Self>, cell: &Arc<Cell>) {
        self.cells.insert(cell);
        let core = cell.core.lock();
        self.peers.contacts().meet(core.replica.descriptor());
        if let Some(at) = core.replica.next_wake() {
            self.turns.schedule(cell, at);
        }
    }

    pub(crate) fn recover(&self, group: GroupId, work: Recovery) {
        if let Some(handler) = self.recovery.get() {
            handler.recover(group, work);
        }
    }

    /// Stops all replicas, so that nothing more is written, and drops the pending calls.
    pub(crate) fn stop_cells(&self) {
        for cell in self.cells.all() {
            let waiters = {
                let mut core = cell.core.lock();
                cell.end_rows_epoch();
                core.phase = Phase::Stopped;
                std::mem::take(&mut core.waiters)
            };
            drop(waiters);
        }
        drop(self.cells.lock_vacuum());
        self.readers.stop();
        self.peers.drop_calls();
    }
}
